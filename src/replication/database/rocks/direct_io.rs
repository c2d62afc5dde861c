//! Whether table files are written with `O_DIRECT`.
//!
//! No request reads them, because the state is in memory. In the page cache they would displace the pages of workloads,
//! and allocating their pages takes CPU time. RocksDB still syncs each file before the MANIFEST names it.

use std::fs::File;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::fcntl::OFlag;
use nix::sys::statfs::{EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC, fstatfs};

use crate::folder::{CURRENT_FILE, DATABASE_FOLDER, FORMAT_FILE};

/// Whether the data folder is on ext4 or XFS, mounted so that the flag is accepted. Other file systems may accept it and
/// then refuse a write, which would end the process.
pub fn is_supported(dir: &Path) -> bool {
    // An existing database directory may be a link to another file system.
    let database = dir.join(DATABASE_FOLDER);
    let probe = if database.exists() { database.join(CURRENT_FILE) } else { dir.join(FORMAT_FILE) };
    let file = File::options().read(true).custom_flags(OFlag::O_DIRECT.bits()).open(probe);
    let system = file.ok().and_then(|file| fstatfs(&file).ok());
    system.is_some_and(|system| [EXT4_SUPER_MAGIC, XFS_SUPER_MAGIC].contains(&system.filesystem_type()))
}
