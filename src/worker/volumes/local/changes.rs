//! What has changed between two states of a volume's file that share blocks: where both have the same block of the disk, their
//! data are equal, and need not be read.

use fiemap::{Fiemap, FiemapExtentFlags};
use std::fs::File;
use std::io;
use std::ops::Range;

/// A run of data in a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Extent {
    /// Where it begins in the file.
    pub start: u64,
    /// Its length in bytes.
    pub length: u64,
    /// Where it begins on the disk; `None` where the kernel does not know.
    pub place: Option<u64>,
}

/// The data of a file, without its holes.
pub(super) fn extents(file: &File) -> io::Result<Vec<Extent>> {
    file.sync_all()?;
    let unclear = FiemapExtentFlags::UNKNOWN | FiemapExtentFlags::ENCODED | FiemapExtentFlags::NOT_ALIGNED;
    let mut found = Vec::new();
    for extent in Fiemap::new(file) {
        let extent = extent?;
        if !extent.fe_flags.contains(FiemapExtentFlags::UNWRITTEN) {
            let place = (!extent.fe_flags.intersects(unclear)).then_some(extent.fe_physical);
            found.push(Extent { start: extent.fe_logical, length: extent.fe_length, place });
        }
    }
    Ok(found)
}

/// The ranges in which two states of a file may differ, in order. Both lists are in order, and do not overlap themselves.
pub(super) fn changed(before: &[Extent], after: &[Extent]) -> Vec<Range<u64>> {
    let ends = |extent: &Extent| [extent.start, extent.start + extent.length];
    let mut bounds: Vec<u64> = before.iter().chain(after).flat_map(ends).collect();
    bounds.sort_unstable();
    bounds.dedup();
    let mut ranges: Vec<Range<u64>> = Vec::new();
    let (mut old, mut new) = (before, after);
    for bound in bounds.windows(2) {
        let &[start, end] = bound else { continue };
        let same = match (at(&mut old, start), at(&mut new, start)) {
            (None, None) => true,
            (Some(old), Some(new)) => old.is_some() && old == new,
            _ => false,
        };
        match ranges.last_mut() {
            _ if same => {}
            Some(last) if last.end == start => last.end = end,
            _ => ranges.push(start..end),
        }
    }
    ranges
}

/// The place on the disk of an offset, if there are data. Passes over the extents before it.
fn at(extents: &mut &[Extent], offset: u64) -> Option<Option<u64>> {
    while let [first, rest @ ..] = *extents {
        if first.start + first.length > offset {
            let place = first.place.map(|place| place + offset.saturating_sub(first.start));
            return (first.start <= offset).then_some(place);
        }
        *extents = rest;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCKS: u64 = 64;

    fn dice(seed: &mut u64, limit: u64) -> u64 {
        *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (*seed >> 33) % limit
    }

    /// A file as the places of its blocks, and the extents of it in runs of random length.
    fn file(blocks: &[Option<u64>], seed: &mut u64) -> Vec<Extent> {
        let mut extents: Vec<Extent> = Vec::new();
        for (start, place) in (0..).zip(blocks) {
            let Some(place) = *place else { continue };
            match extents.last_mut() {
                Some(last)
                    if last.start + last.length == start
                        && last.place == place.checked_sub(last.length)
                        && dice(seed, 4) > 0 =>
                {
                    last.length += 1;
                }
                _ => extents.push(Extent { start, length: 1, place: Some(place) }),
            }
        }
        extents
    }

    #[test]
    fn extent_diff_finds_exactly_the_changed_blocks() {
        let mut seed = 17;
        for _ in 0..2_000 {
            let before: Vec<Option<u64>> =
                (0..BLOCKS).map(|block| (dice(&mut seed, 3) > 0).then_some(block + 1_000)).collect();
            let mut after = before.clone();
            for place in (0..dice(&mut seed, 20)).map(|number| 5_000 + number * 2) {
                let block = usize::try_from(dice(&mut seed, BLOCKS)).unwrap();
                after[block] = (dice(&mut seed, 4) > 0).then_some(place);
            }
            let expected: Vec<u64> =
                (0..BLOCKS).zip(before.iter().zip(&after)).filter(|(_, (a, b))| a != b).map(|(at, _)| at).collect();
            let found = changed(&file(&before, &mut seed), &file(&after, &mut seed));
            assert_eq!(found.into_iter().flatten().collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn extents_with_unknown_location_count_as_changed() {
        let unclear = [Extent { start: 0, length: 8, place: None }];
        assert_eq!(changed(&unclear, &unclear), vec![0..8]);
        assert_eq!(changed(&[], &unclear), vec![0..8]);
    }
}
