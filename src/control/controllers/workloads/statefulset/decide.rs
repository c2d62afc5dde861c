//! The next step of a StatefulSet: pods to create and to delete, and the status. Pure.
//!
//! Follows upstream's `controller/statefulset/stateful_set_control.go`: scaling comes before updating, and one pod
//! follows the other unless `podManagementPolicy` is `Parallel`.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};

use crate::pods::{Phase, PodInfo};

/// The most pods that one step creates. They are written one by one, and other sets wait for their turn.
const CREATIONS_MAX: usize = 100;

/// The spec of a StatefulSet.
#[derive(Debug, Clone, Default)]
pub(super) struct Spec {
    /// The first ordinal.
    pub start: i64,
    pub replicas: i64,
    /// Whether each pod waits for those before it (`OrderedReady`).
    pub ordered: bool,
    /// How pods of an old template are replaced; `None` when only users delete them (`OnDelete`).
    pub rolling: Option<Rolling>,
    pub min_ready_seconds: i64,
    /// Revision of the pods below the partition (`currentRevision`).
    pub current: String,
    /// Revision of the current template (`updateRevision`).
    pub update: String,
}

/// Parameters of a rolling update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rolling {
    /// So many pods, from the first on, are not updated.
    pub partition: i64,
    /// Pods that may be unavailable during the update.
    pub unavailable: i64,
}

/// A pod of the set.
#[derive(Debug, Clone)]
pub(super) struct Replica {
    pub ordinal: i64,
    pub info: PodInfo,
    /// Name of the revision of its template.
    pub revision: String,
}

/// The next step; empty while the set has to wait for a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Step {
    /// Ordinals of pods to create.
    pub create: Vec<i64>,
    /// Names of pods to delete.
    pub delete: Vec<String>,
}

impl Spec {
    /// Reads a set whose pods are of these two revisions.
    pub fn of(set: &Value, current: &str, update: &str) -> Self {
        let spec = &set["spec"];
        let replicas = spec["replicas"].as_i64().unwrap_or(1).max(0);
        let rolling = &spec["updateStrategy"]["rollingUpdate"];
        Self {
            start: spec["ordinals"]["start"].as_i64().unwrap_or(0),
            replicas,
            ordered: spec["podManagementPolicy"] != "Parallel",
            rolling: (spec["updateStrategy"]["type"] != "OnDelete").then(|| Rolling {
                partition: rolling["partition"].as_i64().unwrap_or(0),
                unavailable: share(&rolling["maxUnavailable"], replicas),
            }),
            min_ready_seconds: spec["minReadySeconds"].as_i64().unwrap_or(0),
            current: current.to_owned(),
            update: update.to_owned(),
        }
    }

    /// Whether the set has a pod of this ordinal.
    pub fn has(&self, ordinal: i64) -> bool {
        (self.start..self.start.saturating_add(self.replicas)).contains(&ordinal)
    }

    /// The revision that a new pod gets.
    pub fn revision_of(&self, ordinal: i64) -> &str {
        let kept = self.rolling.is_some_and(|rolling| ordinal - self.start < rolling.partition);
        if kept { &self.current } else { &self.update }
    }

    fn is_available(&self, replica: &Replica, now: Timestamp) -> bool {
        let info = &replica.info;
        is_ready(info) && !info.terminating && info.available_in(self.min_ready_seconds, now) == Some(0)
    }
}

fn is_ready(info: &PodInfo) -> bool {
    info.phase == Phase::Running && info.ready_since.is_some()
}

/// A number, or a percentage of `whole`, rounded down; at least one.
fn share(value: &Value, whole: i64) -> i64 {
    let percent = value.as_str().and_then(|text| text.strip_suffix('%')?.parse::<i64>().ok());
    let number = percent.map(|percent| percent.saturating_mul(whole) / 100).or(value.as_i64());
    number.unwrap_or(1).max(1)
}

