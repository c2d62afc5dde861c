//! The next step of a DaemonSet: nodes that get a pod, pods to delete, and the status. Pure.
//!
//! Follows upstream's `controller/daemon/{daemon_controller,update}.go`: first every eligible node gets a pod, then
//! pods of old templates are replaced within the bounds of the update strategy.

use std::collections::BTreeMap;

use jiff::Timestamp;
use objects::CompactSort;
use serde_json::{Value, json};

use crate::pods::PodInfo;

/// The spec of a DaemonSet, with the nodes that it applies to.
#[derive(Debug, Clone, Default)]
pub(super) struct Spec {
    /// The hash of the current template.
    pub hash: String,
    pub min_ready_seconds: i64,
    /// `spec.updateStrategy`.
    pub strategy: Value,
    /// Whether each node should run a pod. Settled nodes may be left out.
    pub nodes: BTreeMap<String, Placement>,
    /// The number of [`Standing::Updated`] nodes that are left out.
    pub updated: usize,
    /// The number of [`Standing::Outdated`] nodes that are left out: any but the first [`Spec::updates_max`].
    pub outdated: usize,
}

/// Whether a node needs a closer look.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Standing {
    /// It should run a pod, and has exactly one, which is available and of the current template.
    Updated,
    /// The same, with a pod of another template.
    Outdated,
    /// It should not run a pod, and has none.
    Unused,
    /// Anything else.
    Unsettled,
}

/// Whether a node should run a pod of the set (`NodeShouldRunDaemonPod`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Placement {
    /// It should.
    Run,
    /// It gets no new pod, but an existing one continues to run.
    Continue,
    /// It should not, and an existing pod is deleted.
    Never,
}

/// A pod of the set.
#[derive(Debug, Clone)]
pub(super) struct DaemonPod {
    /// The node that it is bound or pinned to.
    pub node: String,
    pub info: PodInfo,
    /// The hash of its template.
    pub hash: String,
}

/// The next step.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Step {
    /// Nodes that get a pod.
    pub create: Vec<String>,
    /// Names of pods to delete.
    pub delete: Vec<String>,
    /// Terminated pods, as node and name, which are replaced with back-off.
    pub ended: Vec<(String, String)>,
}

impl Spec {
    /// The standing of a node with these pods. A node that does not exist has no placement.
    pub fn standing(&self, placement: Option<Placement>, pods: &[&DaemonPod], now: Timestamp) -> Standing {
        match (placement == Some(Placement::Run), pods) {
            (false, []) => Standing::Unused,
            (true, [pod]) if pod.info.is_active() && self.is_available(pod, now) => {
                if pod.hash == self.hash {
                    Standing::Updated
                } else {
                    Standing::Outdated
                }
            }
            _ => Standing::Unsettled,
        }
    }

    /// The most outdated nodes that one step can update.
    pub fn updates_max(&self) -> usize {
        let bound = |field: &str| self.bound(field, self.desired());
        if self.is_rolling() { bound("maxSurge").max(bound("maxUnavailable")).max(1) } else { 0 }
    }

    /// The number of nodes that are left out and run an available pod.
    fn settled(&self) -> i64 {
        count(self.updated + self.outdated)
    }

    fn placement(&self, node: &str) -> Placement {
        self.nodes.get(node).copied().unwrap_or(Placement::Never)
    }

    fn is_available(&self, pod: &DaemonPod, now: Timestamp) -> bool {
        pod.info.available_in(self.min_ready_seconds, now) == Some(0)
    }

    fn is_rolling(&self) -> bool {
        self.strategy["type"] != "OnDelete"
    }

    /// `maxSurge` or `maxUnavailable` for this many nodes; a percentage is rounded up.
    fn bound(&self, field: &str, nodes: i64) -> usize {
        let value = &self.strategy["rollingUpdate"][field];
        let percent = value.as_str().and_then(|text| text.strip_suffix('%')?.parse::<i64>().ok());
        let share = percent.map(|percent| percent.saturating_mul(nodes).saturating_add(99) / 100);
        usize::try_from(share.or(value.as_i64()).unwrap_or(0)).unwrap_or(0)
    }

