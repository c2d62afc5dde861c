//! One replica on this machine: its observation, and the protocol's actions. `chaos/simulator/replicas/machine.rs` is the
//! model of this file.

use std::fs::{self, File};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base::blocking;
use replica_model::api::PORTS;
use replica_model::drbd::{Connection, DiskState, Status};
use replica_model::{Action, LocalState, Phase, Record, Request, Version};
use rustix::fs::{major, minor};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::host::ReplicaHost;
use super::saved::{self, Saved};
use super::users::Users;
use super::watchdog::{DiskWatch, Watchdog};
use crate::context::Context;
use crate::drbd::{self, Device, DiskActivity};
use crate::local::ReplicaFiles;

/// How long a primary waits for its peer before it asks for a new pairing.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a step waits for an unmount.
const UNMOUNT_WAIT: Duration = Duration::from_secs(2);

pub(super) struct Replica {
    pub context: Arc<Context>,
    pub host: Arc<dyn ReplicaHost>,
    pub files: ReplicaFiles,
    pub device: Device,
    pub users: Arc<Users>,
    /// As it is on disk, except for what [`Self::save_or_remember`] could not write.
    pub saved: Saved,
    /// Why the last write of the saved state has failed.
    pub write_error: Option<String>,
    /// Why the machine has no usable DRBD.
    pub drbd_error: Option<String>,
    pub disk: watch::Sender<DiskWatch>,
    path: PathBuf,
    /// When the saved state was last written, with or without success.
    written_at: Instant,
    connecting_since: Option<Instant>,
    /// The size that this process has given to the loop devices.
    pub extended_to: u64,
    /// The result of an unmount that is in progress.
    unmounting: Option<oneshot::Receiver<Result<(), String>>>,
}

impl Replica {
    /// Reads or creates the saved state of the volume with this handle and name.
    pub async fn open(
        context: &Arc<Context>,
        host: &Arc<dyn ReplicaHost>,
        name: &str,
        volume: &str,
    ) -> Result<Self, String> {
        let (path, volume) = (saved::path(context.local.folder()?, name), volume.to_owned());
        let file = path.clone();
        let opened = blocking(move || {
            let saved = Saved::read(&file)?.map_or_else(|| create(&file, volume), Ok)?;
            // A command that an earlier agent has started may still be running.
            let lock = File::open(&file)?;
            lock.try_lock()?;
            io::Result::Ok((saved, lock, fs::read_to_string("/proc/sys/kernel/random/boot_id")?))
        });
        let (saved, lock, boot) =
            opened.await.map_err(|error| format!("failed to open {}: {error}", path.display()))?;
        let files = ReplicaFiles { volumes: context.local.clone(), name: name.to_owned() };
        let mut replica = Self {
            context: context.clone(),
            host: host.clone(),
            users: Arc::new(Users::new(context.clone(), host.clone(), files.clone())),
            files,
            device: Device { minor: saved.port, lock },
            saved,
            write_error: None,
            drbd_error: None,
            disk: watch::Sender::default(),
            path,
            written_at: Instant::now(),
            connecting_since: None,
            extended_to: 0,
            unmounting: None,
        };
        if replica.saved.boot != boot {
            replica.save(|it| (it.boot, it.attachment, it.is_published) = (boot, new_attachment(), false)).await?;
        }
        Ok(replica)
    }

    pub fn watchdog(&self) -> Watchdog {
        let [image, _] = self.files.paths();
        let disk = self.device.lock.metadata().map_or(0, |found| found.dev());
        Watchdog {
            context: self.context.clone(),
            users: self.users.clone(),
            disk: self.disk.clone(),
            volume: self.saved.volume.clone(),
            device: self.device.path(),
            image,
            disk_stat: PathBuf::from(format!("/sys/dev/block/{}:{}/stat", major(disk), minor(disk))),
        }
    }

