//! Cordons a node, and evicts its pods with the request to move them.
//!
//! The leader ends a move by itself, so a pod that moves is only watched. An eviction names the pod's resource version.
//! It therefore never stops a pod whose move has failed since the pod was read, and no such failure goes unreported.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::{Call, Client, PatchKind};
use explain::text::{counted, printable};
use http::Method;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use maintenance_model::annotations::CORDONED;
use rollout_model::annotations::{EVICTION, MOVE};
use rollout_model::{Cause, Failure, Mark, Moving};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::turns::{RefusedSet, Turns};
use super::{Evicted, POLL_INTERVAL, is_daemon, pods};
use crate::Error;
use crate::progress::Progress;

/// Deadline of one eviction. The client repeats it meanwhile if a disruption budget or a replicated volume refuses.
const EVICTION_DEADLINE: Duration = Duration::from_secs(5);

/// After this time the Eviction API tries a failed move again. It is a minute, with a margin for the clocks.
const RETRY_AFTER_FAILURE: SignedDuration = SignedDuration::from_secs(70);

const WAITS_FOR_TURN: &str = "it could not move, and waits until another replica is available again; \
    `barque drain --accept-outage` waits only two minutes for that";

/// How long a drain waits, and for what.
#[derive(Debug, Clone, Copy)]
pub struct Patience {
    /// The limit of the whole drain.
    pub timeout: Duration,
    /// The drain also gives up if no pod has moved for this long, and pods are left.
    pub idle_timeout: Duration,
    /// Whether evicted pods have to be gone, and not only terminating.
    pub wait_for_exit: bool,
    /// Whether the drain stops at a pod whose replacement has failed to start, instead of evicting that pod.
    pub spares_last_working_pods: bool,
}

/// Whose credentials a drain uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Caller {
    /// The drain takes over the cordon of a rolling reboot, which then does not lift it.
    Administrator,
    /// The node's own, which may not change the annotations of a rolling reboot.
    Node,
}

impl Caller {
    /// The merge patch that cordons the node.
    fn cordon(self) -> Value {
        match self {
            Self::Administrator => {
                json!({"metadata": {"annotations": {CORDONED: null}}, "spec": {"unschedulable": true}})
            }
            Self::Node => json!({"spec": {"unschedulable": true}}),
        }
    }
}

/// The result of a drain that has ended.
#[derive(Debug, Default)]
pub struct Drained {
    /// A sentence for each pod that was evicted after its move had failed.
    pub failed_moves: Vec<String>,
    /// The pods that came during the drain, because they tolerate the cordon or name the node.
    pub newcomers: Vec<Evicted>,
}

/// The state of a pod that is still on the node.
#[derive(Debug, PartialEq, Eq)]
enum Stage {
    Moving,
    Terminating,
    /// The pod is to be evicted. The clause says why its move has failed, if it has.
    Due(Option<String>),
}

impl Stage {
    fn of(pod: &Pod) -> Self {
        if pod.metadata.deletion_timestamp.is_some() {
            return Self::Terminating;
        }
        match Mark::of(pod) {
            Some(mark) if mark.is_active() => Self::Moving,
            // A failure outside a drain does not count: the eviction starts a move of its own.
            Some(Mark { request, failure: Some((_, detail)), .. }) if request.cause == Cause::Drain => {
                Self::Due(Some(printable(detail.trim_end_matches('.'))))
            }
            _ => Self::Due(None),
        }
    }
}

