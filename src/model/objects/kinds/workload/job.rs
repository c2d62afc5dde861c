//! Jobs.
//!
//! Follows `pkg/apis/batch/v1/defaults.go`, `pkg/apis/batch/validation/validation.go` and
//! `pkg/registry/batch/job/strategy.go`.

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::{TEMPLATE_COLUMNS, counters, fill_template, job_tolerated, mismatch, no_ephemeral, pod_template, warn};
use crate::columns::{AGE, Column, NAME, human_duration};
use crate::kinds::declaration::Declaration;
use crate::kinds::declaration::DefaultValue::{Flag, Text};
use crate::kinds::equality::is_equal;
use crate::kinds::label_selector;
use crate::selector::Labels;
use crate::time;
use crate::validation::{Faults, is_empty, list, names, text};
use crate::values::{self, ensure_map, ensure_struct, object, objects, set_default};

pub(in crate::kinds) static JOB: Declaration = Declaration {
    categories: &["all"],
    status: true,
    generation: true,
    selectable_fields: &["status.succeeded"],
    selectable_aliases: &[("status.successful", "status.succeeded")],
    defaults: &[
        ("spec.completionMode", Text("NonIndexed")),
        ("spec.manualSelector", Flag(false)),
        ("spec.suspend", Flag(false)),
    ],
    set_defaults: Some(set_defaults),
    validate: Some(validate),
    warn: Some(warn),
    validate_update: Some(validate_update),
    prepare_create: Some(prepare_create),
    prepare_status_update: Some(prepare_status_update),
    orphans_dependents: true,
    columns: &[
        NAME,
        Column::text("Status", "Status of the job.").made(|object, _| json!(state(object))),
        Column::text("Completions", "How many pods have succeeded, of how many.")
            .made(|object, _| json!(completions(object))),
        Column::text("Duration", "How long the job has run.").made(|object, now| json!(duration(object, now))),
        AGE,
        TEMPLATE_COLUMNS[0],
        TEMPLATE_COLUMNS[1],
        TEMPLATE_COLUMNS[2].made(|object, _| json!(label_selector::text_or_none(object))),
    ],
    ..Declaration::plain("batch", "v1", "Job", "jobs")
};

/// Labels of the pods of a job: the newer names and the older ones, which clients still select by.
const UID_LABELS: [&str; 2] = ["batch.kubernetes.io/controller-uid", "controller-uid"];
const NAME_LABELS: [&str; 2] = ["batch.kubernetes.io/job-name", "job-name"];

fn set_defaults(map: &mut Map<String, Value>) {
    let Some(spec) = object(map.get_mut("spec")) else { return };
    fill_spec(spec);
    inherit_labels(map);
}

/// Upstream defaults the labels when it reads the job back from storage, so not if the update deletes the job.
fn prepare_status_update(old: &Value, new: &mut Value) {
    if old["metadata"]["deletionTimestamp"].is_null() || !values::list(&new["metadata"]["finalizers"]).is_empty() {
        inherit_labels(values::ensure_object(new));
    }
}

/// Gives a job without labels those of its template.
fn inherit_labels(map: &mut Map<String, Value>) {
    let labels = map.get("spec").map(|spec| spec["template"]["metadata"]["labels"].clone()).unwrap_or_default();
    if !is_empty(&labels)
        && let Some(metadata) = ensure_struct(map, "metadata")
        && is_empty(metadata.get("labels").unwrap_or(&Value::Null))
    {
        metadata.insert("labels".into(), labels);
    }
}

fn fill_spec(spec: &mut Map<String, Value>) {
    let absent = |spec: &Map<String, Value>, key: &str| spec.get(key).is_none_or(Value::is_null);
    if absent(spec, "completions") && absent(spec, "parallelism") {
        set_default(spec, "completions", 1);
    }
    set_default(spec, "parallelism", 1);
    // A job with a limit for each index has none for all together.
    let limit = if absent(spec, "backoffLimitPerIndex") { 6 } else { i32::MAX };
    set_default(spec, "backoffLimit", limit);
    let policy = if absent(spec, "podFailurePolicy") { "TerminatingOrFailed" } else { "Failed" };
    set_default(spec, "podReplacementPolicy", policy);
    set_nested_defaults(spec);
}

