//! The metadata of files in restic's terms: owner, mode, times and extended attributes.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;

use jiff::Timestamp;
use rustic_core::repofile::Metadata;
use rustix::fs::{Gid, Mode, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;
use serde_json::json;

/// Setuid, setgid and sticky, and their bits in Go's `FileMode`.
const SPECIAL_BITS: [(u32, u32); 3] = [(0o4000, 1 << 23), (0o2000, 1 << 22), (0o1000, 1 << 20)];
/// The same for the types: directory, symbolic link, block device, character device and named pipe.
const TYPE_BITS: [(u32, u32); 5] =
    [(0o04, 1 << 31), (0o12, 1 << 27), (0o06, 1 << 26), (0o02, 1 << 26 | 1 << 21), (0o01, 1 << 25)];
/// The kernel's limit for the list of names, and for one value.
const XATTR_BYTES_MAX: usize = 64 << 10;
/// Belongs to the machine, whose agent labels a volume itself.
const SELINUX: &str = "security.selinux";

/// The metadata of a file in the directory with the inode `directory`, without its extended attributes.
///
/// One changed file stores its directory's whole listing again, so what is not restored is left out or made to compress. Whole seconds
/// suffice for the change time, because recent changes are read again. A rename changes that time too, except for the files
/// in a renamed directory: its inode shows that.
pub(crate) fn of(found: &fs::Metadata, directory: u64) -> Metadata {
    let time = |second: i64, nanosecond: i64| Timestamp::new(second, nanosecond.try_into().ok()?).ok();
    let special = SPECIAL_BITS.iter().filter(|(bit, _)| found.mode() & bit != 0);
    let kind = TYPE_BITS.iter().filter(|(kind, _)| found.mode() >> 12 == *kind);
    let is_linked = found.is_file() && found.nlink() > 1;
    Metadata {
        mode: Some(special.chain(kind).fold(found.mode() & 0o777, |mode, (_, bit)| mode | bit)),
        mtime: time(found.mtime(), found.mtime_nsec()),
        // The access time and the device would change every directory's tree with each backup.
        atime: None,
        device_id: if is_linked { found.dev() } else { 0 },
        ctime: time(found.ctime(), 0),
        uid: Some(found.uid()),
        gid: Some(found.gid()),
        inode: if found.is_file() && !is_linked { directory } else { found.ino() },
        size: if found.is_file() { found.len() } else { 0 },
        links: if is_linked { found.nlink() } else { 0 },
        ..Metadata::default()
    }
}

/// Adds the extended attributes of an open file, which include its ACLs and capabilities.
pub(crate) fn add_xattrs(file: &File, metadata: &mut Metadata) -> io::Result<()> {
    if matches!(rustix::fs::flistxattr_query(file), Ok(0) | Err(Errno::NOTSUP)) {
        return Ok(());
    }
    let (mut names, mut value) = (vec![0_u8; XATTR_BYTES_MAX], vec![0_u8; XATTR_BYTES_MAX]);
    let length = rustix::fs::flistxattr(file, &mut names[..])?;
    for name in names[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty() && *name != SELINUX.as_bytes())
    {
        let length = match rustix::fs::fgetxattr(file, name, &mut value[..]) {
            Err(Errno::NODATA) => continue,
            length => length?,
        };
        // The library does not export the type of an attribute.
        let attribute = serde_json::from_value(json!({"name": String::from_utf8_lossy(name), "value": null}))?;
        metadata.extended_attributes.push_mut(attribute).value = Some(value[..length].to_vec());
    }
    Ok(())
}

/// Gives a file or a directory its metadata. A change of owner clears setuid bits and capabilities, so it comes first.
pub(crate) fn apply(file: &File, metadata: &Metadata) -> io::Result<()> {
    let (user, group) = owner(metadata);
    rustix::fs::fchown(file, user, group)?;
    for attribute in &metadata.extended_attributes {
        let value = attribute.value.as_deref().unwrap_or_default();
        match rustix::fs::fsetxattr(file, &attribute.name, value, XattrFlags::empty()) {
            // It is specific to another file system, as the ACLs of NFS are.
            Err(Errno::NOTSUP) => {}
            set => set?,
        }
    }
    rustix::fs::fchmod(file, mode(metadata))?;
    Ok(rustix::fs::futimens(file, &times(metadata))?)
}

/// The owner to set. Only root can give files away.
pub(crate) fn owner(metadata: &Metadata) -> (Option<Uid>, Option<Gid>) {
    let is_root = rustix::process::geteuid().is_root();
    let id = |id: Option<u32>| id.filter(|id| is_root && *id != u32::MAX);
    (id(metadata.uid).map(Uid::from_raw), id(metadata.gid).map(Gid::from_raw))
}

pub(crate) fn mode(metadata: &Metadata) -> Mode {
    let stored = metadata.mode.unwrap_or(0);
    let special = SPECIAL_BITS.iter().filter(|(_, bit)| stored & bit != 0);
    Mode::from_raw_mode(special.fold(stored & 0o777, |mode, (bit, _)| mode | bit))
}

pub(crate) fn times(metadata: &Metadata) -> Timestamps {
    let nanoseconds = metadata.mtime.unwrap_or_default().as_nanosecond();
    let (seconds, rest) = (nanoseconds.div_euclid(1_000_000_000), nanoseconds.rem_euclid(1_000_000_000));
    let time = Timespec { tv_sec: seconds as i64, tv_nsec: rest as i64 };
    Timestamps { last_access: time, last_modification: time }
}