/// The next step.
pub(super) fn step(wanted: &Spec, pods: &[Replica], now: Timestamp) -> Step {
    let by_ordinal: BTreeMap<i64, &Replica> = pods.iter().map(|pod| (pod.ordinal, pod)).collect();
    let (kept, condemned): (Vec<&Replica>, Vec<&Replica>) =
        by_ordinal.values().copied().partition(|pod| wanted.has(pod.ordinal));
    let mut step = Step::default();
    for ordinal in wanted.start..wanted.start.saturating_add(wanted.replicas) {
        let waits = match by_ordinal.get(&ordinal) {
            None => {
                step.create.push(ordinal);
                true
            }
            // It is created again once it is gone.
            Some(pod) if pod.info.is_terminal() => {
                step.delete.extend((!pod.info.terminating).then(|| pod.info.name.clone()));
                true
            }
            Some(pod) => !wanted.is_available(pod, now),
        };
        if waits && wanted.ordered {
            return step;
        }
        if step.create.len() == CREATIONS_MAX {
            break;
        }
    }
    // Of surplus pods the last is deleted first. An unhealthy one is deleted only if all surplus pods before it are
    // healthy.
    for (at, pod) in condemned.iter().enumerate().rev() {
        if pod.info.terminating {
            if wanted.ordered {
                return step;
            }
            continue;
        }
        let unhealthy = |pod: &&Replica| !pod.info.is_terminal() && !wanted.is_available(pod, now);
        if wanted.ordered && unhealthy(pod) && condemned[..at].iter().any(unhealthy) {
            return step;
        }
        step.delete.push(pod.info.name.clone());
        if wanted.ordered {
            return step;
        }
    }
    if let (Some(rolling), true) = (wanted.rolling, step == Step::default()) {
        step.delete = outdated(wanted, rolling, &kept, now);
    }
    step
}

/// The surplus pod that an ordered set deletes while a full cluster refuses its missing pod: the last one, once any
/// later one is gone.
pub(super) fn next_surplus<'a>(wanted: &Spec, pods: impl Iterator<Item = &'a Replica>) -> Option<&'a str> {
    let last = pods.filter(|pod| !wanted.has(pod.ordinal)).max_by_key(|pod| pod.ordinal)?;
    if last.info.terminating { None } else { Some(&last.info.name) }
}

/// Pods to delete because they are of an old template, the last first.
fn outdated(wanted: &Spec, rolling: Rolling, kept: &[&Replica], now: Timestamp) -> Vec<String> {
    let is_old = |pod: &&&Replica| {
        let late = pod.ordinal - wanted.start >= rolling.partition;
        late && pod.revision != wanted.update && !pod.info.terminating
    };
    let unavailable = kept.iter().filter(|pod| !wanted.is_available(pod, now)).count();
    let room = usize::try_from(rolling.unavailable).unwrap_or(0).saturating_sub(unavailable);
    let old = || kept.iter().rev().filter(is_old);
    let name = |pod: &&Replica| pod.info.name.clone();
    if wanted.ordered {
        return old().take(room).map(name).collect();
    }
    // Replacing unavailable pods costs no availability.
    let unavailable = old().filter(|pod| !wanted.is_available(pod, now));
    let available = old().filter(|pod| wanted.is_available(pod, now)).take(room);
    unavailable.chain(available).map(name).collect()
}