/// Sets the defaults of the failure policy and of the pod template, also within a CronJob.
pub(super) fn set_nested_defaults(spec: &mut Map<String, Value>) {
    if let Some(policy) = object(spec.get_mut("podFailurePolicy")) {
        for rule in objects(policy.get_mut("rules")) {
            objects(rule.get_mut("onPodConditions")).for_each(|pattern| set_default(pattern, "status", "True"));
        }
    }
    fill_template(spec, "template");
}

/// Sets the selector of a new job, which selects only its own pods, unless `manualSelector` is set.
fn prepare_create(job: &mut Value) {
    job["status"] = json!({});
    let (uid, name) = (job["metadata"]["uid"].clone(), job["metadata"]["name"].clone());
    let own = &job["metadata"]["labels"];
    let inherits_labels = is_empty(own) || *own == job["spec"]["template"]["metadata"]["labels"];
    let spec = ensure_map(job, "spec");
    if spec.get("manualSelector") == Some(&json!(true)) {
        return;
    }
    if let Some(labels) = ensure_struct(spec, "template")
        .and_then(|template| ensure_struct(template, "metadata"))
        .and_then(|metadata| ensure_struct(metadata, "labels"))
    {
        for label in UID_LABELS {
            labels.insert(label.into(), uid.clone());
        }
        for label in NAME_LABELS {
            labels.insert(label.into(), name.clone());
        }
    }
    if let Some(labels) = ensure_struct(spec, "selector").and_then(|selector| ensure_struct(selector, "matchLabels")) {
        labels.insert(UID_LABELS[0].into(), uid);
    }
    if inherits_labels {
        job["metadata"]["labels"] = job["spec"]["template"]["metadata"]["labels"].clone();
    }
}

fn validate(faults: &mut Faults, job: &Value) {
    let spec = &job["spec"];
    spec_rules(faults, "spec", spec);
    let selector = &spec["selector"];
    if selector.is_null() {
        faults.required("spec.selector", "");
    } else {
        label_selector::validate(faults, "spec.selector", selector);
        let labels = &spec["template"]["metadata"]["labels"];
        if Labels::from_value(selector).is_ok_and(|selector| !selector.matches_value(labels)) {
            mismatch(faults, &spec["template"]);
        }
        faults.tolerate(|faults| generated_selector(faults, spec));
    }
    if spec["completionMode"] == "Indexed"
        && let Some(last) = spec["completions"].as_i64().filter(|completions| *completions > 0)
    {
        // The pod with the longest host name.
        let host = format!("{}-{}", text(&job["metadata"], "name"), last - 1);
        if !names::dns_label(&host).is_empty() {
            let detail = format!("will not able to create pod with invalid DNS label: {host}");
            faults.invalid("metadata.name", &job["metadata"]["name"], detail);
        }
    }
    counters(faults, &job["status"], &["active", "succeeded", "failed", "ready", "terminating"]);
}

/// Validates that a job without `manualSelector` selects only by the labels that it generates.
fn generated_selector(faults: &mut Faults, spec: &Value) {
    if spec["manualSelector"] == true {
        return;
    }
    let labels = &spec["template"]["metadata"]["labels"];
    let generated: Value = UID_LABELS.into_iter().chain(NAME_LABELS).map(|key| (key, labels[key].clone())).collect();
    if Labels::from_value(&spec["selector"]).is_ok_and(|selector| !selector.matches_value(&generated)) {
        faults.invalid("spec.selector", &spec["selector"], "`selector` not auto-generated");
    }
}

