//! Upstream's rules for Jobs that give warnings here.
//!
//! Follows `pkg/apis/batch/validation/validation.go`.

use std::collections::HashSet;

use serde_json::Value;

use crate::conditions;
use crate::validation::{Faults, is_empty, list, names, text};
use crate::values::{self, count, number};

/// Most parallel pods, and most failed indexes, of an indexed job.
const INDEXES_MAX: i64 = 100_000;
/// The same limit for a job with `backoffLimitPerIndex` and more than [`INDEXES_MAX`] completions.
const LARGE_JOB_INDEXES_MAX: i64 = 10_000;
/// Most rules of a failure policy, and most conditions of one rule.
const RULES_MAX: usize = 20;
const EXIT_CODES_MAX: usize = 255;

/// Validates the spec of a job, also within a CronJob.
pub(super) fn validate_spec(faults: &mut Faults, path: &str, spec: &Value) {
    if text(spec, "managedBy").len() > names::LABEL_MAX {
        faults.too_long(&format!("{path}.managedBy"), names::LABEL_MAX);
    }
    if spec["completionMode"] == "Indexed" {
        let completions = number(&spec["completions"]);
        let is_large = completions > INDEXES_MAX && !spec["backoffLimitPerIndex"].is_null();
        let most = if is_large { LARGE_JOB_INDEXES_MAX } else { INDEXES_MAX };
        faults.between(&format_args!("{path}.parallelism"), &spec["parallelism"], 0, most);
        let path = format!("{path}.maxFailedIndexes");
        faults.between(&path, &spec["maxFailedIndexes"], 0, most.min(completions));
        if is_large && spec["maxFailedIndexes"].is_null() {
            faults.required(&path, &format!("must be specified when completions is above {INDEXES_MAX}"));
        }
    }
    if let Some(rules) = spec["podFailurePolicy"].get("rules") {
        failure_rules(faults, &format!("{path}.podFailurePolicy.rules"), rules, &spec["template"]["spec"]);
    }
}

fn failure_rules(faults: &mut Faults, path: &str, rules: &Value, pod_spec: &Value) {
    let containers = values::list(&pod_spec["containers"]).iter().chain(values::list(&pod_spec["initContainers"]));
    let container_names: HashSet<&Value> = containers.map(|container| &container["name"]).collect();
    at_most(faults, path, rules, RULES_MAX);
    for (path, rule) in list(path, rules) {
        at_most(faults, &format!("{path}.onPodConditions"), &rule["onPodConditions"], RULES_MAX);
        if let Some(name) = rule["onExitCodes"].get("containerName")
            && !container_names.contains(name)
        {
            let detail = "must be one of the container or initContainer names in the pod template";
            faults.invalid(&format_args!("{path}.onExitCodes.containerName"), name, detail);
        }
        let path = format!("{path}.onExitCodes.values");
        let codes = &rule["onExitCodes"]["values"];
        at_most(faults, &path, codes, EXIT_CODES_MAX);
        if !values::list(codes).is_sorted_by(|left, right| number(left) < number(right)) {
            faults.invalid(&path, codes, "must be ordered and unique");
        }
    }
}

fn at_most(faults: &mut Faults, path: &str, items: &Value, most: usize) {
    if count(items) > most {
        faults.too_many(path, count(items), most);
    }
}

/// Validates that the conditions, times and counters of a job's new status agree with each other.
pub(super) fn validate_status(faults: &mut Faults, old: &Value, new: &Value) {
    let spec = &new["spec"];
    let status = &new["status"];
    let has = |condition: &str| conditions::is_true(status, condition);
    let clears = |condition: &str| conditions::is_true(&old["status"], condition) && !has(condition);
    let is_set = |key: &str| !status[key].is_null();
    let mut forbid = |key: &str, is_broken: bool, detail: &str| {
        if is_broken {
            faults.forbidden(&format_args!("status.{key}"), detail);
        }
    };
    let succeeds = has("SuccessCriteriaMet");
    let fails = has("FailureTarget");
    forbid("conditions", succeeds && fails, "SuccessCriteriaMet and FailureTarget cannot both be true");
    forbid("conditions", has("Complete") && !succeeds, "Complete requires SuccessCriteriaMet");
    forbid("conditions", has("Failed") && !fails, "Failed requires FailureTarget");
    forbid(
        "conditions",
        clears("SuccessCriteriaMet") || clears("FailureTarget"),
        "cannot disable a terminal condition",
    );
    forbid(
        "completionTime",
        has("Complete") != is_set("completionTime"),
        "must be set if and only if the job is Complete",
    );
    let ends_early = is_set("completionTime") && text(status, "completionTime") < text(status, "startTime");
    forbid("completionTime", ends_early, "must be equal to or after `startTime`");
    forbid("ready", number(&status["ready"]) > number(&status["active"]), "cannot set more ready pods than active");
    let is_indexed = spec["completionMode"] == "Indexed";
    forbid("completedIndexes", is_set("completedIndexes") && !is_indexed, "requires indexed completion mode");
    let decreases = |key: &str| number(&status[key]) < number(&old["status"][key]);
    // Scaling an indexed job down drops the indexes beyond its new size.
    let is_elastic = is_indexed && spec["completions"] == spec["parallelism"];
    forbid("failed", decreases("failed"), "cannot decrease the failed counter");
    forbid("succeeded", decreases("succeeded") && !is_elastic, "cannot decrease the succeeded counter");
    let has_limit = !spec["backoffLimitPerIndex"].is_null();
    forbid("failedIndexes", is_set("failedIndexes") && !has_limit, "requires backoffLimitPerIndex");

    let uncounted = &status["uncountedTerminatedPods"];
    let mut uids = values::list(&uncounted["succeeded"]).iter().chain(values::list(&uncounted["failed"]));
    let mut seen = HashSet::new();
    let are_valid = uids.all(|uid| !is_empty(uid) && seen.insert(uid));
    forbid("uncountedTerminatedPods", !are_valid, "UIDs must be unique and not empty");
    if has("Complete") || has("Failed") {
        forbid("startTime", !is_set("startTime"), "must be set for a finished job");
        forbid("active", number(&status["active"]) > 0, "must be 0 for a finished job");
        forbid("terminating", number(&status["terminating"]) > 0, "must be 0 for a finished job");
        forbid("uncountedTerminatedPods", !seen.is_empty(), "must be empty for a finished job");
    }
}
