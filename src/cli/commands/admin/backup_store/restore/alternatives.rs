//! The advice in the plan of `barque restore` that names a better way than the chosen backup.
//!
//! There are two such ways:
//!
//! - `barque undelete` brings back a recently deleted object from the *journal*, the cluster's history of changes. A
//!   claim then gets its own volume back, with the data that was written after the last backup. The plan of an
//!   undelete is a `Restoration`: `steps` that each create an object, and `losses` that do not come back.
//! - An earlier backup of a namespace may have claims that the chosen backup lacks. For example, a claim was deleted on
//!   Monday and its namespace on Friday. The restore takes Friday's objects, without that claim, whose data is still
//!   in the store.
//!
//! Neither is offered with `--from`, where `connection.foreign` has the backups of another cluster.

use std::collections::{BTreeMap, BTreeSet};

use backup_model::api::{ClaimName, Request};
use backup_model::{Backup, Record, Summary, text};
use explain::undelete::Restoration;
use jiff::Timestamp;

use crate::Error;
use crate::admin::backup_store::connection::Connection;
use crate::admin::backup_store::errors::refused;
use crate::insight::undelete;

/// Returns an error with the advice to undelete appended. That advice matters most where a backup is missing.
pub fn refused_with_advice(refusal: String, advice: &[String]) -> Error {
    if advice.is_empty() { refused(refusal) } else { refused(format!("{refusal}. {}", advice.join(" "))) }
}

/// Returns the advice to undelete a namespace, if the journal still has its deletion.
pub async fn undelete_namespace(connection: &Connection, name: &str) -> Option<String> {
    let restoration = plan_undelete(connection, format!("namespace/{name}"), None).await?;
    let data = if has_all_data(&restoration) {
        "with the newest data of its claims"
    } else {
        "but not the data of every claim: see its --dry-run"
    };
    Some(format!(
        "Consider `barque undelete namespace/{name}` instead. It brings the namespace back as it was when it was deleted, \
         {data}."
    ))
}

/// Returns the advice to undelete a claim, if its volume still exists.
pub async fn undelete_claim(connection: &Connection, claim: &ClaimName) -> Option<String> {
    let ClaimName { namespace, name } = claim;
    let restoration = plan_undelete(connection, format!("pvc/{name}"), Some(namespace)).await?;
    let has_volume = restoration.steps.iter().any(|step| step.manifest["spec"]["volumeName"].is_string());
    // A `pending` loss is temporary: an undelete can use the volume once the volume's deletion has finished.
    let will_have_volume = restoration.losses.iter().any(|loss| loss.pending);
    let brings_data_back = has_all_data(&restoration) && (has_volume || will_have_volume);
    if !brings_data_back {
        return None;
    }
    Some(format!(
        "Consider `barque undelete pvc/{name} -n {namespace}` first. It brings the deleted claim back with its volume, which \
         has the writes since the backup."
    ))
}

/// Asks a master what `barque undelete OBJECT` would do. Returns `None` if the journal has no such deletion, and after any
/// error, because advice must not stop a restore.
pub async fn plan_undelete(connection: &Connection, object: String, namespace: Option<&str>) -> Option<Restoration> {
    // An object that was deleted in this cluster has nothing to do with the backup of another cluster.
    if connection.foreign.is_some() {
        return None;
    }
    let request = explain::undelete::Request { object, namespace: namespace.map(str::to_owned), ..Default::default() };
    Box::pin(undelete::ask(&connection.client, &request)).await.ok()
}

/// Returns whether an undelete would bring back the data of every claim, now or when a deletion has finished.
fn has_all_data(restoration: &Restoration) -> bool {
    // `loss.data` means that a claim would come back empty.
    !restoration.losses.iter().any(|loss| loss.data && !loss.pending)
}

/// A claim that has backups, but is neither in the chosen backup of its namespace nor in the cluster.
pub struct OmittedClaim {
    pub name: String,
    /// The line of the plan that says how to restore it.
    pub advice: String,
}

/// Returns the claims of a namespace that have a backup up to the time `at`, but are not among `known_claims`.
///
/// The data of each claim is backed up separately, while the namespace's objects come from a backup of the cluster's
/// state. `state_time` is the time of the chosen backup of the state.
pub async fn omitted_claims(
    connection: &Connection,
    namespace: &str,
    known_claims: &BTreeSet<String>,
    state_time: Timestamp,
    at: Option<Timestamp>,
) -> Result<Vec<OmittedClaim>, Error> {
    let summaries = connection.overview().await?.map(|overview| overview.subjects).unwrap_or_default();
    let newest = newest_of_unknown_claims(&summaries, namespace, known_claims, at);
    if newest.is_empty() || connection.foreign.is_some() {
        return Ok(Vec::new());
    }

    // With `None` in place of a claim, this request returns the records that list the backups of the cluster's state.
    let state_records: Vec<Record> = connection.ask(Request::Records(None)).await?;
    let mut omitted = Vec::new();
    for (name, (summary, backup)) in newest {
        let mut advice = format!(
            "Claim {namespace}/{name} is not in this backup of the namespace, and is left out. `barque restore pvc/{name} \
             -n {namespace}` restores it from its backup of {}.",
            text::ago(backup.time, base::clock::now())
        );
        // One `--at` selects both backups, so suggest it only if the claim's backup is not newer than the state's.
        if let Some(time) = earlier_state_backup(&state_records, state_time, summary.deleted)
            && backup.is_as_of(Some(time))
        {
            advice += &format!(" To restore the namespace as it was with that claim, pass --at {time:.0}.");
        }
        omitted.push(OmittedClaim { name: name.to_owned(), advice });
    }
    Ok(omitted)
}

/// Returns the last backup of each claim of a namespace that is not among `known_claims`, by the claim's name. A claim
/// whose last backup is after `at` is left out.
fn newest_of_unknown_claims<'s>(
    summaries: &'s [Summary],
    namespace: &str,
    known_claims: &BTreeSet<String>,
    at: Option<Timestamp>,
) -> BTreeMap<&'s str, (&'s Summary, &'s Backup)> {
    // Several deleted claims may have had one name. The one with the newest backup counts.
    let mut newest: BTreeMap<&str, (&Summary, &Backup)> = BTreeMap::new();
    for summary in summaries {
        let subject = &summary.subject;
        if subject.namespace != namespace || known_claims.contains(&subject.name) {
            continue;
        }
        let Some(backup) = &summary.last_backup else { continue };
        let is_newest_so_far = newest.get(subject.name.as_str()).is_none_or(|(_, other)| other.time < backup.time);
        // `is_as_of` tests that the backup is not after `at`. Without `at`, every backup passes.
        if backup.is_as_of(at) && is_newest_so_far {
            newest.insert(&subject.name, (summary, backup));
        }
    }
    newest
}

/// Returns the time of the last backup of the state before the `chosen` one, and before a claim was `deleted`.
fn earlier_state_backup(state_records: &[Record], chosen: Timestamp, deleted: Option<Timestamp>) -> Option<Timestamp> {
    // Whole seconds are compared, because `--at` cannot select among the backups of one second.
    let is_before_chosen = |time: &Timestamp| time.as_second() < chosen.as_second();
    let is_before_deletion = |time: &Timestamp| deleted.is_none_or(|deleted| *time < deleted);
    let times = state_records.iter().flat_map(|record| &record.backups).map(|backup| backup.time);
    times.filter(is_before_chosen).filter(is_before_deletion).max()
}