/// Validates the spec of a job, also within a CronJob.
pub(super) fn spec_rules(faults: &mut Faults, path: &str, spec: &Value) {
    let at = |field: &str| format!("{path}.{field}");
    for field in [
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "ttlSecondsAfterFinished",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
    ] {
        faults.not_negative(&at(field), &spec[field]);
    }
    let indexed = spec["completionMode"] == "Indexed";
    faults.one_of(&at("completionMode"), &spec["completionMode"], &["Indexed", "NonIndexed"]);
    if indexed && spec["completions"].is_null() {
        faults.required(&at("completions"), "when completion mode is Indexed");
    }
    if !indexed {
        for field in ["backoffLimitPerIndex", "maxFailedIndexes", "successPolicy"] {
            if !spec[field].is_null() {
                faults.invalid(&at(field), &spec[field], "requires indexed completion mode");
            }
        }
    }
    if !spec["maxFailedIndexes"].is_null() && spec["backoffLimitPerIndex"].is_null() {
        faults.required(&at("backoffLimitPerIndex"), "when maxFailedIndexes is specified");
    }
    let replacement = ["Failed", "TerminatingOrFailed"];
    faults.one_of(&at("podReplacementPolicy"), &spec["podReplacementPolicy"], &replacement);
    if !spec["podFailurePolicy"].is_null() && spec["podReplacementPolicy"] == "TerminatingOrFailed" {
        faults.one_of(&at("podReplacementPolicy"), &spec["podReplacementPolicy"], &["Failed"]);
    }
    faults.may_be_named(&at("managedBy"), &spec["managedBy"], names::domain_and_http_path);
    faults.tolerate(|faults| job_tolerated::validate_spec(faults, path, spec));
    let template = &spec["template"];
    pod_template(faults, &at("template"), template);
    no_ephemeral(faults, &at("template"), template);
    let policy = &template["spec"]["restartPolicy"];
    faults.one_of(&at("template.spec.restartPolicy"), policy, &["OnFailure", "Never"]);
    failure_policy(faults, &at("podFailurePolicy"), spec);
    if indexed && !spec["successPolicy"].is_null() {
        success_policy(faults, &at("successPolicy.rules"), spec);
    }
}

/// Most rules of a success policy.
const SUCCESS_RULES_MAX: usize = 20;

fn success_policy(faults: &mut Faults, path: &str, spec: &Value) {
    let rules = values::list(&spec["successPolicy"]["rules"]);
    if rules.is_empty() {
        faults.required(path, "at least one rules must be specified when the successPolicy is specified");
    }
    if rules.len() > SUCCESS_RULES_MAX {
        faults.too_many(path, rules.len(), SUCCESS_RULES_MAX);
    }
    let completions = spec["completions"].as_i64().unwrap_or(0);
    for (path, rule) in list(path, &spec["successPolicy"]["rules"]) {
        let (indexes, count) = (&rule["succeededIndexes"], &rule["succeededCount"]);
        if indexes.is_null() && count.is_null() {
            faults.required(&path, "at least one of succeededCount or succeededIndexes must be specified");
        }
        let total = indexes.as_str().map(|text| number_of_indexes(text, completions));
        if let Some(Err(why)) = &total {
            let detail = format!("error parsing succeededIndexes: {why}");
            faults.invalid(&format!("{path}.succeededIndexes"), indexes, detail);
        }
        let path = format!("{path}.succeededCount");
        faults.not_negative(&path, count);
        let most = |most: i64, of: &str| format!("must be less than or equal to {most} (the number of {of})");
        if count.as_i64().is_some_and(|count| count > completions) {
            faults.invalid(&path, count, most(completions, "specified completions"));
        }
        if let Some(Ok(total)) = total
            && count.as_i64().is_some_and(|count| count > total)
        {
            faults.invalid(&path, count, most(total, "indexes in the specified succeededIndexes field"));
        }
    }
}

