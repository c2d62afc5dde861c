//! Mounts that the agent makes on its node: file systems in memory, and bind mounts of volumes' subpaths.

mod subpath_mounts;
mod table;
pub(crate) mod tmpfs;

pub(crate) use subpath_mounts::{SubpathMounts, unmount_all};
pub(crate) use table::{is_listed, mounts_below};
