//! Local volumes: the driver `volumes.barque` of this node. Each volume is a file with a file system of its own, so that it is
//! as large as its claim says, and a pod that fills it harms nobody else.
//!
//! In the volumes' folder lie `NAME.img` (the file of a volume), `NAME` (its mount point, or on machines without loop devices
//! the volume itself), `deleted` (volumes that can still be had back), `snapshots`, `scratch` (for backups), and for moves
//! `incoming` and `sent`.
//!
//! Data are made once. The volume's annotation says that they were; if they are missing later, the pod waits and says so, and
//! never gets an empty volume instead.
//!
//! A replicated volume also has `NAME.drbd` (DRBD's metadata) and `NAME.replica` (the node's part of the protocol).

mod archived;
mod backups;
mod changes;
mod copies;
mod deleted;
mod expiry;
mod file_system;
mod image;
mod mapper;
mod place;
mod replica_files;
mod replicas;
mod restores;
mod scratch;
mod snapshots;
mod transfer;
mod volume;

pub use archived::ARCHIVE_PREFIX;
pub(crate) use backups::{BackupSnapshot, SnapshotAttempt};
pub(crate) use copies::Uncopied;
pub(crate) use place::Place;
pub(crate) use replica_files::{ReplicaFileError, ReplicaFiles, Stamps};
pub use scratch::Scratch;
pub(crate) use transfer::Round;
pub(crate) use volume::LocalVolume;

use crate::mounts::mounts_below;
use crate::mounts::tmpfs::{is_mounted, unmount};
use crate::named_locks::NamedLocks;
use base::blocking;
use base::files::folder_usage;
use expiry::Expiry;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::watch;

/// The folder within a volume that pods get. The root of a file system has `lost+found`, which databases refuse.
const DATA: &str = "data";

/// The folders among the volumes that are none.
const OTHERS: [&str; 6] =
    [scratch::FOLDER, deleted::FOLDER, snapshots::FOLDER, transfer::INCOMING, transfer::SENT, MOVED];

/// The part of a disk's free space that volumes leave alone.
const SPARE_PERCENT: u64 = 5;

/// How often the wait for the unmount of a replica checks whether its I/O is suspended.
const SUSPENSION_CHECK: Duration = Duration::from_secs(5);

/// The local volumes of this node.
#[derive(Debug, Clone)]
pub(crate) struct LocalVolumes {
    place: Place,
    /// The bytes that volumes may take in all; `None` for half of the disk.
    limit: Option<u64>,
    /// How many agents share the disk.
    share: u32,
    /// Why volumes are plain folders; `None` where they are files with a file system.
    plain: Option<String>,
    /// The volumes that the scheduler counts, for they have reserved their room; `None` until the API has told them.
    reserved: Arc<Mutex<Option<BTreeSet<String>>>>,
    /// The same for snapshots.
    reserved_snapshots: Arc<Mutex<BTreeSet<String>>>,
    /// The volumes that are to be copied as soon as no pod uses them. New pods wait for that.
    awaited: watch::Sender<BTreeSet<String>>,
    /// Counts the volumes that were let go of.
    released: watch::Sender<u64>,
    /// Counts the mounts for pods.
    mounts: Arc<AtomicU64>,
    /// The devices of the replicas that pods may use.
    published: watch::Sender<BTreeMap<String, Arc<str>>>,
    /// Those replicas that pods have got as block devices, which the kernel does not show.
    opened: Arc<Mutex<BTreeSet<String>>>,
    /// One lock for each volume, so that a slow one delays no other.
    locks: NamedLocks,
}

/// The folder that names the volumes whose data were given to other nodes.
const MOVED: &str = "moved";

/// A volume that is available.
#[derive(Debug)]
pub(crate) struct Mounted {
    /// The folder or the device for pods.
    pub path: PathBuf,
    /// Whether it has grown to its size just now.
    pub has_grown: bool,
    /// Why it has not, although it should.
    pub problem: Option<String>,
}

