//! The status of a PodDisruptionBudget: how many of its pods may be disrupted. Pure.
//!
//! Follows upstream's `controller/disruption/disruption.go`. Evictions need no `disruptedPods`, because they mark the
//! pod in the transaction that lowers `disruptionsAllowed`. Pods that other clients list there count as unhealthy for
//! two minutes, or until they are deleted.

use std::time::Duration;

use jiff::Timestamp;
use objects::conditions;
use serde_json::{Map, Value, json};

/// How long a pod stays in `disruptedPods` if it is not deleted (`DeletionTimeout`).
const DISRUPTION: Duration = Duration::from_secs(2 * 60);

/// A pod that the budget selects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct BudgetPod {
    /// Its name.
    pub name: Box<str>,
    /// Whether it is being deleted.
    pub terminating: bool,
    /// Whether it is ready and not being deleted.
    pub healthy: bool,
}

/// Whether a budget refers to the replicas of its pods' controllers, rather than to the pods that exist.
pub(super) fn needs_replicas(spec: &Value) -> bool {
    !spec["maxUnavailable"].is_null() || spec["minAvailable"].is_string()
}

/// The status after `old`, of a budget of this generation. `replicas` is read only if it [`needs_replicas`].
pub(super) fn status(
    old: &Value,
    spec: &Value,
    generation: i64,
    pods: &[BudgetPod],
    replicas: Result<i64, String>,
    now: Timestamp,
) -> Value {
    let mut status = old.clone();
    if !status.is_object() {
        status = json!({});
    }
    let disrupted = disrupted(&status, pods, now);
    let is_disrupted = |pod: &BudgetPod| disrupted.contains_key(&*pod.name);
    let healthy = count(pods.iter().filter(|pod| pod.healthy && !is_disrupted(pod)).count());
    status["disruptedPods"] = Value::Object(disrupted);
    status["observedGeneration"] = json!(generation);
    let (expected, desired) = match expected(spec, pods, replicas) {
        Ok(found) => found,
        Err(why) => {
            status["disruptionsAllowed"] = json!(0);
            allow(&mut status, false, "SyncFailed", &why, now);
            return status;
        }
    };
    let allowed = if expected > 0 { (healthy - desired).max(0) } else { 0 };
    status["expectedPods"] = json!(expected);
    status["desiredHealthy"] = json!(desired);
    status["currentHealthy"] = json!(healthy);
    status["disruptionsAllowed"] = json!(allowed);
    allow(&mut status, allowed > 0, if allowed > 0 { "SufficientPods" } else { "InsufficientPods" }, "", now);
    status
}

/// The entries of `disruptedPods` that still hold: the pod exists, is not being deleted, and the timeout is not over.
fn disrupted(status: &Value, pods: &[BudgetPod], now: Timestamp) -> Map<String, Value> {
    let mut left = status["disruptedPods"].as_object().cloned().unwrap_or_default();
    left.retain(|name, since| {
        let awaited = pods.iter().any(|pod| *pod.name == **name && !pod.terminating);
        awaited && until(since).is_some_and(|until| until > now && !objects::time::is_ahead(until, now))
    });
    left
}

/// When an entry of `disruptedPods` expires.
fn until(since: &Value) -> Option<Timestamp> {
    objects::time::parse(since.as_str()?).ok()?.checked_add(DISRUPTION).ok()
}

/// The time until the next entry of `disruptedPods` expires.
pub(super) fn next(status: &Value, now: Timestamp) -> Option<Duration> {
    let ends = status["disruptedPods"].as_object()?.values().filter_map(until).min()?;
    Some(Duration::try_from(ends.duration_since(now)).unwrap_or_default())
}

fn allow(status: &mut Value, allowed: bool, reason: &str, message: &str, now: Timestamp) {
    let value = if allowed { "True" } else { "False" };
    let generation = status["observedGeneration"].clone();
    let condition = json!({"type": "DisruptionAllowed", "status": value, "reason": reason, "message": message,
        "observedGeneration": generation});
    conditions::set(status, condition, now);
}

/// The number of expected pods, and how many of them must be healthy.
fn expected(spec: &Value, pods: &[BudgetPod], replicas: Result<i64, String>) -> Result<(i64, i64), String> {
    let (most, least) = (&spec["maxUnavailable"], &spec["minAvailable"]);
    if !most.is_null() {
        let expected = replicas?;
        return Ok((expected, (expected - share(most, expected)?).max(0)));
    }
    match least.as_i64() {
        Some(number) => Ok((count(pods.len()), number)),
        None if least.is_null() => Ok((0, 0)),
        None => {
            let expected = replicas?;
            Ok((expected, share(least, expected)?))
        }
    }
}

/// A number, or a percentage of `whole`, rounded up.
fn share(value: &Value, whole: i64) -> Result<i64, String> {
    if let Some(number) = value.as_i64() {
        return Ok(number);
    }
    let text = value.as_str().unwrap_or("");
    let percent = text.strip_suffix('%').and_then(|number| number.parse::<i64>().ok()).filter(|percent| *percent >= 0);
    let percent = percent.ok_or_else(|| format!("invalid value {text:?}: it is neither a number nor a percentage"))?;
    let parts = whole.saturating_mul(percent);
    Ok(parts / 100 + i64::from(parts % 100 > 0))
}

