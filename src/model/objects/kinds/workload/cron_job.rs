//! CronJobs.
//!
//! Follows `pkg/apis/batch/v1/defaults.go`, `pkg/apis/batch/validation/validation.go` and
//! `pkg/registry/batch/cronjob/strategy.go`.

use serde_json::{Map, Value, json};

use super::job::{set_nested_defaults, spec_rules};
use super::{TEMPLATE_COLUMNS, containers};
use crate::columns::{AGE, Column, NAME, since};
use crate::kinds::declaration::Declaration;
use crate::kinds::declaration::DefaultValue::{Flag, Number, Text};
use crate::kinds::{label_selector, pod};
use crate::schedule::{Schedule, zone};
use crate::validation::{Faults, names, text};
use crate::values::object;

pub(in crate::kinds) static CRON_JOB: Declaration = Declaration {
    short_names: &["cj"],
    categories: &["all"],
    status: true,
    generation: true,
    validate_name: names::cron_job_name,
    defaults: &[
        ("spec.concurrencyPolicy", Text("Allow")),
        ("spec.suspend", Flag(false)),
        ("spec.successfulJobsHistoryLimit", Number(3)),
        ("spec.failedJobsHistoryLimit", Number(1)),
    ],
    set_defaults: Some(set_defaults),
    validate: Some(validate),
    warn: Some(|warnings, old, job| {
        if old.is_none() {
            pod::warnings::host_name(warnings, job, "Pod names and hostnames");
        }
        if old.is_none_or(|old| old["metadata"]["generation"] != job["metadata"]["generation"]) {
            let template = &job["spec"]["jobTemplate"]["spec"]["template"];
            pod::warnings::pod(warnings, "spec.jobTemplate.spec.template", template);
        }
    }),
    columns: &[
        NAME,
        Column::text("Schedule", "When jobs are made.").showing("spec.schedule"),
        Column::text("Timezone", "The time zone of the schedule.").showing_or("spec.timeZone", "<none>"),
        Column::boolean("Suspend", "Whether no more jobs are made.").flag("spec.suspend"),
        Column::integer("Active", "How many of its jobs are running.").counting("status.active"),
        Column::text("Last Schedule", "Time since the last job was made.").made(|object, now| {
            let last = &object["status"]["lastScheduleTime"];
            json!(if last.is_string() { since(last, now) } else { "<none>".into() })
        }),
        AGE,
        TEMPLATE_COLUMNS[0]
            .made(|object, _| json!(containers(&object["spec"]["jobTemplate"]["spec"]["template"], "name"))),
        TEMPLATE_COLUMNS[1]
            .made(|object, _| json!(containers(&object["spec"]["jobTemplate"]["spec"]["template"], "image"))),
        TEMPLATE_COLUMNS[2].made(|object, _| {
            let selector = label_selector::text(&object["spec"]["jobTemplate"]["spec"]["selector"]);
            json!(if selector.is_empty() { "<none>".into() } else { selector })
        }),
    ],
    ..Declaration::plain("batch", "v1", "CronJob", "cronjobs")
};

/// Sets the defaults within the job template. The fields of the job itself get theirs when it is created.
fn set_defaults(map: &mut Map<String, Value>) {
    let job = object(map.get_mut("spec")).and_then(|spec| object(spec.get_mut("jobTemplate")));
    if let Some(spec) = job.and_then(|job| object(job.get_mut("spec"))) {
        set_nested_defaults(spec);
    }
}

fn validate(faults: &mut Faults, value: &Value) {
    let spec = &value["spec"];
    let schedule = text(spec, "schedule");
    if faults.needs("spec.schedule", &spec["schedule"]) {
        if schedule.contains("TZ") {
            let detail = "cannot use TZ or CRON_TZ in schedule, use timeZone field instead";
            faults.invalid("spec.schedule", &spec["schedule"], detail);
        } else if let Err(reason) = Schedule::parse(schedule) {
            faults.invalid("spec.schedule", &spec["schedule"], reason);
        }
    }
    faults.not_negative("spec.startingDeadlineSeconds", &spec["startingDeadlineSeconds"]);
    faults.supported("spec.concurrencyPolicy", &spec["concurrencyPolicy"], &["Allow", "Forbid", "Replace"]);
    faults.not_negative("spec.successfulJobsHistoryLimit", &spec["successfulJobsHistoryLimit"]);
    faults.not_negative("spec.failedJobsHistoryLimit", &spec["failedJobsHistoryLimit"]);
    if let Some(why) = spec["timeZone"].as_str().and_then(no_zone) {
        faults.invalid("spec.timeZone", &spec["timeZone"], why);
    }
    let job = &spec["jobTemplate"]["spec"];
    spec_rules(faults, "spec.jobTemplate.spec", job);
    if let Some(selector) = job.get("selector") {
        faults.tolerate(|faults| {
            faults.invalid("spec.jobTemplate.spec.selector", selector, "`selector` will be auto-generated")
        });
    }
    if job["manualSelector"] == true {
        let supported = "`manualSelector` is not supported for the jobs of a cron job";
        faults.invalid("spec.jobTemplate.spec.manualSelector", &json!(true), supported);
    }
}

/// The error in the name of a time zone.
fn no_zone(name: &str) -> Option<String> {
    if name.is_empty() {
        return Some("timeZone must be nil or non-empty string".into());
    }
    if name.eq_ignore_ascii_case("Local") {
        let why = "timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones";
        return Some(why.into());
    }
    zone(name).err()
}
