//! A pod's volumes on this node: their files, their setup, and the sources of containers' mounts, which cannot lead out
//! of a volume.
//!
//! Not here: fetching ConfigMaps, Secrets and tokens (`config`), and mounting into containers, which the engine does.

mod atomic_writer;
mod claimed;
mod claims;
mod container_mounts;
mod env_files;
mod group;
mod moves;
mod nfs;
mod one_node;
mod payload;
mod pod_files;
mod provide;
mod reclaim;
mod selinux;
mod setup;
mod snapshots;
mod subpath;
mod tree;
mod update;

pub(crate) use claimed::ClaimedVolumes;
pub(crate) use claims::{check_servers, release_claims, report_attached, set_up_claims, take_back_claims};
pub(crate) use container_mounts::container_mounts;
pub(crate) use env_files::read_env_files;
pub(crate) use moves::move_volumes;
pub(crate) use payload::is_refreshed;
pub(crate) use pod_files::{managed_file, read_termination_message, termination_message_file};
pub(crate) use reclaim::{reclaim, watch_volumes};
pub(crate) use selinux::label_volumes;
pub(crate) use setup::{are_set_up, device, set_up};
pub(crate) use snapshots::keep_snapshots;
pub(crate) use update::{FilesLock, stamp};

#[cfg(test)]
mod mount_tests;
#[cfg(test)]
mod tests;