    fn has_surge(&self) -> bool {
        self.is_rolling() && self.bound("maxSurge", 1) > 0
    }

    fn desired(&self) -> i64 {
        count(self.nodes.values().filter(|placement| **placement == Placement::Run).count()) + self.settled()
    }
}

fn count(number: usize) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// The pods of each node, bound ones first, then by age. Contains every node that should run a pod.
fn by_node<'a>(spec: &'a Spec, pods: &'a [DaemonPod]) -> BTreeMap<&'a str, Vec<&'a DaemonPod>> {
    let eligible = spec.nodes.iter().filter(|(_, placement)| **placement == Placement::Run);
    let mut nodes: BTreeMap<&str, Vec<&DaemonPod>> = eligible.map(|(node, _)| (node.as_str(), Vec::new())).collect();
    for pod in pods {
        nodes.entry(&pod.node).or_default().push(pod);
    }
    for there in nodes.values_mut() {
        there.compact_sort_by(|left, right| age(left).cmp(&age(right)));
    }
    nodes
}

fn age(pod: &DaemonPod) -> (bool, Timestamp, &str) {
    (pod.info.node.is_empty(), pod.info.created, &pod.info.name)
}

/// The next step.
pub(super) fn step(spec: &Spec, pods: &[DaemonPod], now: Timestamp) -> Step {
    let nodes = by_node(spec, pods);
    let mut step = Step::default();
    for (node, there) in &nodes {
        place(spec, node, there, now, &mut step);
    }
    if step == Step::default() && spec.is_rolling() {
        let most = spec.bound("maxSurge", spec.desired());
        if most == 0 { replace(spec, &nodes, now, &mut step) } else { surge(spec, &nodes, most, now, &mut step) }
    }
    step
}

/// Creates the missing pod of a node, and deletes surplus ones (`podsShouldBeOnNode`).
fn place(spec: &Spec, node: &str, there: &[&DaemonPod], now: Timestamp, step: &mut Step) {
    let living = there.iter().copied().filter(|pod| !pod.info.terminating);
    let name = |pod: &DaemonPod| pod.info.name.clone();
    if spec.placement(node) == Placement::Never {
        // Pods bound to a node that no longer exists are left to the pod garbage collector.
        let known = spec.nodes.contains_key(node);
        step.delete.extend(living.filter(|pod| known || pod.info.node.is_empty()).map(name));
        return;
    }
    let (ended, running): (Vec<&DaemonPod>, Vec<&DaemonPod>) = living.partition(|pod| pod.info.is_terminal());
    step.ended.extend(ended.iter().map(|pod| (node.to_owned(), name(pod))));
    let lacks = if spec.has_surge() { running.is_empty() && ended.is_empty() } else { there.is_empty() };
    if lacks && spec.placement(node) == Placement::Run {
        step.create.push(node.to_owned());
    }
    if !spec.has_surge() {
        step.delete.extend(running.iter().skip(1).map(|pod| name(pod)));
        return;
    }
    // A new pod may run beside an old one until it is available.
    let (new, old): (Vec<&DaemonPod>, Vec<&DaemonPod>) = running.into_iter().partition(|pod| pod.hash == spec.hash);
    step.delete.extend(new.iter().skip(1).chain(old.iter().skip(1)).map(|pod| name(pod)));
    if let (Some(new), Some(old)) = (new.first(), old.first())
        && (old.info.ready_since.is_none() || spec.is_available(new, now))
    {
        step.delete.push(name(old));
    }
}

/// The new and the old pod of a node, by template; `None` when there are several of either.
fn pair<'a>(spec: &Spec, there: &[&'a DaemonPod]) -> Option<(Option<&'a DaemonPod>, Option<&'a DaemonPod>)> {
    let living = there.iter().copied().filter(|pod| !pod.info.terminating);
    let (new, old): (Vec<&DaemonPod>, Vec<&DaemonPod>) = living.partition(|pod| pod.hash == spec.hash);
    (new.len() < 2 && old.len() < 2).then(|| (new.first().copied(), old.first().copied()))
}