impl LocalVolumes {
    /// Opens the volumes in a folder. `shares_mounts` says whether the container engine sees what this process mounts.
    pub async fn open(place: Place, limit: Option<u64>, share: u32, shares_mounts: bool) -> Self {
        let plain = if shares_mounts {
            crate::programs::run("losetup", &["--find"]).await.err()
        } else {
            Some("the agent's mounts are not visible to the container engine".to_owned())
        };
        if let Some(reason) = &plain {
            tracing::info!(reason, "using plain directories for local volumes; size limits are not enforced");
        }
        Self::new(place, limit, share, plain)
    }

    /// The volumes in a folder. `plain` is the reason why they are plain folders, if they are.
    pub fn new(place: Place, limit: Option<u64>, share: u32, plain: Option<String>) -> Self {
        Self {
            place,
            limit,
            share: share.max(1),
            plain,
            reserved: Arc::default(),
            reserved_snapshots: Arc::default(),
            awaited: watch::Sender::default(),
            released: watch::Sender::default(),
            mounts: Arc::default(),
            published: watch::Sender::default(),
            opened: Arc::default(),
            locks: NamedLocks::default(),
        }
    }

    /// The bytes that this node offers for volumes, those that exist included.
    pub fn room(&self) -> io::Result<u64> {
        if self.place.check().is_err() {
            return Ok(0);
        }
        let folder = self.place.path();
        let found = nix::sys::statvfs::statvfs(folder)?;
        let bytes = |blocks: u64| blocks.saturating_mul(found.fragment_size());
        let (size, free) = (bytes(found.blocks()), bytes(found.blocks_available()));
        let usable = free / 100 * (100 - SPARE_PERCENT) / u64::from(self.share);
        let reserved = self.reserved.lock().unwrap_or_else(PoisonError::into_inner).clone();
        // The scheduler takes the sizes of these off again. Deleted volumes make way.
        let counted = image::allocated_bytes(folder, |name| {
            reserved.as_ref().is_none_or(|all| all.contains(name)) || self.is_replica(name)
        });
        let snapshots = self.reserved_snapshots.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let counted = counted
            .saturating_add(image::allocated_bytes(&folder.join(snapshots::FOLDER), |name| snapshots.contains(name)));
        let deleted = image::allocated_bytes(&folder.join(deleted::FOLDER), |_| true);
        let limit = self.limit.unwrap_or(size / 2 / u64::from(self.share));
        Ok(limit.min(counted.saturating_add(deleted).saturating_add(usable)))
    }

    /// Learns from the API which volumes have reserved their room.
    pub fn set_reserved(&self, names: BTreeSet<String>) {
        *self.reserved.lock().unwrap_or_else(PoisonError::into_inner) = Some(names);
    }

    /// Learns from the API which snapshots have reserved their room.
    pub fn set_reserved_snapshots(&self, names: BTreeSet<String>) {
        *self.reserved_snapshots.lock().unwrap_or_else(PoisonError::into_inner) = names;
    }

    /// A number that grows whenever a pod gets any volume.
    pub fn mounts(&self) -> u64 {
        self.mounts.load(Ordering::SeqCst)
    }

    /// Wakes whenever volumes were let go of.
    pub fn releases(&self) -> watch::Receiver<u64> {
        self.released.subscribe()
    }

    /// Says whether a volume is to be copied as soon as no pod uses it.
    pub fn set_awaited(&self, volume: &str, is_awaited: bool) {
        self.awaited
            .send_if_modified(|all| if is_awaited { all.insert(volume.to_owned()) } else { all.remove(volume) });
    }

    /// The volumes that are to be copied before a pod begins to use them.
    pub fn awaited(&self) -> watch::Receiver<BTreeSet<String>> {
        self.awaited.subscribe()
    }

