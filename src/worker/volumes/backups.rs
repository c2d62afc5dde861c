//! A claim's volume as the source of a backup, or as the target of a restore.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use backup_model::job::Data;
use backup_model::{Backup, Consistency, space};
use k8s_openapi::api::core::v1::PersistentVolume;
use placement::claims;

use crate::claimed::ClaimedVolumes;
use crate::context::Context;
use crate::local::{Frozen, LocalVolume, Scratch};
use crate::mounts::is_listed;

/// How often a backup checks whether a VolumeSnapshot waits for it.
const AWAITED_INTERVAL: Duration = Duration::from_secs(1);
const POD_STOPPED: &str = "its pod stopped during the backup";

/// A volume of this node, during one run.
pub struct BackupVolume<'a> {
    context: &'a Context,
    volume: PersistentVolume,
    local: Option<LocalVolume>,
    scratch: &'a Scratch,
    /// Its snapshot, or why it has none.
    frozen: Result<Frozen, &'static str>,
    /// If no pod used it at the start: the number of mounts on this node until then.
    idle_since: Option<u64>,
}

impl Context {
    /// A scratch directory for one run.
    ///
    /// # Errors
    /// When the volumes' disk is missing or full.
    pub fn scratch(&self) -> Result<Scratch, String> {
        self.local.scratch()
    }

    /// Removes the scratch directory of a run, and what a backup has changed on the volume `backed_up`.
    pub async fn end_run(&self, scratch: Scratch, backed_up: Option<&str>) {
        scratch.remove().await;
        if let Some(name) = backed_up {
            self.local.end_backup(name).await;
        }
    }

    /// Removes the snapshots and the incomplete volumes that an earlier agent has left.
    pub async fn recover_from_backups(&self) {
        if let Err(error) = self.local.recover_from_backups().await {
            tracing::warn!(error, "failed to clean up after an interrupted backup or restore");
        }
    }
}

impl<'a> BackupVolume<'a> {
    /// Reads the PersistentVolume of this name.
    ///
    /// # Errors
    /// When no master answers, or the volume is invalid.
    pub async fn find(context: &'a Context, name: &str, scratch: &'a Scratch) -> Result<Self, String> {
        let found = context.client.get(&format!("/api/v1/persistentvolumes/{name}")).await;
        let found = found.map_err(|error| format!("failed to read volume {name}: {error}"))?;
        let volume: PersistentVolume = views::from_value(found).map_err(|error| error.to_string())?;
        let (local, frozen) = (LocalVolume::of(&volume).transpose()?, Err("only local volumes have snapshots"));
        Ok(Self { context, volume, local, scratch, frozen, idle_since: None })
    }

    /// Whether pods get it as a device.
    pub fn is_block(&self) -> bool {
        self.volume.spec.as_ref().is_some_and(|spec| spec.volume_mode.as_deref() == Some("Block"))
    }

    /// Takes a snapshot if the machine can, and returns whether it has.
    ///
    /// # Errors
    /// When the data is missing or damaged, or the snapshot fails.
    pub async fn freeze(&mut self) -> Result<bool, String> {
        let Some(local) = &self.local else { return Ok(false) };
        let mounts = self.context.local.mounts();
        self.idle_since = (!self.in_use().await?.contains(&local.name)).then_some(mounts);
        self.frozen = self.context.local.freeze(local, self.scratch).await?;
        Ok(self.frozen.is_ok())
    }

    /// What the backup reads. `pods` are the uids of the claim's pods.
    ///
    /// # Errors
    /// When it cannot be mounted, or no pod has it mounted.
    pub async fn source(&self, pods: &[String]) -> Result<Data, String> {
        match &self.local {
            Some(local) => self.context.local.expose(local, self.frozen.as_ref().ok(), self.scratch).await,
            None => self.path_of_pod(pods).map(if self.is_block() { Data::Image } else { Data::Directory }),
        }
    }

    /// Returns, with a message, when the backup of `source` keeps a pod from stopping or from starting.
    pub async fn until_blocking(&self, source: &Data) -> String {
        let Some(local) = &self.local else {
            let mut unmounting = self.context.unmounting.subscribe();
            let is_source = |path| matches!(source, Data::Directory(own) | Data::Image(own) if *own == path);
            while !unmounting.recv().await.is_ok_and(is_source) {}
            return POD_STOPPED.to_owned();
        };
        // Without reflinks, a VolumeSnapshot is a copy of the unused volume, and the next pod waits for it.
        let mut checks = tokio::time::interval(AWAITED_INTERVAL);
        loop {
            checks.tick().await;
            if let Err(reason) = self.context.local.resolve(local) {
                return reason;
            }
            let is_awaited = self.context.local.awaited().borrow().contains(&local.name);
            if is_awaited && self.in_use().await.is_ok_and(|used| !used.contains(&local.name)) {
                return "it was stopped for a VolumeSnapshot, and is tried again afterwards".to_owned();
            }
        }
    }