/// Number of indexes in a list as `0,2-4`, in ascending order and each below `completions`.
fn number_of_indexes(text: &str, completions: i64) -> Result<i64, String> {
    let index = |text: &str| match text.parse::<i64>() {
        Ok(index) if index >= completions => Err(format!("too large index: {text:?}")),
        Ok(index) => Ok(index),
        Err(_) => Err(format!("cannot convert string to integer for index: {text:?}")),
    };
    let falls = |before: i64, next: i64| format!("non-increasing order, previous: {before}, current: {next}");
    let (mut total, mut last) = (0, None);
    for part in text.split(',').filter(|_| !text.is_empty()) {
        let (first, end) = match part.split('-').collect::<Vec<_>>()[..] {
            [one] => (index(one)?, index(one)?),
            [first, end] => (index(first)?, index(end)?),
            _ => {
                return Err(format!(
                    "the fragment {part:?} violates the requirement that an index interval can have at most two parts \
                     separated by '-'"
                ));
            }
        };
        if part.contains('-') && first >= end {
            return Err(falls(first, end));
        }
        if let Some(last) = last.filter(|last| *last >= first) {
            return Err(falls(last, first));
        }
        total += end - first + 1;
        last = Some(end);
    }
    Ok(total)
}

fn failure_policy(faults: &mut Faults, path: &str, spec: &Value) {
    let policy = &spec["podFailurePolicy"];
    if policy.is_null() {
        return;
    }
    if spec["template"]["spec"]["restartPolicy"] != "Never" {
        let given = &spec["template"]["spec"]["restartPolicy"];
        let detail = "only \"Never\" is supported when podFailurePolicy is specified";
        faults.invalid("spec.template.spec.restartPolicy", given, detail);
    }
    for (path, rule) in list(&format!("{path}.rules"), &policy["rules"]) {
        let actions = ["Count", "FailIndex", "FailJob", "Ignore"];
        faults.supported(&format!("{path}.action"), &rule["action"], &actions);
        if rule["action"] == "FailIndex" && spec["backoffLimitPerIndex"].is_null() {
            let detail = "requires the backoffLimitPerIndex to be set";
            faults.invalid(&format!("{path}.action"), &rule["action"], detail);
        }
        let codes = &rule["onExitCodes"];
        match (codes.is_null(), is_empty(&rule["onPodConditions"])) {
            (true, true) => {
                faults.invalid(&path, rule, "specifying one of OnExitCodes and OnPodConditions is required")
            }
            (false, false) => {
                faults.invalid(&path, rule, "specifying both OnExitCodes and OnPodConditions is not supported");
            }
            _ => {}
        }
        if !codes.is_null() {
            faults.supported(&format!("{path}.onExitCodes.operator"), &codes["operator"], &["In", "NotIn"]);
            if is_empty(&codes["values"]) {
                faults.invalid(
                    &format!("{path}.onExitCodes.values"),
                    &codes["values"],
                    "at least one value is required",
                );
            }
            if codes["operator"] == "In" && values::list(&codes["values"]).iter().any(|code| *code == 0) {
                let detail = "must not be 0 for the In operator";
                faults.invalid(&format!("{path}.onExitCodes.values[0]"), &json!(0), detail);
            }
        }
        for (path, pattern) in list(&format!("{path}.onPodConditions"), &rule["onPodConditions"]) {
            faults.needs_name(&format!("{path}.type"), &pattern["type"], names::label_key);
            faults.supported(&format!("{path}.status"), &pattern["status"], &["False", "True", "Unknown"]);
        }
    }
}