/// Rolling update without surge: deletes old pods; new ones are created once they are gone.
fn replace(spec: &Spec, nodes: &BTreeMap<&str, Vec<&DaemonPod>>, now: Timestamp, step: &mut Step) {
    // With both bounds at zero the update would not progress.
    let most = spec.bound("maxUnavailable", spec.desired()).max(1);
    let (mut unavailable, mut candidates) = (0, Vec::new());
    for there in nodes.values() {
        match pair(spec, there) {
            Some((None, Some(old))) if spec.is_available(old, now) => candidates.push(old.info.name.clone()),
            Some((None, Some(old))) => {
                // Replacing an unavailable pod costs no availability.
                unavailable += 1;
                step.delete.push(old.info.name.clone());
            }
            Some((Some(new), None)) if spec.is_available(new, now) => {}
            _ => unavailable += 1,
        }
    }
    step.delete.extend(candidates.into_iter().take(most.saturating_sub(unavailable)));
}

/// Rolling update with surge: creates new pods beside old ones, which are deleted once the new ones are available.
fn surge(spec: &Spec, nodes: &BTreeMap<&str, Vec<&DaemonPod>>, most: usize, now: Timestamp, step: &mut Step) {
    let (mut surging, mut available) = (0, spec.settled());
    let (mut candidates, mut misplaced) = (Vec::new(), Vec::new());
    for (node, there) in nodes {
        let Some((new, old)) = pair(spec, there) else {
            surging += 1;
            continue;
        };
        available += i64::from(old.or(new).is_some_and(|pod| spec.is_available(pod, now)));
        let Some(old) = old else { continue };
        let name = old.info.name.clone();
        match new {
            Some(new) if spec.is_available(new, now) => step.delete.push(name),
            Some(_) => surging += 1,
            None if spec.placement(node) == Placement::Run => {
                let list = if spec.is_available(old, now) { &mut candidates } else { &mut step.create };
                list.push((*node).to_owned());
            }
            None if spec.is_available(old, now) => misplaced.push(name),
            None => step.delete.push(name),
        }
    }
    // A pod on a node that should run none is deleted only when enough others are available.
    let spare = usize::try_from(available - spec.desired()).unwrap_or(0);
    step.delete.extend(misplaced.into_iter().take(spare));
    step.create.extend(candidates.into_iter().take(most.saturating_sub(surging)));
}