    /// Makes the data of a new volume, and returns their size in bytes: that of a copy may be less than the volume's. Those that an
    /// earlier attempt has made stay, and deleted ones come back.
    ///
    /// # Errors
    /// With a message for the volume's users.
    pub async fn make(&self, volume: &LocalVolume) -> Result<u64, String> {
        self.place.check()?;
        let lock = self.lock(&volume.name);
        let _guard = lock.lock().await;
        if !self.exist_or_restore(&volume.name)? {
            match (&volume.copy_of, &self.plain) {
                (None, _) if volume.is_by_hand => {
                    return Err(format!(
                        "{} not found, also not among deleted volumes; a manually created PersistentVolume must refer \
                         to existing data: check its volumeHandle and node",
                        self.image(&volume.name).display()
                    ));
                }
                (None, Some(_)) => self.make_folder(&volume.name).map_err(|error| error.to_string())?,
                (None, None) => image::make(self.place.path(), volume).await?,
                (Some(source), None) => self.make_copy(source, volume).await?,
                (Some(_), Some(reason)) => {
                    return Err(format!("directory-backed volumes cannot be cloned: {reason}"));
                }
            }
        }
        // Also after an attempt that has got as far as the copy.
        if volume.copy_of.is_some() && volume.reserved {
            let (root, made) = (self.place.path().to_owned(), self.image(&volume.name));
            blocking(move || copies::reserve(&root, &made)).await?;
        }
        Ok(fs::metadata(self.image(&volume.name)).map_or(volume.bytes, |found| found.len()))
    }

    /// Makes the data of a volume available.
    ///
    /// # Errors
    /// With a message for the volume's users.
    pub async fn mount(&self, volume: &LocalVolume) -> Result<Mounted, String> {
        self.place.check()?;
        self.await_replica(volume).await?;
        let lock = self.lock(&volume.name);
        let _guard = lock.lock().await;
        let volume = &self.resolve(volume)?;
        let (image, point) = (self.image(&volume.name), self.mount_point(&volume.name));
        if !self.exist_or_restore(&volume.name)? {
            return Err(format!(
                "the data of volume {} is missing from {}: check that its disk is mounted. An empty volume is not \
                 created in its place",
                volume.name,
                self.place.path().display()
            ));
        }
        image::check_length(&image, volume.recorded_bytes)?;
        self.mounts.fetch_add(1, Ordering::SeqCst);
        // A move that was given up may have left its note. The data that a pod gets are the newest.
        self.forget_moved(&volume.name);
        let is_in_use = !volume.is_block && is_mounted(&point);
        let (mut has_grown, mut problem) = (false, None);
        if volume.is_growing && image.is_file() && !is_in_use && !volume.awaits_replicas() {
            match image::extend(self.place.path(), &image, volume).await {
                Ok(()) => has_grown = true,
                // The data are fine as they are.
                Err(reason) => problem = Some(reason),
            }
        }
        if volume.is_block {
            if !image.is_file() {
                return Err("volumeMode Block requires loop devices, which this node does not have".to_owned());
            }
            let path = PathBuf::from(image::attach(&image, volume).await?);
            self.opened().extend(volume.replica_device.as_ref().map(|_| volume.name.clone()));
            return Ok(Mounted { path, has_grown, problem });
        }
        if image.is_file()
            && !is_in_use
            && let Err(reason) = image::mount(&image, &point, volume, has_grown).await?
        {
            (has_grown, problem) = (false, Some(reason));
        }
        let (volumes, name) = (self.clone(), volume.name.clone());
        blocking(move || volumes.make_folder(&name)).await.map_err(|error| format!("{}: {error}", point.display()))?;
        Ok(Mounted { path: point.join(DATA), has_grown, problem })
    }

