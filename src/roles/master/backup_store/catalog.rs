//! What a store has, found without the cluster's records: each backup of the state has the catalog of that time.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use backup_model::job::Operation;
use backup_model::{Backup, RECORDS, Record, Recovery, Settings, Subject};
use objects::Error;
use registry::backups;
use state::State;

use super::owners;
use super::state_files::{StateFiles, run_job};

/// The number of the store's owner, and the snapshots of the state, oldest first.
pub(super) async fn survey(recovery: &Recovery) -> Result<(u64, Vec<Backup>), String> {
    let location = &recovery.store.location;
    let failed =
        |error: bucket::Error| format!("{error}. The store's address and credentials are in the recovery file");
    let bucket = bucket::open(&recovery.store).map_err(failed)?;
    let owner = owners::read(&*bucket).await.map_err(failed)?;
    if let Some(owner) = owner.as_ref().filter(|owner| owner.key != recovery.key.id()) {
        return Err(format!(
            "the recovery file does not have the key of {location}: use that of cluster {}",
            owner.cluster
        ));
    }
    let files = bucket.list("state/").await.map_err(failed)?;
    let snapshots = files.iter().filter(|(path, _)| path.contains("/snapshots/"));
    let generations: BTreeSet<u32> = snapshots.filter_map(|(path, _)| path.split('/').nth(1)?.parse().ok()).collect();
    let mut backups = Vec::new();
    for &generation in &generations {
        let mut listed = match run_job(recovery, &Subject::STATE, generation, Operation::List).await {
            Ok(output) => output.listed,
            Err(error) if error.is_damage && generations.len() > 1 => continue,
            Err(error) => return Err(error.message),
        };
        listed.sort();
        backups.extend(listed.into_iter().map(|(time, snapshot)| Backup {
            time,
            generation,
            snapshot,
            ..Backup::default()
        }));
    }
    Ok((owner.map_or(0, |owner| owner.number), backups))
}

/// The state in the last of these backups that is not damaged.
pub(super) async fn newest_state(
    scratch: &Path,
    recovery: &Recovery,
    backups: &[Backup],
) -> Result<Option<State>, String> {
    for backup in backups.iter().rev() {
        match StateFiles::download(scratch, recovery, backup).await {
            Ok(files) => {
                if let Ok((_, _, remains)) = base::blocking(move || files.read()).await {
                    return Ok(Some(remains.state));
                }
            }
            Err(error) if error.is_damage => {}
            Err(error) => return Err(error.message),
        }
    }
    Ok(None)
}

/// The records without what was in progress. The state's gets the backups that were completed after it was saved.
pub(super) fn records(
    catalog: &State,
    settings: &Settings,
    listed: &[Backup],
) -> Result<BTreeMap<Subject, Record>, Error> {
    let mut records = BTreeMap::new();
    for subject in catalog.list(&RECORDS.into()).map(|stored| Subject::from_id(&stored.key.name)) {
        let mut record = Record { run: None, restore: None, ..backups::record(catalog, settings, &subject)? };
        record.requested.clear();
        record.failures.clear();
        if subject.is_state() {
            let known =
                |one: &Backup| record.backups.iter().find(|it| it.snapshot == one.snapshot).unwrap_or(one).clone();
            record.backups = listed.iter().filter(|one| !record.expired.contains(&one.snapshot)).map(known).collect();
            record.generation = listed.iter().map(|one| one.generation).fold(record.generation, u32::max);
            record.outdated = true;
        }
        records.insert(subject, record);
    }
    Ok(records)
}
