//! Decides which pods leave a cordoned node next, and says what the drain waits for. No I/O.
//!
//! The order is that of `barque drain`, except that pods with local volumes stay until all others are gone. They are down
//! until the node is back, and the reboot may still be called off.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use explain::text::{printable, shortened};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use maintenance_model::stop::REPLACEMENT_WAIT_MAX;
use objects::{Key, Status};
use rollout_model::{Cause, Failure, Mark, Moving};
use state::{Revision, State, Stored};
use tokio::time::Instant;

use crate::workloads::{self, Replicas};
use crate::{nodes, volumes};

/// The pause before a refused eviction is sent again, as in kubectl.
const RETRY_PAUSE: Duration = Duration::from_secs(5);
/// After this time an eviction tries a failed move again, instead of stopping the pod. It is a minute, with a margin.
const MOVE_RETRY_AFTER: SignedDuration = SignedDuration::from_secs(70);
/// The longest text from a webhook or a failed move in the reason of a wait.
const DETAIL_CHARACTERS_MAX: usize = 300;

/// The drain of one node.
pub struct NodeDrain {
    node: String,
    allows_downtime: bool,
    /// The revision at which this leader first saw the cordon. Later pods tolerate it, and would come back if evicted.
    cordoned_at: Option<Revision>,
    /// The last eviction of each pod that is still there, by its uid.
    attempts: BTreeMap<String, Attempt>,
    /// Since when each pod, by its uid, has been the next of a set that replaces one pod at a time.
    next_since: BTreeMap<String, Instant>,
}

/// An eviction that is due.
pub struct Eviction {
    pub node: String,
    pub pod: Key,
    pub uid: String,
    pub last_attempt: Option<Instant>,
}

struct Attempt {
    at: Instant,
    /// Why the eviction was refused. A move that has begun is no refusal.
    refusal: Option<String>,
}

/// When a pod leaves.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Turn {
    /// It can probably move.
    First,
    /// It waits for the moves, so that its outage is short, and their replacements find it.
    AfterMoves,
    /// It has a local volume.
    Last,
}

/// How far a pod is with leaving. Those that explain a wait best come first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    /// The pod's move has failed with this detail, and an eviction would cause an outage that nobody has accepted.
    Spared(String),
    /// The pod's eviction was refused with this message, and is repeated.
    Refused(String),
    /// A quota lets its set replace only one pod at a time, and another one is being replaced.
    AwaitsSibling,
    Moving,
    Terminating,
    Due,
}

struct Leaving<'a> {
    pod: &'a Stored,
    turn: Turn,
    stage: Stage,
}

impl NodeDrain {
    pub fn new(node: &str, allows_downtime: bool) -> Self {
        Self {
            node: node.to_owned(),
            allows_downtime,
            cordoned_at: None,
            attempts: BTreeMap::new(),
            next_since: BTreeMap::new(),
        }
    }

    /// A clause about the pod that holds up the drain most; `None` if no pod is left.
    pub fn pods_left(&mut self, state: &State, now: Timestamp) -> Option<String> {
        let left = self.leaving(state, now);
        let first = left.iter().min_by_key(|leaving| (&leaving.stage, leaving.turn))?;
        let wait = match &first.stage {
            Stage::Spared(detail) => format!("keeps running, because it could not move: {detail}"),
            Stage::Refused(message) => format!("cannot be evicted: {message}"),
            Stage::AwaitsSibling => "could not move, and waits until another replica is available again".to_owned(),
            Stage::Moving => "is moving, and stops once its replacement is available".to_owned(),
            Stage::Terminating => "is terminating".to_owned(),
            Stage::Due => "has not left yet".to_owned(),
        };
        Some(format!("pod {}/{} {wait}", first.pod.key.namespace, first.pod.key.name))
    }

    /// The evictions to send now. There are none without the cordon, because replacements could land on the node.
    pub fn due(&mut self, state: &State, now: Timestamp) -> Vec<Eviction> {
        let left = self.leaving(state, now);
        if self.cordoned_at.is_none() {
            return Vec::new();
        }
        let awaits_moves = |it: &Leaving<'_>| it.turn == Turn::First && matches!(it.stage, Stage::Moving | Stage::Due);
        let latest_turn = if left.iter().any(awaits_moves) {
            Turn::First
        } else if left.iter().any(|leaving| leaving.turn != Turn::Last) {
            Turn::AfterMoves
        } else {
            Turn::Last
        };

        let mut due = Vec::new();
        for Leaving { pod, turn, stage } in left {
            let uid = pod.meta().uid.to_string();
            let last_attempt = self.attempts.get(&uid).map(|attempt| attempt.at);
            let is_due = match stage {
                Stage::Due => true,
                Stage::Refused(_) => last_attempt.is_none_or(|at| at.elapsed() >= RETRY_PAUSE),
                _ => false,
            };
            if is_due && turn <= latest_turn {
                due.push(Eviction { node: self.node.clone(), pod: pod.key.clone(), uid, last_attempt });
            }
        }
        due
    }

