//! The next step of a CronJob: the Job to create, Jobs to delete, and the status. Pure.
//!
//! Follows upstream's `controller/cronjob/{cronjob_controllerv2,utils}.go`, messages included.

use std::time::Duration;

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use objects::schedule::{self, Schedule};
use objects::time::Jumps;
use objects::{CompactSort, time};
use serde_json::{Value, json};

use crate::EventText;

/// Added to the delay until the next sync, so that a slightly slow clock does not make it too early.
const PADDING: Duration = Duration::from_millis(100);
/// More missed times than this are reported in an event.
const MISSED_MAX: i64 = 100;

/// A Job of the CronJob.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct JobInfo {
    pub name: String,
    pub uid: String,
    pub started: Option<Timestamp>,
    /// How it finished; `None` while it has not.
    pub end: Option<End>,
    /// When it completed.
    pub completed: Option<Timestamp>,
}

/// How a Job finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Complete,
    Failed,
}

/// The next step.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Plan {
    /// The status to write, without the new Job.
    pub status: Value,
    /// The scheduled time of the Job to create.
    pub create: Option<Timestamp>,
    /// Names of Jobs to delete.
    pub delete: Vec<String>,
    pub events: Vec<EventText>,
    /// The delay until the next sync.
    pub wait: Option<Duration>,
}

/// Decides the next step of a CronJob that has these Jobs.
pub(super) fn plan(cron: &Value, jobs: &[JobInfo], now: Timestamp, jumps: &Jumps<'_>) -> Plan {
    let status = if cron["status"].is_object() { cron["status"].clone() } else { json!({}) };
    let mut plan = Plan { status, ..Plan::default() };
    plan.update_active(jobs, now);
    plan.truncate_history(&cron["spec"], jobs, jumps);
    if cron["metadata"]["deletionTimestamp"].is_string() {
        return plan;
    }
    if let Err(event) = plan.schedule(cron, jobs, now, jumps) {
        plan.events.push(event);
    }
    plan
}

/// The name of the Job for a scheduled time, which only one Job can have.
pub(super) fn job_name(cron: &str, at: Timestamp) -> String {
    format!("{cron}-{}", at.as_second().div_euclid(60))
}

/// The Job for a scheduled time, without owner reference.
pub(super) fn job(cron: &Value, at: Timestamp) -> Value {
    let (template, metadata) = (&cron["spec"]["jobTemplate"], &cron["metadata"]);
    let mut annotations = template["metadata"]["annotations"].clone();
    let clock = at.to_zoned(zone(cron).unwrap_or(TimeZone::UTC));
    let form = if clock.offset().seconds() == 0 { "%Y-%m-%dT%H:%M:%SZ" } else { "%Y-%m-%dT%H:%M:%S%:z" };
    annotations["batch.kubernetes.io/cronjob-scheduled-timestamp"] = json!(clock.strftime(form).to_string());
    json!({
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {
            "name": job_name(metadata["name"].as_str().unwrap_or(""), at),
            "namespace": metadata["namespace"],
            "labels": template["metadata"]["labels"],
            "annotations": annotations,
        },
        "spec": template["spec"],
    })
}

/// Adds a new Job and its scheduled time to a status.
pub(super) fn add_active(status: &mut Value, namespace: &str, name: &str, uid: &str, at: Timestamp) {
    let job = json!({"apiVersion": "batch/v1", "kind": "Job", "namespace": namespace, "name": name, "uid": uid});
    match status["active"].as_array_mut() {
        Some(active) => active.push(job),
        None => status["active"] = json!([job]),
    }
    status["lastScheduleTime"] = json!(time::format(at));
}

fn zone(cron: &Value) -> Result<TimeZone, String> {
    schedule::zone(cron["spec"]["timeZone"].as_str().unwrap_or(""))
}

fn at(value: &Value) -> Option<Timestamp> {
    value.as_str().and_then(|text| time::parse(text).ok())
}

impl Plan {
    fn record(&mut self, warning: bool, reason: &str, message: String) {
        self.events.push(EventText::new(warning, reason, message));
    }

