//! How much of the write-ahead log can be replayed, and whether the rest may be dropped. No I/O.
//!
//! The files form one sequence of batches, and a sync covers all of them. So everything after the first hole is dropped,
//! unless the hole was synced. Intact batches after it do not prove that, because unsynced sectors reach the disk in any
//! order. A batch that is always synced and is followed by another write does: writes are made one at a time, so its
//! sync had completed.

use super::format::records::{self, Header, Record};
use super::format::version_edit::Catalog;
use super::format::write_batch;
use super::torn;
use crate::engine::{Family, GENERATION_KEY, PURGED_KEY, VOTE_KEY};

/// Damage in the file of the write-ahead log with this number.
#[derive(Debug, Clone)]
pub struct Damage {
    pub number: u64,
    pub reason: String,
}

/// The state of the check, which is given the files oldest first.
pub struct Replay<'a> {
    catalog: &'a Catalog,
    /// The number of the file before the present one.
    previous: Option<u64>,
    /// The sequence number after the last batch that can be replayed.
    next_sequence: Option<u64>,
    /// The first hole, described for the case that it turns out to have been synced.
    hole: Option<Damage>,
    /// Whether a batch that is always synced begins at or after the record with the hole.
    has_synced_batch: bool,
}

impl<'a> Replay<'a> {
    pub fn new(catalog: &'a Catalog) -> Self {
        Self { catalog, previous: None, next_sequence: None, hole: None, has_synced_batch: false }
    }

    /// Checks the next file, of which at least the first `synced` bytes were synced. Returns the length to keep.
    ///
    /// # Errors
    /// The damage, which may be in an earlier file.
    pub fn check_file(&mut self, number: u64, file: &[u8], synced: u64) -> Result<usize, Damage> {
        let (keep, is_proven_synced) = if self.hole.is_some() {
            (0, !file.is_empty() && (self.has_synced_batch || self.finds_completed_sync(file, 0)))
        } else {
            self.find_hole(number, file)?
        };
        self.previous = Some(number);
        match &self.hole {
            Some(hole) if is_proven_synced || (keep as u64) < synced => Err(hole.clone()),
            _ => Ok(keep),
        }
    }

    /// Returns the length before the first hole, and whether the rest of the file proves that the hole was synced.
    fn find_hole(&mut self, number: u64, file: &[u8]) -> Result<(usize, bool), Damage> {
        let damage = |at: usize, problem: &str| Damage { number, reason: format!("the record at byte {at} {problem}") };
        for Record { start, payload, end } in records::all(file) {
            if let Err(fragment) = end {
                let lost = torn::first_lost_byte(file, fragment).map_err(|problem| damage(fragment, problem))?;
                // A large write that met a full disk. RocksDB has closed the file in the middle of it, and skips it.
                let was_closed_here = self.catalog.closed_wals.get(&number) == Some(&(file.len() as u64));
                if was_closed_here && lost == file.len() && !payload.is_empty() {
                    return Ok((file.len(), false));
                }
                self.hole = Some(damage(fragment, "was synced, but is incomplete"));
                return Ok((start, self.is_torn_record_synced(file, payload, fragment, lost)));
            }
            let sequences = write_batch::sequences(&payload).ok_or_else(|| damage(start, "is not a write batch"))?;
            if let Some(previous) = self.previous
                && start == 0
                // RocksDB begins a new file only after a write to the previous one.
                && self.next_sequence.is_none_or(|next| next < sequences.start)
            {
                self.hole = Some(Damage { number: previous, reason: "synced writes are missing after its end".into() });
                return Ok((0, self.finds_completed_sync(file, 0)));
            }
            self.next_sequence = Some(sequences.end);
        }
        Ok((file.len(), false))
    }

    /// `batch` is the payload before the fragment at `fragment`, whose bytes are valid up to `lost`.
    fn is_torn_record_synced(&mut self, file: &[u8], mut batch: Vec<u8>, fragment: usize, lost: usize) -> bool {
        let header = Header::at(&file[..lost], fragment);
        if let Some(header) = header {
            batch.extend_from_slice(&file[header.payload_start()..lost]);
        }
        self.has_synced_batch = self.is_always_synced(&batch);
        header.is_some_and(|header| self.is_followed_synced_batch(file, header))
            || self.finds_completed_sync(file, header.map_or(fragment, |header| header.end))
    }

    /// Searches the intact fragments from `at` on for a write that follows a batch that is always synced.
    fn finds_completed_sync(&mut self, file: &[u8], mut at: usize) -> bool {
        while let Some(header) = Header::at(file, at) {
            at += 1;
            if header.intact_payload(file).is_none() {
                continue;
            }
            if header.begins_record() {
                let batch = records::read(file, header.start).payload;
                // Anything else is part of a value that only looks like a record.
                if write_batch::sequences(&batch).is_none_or(|it| it.start < self.next_sequence.unwrap_or(0)) {
                    continue;
                }
                if self.has_synced_batch {
                    return true;
                }
                self.has_synced_batch = self.is_always_synced(&batch);
            }
            if self.is_followed_synced_batch(file, header) {
                return true;
            }
            at = header.end;
        }
        false
    }

    /// Only a write makes the file longer, even if none of its bytes reached the disk.
    fn is_followed_synced_batch(&self, file: &[u8], header: Header) -> bool {
        self.has_synced_batch && header.ends_record() && header.end < file.len()
    }

    /// Whether a batch, or the start of one, has a change that a master writes only with a sync.
    fn is_always_synced(&self, batch: &[u8]) -> bool {
        write_batch::changes(batch).any(|(id, key)| {
            let is_in = |family: Family| self.catalog.families.get(family.name().as_bytes()) == Some(&id);
            is_in(Family::Log)
                || (is_in(Family::Raft) && matches!(key, Some(VOTE_KEY | PURGED_KEY)))
                || (is_in(Family::Meta) && key == Some(GENERATION_KEY))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Batch, Durability, Storage};

    #[test]
    fn file_that_rocksdb_closed_in_the_middle_of_a_failed_write_is_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let mut batch = Batch::new();
        batch.append(1, vec![7; 100_000]);
        Storage::open(folder.path()).unwrap().write(&batch, Durability::Synced).unwrap();
        let paths = folder.path().join("db").read_dir().unwrap().map(|entry| entry.unwrap().path());
        let wal = paths.filter(|path| path.extension().is_some_and(|extension| extension == "log")).max().unwrap();
        let file = &std::fs::read(wal).unwrap()[..70_000];
        let check = |closed_at: Option<u64>| {
            let mut catalog = Catalog::default();
            catalog.closed_wals.extend(closed_at.map(|length| (4, length)));
            Replay::new(&catalog).check_file(4, file, 70_000).ok()
        };
        assert_eq!((check(Some(70_000)), check(None)), (Some(70_000), None));
    }
}
