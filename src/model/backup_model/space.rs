//! How large a new volume must be for a backup. Its file system needs space too, and has a fixed number of inodes.
//!
//! The numbers are those of `mkfs.ext4` as nodes run it. XFS allocates inodes when it needs them.

use crate::Backup;

const BLOCK: u64 = 4096;
const INODE_BYTES: u64 = 256;
/// An estimate for a file's entry in its directory.
const ENTRY_BYTES: u64 = 32;
/// The inodes that the file system and the volume's own directories take.
const OWN_INODES: u64 = 16;
/// One group of blocks holds at most this many inodes.
const GROUP_INODES_MAX: u64 = 32_768;
/// Smaller claims get a volume of this size.
const VOLUME_BYTES_MIN: u64 = 16 << 20;

/// The number of inodes for a new file system of `size` bytes that gets `needed` files. It is the usual one if that
/// suffices, and otherwise leaves a fifth free.
pub fn inode_count(size: u64, needed: u64) -> u64 {
    let bytes_per_inode = match size >> 20 {
        ..512 => 4 << 10,
        512..0x40_0000 => 16 << 10,
        0x40_0000..0x100_0000 => 32 << 10,
        _ => 64 << 10,
    };
    let usual = size.max(VOLUME_BYTES_MIN) / bytes_per_inode;
    let needed = needed.saturating_add(OWN_INODES);
    if needed <= usual { usual } else { needed.saturating_add(needed / 4) }
}

/// Whether the volume of a claim that requests `size` bytes holds a backup.
fn holds(size: u64, backup: &Backup) -> bool {
    let size = size.max(VOLUME_BYTES_MIN);
    // A block volume has no file system of ours.
    if backup.inodes == 0 {
        return backup.bytes <= size;
    }
    let inodes = inode_count(size, backup.inodes);
    let parts = [
        backup.bytes,
        backup.directories.saturating_mul(BLOCK),
        backup.inodes.saturating_mul(ENTRY_BYTES),
        inodes.saturating_mul(INODE_BYTES),
        overhead_blocks(size / BLOCK) * BLOCK,
    ];
    inodes <= (size / BLOCK).max(GROUP_INODES_MAX) && parts.into_iter().fold(0, u64::saturating_add) <= size
}

/// The blocks of a file system that hold neither files nor inodes.
fn overhead_blocks(blocks: u64) -> u64 {
    let journal = match blocks >> 10 {
        ..32 => 1 << 10,
        32..256 => 4 << 10,
        256..512 => 8 << 10,
        512..4_096 => 16 << 10,
        4_096..8_192 => 32 << 10,
        8_192..16_384 => 64 << 10,
        16_384..32_768 => 128 << 10,
        _ => 256 << 10,
    };
    let bitmaps_and_descriptors = 32 + (blocks / 200).min(30_000 + blocks / 8_192);
    let kept_by_the_kernel = (blocks / 50).min(4_096);
    journal + bitmaps_and_descriptors + kept_by_the_kernel
}

/// A size that holds a backup with space to spare, in whole MiB, if the `requested` bytes do not.
pub fn larger_size(backup: &Backup, requested: i64) -> Option<i64> {
    if holds(u64::try_from(requested).unwrap_or(0), backup) {
        return None;
    }
    let grown = |bytes: u64| bytes.saturating_add(bytes / 4 + (32 << 20)) >> 20 << 20;
    let mut size = grown(backup.bytes);
    while i64::try_from(size).is_ok() && (size <= requested.unsigned_abs() || !holds(size, backup)) {
        size = grown(size);
    }
    Some(i64::try_from(size).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn files(mib: u64, inodes: u64, directories: u64) -> Backup {
        Backup { bytes: mib << 20, inodes, directories, ..Backup::default() }
    }

    #[test]
    fn estimate_is_just_below_the_free_blocks_that_mkfs_leaves() {
        for (mib, free_blocks) in
            [(16, 2_805), (128, 26_599), (511, 118_335), (1_024, 249_189), (8_192, 2_038_641), (131_072, 32_750_330)]
        {
            let size: u64 = mib << 20;
            let usable = (free_blocks - (size / BLOCK / 50).min(4_096)) * BLOCK;
            let backup = |bytes| Backup { bytes, ..files(0, 1, 1) };
            assert!(!holds(size, &backup(usable)), "{mib} MiB");
            assert!(holds(size, &backup(usable - size / 50)), "{mib} MiB");
        }
    }

    #[test]
    fn size_counts_the_file_system_and_the_inodes() {
        let claim = 32 << 20;
        assert_eq!(larger_size(&files(32, 0, 0), claim), None, "an image needs only its own size");
        assert_eq!(larger_size(&files(0, 10_000, 1), claim), None);
        assert!(inode_count(32 << 20, 10_000) > 12_000);
        for backup in [files(30, 2, 1), files(0, 500_000, 1), files(0, 8_000, 8_000), files(33, 0, 0)] {
            let size = larger_size(&backup, claim).unwrap();
            assert!(size > claim && larger_size(&backup, size).is_none(), "{backup:?}");
        }
        assert_eq!(larger_size(&files(u64::MAX >> 20, u64::MAX, u64::MAX), claim), Some(i64::MAX));
    }
}