    fn active(&self) -> impl Iterator<Item = &Value> {
        self.status["active"].as_array().into_iter().flatten()
    }

    fn is_active(&self, job: &JobInfo) -> bool {
        self.active().any(|one| one["uid"] == *job.uid)
    }

    fn no_longer_active(&mut self, uid: &Value) {
        if let Some(active) = self.status["active"].as_array_mut() {
            active.retain(|one| one["uid"] != *uid);
        }
    }

    /// Updates the list of active Jobs and the time of the last success.
    fn update_active(&mut self, jobs: &[JobInfo], now: Timestamp) {
        for job in jobs {
            match (self.is_active(job), job.end) {
                (false, None) => {
                    let message = format!("Saw a job that the controller did not create or forgot: {}", job.name);
                    self.record(true, "UnexpectedJob", message);
                }
                (true, Some(end)) => {
                    self.no_longer_active(&json!(job.uid));
                    self.record(
                        false,
                        "SawCompletedJob",
                        format!("Saw completed job: {}, condition: {end:?}", job.name),
                    );
                }
                _ => {}
            }
            let is_plausible = |stamp: &Timestamp| !time::is_ahead(*stamp, now);
            let last_success = at(&self.status["lastSuccessfulTime"]).filter(is_plausible);
            if job.end == Some(End::Complete) && job.completed.filter(is_plausible) > last_success {
                self.status["lastSuccessfulTime"] = json!(job.completed.map(time::format));
            }
        }
        let missing = |one: &&Value| !jobs.iter().any(|job| one["uid"] == *job.uid);
        for job in self.active().filter(missing).cloned().collect::<Vec<_>>() {
            self.no_longer_active(&job["uid"]);
            let message = format!("Active job went missing: {}", job["name"].as_str().unwrap_or(""));
            self.record(false, "MissingJob", message);
        }
    }

    /// Deletes the oldest finished Jobs beyond the history limits.
    fn truncate_history(&mut self, spec: &Value, jobs: &[JobInfo], jumps: &Jumps<'_>) {
        for (end, limit) in [(End::Complete, "successfulJobsHistoryLimit"), (End::Failed, "failedJobsHistoryLimit")] {
            let Some(limit) = spec[limit].as_u64().and_then(|limit| usize::try_from(limit).ok()) else { continue };
            let ended = jobs.iter().filter(|job| job.end == Some(end));
            let mut finished: Vec<_> = ended.map(|job| (job.started.map(jumps.corrected), job.name.as_str())).collect();
            finished.compact_sort_by_key(|&(started, name)| (started.is_none(), started, name));
            for (_, name) in &finished[..finished.len().saturating_sub(limit)] {
                self.remove(name);
            }
        }
    }

    fn remove(&mut self, job: &str) {
        self.delete.push(job.to_owned());
        self.record(false, "SuccessfulDelete", format!("Deleted job {job}"));
    }