/// The status of a set of this generation, and the seconds until the next ready pod becomes available, if there is one.
pub(super) fn status(
    spec: &Spec,
    old: &Value,
    generation: i64,
    pods: &[DaemonPod],
    now: Timestamp,
) -> (Value, Option<i64>) {
    let (mut current, mut ready, mut available) = (spec.settled(), spec.settled(), spec.settled());
    let (mut updated, mut misplaced) = (count(spec.updated), 0);
    for (node, there) in by_node(spec, pods) {
        let Some(pod) = there.first() else { continue };
        if spec.placement(node) != Placement::Run {
            misplaced += i64::from(spec.nodes.contains_key(node));
            continue;
        }
        current += 1;
        ready += i64::from(pod.info.ready_since.is_some());
        available += i64::from(spec.is_available(pod, now));
        updated += i64::from(pod.hash == spec.hash);
    }
    let mut status = json!({
        "observedGeneration": generation,
        "desiredNumberScheduled": spec.desired(),
        "currentNumberScheduled": current,
        "numberMisscheduled": misplaced,
        "numberReady": ready,
        "numberAvailable": available,
        "numberUnavailable": spec.desired() - available,
        "updatedNumberScheduled": updated,
    });
    for kept in ["collisionCount", "conditions"] {
        if let Some(value) = old.get(kept) {
            status[kept] = value.clone();
        }
    }
    let waits = pods.iter().filter_map(|pod| pod.info.available_in(spec.min_ready_seconds, now));
    (status, waits.filter(|seconds| *seconds > 0).min())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pods::Phase;

    const NOW: i64 = 1_000_000_000;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    /// Pods of the nodes 0, 1, …, a letter each: Ready, Pending, Failed, L for one being deleted; lower case for an old
    /// template.
    fn pods(text: &str) -> Vec<DaemonPod> {
        let mut all = Vec::new();
        for (node, there) in text.split('|').enumerate() {
            for (index, letter) in there.chars().enumerate() {
                all.push(pod(&node.to_string(), &format!("{node}{}", ["a", "b", "c"][index]), letter));
            }
        }
        all
    }

    fn pod(node: &str, name: &str, letter: char) -> DaemonPod {
        let kind = letter.to_ascii_uppercase();
        let info = PodInfo {
            name: name.into(),
            uid: name.into(),
            node: node.into(),
            phase: match kind {
                'P' => Phase::Pending,
                'F' => Phase::Failed,
                _ => Phase::Running,
            },
            ready_since: matches!(kind, 'R' | 'L').then(|| at(NOW - 5)),
            terminating: kind == 'L',
            created: at(0),
            restarts: 0,
            deletion_cost: 0,
        };
        DaemonPod { node: node.into(), info, hash: if letter.is_ascii_lowercase() { "old" } else { "new" }.into() }
    }

    /// A letter for the placement of each node: Run, Continue, Never.
    fn set(nodes: &str, surge: Value, unavailable: Value) -> Spec {
        let one = |(index, letter): (usize, char)| {
            let placement = match letter {
                'R' => Placement::Run,
                'C' => Placement::Continue,
                _ => Placement::Never,
            };
            (index.to_string(), placement)
        };
        let rolling = json!({"maxSurge": surge, "maxUnavailable": unavailable});
        Spec {
            hash: "new".into(),
            min_ready_seconds: 0,
            strategy: json!({"type": "RollingUpdate", "rollingUpdate": rolling}),
            nodes: nodes.chars().enumerate().map(one).collect(),
            ..Spec::default()
        }
    }

    fn shown(step: &Step) -> String {
        let ended: Vec<&str> = step.ended.iter().map(|(_, name)| name.as_str()).collect();
        format!("+{} -{} x{}", step.create.join(","), step.delete.join(","), ended.join(","))
    }

    #[test]
    fn every_eligible_node_has_one_pod() {
        for (nodes, seen, expected) in [
            ("RRN", "", "+0,1 - x"),
            ("RRN", "R|P|R", "+ -2a x"),
            ("RCN", "|R|", "+0 - x"),
            ("RCN", "R||", "+ - x"),
            ("R", "RR", "+ -0b x"),
            ("R", "L", "+ - x"),
            ("R", "F", "+ - x0a"),
            ("RR", "R|R|R", "+ - x"),
        ] {
            assert_eq!(shown(&step(&set(nodes, json!(0), json!(1)), &pods(seen), at(NOW))), expected, "{nodes} {seen}");
        }
        // A pod that was never bound, of a node that no longer exists: the pod garbage collector does not delete it.
        let mut lost = pod("9", "lost", 'P');
        lost.info.node = String::new();
        assert_eq!(shown(&step(&set("", json!(0), json!(1)), &[lost], at(NOW))), "+ -lost x");
    }

    #[test]
    fn rolling_update_replaces_old_pods_within_max_surge_and_max_unavailable() {
        for (surge, unavailable, seen, expected) in [
            (json!(0), json!(1), "r|r|r", "+ -0a x"),
            (json!(0), json!(2), "r|r|r", "+ -0a,1a x"),
            (json!(0), json!("50%"), "r|r|r", "+ -0a,1a x"),
            (json!(0), json!(1), "P|r|r", "+ - x"),
            (json!(0), json!(1), "l|r|r", "+ - x"),
            (json!(0), json!(1), "R|r|r", "+ -1a x"),
            (json!(0), json!(1), "R|p|r", "+ -1a x"),
            (json!(0), json!(0), "r|R|R", "+ -0a x"),
            // With surge.
            (json!(1), json!(0), "r|r|r", "+0 - x"),
            (json!(1), json!(0), "rP|r|r", "+ - x"),
            (json!(1), json!(0), "rR|r|r", "+ -0a x"),
            (json!(1), json!(0), "pP|r|r", "+ -0a x"),
            (json!(1), json!(0), "R|p|r", "+1,2 - x"),
            (json!("100%"), json!(0), "r|r|r", "+0,1,2 - x"),
        ] {
            let found = step(&set("RRR", surge.clone(), unavailable.clone()), &pods(seen), at(NOW));
            assert_eq!(shown(&found), expected, "{surge} {unavailable} {seen}");
        }
        let mut by_hand = set("RRR", json!(0), json!(1));
        by_hand.strategy = json!({"type": "OnDelete"});
        assert_eq!(step(&by_hand, &pods("r|r|r"), at(NOW)), Step::default());
        // A pod on a node that should run none stays while it is needed.
        let moved = set("RC", json!(1), json!(0));
        assert_eq!(shown(&step(&moved, &pods("P|r"), at(NOW))), "+ - x");
        assert_eq!(shown(&step(&moved, &pods("R|r"), at(NOW))), "+ -1a x");
    }

    #[test]
    fn status_counts_scheduled_ready_available_and_updated_nodes() {
        let mut spec = set("RRRCN", json!(0), json!(1));
        let seen = pods("R|r|P|R|");
        let (found, wait) = status(&spec, &json!({"collisionCount": 1}), 7, &seen, at(NOW));
        assert_eq!(
            found,
            json!({"observedGeneration": 7, "desiredNumberScheduled": 3, "currentNumberScheduled": 3, "numberMisscheduled": 1,
                "numberReady": 2, "numberAvailable": 2, "numberUnavailable": 1, "updatedNumberScheduled": 2, "collisionCount": 1})
        );
        assert_eq!(wait, None);
        spec.min_ready_seconds = 7;
        let (found, wait) = status(&spec, &json!({}), 7, &seen, at(NOW));
        assert_eq!((&found["numberReady"], &found["numberAvailable"], wait), (&json!(2), &json!(0), Some(2)));
    }

    /// From any state an update completes, and never makes more pods unavailable than allowed.
    #[test]
    fn update_from_random_states_respects_max_unavailable_and_completes() {
        let mut draw = crate::tests::dice(11);
        for _ in 0..300 {
            let size = 1 + draw(5);
            let bound = 1 + draw(3);
            let surges = draw(2) == 0;
            let (surge, unavailable) = if surges { (bound, 0) } else { (0, bound) };
            let letters: Vec<&str> =
                (0..size).map(|_| ["r", "R", "p", "", "l", "F", "rr", "rP"][draw(8) as usize]).collect();
            let spec = set(&"R".repeat(size as usize), json!(surge), json!(unavailable));
            let mut all = pods(&letters.join("|"));
            let mut number = 0;
            loop {
                let step = step(&spec, &all, at(NOW));
                let on = |node: &str, all: &[DaemonPod]| {
                    all.iter().any(|pod| pod.node == node && !pod.info.terminating && spec.is_available(pod, at(NOW)))
                };
                let served = |all: &[DaemonPod]| spec.nodes.keys().filter(|node| on(node, all)).count() as u64;
                let before = served(&all);
                let leaving = all.iter().any(|pod| pod.info.terminating || pod.info.phase == Phase::Pending);
                let gone = |pod: &DaemonPod| {
                    let name = &pod.info.name;
                    pod.info.terminating || step.delete.contains(name) || step.ended.iter().any(|(_, one)| one == name)
                };
                all.retain(|pod| !gone(pod));
                let after = served(&all);
                assert!(after == before || (!surges && size - after <= bound), "{letters:?}: {step:?}");
                for pod in &mut all {
                    if pod.info.phase == Phase::Pending {
                        (pod.info.phase, pod.info.ready_since) = (Phase::Running, Some(at(NOW - 5)));
                    }
                }
                for node in &step.create {
                    number += 1;
                    all.push(pod(node, &format!("new-{number}"), 'P'));
                }
                if step == Step::default() && !leaving {
                    break;
                }
                assert!(number < 100, "{letters:?} never settles");
            }
            assert!(all.iter().all(|pod| pod.hash == "new"), "{letters:?}: {all:?}");
            assert_eq!(all.len() as u64, size, "{letters:?}: {all:?}");
        }
    }
}
