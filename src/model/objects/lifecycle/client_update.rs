//! The rules of an update that hold only for clients of the API.

use serde_json::Value;

use super::{metadata_of, prepare_update};
use crate::values::{ensure_map, number, set_or_remove};
use crate::{Cause, Kind, Status, conditions, validation};

/// As [`prepare_update`]. Also refuses to begin or change a deletion, and counts some metadata in the generation.
///
/// # Errors
/// 422 for a new deletion time or grace period, and for a Job status that undoes progress; and as [`prepare_update`].
pub fn prepare_client_update(
    kind: &Kind,
    old: &Value,
    new: &mut Value,
    subresource: Option<&str>,
) -> Result<(), Status> {
    let before = &old["metadata"];
    if !ignores_metadata(kind, subresource) {
        let resets_time = subresource.is_some()
            && (kind.kind == "Pod" || kind.declared.reset_on_status_update.contains(&"finalizers"));
        if before["deletionTimestamp"].is_null() && !resets_time {
            check_immutable(kind, old, new, "deletionTimestamp")?;
        }
        check_immutable(kind, old, new, "deletionGracePeriodSeconds")?;
    }
    prepare_update(kind, old, new, subresource)?;
    if kind.group == "batch" && kind.kind == "Job" && subresource == Some("status") {
        let causes = undone_progress(&old["spec"], &old["status"], &new["status"]);
        if !causes.is_empty() {
            return Err(Status::invalid(&kind.group, &kind.kind, before["name"].as_str().unwrap_or(""), causes));
        }
    }
    count_metadata(kind, old, new, subresource);
    Ok(())
}

/// Keeps the `lastPhaseTransitionTime` of a PersistentVolume up to date, unless the client sets it.
pub fn set_phase_time(kind: &Kind, old: &Value, new: &mut Value, now: impl FnOnce() -> String) {
    const TIME: &str = "lastPhaseTransitionTime";
    if !kind.group.is_empty() || kind.kind != "PersistentVolume" {
        return;
    }
    let before = &old["status"];
    let after = &new["status"];
    if after[TIME].is_null() || after[TIME] == before[TIME] {
        let time = if after["phase"] == before["phase"] { before[TIME].clone() } else { Value::from(now()) };
        set_or_remove(ensure_map(new, "status"), TIME, time);
    }
}

/// Increases the generation of a Deployment whose annotations have changed, and of an EndpointSlice whose labels have.
pub(super) fn count_metadata(kind: &Kind, old: &Value, new: &mut Value, subresource: Option<&str>) {
    let before = &old["metadata"];
    let counted = match (kind.group.as_str(), kind.kind.as_str(), subresource) {
        ("apps", "Deployment", None) => "annotations",
        ("discovery.k8s.io", "EndpointSlice", None) => "labels",
        _ => return,
    };
    if before[counted] != new["metadata"][counted] {
        metadata_of(new).insert("generation".into(), Value::from(before["generation"].as_i64().unwrap_or(0) + 1));
    }
}

/// The ways in which a new status of a Job undoes the progress of the old one.
fn undone_progress(spec: &Value, old: &Value, new: &Value) -> Vec<Cause> {
    let decreases = |key: &str| number(&new[key]) < number(&old[key]);
    let changes = |key: &str| !old[key].is_null() && old[key] != new[key];
    let clears = |name: &str| conditions::is_true(old, name) && !conditions::is_true(new, name);
    let is_elastic = spec["completionMode"] == "Indexed" && spec["completions"] == spec["parallelism"];
    let is_suspended = spec["suspend"] == true || conditions::is_true(old, "Suspended");
    let rules = [
        ("failed", decreases("failed"), "cannot decrease the failed counter"),
        ("succeeded", decreases("succeeded") && !is_elastic, "cannot decrease the succeeded counter"),
        ("startTime", changes("startTime") && !is_suspended, "field is immutable for unsuspended job once set"),
        ("completionTime", changes("completionTime"), "field is immutable"),
        ("conditions", clears("Complete") || clears("Failed"), "cannot disable a terminal condition"),
    ];
    let broken = rules.into_iter().filter(|(_, is_broken, _)| *is_broken);
    broken.map(|(key, _, detail)| validation::invalid(&format!("status.{key}"), &new[key], detail)).collect()
}

/// Checks the uid in the result of a patch. Unlike that of a PUT it is no precondition, but an immutable field.
///
/// # Errors
/// 422 for another uid.
pub fn check_patched_uid(kind: &Kind, old: &Value, new: &mut Value, subresource: Option<&str>) -> Result<(), Status> {
    if ignores_metadata(kind, subresource) {
        metadata_of(new).insert("uid".into(), old["metadata"]["uid"].clone());
    }
    check_immutable(kind, old, new, "uid")
}

fn ignores_metadata(kind: &Kind, subresource: Option<&str>) -> bool {
    kind.custom.is_some() && subresource == Some("status")
}

/// Checks that a field of the metadata is unchanged or left out.
fn check_immutable(kind: &Kind, old: &Value, new: &Value, key: &str) -> Result<(), Status> {
    let given = &new["metadata"][key];
    if given.is_null() || given == "" || *given == old["metadata"][key] {
        return Ok(());
    }
    let cause = validation::invalid(&format!("metadata.{key}"), given, "field is immutable");
    Err(Status::invalid(&kind.group, &kind.kind, old["metadata"]["name"].as_str().unwrap_or(""), vec![cause]))
}