    /// Decides whether a Job is due, and when the next sync is.
    fn schedule(&mut self, cron: &Value, jobs: &[JobInfo], now: Timestamp, jumps: &Jumps<'_>) -> Result<(), EventText> {
        let spec = &cron["spec"];
        let zone = zone(cron).map_err(|why| {
            let name = spec["timeZone"].as_str().unwrap_or("");
            EventText::new(true, "UnknownTimeZone", format!("invalid timeZone: {name:?}: {why}"))
        })?;
        if spec["suspend"] == true {
            return Ok(());
        }
        let text = spec["schedule"].as_str().unwrap_or("");
        let schedule = Schedule::parse(text).map_err(|why| {
            EventText::new(true, "UnparseableSchedule", format!("unparseable schedule: {text:?} : {why}"))
        })?;
        let last = at(&self.status["lastScheduleTime"]);
        let mut since = last.or(at(&cron["metadata"]["creationTimestamp"])).unwrap_or(now);
        // Upstream would start no Job until that time has come.
        if time::is_ahead(since, now) {
            since = (jumps.corrected)(since).max(jumps.last);
        }
        let deadline = spec["startingDeadlineSeconds"].as_i64().map(SignedDuration::from_secs);
        let counted =
            deadline.and_then(|deadline| now.checked_sub(deadline).ok()).map_or(since, |early| early.max(since));
        let missed = missed_times(&schedule, &zone, counted, now)
            .map_err(|why| EventText::new(true, "InvalidSchedule", format!("invalid schedule: {text} : {why}")))?;
        let due = schedule.last(since, now, &zone);
        let next = schedule.next(due.unwrap_or(since), &zone);
        self.wait = next.and_then(|next| Duration::try_from(next.duration_since(now)).ok()).map(|wait| wait + PADDING);
        let Some(due) = due else { return Ok(()) };
        if missed > MISSED_MAX {
            let why = "too many missed start times. Set or decrease .spec.startingDeadlineSeconds or check clock skew";
            self.record(true, "TooManyMissedTimes", why.into());
        }
        if deadline.is_some_and(|deadline| now.duration_since(due) > deadline) {
            let shown = due.strftime("%a, %d %b %Y %H:%M:%S +0000");
            self.record(true, "MissSchedule", format!("Missed scheduled time to start a job: {shown}"));
            return Ok(());
        }
        let name = job_name(cron["metadata"]["name"].as_str().unwrap_or(""), due);
        let existing = jobs.iter().find(|job| job.name == name);
        if existing.is_some_and(|job| self.is_active(job)) {
            return Ok(());
        }
        if spec["concurrencyPolicy"] == "Forbid" && self.active().next().is_some() {
            let why = "Not starting job because prior execution is running and concurrency policy is Forbid";
            self.record(false, "JobAlreadyActive", why.into());
            return Ok(());
        }
        if spec["concurrencyPolicy"] == "Replace" {
            let running = jobs.iter().filter(|job| self.is_active(job));
            if let Some(left) = running.filter_map(|job| turn_left(job, &schedule, &zone, now, jumps)).max() {
                self.wait = Some(left + PADDING);
                return Ok(());
            }
            for job in self.active().cloned().collect::<Vec<_>>() {
                self.no_longer_active(&job["uid"]);
                self.remove(job["name"].as_str().unwrap_or(""));
            }
        }
        match existing {
            None => self.create = Some(due),
            // Its deletion frees the name, and causes another sync.
            Some(_) if self.delete.contains(&name) => {}
            Some(job) => {
                let namespace = cron["metadata"]["namespace"].as_str().unwrap_or("");
                add_active(&mut self.status, namespace, &name, &job.uid, due);
            }
        }
        Ok(())
    }
}

/// How long a running Job is kept although a jump ahead has made its replacement due.
fn turn_left(
    job: &JobInfo,
    schedule: &Schedule,
    zone: &TimeZone,
    now: Timestamp,
    jumps: &Jumps<'_>,
) -> Option<Duration> {
    let started = job.started?;
    let corrected = (jumps.corrected)(started);
    if corrected <= started {
        return None;
    }
    let turn = schedule.next(started, zone)?.duration_since(started);
    Duration::try_from(turn - now.duration_since(corrected)).ok()
}