    /// Gives a volume in use the size that it is to have. Returns false for one that is not in use: it grows when it is
    /// mounted next.
    ///
    /// # Errors
    /// With a message, as where the kernel lets only a more privileged process do it. It then grows when it is mounted next.
    pub async fn grow(&self, volume: &LocalVolume) -> Result<bool, String> {
        self.place.check()?;
        let lock = self.lock(&volume.name);
        let _guard = lock.lock().await;
        let (image, point) = (self.image(&volume.name), self.mount_point(&volume.name));
        if !image.is_file() && !is_mounted(&point) {
            // A plain folder has every size.
            return Ok(point.join(DATA).is_dir());
        }
        let volume = &self.resolve(volume)?;
        if !image.is_file() || !is_mounted(&point) && !volume.is_block || volume.awaits_replicas() {
            return Ok(false);
        }
        image::check_length(&image, volume.recorded_bytes)?;
        image::extend(self.place.path(), &image, volume).await?;
        image::grow_mounted(&image, &point, volume).await?;
        Ok(true)
    }

    /// Why volumes here have no fixed size, if that is so.
    pub fn unlimited_because(&self) -> Option<&str> {
        self.plain.as_deref()
    }

    /// Unmounts the volumes that are not in use. `in_use` is asked again for each volume while it is locked: one that a pod
    /// begins to use is named before it is mounted.
    pub async fn unmount_unused(&self, in_use: impl Fn() -> io::Result<BTreeSet<String>> + Clone + Send + 'static) {
        let folder = self.place.path();
        // If the list of mounts cannot be read, the loop devices below still lead to their volumes.
        let mut names = mounted_volumes(folder).unwrap_or_default();
        names.extend(self.opened().clone());
        names.extend(image::attached(folder).into_iter().map(|(_, name)| name));
        // A volume in use may be locked for as long as a copy of it takes.
        let used = blocking(in_use.clone()).await.unwrap_or_default();
        for name in names.difference(&used) {
            let (volumes, owned, in_use) = (self.clone(), name.clone(), in_use.clone());
            let releasing = async move { volumes.release_unless_used(&owned, in_use).await };
            if self.is_replica(name) {
                // Its I/O may be suspended for long, which must not keep other pods from ending.
                let device = self.replica_device(name, false).ok().flatten().map(|device| device.to_string());
                if let Some(device) = device.filter(|device| !crate::drbd::is_suspended(device)) {
                    let mut task = std::pin::pin!(base::task::spawn("unmount", releasing).join());
                    while tokio::time::timeout(SUSPENSION_CHECK, &mut task).await.is_err()
                        && !crate::drbd::is_suspended(&device)
                    {}
                }
            } else {
                releasing.await;
            }
        }
        self.released.send_modify(|count| *count += 1);
    }

    async fn release_unless_used(
        &self,
        name: &str,
        in_use: impl FnOnce() -> io::Result<BTreeSet<String>> + Send + 'static,
    ) {
        let _guard = self.lock(name).lock_owned().await;
        let released = match blocking(in_use).await {
            Ok(used) if used.contains(name) || self.is_only_mounted(name) => Ok(()),
            Ok(_) => self.release(name).await,
            Err(error) => Err(format!("failed to determine whether it is in use: {error}")),
        };
        if let Err(error) = released {
            tracing::warn!(volume = name, error, "failed to unmount volume, retrying");
        }
    }

    /// Whether the file of a mounted volume was removed: its data would end with the mount.
    fn is_only_mounted(&self, name: &str) -> bool {
        self.plain.is_none()
            && !self.is_replica(name)
            // An error is no removal: the disk may have failed.
            && matches!(self.image(name).try_exists(), Ok(false))
            && is_mounted(&self.mount_point(name))
    }

    /// Describes a fault of a volume's file or of its disk, for the volume's users.
    pub fn damage(&self, volume: &LocalVolume) -> Option<String> {
        if let Err(failure) = self.place.check_readable() {
            return Some(failure);
        }
        let image = self.image(&volume.name);
        if self.is_only_mounted(&volume.name) {
            return Some(format!(
                "{} was deleted. The volume is still mounted, but will be lost when the node reboots: copy the data out now",
                image.display()
            ));
        }
        image::check_length(&image, volume.recorded_bytes).err()
    }