fn validate_update(faults: &mut Faults, old: &Value, new: &Value) {
    validate(faults, new);
    let (before, after) = (&old["spec"], &new["spec"]);
    // An indexed job can be scaled while it runs all its indexes at once.
    let elastic = after["completionMode"] == "Indexed"
        && after["completions"] == after["parallelism"]
        && !after["completions"].is_null();
    if !elastic {
        faults.immutable("spec.completions", &before["completions"], &after["completions"]);
    }
    for key in ["selector", "completionMode", "podFailurePolicy", "backoffLimitPerIndex", "managedBy", "successPolicy"]
    {
        faults.immutable(&format!("spec.{key}"), &before[key], &after[key]);
    }
    faults.tolerate(|faults| {
        job_tolerated::validate_status(faults, old, new);
        for key in ["completedIndexes", "failedIndexes"] {
            if let Some(completions) = after["completions"].as_i64()
                && old["status"][key] != new["status"][key]
                && let Err(why) = number_of_indexes(text(&new["status"], key), completions)
            {
                faults.invalid(&format_args!("status.{key}"), &new["status"][key], why);
            }
        }
    });
    let has_stopped = has_condition(old, "Suspended") && values::number(&old["status"]["active"]) == 0;
    let idle = before["suspend"] == true && (old["status"]["startTime"].is_null() || has_stopped);
    let mut template = after["template"].clone();
    if idle {
        // Resources and scheduling directives can be changed while the job has no pods.
        carry_resources(&mut template, &before["template"]);
        for key in ["podAffinity", "podAntiAffinity"] {
            let path = format!("spec.template.spec.affinity.{key}");
            faults.tolerate(|faults| faults.immutable(&path, values::at(old, &path), values::at(new, &path)));
        }
        for key in ["nodeSelector", "affinity", "tolerations", "schedulingGates"] {
            carry(&mut template, &before["template"], &["spec", key]);
        }
        for key in ["labels", "annotations"] {
            carry(&mut template, &before["template"], &["metadata", key]);
        }
    }
    if !is_equal("k8s.io.api.core.v1.PodTemplateSpec", &before["template"], &template) {
        faults.invalid("spec.template", &after["template"], "field is immutable");
    }
}

/// Copies the resources of the containers from one pod template to another.
fn carry_resources(into: &mut Value, from: &Value) {
    let Some(spec) = into.get_mut("spec") else { return };
    for key in ["containers", "initContainers"] {
        for (container, source) in objects(spec.get_mut(key)).zip(values::list(&from["spec"][key])) {
            values::copy_or_remove(container, "resources", &source["resources"]);
        }
    }
}

/// Copies the value at a path of two steps.
fn carry(into: &mut Value, from: &Value, path: &[&str; 2]) {
    let [outer, inner] = *path;
    if let Some(map) = into.get_mut(outer).and_then(Value::as_object_mut) {
        match from[outer].get(inner) {
            Some(value) => map.insert(inner.into(), value.clone()),
            None => map.remove(inner),
        };
    }
}

fn has_condition(job: &Value, kind: &str) -> bool {
    values::list(&job["status"]["conditions"]).iter().any(|one| one["type"] == kind && one["status"] == "True")
}

fn state(job: &Value) -> &'static str {
    if has_condition(job, "Complete") {
        "Complete"
    } else if has_condition(job, "Failed") {
        "Failed"
    } else if job["metadata"]["deletionTimestamp"].is_string() {
        "Terminating"
    } else if has_condition(job, "Suspended") {
        "Suspended"
    } else if has_condition(job, "FailureTarget") {
        "FailureTarget"
    } else if has_condition(job, "SuccessCriteriaMet") {
        "SuccessCriteriaMet"
    } else {
        "Running"
    }
}

fn completions(job: &Value) -> String {
    let succeeded = values::number(&job["status"]["succeeded"]);
    match (job["spec"]["completions"].as_i64(), job["spec"]["parallelism"].as_i64().unwrap_or(0)) {
        (Some(wanted), _) => format!("{succeeded}/{wanted}"),
        (None, workers) if workers > 1 => format!("{succeeded}/1 of {workers}"),
        (None, _) => format!("{succeeded}/1"),
    }
}

fn duration(job: &Value, now: Timestamp) -> String {
    let at = |value: &Value| value.as_str().and_then(|text| time::parse(text).ok());
    let Some(start) = at(&job["status"]["startTime"]) else { return String::new() };
    let end = at(&job["status"]["completionTime"]).or_else(|| {
        let conditions = values::list(&job["status"]["conditions"]);
        let failed = conditions.iter().find(|one| text(one, "type") == "Failed" && one["status"] == "True")?;
        at(&failed["lastTransitionTime"])
    });
    human_duration(end.unwrap_or(now).duration_since(start).as_secs())
}