/// The approximate number of scheduled times since a time, by the interval between the first two.
fn missed_times(schedule: &Schedule, zone: &TimeZone, since: Timestamp, now: Timestamp) -> Result<i64, &'static str> {
    let never = "time difference between two schedules is less than 1 second";
    let first = schedule.next(since, zone).ok_or(never)?;
    if now < first {
        return Ok(0);
    }
    let second = schedule.next(first, zone).ok_or(never)?;
    Ok((now.as_second() - first.as_second()) / (second.as_second() - first.as_second()).max(1) + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The plan under a clock that has never jumped.
    fn plan(cron: &Value, jobs: &[JobInfo], now: Timestamp) -> Plan {
        super::plan(cron, jobs, now, &Jumps::NONE)
    }

    fn moment(text: &str) -> Timestamp {
        time::parse(&format!("2026-12-17T{text}Z")).unwrap()
    }

    fn cron(spec: Value, status: Value) -> Value {
        let mut whole = json!({"schedule": "0 * * * *", "concurrencyPolicy": "Allow", "successfulJobsHistoryLimit": 3,
            "failedJobsHistoryLimit": 1, "jobTemplate": {"spec": {"x": 1}}});
        for (key, value) in spec.as_object().unwrap() {
            whole[key] = value.clone();
        }
        json!({"metadata": {"name": "c", "namespace": "d", "creationTimestamp": "2026-12-17T10:30:00Z"}, "spec": whole, "status": status})
    }

    /// Jobs by name and state: Running, Complete, Failed; started one minute after the other.
    fn jobs(text: &str) -> Vec<JobInfo> {
        let one = |(minute, word): (u32, &str)| {
            let end = match &word[..1] {
                "C" => Some(End::Complete),
                "F" => Some(End::Failed),
                _ => None,
            };
            let time = moment(&format!("10:{minute:02}:00"));
            let completed = (end == Some(End::Complete)).then_some(time);
            JobInfo { name: word.into(), uid: word.into(), started: Some(time), end, completed }
        };
        (30..).zip(text.split_whitespace()).map(one).collect()
    }

    fn active(names: &[&str]) -> Value {
        json!({"active": names.iter().map(|name| json!({"name": name, "uid": name})).collect::<Vec<_>>()})
    }

    fn shown(plan: &Plan) -> String {
        let active: Vec<&str> = plan.active().map(|one| one["name"].as_str().unwrap()).collect();
        let events: Vec<&str> = plan.events.iter().map(|event| event.reason.as_str()).collect();
        let made = plan.create.map(|at| at.strftime("%H:%M").to_string()).unwrap_or_default();
        format!("+{made} -{} a:{} {}", plan.delete.join(","), active.join(","), events.join(","))
    }

    #[test]
    fn a_job_is_created_when_it_is_due() {
        let last = |text: &str| json!({"lastScheduleTime": format!("2026-12-17T{text}Z")});
        let deadline = |seconds: i64| json!({"startingDeadlineSeconds": seconds});
        for (spec, status, now, expected, wait) in [
            (json!({}), json!({}), "10:59:59", "+ - a: ", Some(1)),
            (json!({}), json!({}), "11:00:00", "+11:00 - a: ", Some(3600)),
            (json!({}), last("11:00:00"), "11:20:00", "+ - a: ", Some(2400)),
            // After several missed times, only the last counts.
            (json!({}), json!({}), "13:30:00", "+13:00 - a: ", Some(1800)),
            (json!({"schedule": "* * * * *"}), json!({}), "13:30:00", "+13:30 - a: TooManyMissedTimes", Some(60)),
            (
                json!({"schedule": "* * * * *", "startingDeadlineSeconds": 600}),
                json!({}),
                "13:30:00",
                "+13:30 - a: ",
                Some(60),
            ),
            (deadline(60), json!({}), "13:00:30", "+13:00 - a: ", Some(3570)),
            (deadline(60), json!({}), "13:30:00", "+ - a: MissSchedule", Some(1800)),
            (json!({"suspend": true}), json!({}), "13:30:00", "+ - a: ", None),
            (json!({"timeZone": "Asia/Kolkata"}), json!({}), "11:30:00", "+11:30 - a: ", Some(3600)),
            (json!({"timeZone": "Mars/Olympus"}), json!({}), "11:00:00", "+ - a: UnknownTimeZone", None),
            (json!({"schedule": "x"}), json!({}), "11:00:00", "+ - a: UnparseableSchedule", None),
            (json!({"schedule": "0 0 31 2 *"}), json!({}), "11:00:00", "+ - a: InvalidSchedule", None),
            (json!({"schedule": "@every 20m"}), json!({}), "11:15:00", "+11:10 - a: ", Some(900)),
            (json!({"schedule": "@every 20m"}), last("11:10:00"), "11:15:00", "+ - a: ", Some(900)),
        ] {
            let found = plan(&cron(spec.clone(), status.clone()), &[], moment(now));
            let seconds = found.wait.map(|wait| (wait - PADDING).as_secs());
            assert_eq!((shown(&found).as_str(), seconds), (expected, wait), "{spec} {status} {now}");
        }
    }

    #[test]
    fn concurrency_policy_allows_skips_or_replaces_while_a_job_is_active() {
        let policy = |name: &str| json!({"concurrencyPolicy": name});
        for (spec, expected) in [
            (policy("Allow"), "+11:00 - a:R1 "),
            (policy("Forbid"), "+ - a:R1 JobAlreadyActive"),
            (policy("Replace"), "+11:00 -R1 a: SuccessfulDelete"),
        ] {
            let found = plan(&cron(spec.clone(), active(&["R1"])), &jobs("R1"), moment("11:00:00"));
            assert_eq!(shown(&found), expected, "{spec}");
        }
    }

    #[test]
    fn finished_jobs_leave_the_active_list_and_are_deleted_beyond_the_history_limits() {
        let now = moment("10:59:00");
        for (spec, known, seen, expected) in [
            (json!({}), vec!["C1", "R2"], "C1 R2", "+ - a:R2 SawCompletedJob"),
            (json!({}), vec!["F1", "R9"], "F1", "+ - a: SawCompletedJob,MissingJob"),
            (json!({}), vec![], "R1", "+ - a: UnexpectedJob"),
            (json!({}), vec![], "C1 C2 F1 C3 F2 C4", "+ -C1,F1 a: SuccessfulDelete,SuccessfulDelete"),
            (json!({"successfulJobsHistoryLimit": 0}), vec![], "C1 F1", "+ -C1 a: SuccessfulDelete"),
            (json!({"failedJobsHistoryLimit": null}), vec![], "F1 F2 F3", "+ - a: "),
        ] {
            let found = plan(&cron(spec.clone(), active(&known)), &jobs(seen), now);
            assert_eq!(shown(&found), expected, "{spec} {known:?} {seen}");
        }
        let found = plan(&cron(json!({}), json!({})), &jobs("C1 C2 F1"), now);
        assert_eq!(found.status["lastSuccessfulTime"], "2026-12-17T10:31:00Z");
        let mut leaving = cron(json!({}), active(&["C1"]));
        leaving["metadata"]["deletionTimestamp"] = json!("2026-12-17T10:31:00Z");
        let found = plan(&leaving, &jobs("C1 C2 C3 C4"), moment("12:00:00"));
        assert_eq!(shown(&found), "+ -C1 a: SawCompletedJob,SuccessfulDelete");
    }

    #[test]
    fn an_existing_job_for_the_due_time_is_kept_and_listed_as_active() {
        let due = moment("11:00:00");
        let name = job_name("c", due);
        for (listed, events) in [(vec![name.as_str()], ""), (vec![], "UnexpectedJob")] {
            let found = plan(&cron(json!({"concurrencyPolicy": "Replace"}), active(&listed)), &jobs(&name), due);
            assert_eq!(shown(&found), format!("+ - a:{name} {events}"));
        }
    }

    #[test]
    fn a_job_has_its_scheduled_time_in_name_and_annotation() {
        let mut cron = cron(json!({"timeZone": "Asia/Kolkata"}), json!({}));
        cron["spec"]["jobTemplate"]["metadata"] = json!({"labels": {"a": "b"}, "annotations": {"c": "d"}});
        let at = moment("10:30:00");
        let found = job(&cron, at);
        assert_eq!(found["metadata"]["name"], "c-29958390");
        let stamp = &found["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"];
        assert_eq!((stamp, &found["metadata"]["annotations"]["c"]), (&json!("2026-12-17T16:00:00+05:30"), &json!("d")));
        let mut status = active(&["R1"]);
        add_active(&mut status, "d", "c-29958390", "u", at);
        assert_eq!(
            (status["active"].as_array().unwrap().len(), &status["lastScheduleTime"]),
            (2, &json!("2026-12-17T10:30:00Z"))
        );
    }
}