    /// Checks that its snapshot, if it has one, is still valid.
    ///
    /// # Errors
    /// When the snapshot has overflowed.
    pub async fn check_snapshot(&self) -> Result<(), String> {
        if let Ok(frozen) = &self.frozen { frozen.check().await } else { Ok(()) }
    }

    /// After the backup: how consistent it is, and why it is of live files.
    ///
    /// # Errors
    /// When what was read is not the volume's content.
    pub async fn consistency(&self, pods: &[String], source: &Data) -> Result<(Consistency, Option<String>), String> {
        // An empty directory is left where a pod's volume was mounted.
        if self.local.is_none() && self.source(pods).await.ok().as_ref() != Some(source) {
            return Err(POD_STOPPED.to_owned());
        }
        self.local.iter().try_for_each(|local| self.context.local.resolve(local).map(drop))?;
        match &self.frozen {
            Ok(_) => Ok((Consistency::Snapshot, None)),
            Err(_) if self.idle_since == Some(self.context.local.mounts()) => Ok((Consistency::Idle, None)),
            Err(_) if self.idle_since.is_some() => {
                Ok((Consistency::Live, Some("a pod may have started with it".into())))
            }
            Err(reason) => Ok((Consistency::Live, Some((*reason).to_owned()))),
        }
    }

    /// The empty data that the restore of a backup fills; `None` if the volume is complete.
    ///
    /// # Errors
    /// When it cannot be created.
    pub async fn stage(&self, backup: &Backup) -> Result<Option<Data>, String> {
        let volume = LocalVolume { restored_inodes: backup.inodes, ..self.restored()?.clone() };
        self.context.local.stage(&volume, backup.bytes, self.scratch).await
    }

    /// The empty data that the drill of a backup fills; `None` if the disk has too little space. It is in a volume like the one
    /// that a restore gives a claim of `requested` bytes, or of the size that the restore would ask for.
    ///
    /// # Errors
    /// When it cannot be created, or is too small for a backup that cannot be written.
    pub async fn stage_drill(&self, backup: &Backup, requested: Option<i64>) -> Result<Option<Data>, String> {
        let requested = requested.unwrap_or_else(|| claims::capacity_bytes(&self.volume));
        let file_system = self.local.as_ref().map_or("ext4", |local| &local.file_system);
        let larger = space::larger_size(backup, requested, space::FileSystem::named(file_system));
        let volume = LocalVolume {
            bytes: larger.unwrap_or(requested).unsigned_abs(),
            is_block: self.is_block(),
            file_system: file_system.to_owned(),
            restored_inodes: backup.inodes,
            ..LocalVolume::default()
        };
        self.context.local.stage_drill(&volume, backup, self.scratch).await
    }

    /// Whether its space is allocated in advance, so that writes to it cannot fill the disk.
    pub fn is_reserved(&self) -> bool {
        self.local.as_ref().is_some_and(|local| self.context.local.reserves(local))
    }

    /// Makes the filled data the volume's.
    ///
    /// # Errors
    /// When it cannot be synced or renamed.
    pub async fn publish(&self) -> Result<(), String> {
        self.context.local.publish(self.restored()?, self.scratch).await
    }

    async fn in_use(&self) -> Result<BTreeSet<String>, String> {
        let folders = self.context.folders.clone();
        base::blocking(move || ClaimedVolumes::in_use(&folders)).await
    }

    fn restored(&self) -> Result<&LocalVolume, &'static str> {
        self.local.as_ref().ok_or("backups are restored only to local volumes")
    }

    fn path_of_pod(&self, pods: &[String]) -> Result<PathBuf, String> {
        let is_mount = self.volume.spec.as_ref().is_some_and(|spec| spec.nfs.is_some() || spec.csi.is_some());
        let claimed = pods.iter().flat_map(|uid| ClaimedVolumes::read(&self.context.folders, uid).0.into_values());
        let name = self.volume.metadata.name.as_deref().unwrap_or_default();
        let mut paths = claimed.filter(|one| one.is_persistent_volume(name)).map(|one| one.path);
        let found = paths.find(|path| path.is_absolute() && (!is_mount || is_listed(path).unwrap_or(false)));
        found.ok_or_else(|| "no running pod has its volume mounted".to_owned())
    }
}