/// Drains a node.
pub async fn run(
    client: &Client,
    node: &str,
    caller: Caller,
    patience: Patience,
    progress: &mut Progress,
) -> Result<Drained, Error> {
    let began = Instant::now();
    let path = format!("/api/v1/nodes/{node}");
    client.patch(&path, PatchKind::Merge, &caller.cordon()).await?;
    // Only these: a controller whose pods tolerate the cordon would otherwise keep the drain from ending.
    let wanted: BTreeSet<Evicted> = evictable(client, node).await?.iter().map(Evicted::of).collect();
    let turns = Turns::new(patience.spares_last_working_pods);
    let mut evictor =
        Evictor { client, node, refusals: BTreeMap::new(), failed_moves: Vec::new(), turns, awaits_turn: false };
    let mut last_move = began;
    let mut has_tried = false;
    loop {
        let present = evictable(client, node).await?;
        let (mut left, newcomers): (Vec<Pod>, Vec<Pod>) =
            present.into_iter().partition(|pod| wanted.contains(&Evicted::of(pod)));
        left.retain(|pod| patience.wait_for_exit || Stage::of(pod) != Stage::Terminating);
        if left.is_empty() {
            let newcomers = newcomers.iter().map(Evicted::of).collect();
            return Ok(Drained { failed_moves: evictor.failed_moves, newcomers });
        }

        let moving = left.iter().filter(|pod| Stage::of(pod) == Stage::Moving).count();
        progress.long_news(&format!("{} of {} left, {moving} moving", left.len(), counted(wanted.len(), "pod")));
        if moving > 0 || evictor.awaits_turn {
            last_move = Instant::now();
        }
        if has_tried && (began.elapsed() >= patience.timeout || last_move.elapsed() >= patience.idle_timeout) {
            return Err(evictor.timed_out(&left, began.elapsed()));
        }
        if client.get(&path).await?["spec"]["unschedulable"] != true {
            return Err(Error::Failed(format!("node {node} was uncordoned, which cancels the drain")));
        }
        if patience.spares_last_working_pods {
            left.iter().try_for_each(|pod| check_replaceable(pod, base::clock::now()))?;
        }
        if left.iter().any(|pod| evictor.holds_first_phase(pod)) {
            left.retain(plan_model::leaves_first);
        }
        evictor.evict_due(&left, progress).await?;
        has_tried = true;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Fails if the replacement of a pod has just failed to start. One that followed an eviction would fail in the same way,
/// even after the node is uncordoned.
fn check_replaceable(pod: &Pod, now: Timestamp) -> Result<(), Error> {
    let Some(Mark { request, since, failure: Some((failure, detail)) }) = Mark::of(pod) else { return Ok(()) };
    let is_lasting = matches!(failure, Failure::CannotStart | Failure::Crashes | Failure::DeadlineExceeded);
    let is_recent = request.cause == Cause::Drain && now.duration_since(since) < RETRY_AFTER_FAILURE;
    if !is_lasting || !is_recent || pod.metadata.deletion_timestamp.is_some() {
        return Ok(());
    }
    Err(Error::Failed(format!(
        "pod {} keeps running, because {}. Correct that and wait a minute, or add --accept-outage to evict it",
        Evicted::of(pod),
        printable(detail.trim_end_matches('.'))
    )))
}

async fn evictable(client: &Client, node: &str) -> Result<Vec<Pod>, client::Error> {
    let mut pods = pods(client, node).await?;
    pods.retain(|pod| !is_daemon(pod));
    Ok(pods)
}

/// Sends evictions, and remembers their answers.
struct Evictor<'a> {
    client: &'a Client,
    node: &'a str,
    /// The last refusal of each pod's eviction.
    refusals: BTreeMap<Evicted, String>,
    failed_moves: Vec<String>,
    turns: Turns,
    /// Whether a pod was passed over in the last round, because another replica is being replaced.
    awaits_turn: bool,
}

impl Evictor<'_> {
    /// Whether the other pods wait for this one: it leaves first, and is moving or has not been refused yet.
    fn holds_first_phase(&self, pod: &Pod) -> bool {
        plan_model::leaves_first(pod)
            && match Stage::of(pod) {
                Stage::Moving => true,
                Stage::Due(_) => !self.refusals.contains_key(&Evicted::of(pod)),
                Stage::Terminating => false,
            }
    }

    async fn evict_due(&mut self, pods: &[Pod], progress: &mut Progress) -> Result<(), Error> {
        let mut evictions = JoinSet::new();
        let mut waiting_sets = self.turns.waiting_sets(self.client, pods).await;
        self.awaits_turn = !waiting_sets.is_empty();
        for pod in pods {
            let Stage::Due(failure) = Stage::of(pod) else { continue };
            let refused_set = RefusedSet::of(pod);
            if let Some(set) = &refused_set {
                if waiting_sets.contains(set) {
                    // With a refusal on record, the pod does not hold back other workloads.
                    self.refusals.entry(Evicted::of(pod)).or_insert_with(|| WAITS_FOR_TURN.to_owned());
                    continue;
                }
                waiting_sets.insert(set.clone());
            }
            let client = self.client.clone();
            let version = pod.metadata.resource_version.clone();
            let pod = Evicted::of(pod);
            evictions.spawn(async move {
                let answer = evict(&client, &pod, version).await;
                (pod, failure, refused_set, answer)
            });
        }
        for (pod, failure, refused_set, answer) in evictions.join_all().await {
            if let Some(set) = refused_set
                && answer.is_ok()
            {
                self.turns.note_eviction(set);
            }
            match (answer, failure) {
                (Ok(()), None) => {}
                (Ok(()), Some(failure)) => {
                    let note = format!("pod {pod} could not move, and was evicted instead: {failure}");
                    progress.note(&note);
                    self.failed_moves.push(note);
                }
                (Err(error), failure) => self.note_refusal(&pod, &error, failure, progress)?,
            }
        }
        Ok(())
    }

    /// Shows each new refusal once. Fails if the user may not evict.
    fn note_refusal(
        &mut self,
        pod: &Evicted,
        error: &client::Error,
        failed_move: Option<String>,
        progress: &mut Progress,
    ) -> Result<(), Error> {
        let is_moving = matches!(error, client::Error::Api { message, .. } if Moving::parse(message).is_some());
        // After a conflict the pod has changed, and the next round sees how.
        if is_moving || error.is_not_found() || error.is_conflict() {
            return Ok(());
        }
        let mut refusal = printable(&error.to_string());
        if error.code() == Some(403) {
            let remedy = format!("an administrator can run `barque drain {}`", self.node);
            return Err(Error::Failed(format!("failed to evict pod {pod}: {refusal}; {remedy}")));
        }
        if let Some(failure) = failed_move {
            refusal += &format!("; it could not move: {failure}");
        }
        if self.refusals.insert(pod.clone(), refusal.clone()).as_ref() != Some(&refusal) {
            progress.note(&format!("waiting to evict pod {pod}: {refusal}"));
        }
        Ok(())
    }

    fn timed_out(&self, left: &[Pod], waited: Duration) -> Error {
        let mut message = format!("these pods are left after {} s:", waited.as_secs());
        for pod in left {
            let name = Evicted::of(pod);
            let reason = match (Stage::of(pod), self.refusals.get(&name)) {
                (Stage::Terminating, _) => "still terminating".to_owned(),
                (Stage::Moving, _) => "still moving, and stops once its replacement is available".to_owned(),
                (Stage::Due(_), Some(refusal)) => refusal.clone(),
                (Stage::Due(Some(failure)), None) => format!("it could not move: {failure}"),
                (Stage::Due(None), None) => "not evicted yet, because moves come first".to_owned(),
            };
            message += &format!("\n  {name}: {reason}");
        }
        Error::Failed(message)
    }
}