    /// Changes the saved state, first on disk.
    pub async fn save(&mut self, change: impl FnOnce(&mut Saved)) -> Result<(), String> {
        let mut next = self.saved.clone();
        change(&mut next);
        if next == self.saved && self.write_error.is_none() {
            return Ok(());
        }
        Box::pin(self.write(next)).await
    }

    /// As [`Self::save`], for the steps of stepping down, which must work on a failed disk too. If the agent restarts
    /// without such a change, it repeats the step, or takes the attachment for crashed.
    async fn save_or_remember(&mut self, change: impl Fn(&mut Saved)) {
        if self.save(&change).await.is_err() {
            change(&mut self.saved);
        }
    }

    /// Checks that the disk accepts writes, by writing the saved state again unless that was tried within `max_age`.
    /// Also writes the file again if somebody has deleted it.
    pub async fn check_disk(&mut self, max_age: Duration) -> Result<(), String> {
        if self.written_at.elapsed() >= max_age || self.write_error.is_none() && !self.path.exists() {
            return Box::pin(self.write(self.saved.clone())).await;
        }
        self.write_error.clone().map_or(Ok(()), Err)
    }

    async fn write(&mut self, mut next: Saved) -> Result<(), String> {
        next.sequence += 1;
        let path = self.path.clone();
        self.note_saving(true);
        let written = blocking(move || next.write(&path).map(|()| next)).await;
        self.note_saving(false);
        self.written_at = Instant::now();
        let written = written.map_err(|error| format!("failed to write {}: {error}", self.path.display()));
        self.write_error = written.as_ref().err().cloned();
        self.saved = written?;
        Ok(())
    }

    fn note_saving(&self, is_busy: bool) {
        self.disk.send_if_modified(|disk| {
            disk.saves = DiskActivity { completed: disk.saves.completed + u64::from(!is_busy), is_busy };
            false
        });
    }

    /// Removes the saved state.
    pub fn forget(&self) -> Result<(), String> {
        fs::remove_file(&self.path).map_err(|error| format!("failed to remove {}: {error}", self.path.display()))
    }

    fn status(&self) -> Result<Option<Status>, String> {
        Ok(drbd::devices()?.get(&self.device.minor.into()).map(|listed| listed.status))
    }

    pub async fn observe(&mut self, record: &Record) -> Result<LocalState, String> {
        let mut device = self.status()?;
        let mut is_blank = false;
        let stamps = match self.files.stamps() {
            // A failed disk must not keep the node from removing the device.
            Err(_) if device.is_some() => self.saved.stamps,
            stamps => stamps?,
        };
        // Somebody has removed the device: its attachment has ended, and not cleanly.
        if device.is_none() && self.saved.is_attached {
            self.files.withdraw();
            self.end_attachment().await;
            self.save_or_remember(|it| it.is_published = false).await;
        }
        let needs_device =
            device.is_none() && record.phase != Phase::Retired && record.replica(&self.context.node).is_some();
        self.drbd_error = if needs_device { drbd::drbd_version().await.err() } else { None };
        if self.saved.is_incomplete && device.is_some_and(|device| device.disk > DiskState::Inconsistent) {
            self.save_or_remember(|it| it.is_incomplete = false).await;
        }
        let is_current = record.primary.node == self.context.node || record.has_current_secondary();
        if self.saved.was_never_current && is_current && device.is_some() {
            self.save_or_remember(|it| it.was_never_current = false).await;
        }
        let pairing = self.saved.connection.map(|(pairing, _)| pairing);
        // Only these decisions depend on the UUIDs, which take a process to read.
        if let Some(device) = device.as_mut().filter(|it| !it.is_primary && it.disk != DiskState::Diskless)
            && record.phase.pairing().is_some_and(|wanted| record.primary.has_crashed || pairing != Some(wanted))
        {
            (is_blank, device.has_new_generation) = self.device.generation().await?;
        }
        let is_connecting = device.is_some_and(|it| it.connection == Connection::Connecting);
        self.connecting_since = is_connecting.then(|| self.connecting_since.unwrap_or_else(Instant::now));
        let has_data = stamps.is_some_and(|found| {
            let mut pairs = found.iter().zip(self.saved.stamps.iter().flatten());
            pairs.all(|(found, known)| found.1 >= known.1 && (device.is_none() || found.0 == known.0))
        });
        Ok(LocalState {
            attachment: self.saved.attachment,
            last_clean: self.saved.last_clean.filter(|_| !has_data || stamps == self.saved.stamps),
            pairing,
            has_data,
            is_blank,
            device,
            is_published: self.saved.is_published,
            has_connect_timed_out: self.connecting_since.is_some_and(|since| since.elapsed() > CONNECT_TIMEOUT),
            is_stopping: *self.context.stops_replicas.borrow() || self.disk.borrow().deposed_by > Some(record.version),
            has_drbd: self.drbd_error.is_none(),
            avoids_peer: false,
            connected_attachments: self.saved.connected_attachments,
        })
    }

