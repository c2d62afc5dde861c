//! The file system in a volume's image: its creation, its sector size, and its check before a mount.
//!
//! A volume can move to any node, so it gets only features that Linux 5.10 and e2fsprogs 1.46 support, whatever the
//! defaults of the node that creates it.

use super::LocalVolume;
use crate::programs::{finish, run};
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

/// The block size of ext4 and the sector size of XFS. Direct I/O on a file that shares extents with a clone needs this
/// alignment.
const BLOCK: &str = "4096";

/// `none` drops the defaults of mke2fs.conf. Naming those to leave out would fail where mkfs does not know them.
const EXT4_FEATURES: &str = "none,has_journal,ext_attr,resize_inode,dir_index,filetype,extent,64bit,flex_bg,\
                             sparse_super,large_file,huge_file,dir_nlink,extra_isize,metadata_csum";

/// XFS features that need a kernel newer than 5.10, each with its section among the options of mkfs.xfs.
const XFS_NEWER_FEATURES: [(&str, &str); 4] =
    [("-i", "nrext64"), ("-i", "exchange"), ("-n", "parent"), ("-m", "metadir")];

/// The bytes at the start of an image that hold its superblock or partition table.
const HEADER_BYTES: u64 = 8192;
/// The offset of `sb_sectsize` in XFS's superblock.
const XFS_SECTOR_SIZE: usize = 102;
/// The offset of `s_state` in an ext4 image, and its bit for errors that the kernel has found.
const EXT4_STATE: usize = 1024 + 58;
const EXT4_ERRORS: u8 = 2;

/// The size of a new volume's image: file systems have a minimum.
pub(super) fn image_bytes(volume: &LocalVolume) -> u64 {
    let is_xfs = !volume.is_block && volume.file_system == "xfs";
    volume.bytes.max(if is_xfs { 300 << 20 } else { 16 << 20 })
}

/// Creates a file system in an image. Nothing is discarded, which would free the reserved space.
pub(super) async fn create(image: &Path, volume: &LocalVolume) -> Result<(), String> {
    let image = image.display().to_string();
    match volume.file_system.as_str() {
        "ext4" => {
            // No blocks are reserved for root: the volume has one user.
            let mut options = vec!["-q", "-F", "-b", BLOCK, "-I", "256", "-m", "0", "-E", "nodiscard"];
            // A backup of another kind of volume can have more files than the usual number of inodes.
            let inodes = backup_model::space::inode_count(image_bytes(volume), volume.restored_inodes).to_string();
            if volume.restored_inodes > 0 {
                options.extend(["-N", &inodes]);
            }
            run("mkfs.ext4", &[&options[..], &["-O", EXT4_FEATURES, &image]].concat()).await.map(drop)
        }
        "xfs" => {
            let sector = format!("size={BLOCK}");
            let options = ["-f", "-K", "-s", &sector, &image];
            let planned = run("mkfs.xfs", &[&["-N"], &options[..]].concat()).await?;
            let disabled = disable_newer_xfs_features(&planned);
            let arguments: Vec<&str> = disabled.iter().map(String::as_str).chain(["-q"]).chain(options).collect();
            run("mkfs.xfs", &arguments).await.map(drop)
        }
        other => Err(format!("file system {other:?} is not supported for local volumes: use ext4 or xfs")),
    }
}

/// The options that turn off the newer features in the output of `mkfs.xfs -N`. mkfs refuses those that it does not know.
fn disable_newer_xfs_features(planned: &str) -> Vec<String> {
    let is_enabled = |name: &str| planned.split([' ', ',']).any(|word| word.strip_suffix("=1") == Some(name));
    let enabled = XFS_NEWER_FEATURES.into_iter().filter(|(_, name)| is_enabled(name));
    enabled.flat_map(|(section, name)| [section.to_owned(), format!("{name}=0")]).collect()
}

/// The sector size that the loop device of an image must have; `None` if any will do.
///
/// The kernel's own choice depends on the node's disk, and since Linux 6.15 on whether the file was ever cloned.
pub(super) fn sector_size(image: &Path, volume: &LocalVolume) -> io::Result<Option<u16>> {
    let header = header(image)?;
    if volume.is_block {
        // A volume that was partitioned while it had large sectors keeps them. A GPT header is in sector 1.
        let has_gpt_at = |offset: usize| header.get(offset..).is_some_and(|rest| rest.starts_with(b"EFI PART"));
        return Ok(Some(if has_gpt_at(4096) && !has_gpt_at(512) { 4096 } else { 512 }));
    }
    Ok(match header.get(XFS_SECTOR_SIZE..) {
        Some(&[high, low, ..]) if header.starts_with(b"XFSB") => Some(u16::from_be_bytes([high, low])),
        _ => None,
    })
}

fn header(image: &Path) -> io::Result<Vec<u8>> {
    let mut header = Vec::new();
    File::open(image)?.take(HEADER_BYTES).read_to_end(&mut header)?;
    Ok(header)
}

/// Checks the ext4 file system of an image on its loop device, and repairs what is safe to repair. Returns why it was not
/// checked, if e2fsck is too old for it; the kernel then replays the journal.
pub(super) async fn check_ext4(image: &Path, device: &str, force: bool) -> Result<Option<String>, String> {
    let checked = finish("e2fsck", &[if force { "-fp" } else { "-p" }, device]).await?;
    let (shown, output, errors) = (image.display(), checked.output, checked.errors);
    if let Some((_, features)) = errors.split_once("has unsupported feature(s): ") {
        let features = features.split(',').next().unwrap_or_default();
        let reason = format!(
            "e2fsck on this node does not support features of {shown} ({features}): upgrade e2fsprogs and the kernel, or \
             move the volume to a newer node"
        );
        let header = header(image).map_err(|error| format!("failed to read {shown}: {error}"))?;
        if header.get(EXT4_STATE).is_some_and(|state| state & EXT4_ERRORS != 0) {
            return Err(format!("the file system needs a check, but {reason}"));
        }
        tracing::warn!(reason, "mounting a volume without a file system check");
        return Ok(Some(reason));
    }
    // Bit 4: errors were left uncorrected. Other failures show at the mount.
    if checked.code > 0 && checked.code & 4 != 0 {
        // A write to a replica's image would bypass DRBD, and the two copies would differ.
        let remedy = if image.with_extension("drbd").exists() {
            "copy the file, and run e2fsck on its /dev/drbd device, never on the file itself"
        } else {
            "copy the file and run e2fsck on it"
        };
        return Err(format!(
            "the file system in {shown} is corrupted, and a repair may lose data ({output} {errors}): {remedy}"
        ));
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_xfs_features_that_mkfs_would_enable_are_disabled() {
        for (planned, expected) in [
            ("crc=1 finobt=1, reflink=1 bigtime=0 inobtcount=0, ftype=1", ""),
            ("inobtcount=1 nrext64=0, data", ""),
            ("nrext64=1,   exchange=0   metadir=0, ftype=1, parent=0", "-i nrext64=0"),
            ("nrext64=1,   exchange=1   metadir=0, ftype=1, parent=1", "-i nrext64=0 -i exchange=0 -n parent=0"),
        ] {
            assert_eq!(disable_newer_xfs_features(planned).join(" "), expected);
        }
    }
}