fn count(number: usize) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pods(text: &str) -> Vec<BudgetPod> {
        let one = |(place, letter): (usize, char)| BudgetPod {
            name: place.to_string().into(),
            terminating: false,
            healthy: letter.is_ascii_uppercase(),
        };
        text.chars().enumerate().map(one).collect()
    }

    /// `a` and `b` are pods of sets of four and of ten, `j` of a Job, and `x` has no controller.
    fn replicas(text: &str) -> Result<i64, String> {
        let has = |letter: char| text.to_lowercase().contains(letter);
        if has('j') {
            return Err("jobs.batch does not implement the scale subresource".into());
        }
        Ok(4 * i64::from(has('a')) + 10 * i64::from(has('b')))
    }

    #[test]
    fn disruptions_allowed_is_the_number_of_healthy_pods_above_the_desired_count() {
        // A capital is a healthy pod. Expected, desired, healthy, allowed.
        for (spec, seen, expected) in [
            (json!({}), "", "0 0 0 0"),
            (json!({}), "AA", "0 0 2 0"),
            (json!({"minAvailable": 2}), "", "0 2 0 0"),
            (json!({"minAvailable": 2}), "AAAa", "4 2 3 1"),
            (json!({"minAvailable": 2}), "AAaa", "4 2 2 0"),
            (json!({"minAvailable": 2}), "Aaaa", "4 2 1 0"),
            (json!({"minAvailable": 2}), "XXXJ", "4 2 4 2"),
            (json!({"minAvailable": 0}), "A", "1 0 1 1"),
            (json!({"minAvailable": "50%"}), "AAA", "4 2 3 1"),
            (json!({"minAvailable": "51%"}), "AAAA", "4 3 4 1"),
            (json!({"minAvailable": "100%"}), "AAAA", "4 4 4 0"),
            (json!({"minAvailable": "10%"}), "AB", "14 2 2 0"),
            (json!({"minAvailable": "50%"}), "XX", "0 0 2 0"),
            (json!({"maxUnavailable": 1}), "AAAA", "4 3 4 1"),
            (json!({"maxUnavailable": 1}), "AAAa", "4 3 3 0"),
            (json!({"maxUnavailable": 1}), "AA", "4 3 2 0"),
            (json!({"maxUnavailable": 9}), "AAAA", "4 0 4 4"),
            (json!({"maxUnavailable": "30%"}), "AAAA", "4 2 4 2"),
            (json!({"maxUnavailable": "0%"}), "AAAA", "4 4 4 0"),
            (json!({"maxUnavailable": i64::MAX}), "A", "4 0 1 1"),
        ] {
            let found = status(&json!({}), &spec, 3, &pods(seen), replicas(seen), Timestamp::UNIX_EPOCH);
            let number = |field: &str| found[field].to_string();
            let shown =
                ["expectedPods", "desiredHealthy", "currentHealthy", "disruptionsAllowed"].map(number).join(" ");
            assert_eq!(shown, expected, "{spec} {seen}");
            let reason = if expected.ends_with(" 0") { "InsufficientPods" } else { "SufficientPods" };
            assert_eq!(conditions::field(&found, "DisruptionAllowed", "reason"), reason);
            assert_eq!(found["observedGeneration"], 3);
        }
    }

    #[test]
    fn no_disruption_is_allowed_if_the_expected_pod_count_cannot_be_computed() {
        let old = json!({"disruptionsAllowed": 3, "currentHealthy": 5, "disruptedPods": {"p": "t"}});
        for (spec, why) in [
            (json!({"maxUnavailable": 1}), "jobs.batch does not implement the scale subresource"),
            (json!({"minAvailable": "50%"}), "jobs.batch does not implement the scale subresource"),
            (json!({"minAvailable": "many"}), "jobs.batch"),
        ] {
            let found = status(&old, &spec, 1, &pods("AJ"), replicas("AJ"), Timestamp::UNIX_EPOCH);
            let condition = |field: &str| conditions::field(&found, "DisruptionAllowed", field);
            assert_eq!((&found["disruptionsAllowed"], condition("reason")), (&json!(0), "SyncFailed"));
            assert!(condition("message").contains(why), "{found}");
            assert_eq!((&found["currentHealthy"], &found["disruptedPods"]), (&json!(5), &json!({})));
        }
        let found = status(&old, &json!({"maxUnavailable": "-5%"}), 1, &pods("A"), Ok(4), Timestamp::UNIX_EPOCH);
        assert_eq!(conditions::field(&found, "DisruptionAllowed", "reason"), "SyncFailed");
    }

    #[test]
    fn disrupted_pods_count_as_unhealthy_until_their_entry_times_out() {
        let at = |second: i64| Timestamp::from_second(second).unwrap();
        let told = |seconds: &[(&str, i64)]| -> Value {
            let pods =
                seconds.iter().map(|(pod, second)| ((*pod).to_owned(), json!(objects::time::format(at(*second)))));
            json!({ "disruptedPods": pods.collect::<Map<_, _>>() })
        };
        let spec = json!({"minAvailable": 1});
        // Pod 0 was listed just now, pod 1 long ago, and pod 9 does not exist.
        let old = told(&[("0", 1000), ("1", 870), ("9", 1000)]);
        let found = status(&old, &spec, 1, &pods("AAA"), Ok(4), at(1001));
        assert_eq!(found["disruptedPods"], told(&[("0", 1000)])["disruptedPods"]);
        assert_eq!((&found["currentHealthy"], &found["disruptionsAllowed"]), (&json!(2), &json!(1)));
        assert_eq!(next(&found, at(1001)), Some(Duration::from_secs(119)));
        let found = status(&found, &spec, 1, &pods("AAA"), Ok(4), at(1120));
        assert_eq!((&found["disruptedPods"], &found["currentHealthy"]), (&json!({}), &json!(3)));
        assert_eq!(next(&found, at(1120)), None);
        let mut deleted = pods("aAA");
        deleted[0].terminating = true;
        assert_eq!(status(&old, &spec, 1, &deleted, Ok(4), at(1001))["disruptedPods"], json!({}));
    }
}