    /// Carries out what an action does on this machine, except for [`Action::Connect`].
    pub async fn perform(&mut self, action: Action, local: &LocalState) -> Result<(), String> {
        let rate = self.context.replica_options.sync_rate;
        match action {
            Action::Request(Request::TakeOver) => {
                let synced = sync(self.device.loops()).await;
                if synced.is_err() {
                    self.detach(false).await?;
                }
                synced.and(self.has_disk()?.then_some(()).ok_or_else(|| "its disk has failed".to_owned()))
            }
            Action::Request(_) | Action::Connect(_) => Ok(()),
            Action::Create => {
                self.save(|it| it.is_incomplete = true).await?;
                self.files.create(self.saved.bytes).await?;
                self.save(|it| (it.stamps, it.was_never_current) = (None, true)).await
            }
            Action::Delete => self.delete().await,
            Action::SetAside => {
                self.detach(false).await?;
                self.delete().await
            }
            Action::Attach => {
                let stamps = self.files.stamps()?;
                self.save(|it| (it.last_clean, it.stamps, it.is_attached) = (None, stamps, true)).await?;
                self.files.attach(&self.device, rate).await
            }
            Action::Detach => self.detach(local.has_data).await,
            Action::Reset => {
                self.device.remove().await?;
                self.files.wipe().await?;
                self.files.attach(&self.device, rate).await
            }
            Action::Outdate => self.device.outdate().await,
            Action::Disconnect => self.device.disconnect(self.connected_addresses()?).await,
            Action::Promote => self.device.promote().await,
            Action::Demote => {
                self.unmount().await?;
                self.device.demote().await
            }
            Action::Resume => {
                self.device.resume().await?;
                // Pods that have ended meanwhile could not unmount it.
                let context = self.context.clone();
                base::task::spawn("unmount", async move { crate::claims::release_claims(&context).await });
                Ok(())
            }
            Action::Publish => self.save(|it| it.is_published = true).await,
            Action::Unpublish => {
                self.users.kill().await?;
                self.save_or_remember(|it| it.is_published = false).await;
                Ok(())
            }
        }
    }