/// The status of a set of this generation, and the seconds until the next ready pod becomes available, if there is one.
pub(super) fn status(
    wanted: &Spec,
    old: &Value,
    generation: i64,
    pods: &[Replica],
    now: Timestamp,
) -> (Value, Option<i64>) {
    let count = |counts: &dyn Fn(&Replica) -> bool| {
        i64::try_from(pods.iter().filter(|pod| counts(pod)).count()).unwrap_or(i64::MAX)
    };
    let left = |pod: &Replica| pod.info.available_in(wanted.min_ready_seconds, now).filter(|_| is_ready(&pod.info));
    let (all, ready) = (count(&|_| true), count(&|pod| is_ready(&pod.info)));
    let updated = count(&|pod| !pod.info.terminating && pod.revision == wanted.update);
    // When the update is complete, its revision becomes the current one.
    let complete = [all, ready, updated] == [wanted.replicas; 3];
    let current = if complete { &wanted.update } else { &wanted.current };
    let mut status = json!({
        "observedGeneration": generation,
        "replicas": all,
        "readyReplicas": ready,
        "availableReplicas": count(&|pod| left(pod) == Some(0)),
        "currentReplicas": count(&|pod| !pod.info.terminating && pod.revision == *current),
        "updatedReplicas": updated,
        "currentRevision": current,
        "updateRevision": wanted.update,
    });
    for kept in ["collisionCount", "conditions"] {
        if let Some(value) = old.get(kept) {
            status[kept] = value.clone();
        }
    }
    (status, pods.iter().filter_map(left).filter(|seconds| *seconds > 0).min())
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: i64 = 1_000_000_000;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// Pods from the first ordinal on, a letter each: Ready, Pending, Failed, L for one being deleted, `-` for none;
    /// lower case for an old template.
    fn pods(start: i64, text: &str) -> Vec<Replica> {
        let one = |(ordinal, letter): (i64, char)| {
            let ready = matches!(letter.to_ascii_uppercase(), 'R' | 'L');
            let info = PodInfo {
                name: format!("{ordinal}"),
                uid: format!("uid-{ordinal}"),
                node: "n1".into(),
                phase: match letter.to_ascii_uppercase() {
                    'P' => Phase::Pending,
                    'F' => Phase::Failed,
                    _ => Phase::Running,
                },
                ready_since: ready.then(|| at(NOW - 5)),
                terminating: letter.eq_ignore_ascii_case(&'l'),
                created: at(0),
                restarts: 0,
                deletion_cost: 0,
            };
            let revision = if letter.is_ascii_lowercase() { "old" } else { "new" };
            Replica { ordinal, info, revision: revision.into() }
        };
        (start..).zip(text.chars()).filter(|(_, letter)| *letter != '-').map(one).collect()
    }

    fn set(spec: Value) -> Spec {
        let mut whole = json!({"replicas": 3, "podManagementPolicy": "OrderedReady",
            "updateStrategy": {"type": "RollingUpdate", "rollingUpdate": {"partition": 0}}});
        json_merge(&mut whole, &spec);
        Spec::of(&json!({"spec": whole}), "old", "new")
    }

    fn json_merge(into: &mut Value, patch: &Value) {
        for (key, value) in patch.as_object().unwrap() {
            if value.is_object() && into[key].is_object() {
                json_merge(&mut into[key], value);
            } else {
                into[key] = value.clone();
            }
        }
    }

    fn shown(step: &Step) -> String {
        let made: Vec<String> = step.create.iter().map(i64::to_string).collect();
        format!("+{} -{}", made.join(","), step.delete.join(","))
    }

    #[test]
    fn ordered_ready_pods_are_handled_one_at_a_time() {
        let rolling = |partition: i64, unavailable: Value| json!({"updateStrategy": {"rollingUpdate": {"partition": partition, "maxUnavailable": unavailable}}});
        let by_hand = json!({"updateStrategy": {"type": "OnDelete"}});
        for (spec, seen, expected) in [
            (json!({}), "", "+0 -"),
            (json!({}), "P", "+ -"),
            (json!({}), "R", "+1 -"),
            (json!({}), "R-R", "+1 -"),
            (json!({}), "PR", "+ -"),
            (json!({}), "RRR", "+ -"),
            (json!({}), "RFR", "+ -1"),
            (json!({}), "RLR", "+ -"),
            // Surplus pods: the last is deleted first, and only once all others are available.
            (json!({}), "RRRRR", "+ -4"),
            (json!({}), "RRRRP", "+ -4"),
            (json!({}), "RRRPP", "+ -"),
            (json!({}), "RRRPR", "+ -4"),
            (json!({}), "RRRRL", "+ -"),
            (json!({}), "RRPRR", "+ -"),
            (json!({"replicas": 0}), "RR", "+ -1"),
            // A new template: the last pod is replaced first.
            (json!({}), "rrr", "+ -2"),
            (json!({}), "rrR", "+ -1"),
            (json!({}), "rrP", "+ -"),
            (json!({}), "rr-", "+2 -"),
            (rolling(2, json!(null)), "rrr", "+ -2"),
            (rolling(2, json!(null)), "rrR", "+ -"),
            (rolling(0, json!(2)), "rrr", "+ -2,1"),
            (rolling(0, json!("70%")), "rrr", "+ -2,1"),
            (rolling(0, json!("10%")), "rrr", "+ -2"),
            (by_hand.clone(), "rrr", "+ -"),
            (by_hand, "rr", "+2 -"),
            (json!({"minReadySeconds": 10}), "R", "+ -"),
        ] {
            assert_eq!(shown(&step(&set(spec.clone()), &pods(0, seen), at(NOW))), expected, "{spec} {seen}");
        }
    }

    #[test]
    fn parallel_pods_do_not_wait_for_one_another() {
        let wanted = |more: Value| {
            let mut spec = json!({"podManagementPolicy": "Parallel"});
            json_merge(&mut spec, &more);
            set(spec)
        };
        for (more, seen, expected) in [
            (json!({}), "", "+0,1,2 -"),
            (json!({}), "P-F", "+1 -2"),
            (json!({}), "RPRPPL", "+ -4,3"),
            (json!({}), "rrr", "+ -2"),
            // Unavailable pods are replaced whatever the bounds are.
            (json!({}), "prp", "+ -2,0"),
            (json!({}), "prl", "+ -0"),
            (json!({"updateStrategy": {"rollingUpdate": {"maxUnavailable": 2}}}), "rpr", "+ -1,2"),
        ] {
            assert_eq!(shown(&step(&wanted(more.clone()), &pods(0, seen), at(NOW))), expected, "{more} {seen}");
        }
    }

    #[test]
    fn ordinals_begin_at_the_configured_start() {
        let wanted = set(json!({"ordinals": {"start": 5}, "updateStrategy": {"rollingUpdate": {"partition": 1}}}));
        assert_eq!(shown(&step(&wanted, &pods(4, "RRR"), at(NOW))), "+7 -");
        assert_eq!(shown(&step(&wanted, &pods(4, "RRRR"), at(NOW))), "+ -4");
        assert_eq!([5, 6].map(|ordinal| wanted.revision_of(ordinal)), ["old", "new"]);
        assert_eq!(shown(&step(&wanted, &pods(5, "rrr"), at(NOW))), "+ -7");
    }

    #[test]
    fn status_counts_pods_and_completes_an_update() {
        let shown = |wanted: &Spec, seen: &str| {
            let (status, wait) = status(wanted, &json!({"collisionCount": 0}), 3, &pods(0, seen), at(NOW));
            let number = |field: &str| status[field].to_string();
            let fields = ["replicas", "readyReplicas", "availableReplicas", "currentReplicas", "updatedReplicas"];
            let current = status["currentRevision"].as_str().unwrap().to_owned();
            (fields.map(number).join(" "), current, wait)
        };
        for (spec, seen, counts, current, wait) in [
            (json!({}), "rrR", "3 3 3 2 1", "old", None),
            (json!({}), "rLP", "3 2 2 1 1", "old", None),
            (json!({}), "RRR", "3 3 3 3 3", "new", None),
            (json!({}), "RRRR", "4 4 4 0 4", "old", None),
            (json!({"minReadySeconds": 8}), "RRr", "3 3 0 1 2", "old", Some(3)),
            (json!({"updateStrategy": {"type": "OnDelete"}}), "RRR", "3 3 3 3 3", "new", None),
        ] {
            assert_eq!(shown(&set(spec.clone()), seen), (counts.to_owned(), current.to_owned(), wait), "{spec} {seen}");
        }
    }

    /// From any state, steps stay within their bounds and lead to the desired state.
    #[test]
    fn sync_from_random_states_respects_ordering_and_max_unavailable_and_converges() {
        let mut draw = crate::tests::dice(7);
        for round in 0..300 {
            let ordered = draw(2) == 0;
            let (replicas, unavailable) = (draw(6) as i64, 1 + draw(3) as i64);
            let policy = if ordered { "OrderedReady" } else { "Parallel" };
            let wanted =
                set(json!({"replicas": replicas, "podManagementPolicy": policy, "ordinals": {"start": draw(3)},
                "updateStrategy": {"rollingUpdate": {"maxUnavailable": unavailable}}}));
            let letters: String = (0..draw(8)).map(|_| ['R', 'r', 'P', 'p', 'F', 'l', '-'][draw(7) as usize]).collect();
            let mut all = pods(0, &letters);
            let mut steps = 0;
            loop {
                let step = step(&wanted, &all, at(NOW));
                let available = |pod: &Replica| wanted.is_available(pod, at(NOW));
                if ordered {
                    assert!(
                        step.create.len() + step.delete.len() <= unavailable.max(1) as usize,
                        "{letters}: {step:?}"
                    );
                    for made in &step.create {
                        let before = all.iter().filter(|pod| wanted.has(pod.ordinal) && pod.ordinal < *made);
                        assert!(before.clone().all(available), "{letters}: {step:?}");
                        assert_eq!(before.count() as i64, made - wanted.start, "{letters}: {step:?}");
                    }
                }
                let unavailable_before =
                    all.iter().filter(|pod| wanted.has(pod.ordinal) && !available(pod)).count() as i64;
                let was_available = |name: &String| {
                    all.iter().any(|pod| pod.info.name == *name && wanted.has(pod.ordinal) && available(pod))
                };
                let stopped = step.delete.iter().filter(|name| was_available(name)).count() as i64;
                assert!(stopped == 0 || unavailable_before + stopped <= unavailable, "{letters}: {step:?}");
                // Time passes: deleted pods are gone, created ones become ready.
                let idle = step == Step::default();
                let leaving = all.iter().any(|pod| pod.info.terminating || pod.info.phase == Phase::Pending);
                all.retain(|pod| !pod.info.terminating && !step.delete.contains(&pod.info.name));
                for pod in &mut all {
                    if pod.info.phase == Phase::Pending {
                        (pod.info.phase, pod.info.ready_since) = (Phase::Running, Some(at(NOW - 5)));
                    }
                }
                all.extend(step.create.iter().flat_map(|ordinal| pods(*ordinal, "P")));
                if idle && !leaving {
                    break;
                }
                steps += 1;
                assert!(steps < 100, "round {round}: {letters} never settles: {all:?}");
            }
            all.sort_by_key(|pod| pod.ordinal);
            let ordinals: Vec<i64> = all.iter().map(|pod| pod.ordinal).collect();
            assert_eq!(ordinals, (wanted.start..wanted.start + replicas).collect::<Vec<_>>(), "{letters}");
            assert!(all.iter().all(|pod| pod.revision == "new"), "{letters}: {all:?}");
        }
    }
}