async fn evict(client: &Client, pod: &Evicted, resource_version: Option<String>) -> Result<(), client::Error> {
    let Evicted { namespace, name, uid } = pod;
    let eviction = json!({
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": name, "namespace": namespace, "annotations": {EVICTION: MOVE}},
        "deleteOptions": {"preconditions": {"uid": uid, "resourceVersion": resource_version}},
    });
    let call = Call::new(Method::POST, format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction"));
    client.json(call.json(&eviction).deadline(EVICTION_DEADLINE).repeatable()).await.map(drop)
}

#[cfg(test)]
mod tests {
    use rollout_model::Move;

    use super::*;

    #[test]
    fn pod_is_spared_until_its_move_can_be_tried_again() {
        let failed = Timestamp::from_second(1_800_000_000).unwrap();
        for (failure, seconds_ago, is_spared) in [
            (Failure::CannotStart, 1, true),
            (Failure::Crashes, 1, true),
            (Failure::DeadlineExceeded, 60, true),
            (Failure::CannotStart, 90, false),
            (Failure::Refused, 1, false),
        ] {
            let mut status = json!({});
            Move { cause: Cause::Drain, target: None }.fail(&mut status, failure, "no image", failed);
            let pod = views::from_value(json!({"status": status})).unwrap();
            let now = failed + SignedDuration::from_secs(seconds_ago);
            assert_eq!(check_replaceable(&pod, now).is_err(), is_spared, "{failure:?} {seconds_ago}");
        }
    }

    #[test]
    fn only_a_failed_move_of_an_eviction_is_reported() {
        let now = base::clock::now();
        let stage = |cause: Cause, has_failed: bool| {
            let request = Move { cause, target: None };
            let mut status = json!({});
            request.request(&mut status, now);
            if has_failed {
                request.fail(&mut status, Failure::Refused, "no\u{1b}[2J room.", now);
            }
            Stage::of(&views::from_value(json!({"status": status})).unwrap())
        };
        assert_eq!(stage(Cause::Drain, false), Stage::Moving);
        assert_eq!(stage(Cause::Rebalancing, false), Stage::Moving);
        assert_eq!(stage(Cause::Drain, true), Stage::Due(Some("no\\u{1b}[2J room".to_owned())));
        assert_eq!(stage(Cause::Rebalancing, true), Stage::Due(None));
    }

    #[test]
    fn only_an_administrator_takes_over_the_cordon_of_a_reboot() {
        for (caller, expected) in [(Caller::Administrator, Some(&Value::Null)), (Caller::Node, None)] {
            let patch = caller.cordon();
            assert_eq!(patch["spec"]["unschedulable"], true);
            assert_eq!(patch["metadata"]["annotations"].get(CORDONED), expected);
        }
    }
}
