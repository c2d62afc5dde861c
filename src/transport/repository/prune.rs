//! Deletes snapshots, and the data that only they need.
//!
//! Packs are marked first, and deleted by a prune 23 hours or more later. So a restore in progress keeps its packs, and a
//! prune that is interrupted, or that a deposed leader still runs, destroys nothing.

use std::collections::BTreeSet;

use backup_model::JobError;
use jiff::SignedDuration;
use rustic_core::repofile::{SnapshotFile, SnapshotId};
use rustic_core::{FileType, LimitOption, PruneOptions, ReadBackend};

use crate::session::{OrDamage, Session};

/// How long a snapshot is kept that the catalog has never had. It is of a failed run, or newer than a restored catalog.
const UNKNOWN_KEPT: SignedDuration = SignedDuration::from_hours(30 * 24);
/// A prune rewrites up to a tenth of the repository, or this much: in a small one, a single pack is more than a tenth.
const REPACK_BYTES_MIN: u64 = 256 << 20;

pub(crate) fn run(session: &Session, kept: &BTreeSet<String>, expired: &BTreeSet<String>) -> Result<(), JobError> {
    let repository = session.open()?;
    let time = |id: &SnapshotId| repository.get_file::<SnapshotFile>(id).map(|it| it.time.timestamp()).or_damage();
    // Nothing is deleted unless all that is to stay can be read. Ages count from the newest of these, not by the clock.
    let mut newest = None;
    for id in kept {
        newest = newest.max(Some(time(&id.parse().or_damage()?)?));
    }
    let mut removed = Vec::new();
    for id in repository.list::<SnapshotId>().or_damage()?.filter(|id| !kept.contains(id.to_hex().as_str())) {
        let is_old = |time| newest.is_some_and(|newest| newest.duration_since(time) > UNKNOWN_KEPT);
        if expired.contains(id.to_hex().as_str()) || is_old(time(&id)?) {
            removed.push(id);
        }
    }
    let packs = session.backend.list_with_size(FileType::Pack).or_damage()?;
    let tenth = packs.iter().map(|(_, size)| u64::from(*size)).sum::<u64>() / 10;
    let limit: LimitOption = format!("{}B", tenth.max(REPACK_BYTES_MIN)).parse().or_damage()?;
    let options = PruneOptions::default().fast_repack(true).max_repack(limit).ignore_snaps(removed.clone());
    let plan = repository.prune_plan(&options).or_damage()?;
    repository.delete_snapshots(&removed).or_damage()?;
    repository.prune(&options, plan).or_damage()
}