    async fn release(&self, name: &str) -> Result<(), String> {
        let point = self.mount_point(name);
        self.opened().remove(name);
        if is_mounted(&point) {
            // It blocks while DRBD has suspended the device.
            return blocking(move || unmount(&point).map(|()| unmount_copies(&point))).await;
        }
        if self.is_replica(name) {
            base::spawn_blocking(move || unmount_copies(&point)).await.map_err(|error| error.to_string())?;
        }
        image::detach_volume(self.place.path(), name).await
    }

    /// Puts the data of a deleted volume away, for a day at most.
    ///
    /// # Errors
    /// With a message, while it is mounted: then a pod still ends.
    pub async fn soft_delete(&self, volume: LocalVolume) -> Result<(), String> {
        self.place.check()?;
        let lock = self.lock(&volume.name);
        let _guard = lock.lock().await;
        if self.is_only_mounted(&volume.name) {
            self.release(&volume.name).await?;
        }
        // A file system that only others still have mounted, such as an engine that is late, does not mind where its file is.
        let is_attached = || image::attached(self.place.path()).iter().any(|(_, name)| *name == volume.name);
        if self.is_replica(&volume.name)
            || is_mounted(&self.mount_point(&volume.name))
            || volume.is_block && is_attached()
        {
            return Err("it is still mounted".to_owned());
        }
        let folder = self.place.path().to_owned();
        blocking(move || deleted::soft_delete(&folder, &volume)).await
    }

    /// Brings the data of a volume back that has been created again after its deletion, before their time is over. Returns
    /// whether the volume has data.
    pub async fn keep(&self, volume: &LocalVolume) -> Result<bool, String> {
        self.place.check()?;
        let lock = self.lock(&volume.name);
        let _guard = lock.lock().await;
        self.exist_or_restore(&volume.name)
    }

    /// The volumes whose files are on this node.
    pub fn names(&self) -> BTreeSet<String> {
        let entries = fs::read_dir(self.place.path()).into_iter().flatten().flatten();
        entries.filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(".img")?.to_owned())).collect()
    }

    /// The bytes in a volume that is a plain folder; `None` for any other. Walks all of its files.
    pub async fn measure(&self, name: &str) -> Option<u64> {
        let folder = self.mount_point(name).join(DATA);
        if self.image(name).exists() || !folder.is_dir() {
            return None;
        }
        base::spawn_blocking(move || folder_usage(&folder)).await.ok()
    }

    /// Purges the volumes that were deleted a day ago, and the files of abandoned moves. `ages` is the result of the last
    /// call, and `passed` the time since then.
    pub async fn remove_expired(&self, ages: Option<[Expiry; 2]>, passed: Duration) -> Option<[Expiry; 2]> {
        let folders = [deleted::FOLDER, transfer::INCOMING].map(|name| self.place.path().join(name));
        let remove = move || {
            let Some(mut ages) = ages else { return folders.map(Expiry::load) };
            for folder in &mut ages {
                folder.advance(passed);
            }
            ages
        };
        base::spawn_blocking(remove).await.ok()
    }

    /// Whether the data of a volume are on this node. Deleted ones are brought back.
    fn exist_or_restore(&self, name: &str) -> Result<bool, String> {
        if self.is_replica(name) {
            return Ok(self.image(name).is_file());
        }
        if self.image(name).is_file() || self.mount_point(name).join(DATA).is_dir() {
            return Ok(true);
        }
        if let Some(node) = self.moved_to(name) {
            return Err(format!(
                "its data was moved to node {node}, but the cluster was restored to an earlier state. The newest data \
                 is in {name}.img on that node: copy it to {}, or remove {} to use the older local copy",
                self.image(name).display(),
                self.moved(name).display()
            ));
        }
        if deleted::restore(self.place.path(), name).map_err(|error| error.to_string())? {
            return Ok(true);
        }
        archived::advice(&self.place, name).map_or(Ok(false), Err)
    }

    /// Notes that the data of a volume are on another node from now on: only then are those here of no use.
    pub fn note_moved(&self, name: &str, node: &str) -> io::Result<()> {
        let path = self.moved(name);
        fs::create_dir_all(self.place.path().join(MOVED))?;
        fs::write(&path, node)?;
        fs::File::open(&path)?.sync_all()?;
        fs::File::open(self.place.path().join(MOVED))?.sync_all()
    }

    /// Takes back [`Self::note_moved`]: the volume stays.
    pub fn forget_moved(&self, name: &str) {
        // Mostly there is no note.
        let _ = fs::remove_file(self.moved(name));
    }

    /// The node to which this one has given the data of a volume.
    pub fn moved_to(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.moved(name)).ok()
    }

    fn moved(&self, name: &str) -> PathBuf {
        self.place.path().join(MOVED).join(name)
    }

    /// Makes the folder for pods in a mounted volume.
    fn make_folder(&self, name: &str) -> io::Result<()> {
        let data = self.mount_point(name).join(DATA);
        if !data.is_dir() {
            fs::create_dir_all(&data)?;
            // All users may write, as in an emptyDir: images run as any of them.
            fs::set_permissions(&data, fs::Permissions::from_mode(0o777))?;
        }
        Ok(())
    }

    fn image(&self, name: &str) -> PathBuf {
        image::path(self.place.path(), name)
    }

    fn mount_point(&self, name: &str) -> PathBuf {
        self.place.path().join(name)
    }

    fn lock(&self, name: &str) -> Arc<tokio::sync::Mutex<()>> {
        self.locks.of(name)
    }
}