    pub fn note_answer(&mut self, eviction: &Eviction, answer: Result<(), Status>) {
        let refusal = match answer {
            // After 404 and 409 the pod is gone or has changed, and the next pass sees how.
            Err(status) if !matches!(status.code, 404 | 409) && Moving::parse(&status.message).is_none() => {
                Some(describe_refusal(&status))
            }
            _ => None,
        };
        self.attempts.insert(eviction.uid.clone(), Attempt { at: Instant::now(), refusal });
    }

    fn leaving<'a>(&mut self, state: &'a State, now: Timestamp) -> Vec<Leaving<'a>> {
        if nodes::is_cordoned(state, &self.node) {
            self.cordoned_at.get_or_insert(state.revision());
        } else {
            self.cordoned_at = None;
        }
        let mut pods = workloads::leaving_pods(state, &self.node);
        pods.retain(|pod| self.cordoned_at.is_none_or(|revision| pod.created <= revision));
        let is_left = |uid: &str| pods.iter().any(|pod| *pod.meta().uid == *uid);
        self.attempts.retain(|uid, _| is_left(uid));
        self.next_since.retain(|uid, _| is_left(uid));

        // The uids of the sets that are replacing a pod, or are about to.
        let mut busy_sets = BTreeSet::new();
        for pod in pods.iter().filter(|pod| pod.meta().deleting) {
            busy_sets.extend(pod.meta().controller().map(|owner| owner.uid.to_string()));
        }
        let mut left = Vec::new();
        for pod in pods {
            let typed: Arc<Pod> = pod.typed().unwrap_or_default();
            let turn = if volumes::has_local_volume(state, &pod.key.namespace, &typed) {
                Turn::Last
            } else if plan_model::leaves_first(&typed) {
                Turn::First
            } else {
                Turn::AfterMoves
            };
            let stage = self.stage(state, pod, Mark::of(&typed), &mut busy_sets, now);
            left.push(Leaving { pod, turn, stage });
        }
        left
    }

    fn stage(
        &mut self,
        state: &State,
        pod: &Stored,
        mark: Option<Mark>,
        busy_sets: &mut BTreeSet<String>,
        now: Timestamp,
    ) -> Stage {
        if pod.meta().deleting {
            return Stage::Terminating;
        }
        if mark.as_ref().is_some_and(Mark::is_active) {
            return Stage::Moving;
        }
        // A failure outside a drain does not count: the eviction starts a move of its own.
        if let Some(Mark { request, since, failure: Some((failure, detail)) }) = mark
            && request.cause == Cause::Drain
            && let Some(set) = workloads::controller(state, pod)
        {
            let replicas = Replicas::of(set);
            // A replacement that followed an eviction would fail in the same way.
            let is_lasting = matches!(failure, Failure::CannotStart | Failure::Crashes | Failure::DeadlineExceeded);
            let causes_outage = is_lasting || replicas.available() <= 1;
            if causes_outage && !self.allows_downtime && now.duration_since(since) < MOVE_RETRY_AFTER {
                return Stage::Spared(clause(&detail));
            }
            if failure == Failure::Refused {
                let is_next = busy_sets.insert(set.meta().uid.to_string());
                if !is_next {
                    return Stage::AwaitsSibling;
                }
                let since = self.next_since.entry(pod.meta().uid.to_string()).or_insert_with(Instant::now);
                let has_waited_enough = self.allows_downtime && since.elapsed() >= REPLACEMENT_WAIT_MAX;
                if replicas.lacks_pods() && !has_waited_enough {
                    return Stage::AwaitsSibling;
                }
            }
        }
        match self.attempts.get(&*pod.meta().uid).and_then(|attempt| attempt.refusal.clone()) {
            Some(refusal) => Stage::Refused(refusal),
            None => Stage::Due,
        }
    }
}

/// A refusal as a clause. Only its causes name the disruption budget.
fn describe_refusal(status: &Status) -> String {
    let mut text = status.message.clone();
    for cause in &status.details.causes {
        if !text.contains(&cause.message) {
            text = format!("{text} {}", cause.message);
        }
    }
    clause(&text)
}

fn clause(text: &str) -> String {
    printable(&shortened(text.trim_end_matches('.'), DETAIL_CHARACTERS_MAX))
}
