//! Mounts that the agent makes on its node: file systems in memory, and bind mounts of volumes' subpaths.

mod subpath_mounts;
mod table;
pub mod tmpfs;

pub use subpath_mounts::SubpathMounts;
pub(crate) use subpath_mounts::unmount_all;
pub use table::is_listed;
pub(crate) use table::mounts_below;