    pub async fn connect(
        &mut self,
        pairing: Version,
        addresses: [SocketAddr; 2],
        secret: &str,
        discards: bool,
    ) -> Result<(), String> {
        // DRBD listens only while it connects, so another program can have taken the port. It would only log that.
        let [own, _] = addresses;
        if TcpListener::bind(own).is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse) {
            return Err(format!(
                "another program listens on its port {own}: stop that program, which `ss -ltnp` names"
            ));
        }
        self.save(|it| it.connection = Some((pairing, addresses))).await?;
        self.device.connect(addresses, secret, discards).await
    }

    /// The addresses of its last connection: its own and the peer's.
    pub fn connected_addresses(&self) -> Result<[SocketAddr; 2], String> {
        let (_, addresses) = self.saved.connection.ok_or("another program has connected its device")?;
        Ok(addresses)
    }

    /// An image that has no writes of its own must not take the place of one that `barque volume recover` can bring back.
    async fn delete(&self) -> Result<(), String> {
        if self.saved.was_never_current { self.files.discard().await } else { self.files.delete(false).await }
    }

    async fn end_attachment(&mut self) {
        let attachment = new_attachment();
        let end = |saved: &mut Saved| {
            saved.attachment = attachment;
            saved.last_clean = None;
            saved.is_attached = false;
        };
        self.save_or_remember(end).await;
    }

    fn has_disk(&self) -> Result<bool, String> {
        Ok(self.status()?.is_some_and(|status| status.disk != DiskState::Diskless))
    }

    async fn detach(&mut self, has_data: bool) -> Result<(), String> {
        let ended = self.saved.attachment;
        self.end_attachment().await;
        // When DRBD reads a bitmap whose length is a multiple of 64 bits, it clears the last 64 (`bm_count_bits`).
        let needs_bitmap =
            drbd::devices()?.get(&self.device.minor.into()).is_some_and(|listed| listed.differing_kib > 0);
        let is_intact = has_data && !needs_bitmap && sync(self.device.loops()).await.is_ok() && self.has_disk()?;
        if self.status()?.is_some() {
            self.files.detach(&self.device).await?;
        }
        if is_intact {
            sync(self.files.paths().into()).await?;
            let stamps = self.files.stamps()?;
            self.save(|it| (it.last_clean, it.stamps) = (Some(ended), stamps)).await?;
        }
        Ok(())
    }

    /// Runs in a task of its own: it blocks if DRBD suspends the device meanwhile, and only this worker can resume that.
    async fn unmount(&mut self) -> Result<(), String> {
        let result = self.unmounting.get_or_insert_with(|| {
            let ((sender, result), unmounting) = (oneshot::channel(), self.files.clone().unmount(self.device.path()));
            base::task::spawn("unmount", async move { drop(sender.send(unmounting.await)) });
            result
        });
        let result = tokio::time::timeout(UNMOUNT_WAIT, result).await.map_err(|_| "it is still being unmounted")?;
        self.unmounting = None;
        result.map_err(|error| error.to_string())?
    }

    /// Whether the device is smaller than the volume.
    pub fn is_too_small(&self) -> bool {
        drbd::device_bytes(&self.device.path()) < self.saved.bytes / 4096 * 4096
    }

    /// Gives the files and their loop devices the volume's size.
    pub async fn extend(&mut self) -> Result<(), String> {
        if self.extended_to < self.saved.bytes && self.is_too_small() {
            self.files.extend(&self.device, self.saved.bytes).await?;
            let stamps = self.files.stamps()?;
            self.save(|it| it.stamps = stamps).await?;
        }
        self.extended_to = self.saved.bytes;
        Ok(())
    }
}

/// Saves the first state of a replica, with a port that nothing else has.
fn create(path: &Path, volume: String) -> io::Result<Saved> {
    static CHOOSING: Mutex<()> = Mutex::new(());
    let (_turn, folder) = (CHOOSING.lock().unwrap_or_else(PoisonError::into_inner), path.parent().unwrap_or(path));
    let mut taken: Vec<u32> = drbd::devices().map_err(io::Error::other)?.into_keys().collect();
    for name in saved::names(folder) {
        taken.extend(Saved::read(&saved::path(folder, &name))?.map(|other| u32::from(other.port)));
    }
    let is_free =
        |port: &u16| !taken.contains(&(*port).into()) && TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).is_ok();
    let port = PORTS.into_iter().find(is_free).ok_or_else(|| io::Error::other("all ports for replicas are in use"))?;
    let saved = Saved { volume, port, ..Saved::default() };
    saved.write(path).map(|()| saved)
}

fn new_attachment() -> u64 {
    u64::from_be_bytes(base::random::bytes())
}

async fn sync(paths: Vec<impl AsRef<Path> + Send + 'static>) -> Result<(), String> {
    let synced = blocking(move || paths.iter().try_for_each(|path| File::open(path)?.sync_all())).await;
    synced.map_err(|error| format!("failed to sync its disk: {error}"))
}
