//! Disaster recovery from a copy of a disk as it is at some moment: a rebuild, a backup of its result, and a restore.

use std::path::Path;

use consensus::backup::{self, Head};
use consensus::{Member, Remains, inspect};
use database::Owner;
use state::State;

use super::state::{Reference, check_rows, scratch_disk};
use crate::disk::{self, Image};
use crate::machine::CLUSTER;
use crate::outcome::{Checked, ensure, violation};

/// Checks that the disk of a master can be rebuilt from, with all that it has applied, and that a backup of that state
/// restores the same objects. `committed` are the applied entries of the cluster.
pub fn check(master: u64, image: &Image, reference: &Reference, committed: &[inspect::LogId]) -> Checked {
    let failed = |error: consensus::Error| violation("recovery", format_args!("from the disk of m{master}: {error}"));
    let remains = read(image).map_err(failed)?;
    let (term, index) = remains.last;
    if committed.get(index as usize) == Some(&inspect::LogId { term, index })
        && let Some(expected) = reference.at(index)
    {
        check_rows(&format!("a rebuild from m{master}"), &remains.state, expected)?;
    }
    let before = remains.state.clone();
    let after = back_up_and_restore(master, &remains).map_err(failed)?;
    let objects = |state: &State| {
        state.rows().flatten().filter(|row| row.table == state::Table::Objects).collect::<Vec<state::Row>>()
    };
    // A restored master forgets that it was removed.
    let was_removed = before.get(&objects::records::removed_masters::record_key(master)).is_some();
    ensure!(was_removed || objects(&before) == objects(&after), "recovery", "a restore of m{master} has other objects");
    ensure!(after.revision() > before.revision(), "recovery", "a restore of m{master} would use revisions again");
    Ok(())
}

/// What a rebuild finds on a disk.
pub fn read(image: &Image) -> Result<Remains, consensus::Error> {
    Remains::read(&disk::open(&scratch_disk(image))?)
}

fn back_up_and_restore(master: u64, remains: &Remains) -> Result<State, consensus::Error> {
    let head = Head {
        format: backup::FORMAT,
        release: String::new(),
        level: remains.state.level(),
        cluster: CLUSTER.into(),
        keys: String::new(),
        master: String::new(),
        made: String::new(),
        revision: remains.state.revision().0,
        objects: remains.state.len(),
        last: remains.last,
        members: remains.members.clone(),
        voters: remains.voters.clone(),
    };
    let path = Path::new("backup");
    let file = backup::write(Vec::new(), path, &head, &remains.state)?;
    let (_, restored) = backup::read(&file[..], path, None)?;
    let storage = disk::open(&scratch_disk(&Image::default()))?;
    restored.install(&storage, &Owner { cluster: CLUSTER.into(), id: master }, Member::default(), 0)?;
    Ok(inspect::state(&storage)?.1)
}