/// Whether a block device is that of a volume.
pub(crate) fn is_device_of(device: &Path, volume: &str) -> bool {
    let name = device.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    if name.starts_with("drbd") {
        let mut loops = fs::read_dir(format!("/sys/block/{name}/slaves")).into_iter().flatten().flatten();
        return loops.any(|device| is_device_of(&device.path(), volume));
    }
    let file = fs::read_to_string(format!("/sys/block/{name}/loop/backing_file")).unwrap_or_default();
    Path::new(file.trim_end()).file_name().is_some_and(|file| *file == *format!("{volume}.img"))
}

/// A folder's path without links, as the kernel's list of mounts has it.
fn as_listed(folder: &Path) -> PathBuf {
    folder.canonicalize().unwrap_or_else(|_| folder.to_owned())
}

/// The names of the mounted volumes in a folder. They come from the kernel's list, because a failed disk cannot be read.
fn mounted_volumes(folder: &Path) -> io::Result<BTreeSet<String>> {
    let folder = as_listed(folder);
    let points = mounts_below(&folder)?.into_iter().filter(|point| point.parent() == Some(&folder));
    let names = points.filter_map(|point| Some(point.file_name()?.to_string_lossy().into_owned()));
    Ok(names.filter(|name| !OTHERS.contains(&name.as_str())).collect())
}

/// Ends the copies of a mount in other namespaces, which the kernel does when its mount point is removed. A container
/// with a `hostPath` above the volumes has such copies, and would keep their devices open.
fn unmount_copies(point: &Path) {
    // The disk may be full at the next mount, so the directory is created again now.
    if let Err(error) = fs::remove_dir(point).and_then(|()| fs::create_dir(point)) {
        // A replica has to step down even if its disk accepts no writes.
        tracing::debug!(path = %point.display(), %error, "failed to replace a mount point");
    }
}

/// Unmounts all volumes in the data folder of an agent, which must have ended.
pub(crate) fn unmount_all(folder: &Path) -> io::Result<()> {
    let replicas = image::replica_devices(folder);
    replicas.iter().try_for_each(|device| crate::drbd::clean_up("resume-io", device))?;
    scratch::remove_all(folder)?;
    image::detach_all(folder);
    mounted_volumes(folder)?.iter().try_for_each(|name| unmount(&folder.join(name)))?;
    replicas.iter().try_for_each(|device| {
        mapper::Mapped::origin(device).iter().for_each(mapper::Mapped::release);
        crate::drbd::clean_up("down", device)
    })
}

#[cfg(test)]
mod tests;
