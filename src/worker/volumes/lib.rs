//! The volumes of a node: the files and mounts of its pods, which cannot lead out of a volume; local volumes with their
//! snapshots and moves (`local`); their replicas; NFS; and storage drivers ([`csi`]).
//!
//! [`Context`] is all that this crate knows of the agent. Not here: fetching ConfigMaps, Secrets and tokens
//! (`pods::config`), and mounting into containers, which the engine does.

mod atomic_writer;
mod backup_error;
mod backups;
mod claimed;
mod claims;
mod cleanup;
mod container_mounts;
mod context;
pub mod csi;
mod drbd;
mod env_files;
mod group;
mod local;
mod locations;
mod memory_folders;
pub mod mounts;
mod moves;
mod named_locks;
mod nfs;
mod one_node;
mod payload;
mod pod_files;
mod pod_folders;
mod programs;
mod provide;
mod receive;
mod reclaim;
mod replicas;
mod selinux;
mod setup;
mod snapshots;
mod subpath;
mod tree;

pub use backup_error::BackupError;
pub use backups::BackupVolume;
pub use claimed::has_remote_volumes;
pub use claims::{check_available, hold_replicas, release_claims, report_attached, set_up_claims, take_back_claims};
pub use cleanup::{delete_memory_volumes, mount_points, unmount_local_volumes, unmount_subpaths, unmount_volumes};
pub use container_mounts::container_mounts;
pub use context::{Context, Options};
pub use drbd::drbd_version;
pub use env_files::read_env_files;
pub use local::{ARCHIVE_PREFIX, Scratch};
pub use locations::{Backing, Location, locations};
pub use memory_folders::MemoryFolders;
pub use payload::is_refreshed;
pub use pod_files::{managed_file, managed_file_path, read_termination_message, termination_message_file};
pub use pod_folders::PodFolders;
pub use receive::receive;
pub use replicas::{KillError, ReplicaHost, ReplicaOptions, stop_replicas};
pub use selinux::label_volumes;
pub use setup::{VolumeError, are_set_up, check_sources, device, refresh, set_up};

use base::{Stopping, TaskGroup};
use client::{Reflector, RevisionFloor};
use k8s_openapi::api::core::v1::PersistentVolume;
use std::sync::Arc;

/// Starts the tasks that expand, delete, move, replicate and snapshot local volumes, and that register drivers. They run until
/// `stopping`.
pub fn spawn_tasks(
    context: &Arc<Context>,
    host: Arc<dyn ReplicaHost>,
    tasks: &TaskGroup,
    floor: &RevisionFloor,
    stopping: &Stopping,
) {
    let local = watch_local_volumes(context, floor, stopping);
    let replicating = replicas::run(context.clone(), host, local.clone(), floor.clone(), stopping.clone());
    tasks.spawn_critical("replicas", Box::pin(replicating));
    tasks.spawn("volumes", reclaim::reclaim(context.clone(), local.clone(), stopping.clone()));
    tasks.spawn("moves", moves::move_volumes(context.clone(), local.clone(), stopping.clone()));
    tasks.spawn("snapshots", snapshots::keep_snapshots(context.clone(), local, floor.clone(), stopping.clone()));
    tasks.spawn("drivers", csi::keep_drivers(context.clone(), stopping.clone()));
}

/// Watches the volumes whose data is on this node, until `stopping`.
pub fn watch_local_volumes(
    context: &Context,
    floor: &RevisionFloor,
    stopping: &Stopping,
) -> Reflector<PersistentVolume> {
    reclaim::watch_volumes(context, placement::claims::NODE_LABEL, floor.clone(), stopping)
}

#[cfg(test)]
mod fixtures;
#[cfg(test)]
mod mount_tests;
#[cfg(test)]
mod tests;
