//! Scheduling plan: the node of each pending pod, the pods that it preempts, or the reason why none fits.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use image_model::Standby;

use crate::counts::{Counts, Topologies};
use crate::filters::{Reason, fits, fits_when_empty, passes};
use crate::image_standbys::{keep_holders, standby_to_use};
use crate::pod::{PodInfo, TemplateId};
use crate::preemption::{self, Nomination, Prospect};
use crate::ranking::Ranking;
use crate::scores::{self, Scored, Scorer};
use crate::snapshot::Snapshot;
use crate::storage::{ClaimBinding, VolumeChoice, room_of};
use crate::volumes::Demand;

/// Most templates whose rankings are kept; one takes about 60 bytes per node.
const RANKINGS_MAX: usize = 64;

/// A pod and the node that it is to be bound to, with its claims.
#[derive(Debug, Clone)]
pub struct Binding {
    /// The pod.
    pub pod: Arc<PodInfo>,
    /// Name of the node.
    pub node: String,
    /// Uid of the node, so that the pod is not bound to a later node of the same name.
    pub node_uid: String,
    /// What is bound with it.
    pub claims: Vec<ClaimBinding>,
    /// Whether the pod itself is bound now. It is not while a volume is made for it by another program or moved to the node, nor
    /// when somebody else has chosen its node already.
    pub binds_pod: bool,
}

/// A pod for which no node is suitable.
#[derive(Debug, Clone)]
pub struct Unschedulable {
    /// The pod.
    pub pod: Arc<PodInfo>,
    /// The reason, in the words of upstream, as the condition and the event have it.
    pub message: String,
    /// Whether a change of other pods can help. If not, only a change of nodes can.
    pub depends_on_pods: bool,
}

/// Results for all pending pods.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// Pods with a node.
    pub bindings: Vec<Binding>,
    /// Pods without a node.
    pub unschedulable: Vec<Unschedulable>,
    /// Pods that keep their nomination, and wait for terminating pods on its node.
    pub waiting: Vec<Arc<PodInfo>>,
    /// A new nomination, with the reason why its pod fits nowhere now. It ends the plan, so that the next one sees its effect on
    /// pods and budgets.
    pub nomination: Option<(Nomination, String)>,
    /// The pods after it, which were not planned.
    pub postponed: Vec<Arc<PodInfo>>,
}

/// Why no node is suitable; see [`Unschedulable`].
#[derive(Debug, Clone)]
struct Failure {
    message: String,
    depends_on_pods: bool,
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { message, depends_on_pods: true }
    }
}

/// The index of a node, and what is bound there with the pod.
type Choice = (usize, Vec<ClaimBinding>);

/// The result for one pod.
enum Decision {
    Bind(Choice),
    Nominate(Nomination, String),
    Wait,
    Fail(Failure),
}

/// What is kept for a template between its pods.
#[derive(Debug)]
struct Cached {
    ranking: Ranking,
    /// Why its last pod was unschedulable, as long as nothing has changed since.
    failure: Option<Failure>,
    /// The value of `Planner::lookups` at its last use.
    used: u64,
}

/// Makes plans for one [`Snapshot`]. It keeps work from earlier plans, which never changes a result.
#[derive(Debug, Default)]
pub struct Planner {
    /// The layout of the snapshot for which `positions` and `topologies` are valid.
    layout: u64,
    /// The position of each node in order of name.
    positions: Vec<u32>,
    topologies: Topologies,
    /// The epoch of the snapshot for which `cache` is valid.
    epoch: u64,
    cache: HashMap<TemplateId, Cached>,
    /// The templates for which this plan has found no victims, with the reason.
    without_victims: HashMap<TemplateId, String>,
    lookups: u64,
    evaluations: usize,
}

impl Planner {
    /// Schedules pending pods one after the other, the highest priority first, then the nominated ones, and otherwise in the
    /// order given. Each is added to the snapshot with its claims. `placed` are pods whose node somebody else has chosen, and whose
    /// claims are not bound yet.
    pub fn plan(&mut self, snapshot: &mut Snapshot, pending: &[Arc<PodInfo>], placed: &[Arc<PodInfo>]) -> Plan {
        self.invalidate(snapshot);
        let mut plan = Plan::default();
        for pod in placed {
            match claims_there(pod, snapshot) {
                Ok(choice) => plan.bind(snapshot, pod, choice, false),
                Err(message) => plan.fail(pod, message.into()),
            }
        }
        let mut queue: Vec<&Arc<PodInfo>> = pending.iter().collect();
        queue.sort_by_key(|pod| (std::cmp::Reverse(pod.template.priority), pod.nominated.is_none()));
        self.without_victims.clear();
        for pod in queue {
            if plan.nomination.is_some() {
                plan.postponed.push(Arc::clone(pod));
                continue;
            }
            match self.decide(pod, snapshot) {
                Decision::Bind((index, claims)) => {
                    let awaited = awaited_volume(&claims, &snapshot.nodes[index].name);
                    plan.bind(snapshot, pod, (index, claims), awaited.is_none());
                    match awaited {
                        Some(message) => plan.fail(pod, message.into()),
                        None => snapshot.add_pod_at(index, Arc::clone(pod)),
                    }
                }
                Decision::Nominate(nomination, message) => plan.nomination = Some((nomination, message)),
                Decision::Wait => plan.waiting.push(Arc::clone(pod)),
                Decision::Fail(failure) => plan.fail(pod, failure),
            }
        }
        plan
    }

    /// How often a node has been filtered and scored so far. A new ranking counts all nodes, even if it is a copy.
    pub fn evaluations(&self) -> usize {
        self.evaluations
    }

    #[cfg(test)]
    pub(crate) fn has_copied_ranking(&self, pod: &PodInfo) -> bool {
        self.cache.get(&pod.template.id).is_some_and(|cached| cached.ranking.is_copy)
    }

    /// Drops what changes of nodes and namespaces have outdated.
    fn invalidate(&mut self, snapshot: &Snapshot) {
        if self.epoch != snapshot.epoch {
            self.epoch = snapshot.epoch;
            self.cache.clear();
        }
        if self.layout != snapshot.layout {
            self.layout = snapshot.layout;
            self.topologies = Topologies::default();
            self.positions = vec![0; snapshot.nodes.len()];
            for (position, index) in (0..).zip(snapshot.indexes_by_name()) {
                self.positions[index] = position;
            }
        }
    }

    /// Releases the pod's reservation, unless the pod keeps waiting.
    fn decide(&mut self, pod: &Arc<PodInfo>, snapshot: &mut Snapshot) -> Decision {
        if let Some(target) = &pod.move_target {
            return self.decide_for_move(pod, target, snapshot);
        }
        if let Some(node) = &pod.nominated {
            let index = snapshot.index_of(node);
            match index.map(|index| (index, preemption::prospect(pod, index, snapshot, &mut self.topologies))) {
                Some((index, Prospect::Now(claims))) => {
                    snapshot.release(&pod.uid);
                    return Decision::Bind((index, claims));
                }
                Some((_, Prospect::Later)) => {
                    return self.select_elsewhere(pod, snapshot).map_or(Decision::Wait, Decision::Bind);
                }
                Some((_, Prospect::Lost)) | None => snapshot.release(&pod.uid),
            }
        }
        match self.select_node(pod, snapshot) {
            Ok(choice) => Decision::Bind(choice),
            Err(failure) if failure.depends_on_pods => self.preempt(pod, snapshot, failure),
            Err(failure) => Decision::Fail(failure),
        }
    }

    /// Places a replacement on the target of its move, or else on any node that has room.
    fn decide_for_move(&mut self, pod: &Arc<PodInfo>, target: &str, snapshot: &mut Snapshot) -> Decision {
        snapshot.release(&pod.uid);
        if let Some(index) = snapshot.index_of(target)
            && let Prospect::Now(claims) = preemption::prospect(pod, index, snapshot, &mut self.topologies)
        {
            return Decision::Bind((index, claims));
        }
        self.select_node(pod, snapshot).map_or_else(Decision::Fail, Decision::Bind)
    }

    /// A node that has room for a nominated pod before its own has.
    fn select_elsewhere(&mut self, pod: &PodInfo, snapshot: &mut Snapshot) -> Option<Choice> {
        // With the reservation in place the answer is cached, and nearly always no.
        self.select_node(pod, snapshot).ok()?;
        snapshot.release(&pod.uid);
        let choice = self.select_node(pod, snapshot).ok();
        let choice = choice.filter(|(index, claims)| awaited_volume(claims, &snapshot.nodes[*index].name).is_none());
        if choice.is_none() {
            preemption::reserve(pod, snapshot);
        }
        choice
    }

    fn preempt(&mut self, pod: &Arc<PodInfo>, snapshot: &Snapshot, mut failure: Failure) -> Decision {
        let id = pod.claims.is_empty().then_some(&pod.template.id);
        if !preemption::is_eligible(pod, snapshot) {
            failure.message += &preemption::why_not_eligible(pod, snapshot);
            return Decision::Fail(failure);
        }
        if let Some(reason) = id.and_then(|id| self.without_victims.get(id)) {
            failure.message += reason;
            return Decision::Fail(failure);
        }
        self.evaluations += snapshot.nodes.len();
        match preemption::search(pod, snapshot, &mut self.topologies) {
            Ok((nomination, claims)) => match snapshot.index_of(&nomination.node) {
                // Provisioning and moves can fail, so nothing is evicted until the volume is there.
                Some(index) if awaited_volume(&claims, &nomination.node).is_some() => Decision::Bind((index, claims)),
                _ => Decision::Nominate(nomination, failure.message),
            },
            Err(reason) => {
                failure.message += &reason;
                self.without_victims.extend(id.map(|id| (Arc::clone(id), reason)));
                Decision::Fail(failure)
            }
        }
    }

    fn select_node(&mut self, pod: &PodInfo, snapshot: &Snapshot) -> Result<Choice, Failure> {
        if snapshot.nodes.is_empty() {
            return Err(Failure { message: "no nodes available to schedule pods".into(), depends_on_pods: false });
        }
        let standby = standby_to_use(pod, snapshot);
        if !pod.claims.is_empty() || standby.is_some() {
            return self.select_among_all(pod, snapshot, standby);
        }
        let index = self.select_named(pod, snapshot).map_or_else(|| self.select_ranked(pod, snapshot), Ok)?;
        Ok((index, Vec::new()))
    }

    /// The node of a pod that can run on only one, if it is feasible. Such pods share no ranking, and need no scores.
    fn select_named(&mut self, pod: &PodInfo, snapshot: &Snapshot) -> Option<usize> {
        let index = snapshot.index_of(pod.template.only_node()?)?;
        self.evaluations += 1;
        fits(pod, &snapshot.nodes[index]).ok()?;
        Counts::for_filters(pod, snapshot, &mut self.topologies).check(index).is_none().then_some(index)
    }

    fn select_ranked(&mut self, pod: &PodInfo, snapshot: &Snapshot) -> Result<usize, Failure> {
        let scorer = Scorer::new(pod, snapshot, &self.positions);
        let id = &pod.template.id;
        let mut known = self.cache.get_mut(id);
        let changes = known.as_mut().and_then(|cached| cached.ranking.update(pod, snapshot, &scorer));
        let cached = match known {
            Some(cached) if changes.is_some() => cached,
            _ => {
                // A ranking whose update has failed must not be copied.
                self.cache.remove(id);
                let others: Vec<&Ranking> = self.cache.values().map(|cached| &cached.ranking).collect();
                let ranking = Ranking::new(pod, snapshot, &scorer, &mut self.topologies, &others);
                self.cache.entry(Arc::clone(id)).or_insert(Cached { ranking, failure: None, used: 0 })
            }
        };
        if changes != Some(0) {
            cached.failure = None;
        }
        self.evaluations += changes.unwrap_or(snapshot.nodes.len());
        self.lookups += 1;
        cached.used = self.lookups;
        let result = cached.ranking.best().ok_or_else(|| {
            let failure = cached.failure.get_or_insert_with(|| {
                self.evaluations += snapshot.nodes.len();
                explain(pod, snapshot, &Demand::default(), &cached.ranking.counts)
            });
            failure.clone()
        });
        if self.cache.len() > RANKINGS_MAX {
            let oldest = self.cache.values().map(|known| known.used).min();
            self.cache.retain(|_, known| Some(known.used) != oldest);
        }
        result
    }

    /// Claims differ from pod to pod, and a standby serves one pod. So each such pod looks at every node.
    fn select_among_all(
        &mut self,
        pod: &PodInfo,
        snapshot: &Snapshot,
        standby: Option<&Standby>,
    ) -> Result<Choice, Failure> {
        let nowhere = |reason| format!("0/{} nodes are available: {reason}.", snapshot.nodes.len());
        let demand = Demand::of(pod, snapshot).map_err(nowhere)?;
        let counts = Counts::of(pod, snapshot, &mut self.topologies);
        let scorer = Scorer::new(pod, snapshot, &self.positions);
        self.evaluations += snapshot.nodes.len();
        let mut scored = score_all(pod, snapshot, &demand, &scorer, &counts);
        let takeovers = |one: &Scored| demand.takeovers(&snapshot.nodes[one.node]);
        let fewest = scored.iter().map(takeovers).min();
        scored.retain(|one| Some(takeovers(one)) == fewest);
        if let Some(standby) = standby {
            keep_holders(&mut scored, standby, snapshot);
        }
        let index = scores::best(&scored).ok_or_else(|| explain(pod, snapshot, &demand, &counts))?;
        Ok((index, demand.on(&snapshot.nodes[index], &snapshot.storage)?))
    }
}

impl Plan {
    /// Adds a binding, and takes its claims into account for the next pods.
    fn bind(&mut self, snapshot: &mut Snapshot, pod: &Arc<PodInfo>, (index, claims): Choice, binds_pod: bool) {
        for claim in &claims {
            snapshot.hold_volume_room(index, room_of(claim));
            snapshot.storage.assume(claim);
        }
        let node = &snapshot.nodes[index];
        let (name, uid) = (node.name.clone(), node.uid.clone());
        self.bindings.push(Binding { pod: Arc::clone(pod), node: name, node_uid: uid, claims, binds_pod });
    }

    fn fail(&mut self, pod: &Arc<PodInfo>, Failure { message, depends_on_pods }: Failure) {
        self.unschedulable.push(Unschedulable { pod: Arc::clone(pod), message, depends_on_pods });
    }
}

/// Filters and scores every node.
pub(crate) fn score_all(
    pod: &PodInfo,
    snapshot: &Snapshot,
    demand: &Demand<'_>,
    scorer: &Scorer<'_>,
    counts: &Counts,
) -> Vec<Scored> {
    let feasible = snapshot.nodes.iter().enumerate().filter(|(_, node)| passes(pod, node));
    let feasible = feasible.filter_map(|(index, node)| {
        Some(scorer.score_with_claims(index, &demand.check(node, &snapshot.storage).ok()?))
    });
    scores::normalize(feasible, counts)
}

/// Why a pod has to wait although its node is chosen.
fn awaited_volume(claims: &[ClaimBinding], node: &str) -> Option<String> {
    claims.iter().find_map(|one| match (&one.volume, &one.claim.1) {
        (VolumeChoice::Requested { provisioner }, claim) => {
            Some(format!("waiting for {provisioner} to provision a volume for claim {claim:?} on {node}"))
        }
        (VolumeChoice::Moved { .. }, claim) => Some(format!("the volume of claim {claim:?} is being moved to {node}")),
        _ => None,
    })
}

/// The node that somebody has chosen for a pod, and what its claims need there.
fn claims_there(pod: &PodInfo, snapshot: &Snapshot) -> Result<Choice, String> {
    let chosen = &pod.node_name;
    let index = snapshot.index_of(chosen);
    let index = index.ok_or_else(|| format!("node {chosen:?} in the pod's nodeName does not exist"))?;
    let demand = Demand::of(pod, snapshot)?;
    match demand.on(&snapshot.nodes[index], &snapshot.storage) {
        Ok(claims) => Ok((index, claims)),
        Err(reason) => Err(format!("{chosen} (the pod's nodeName): {reason}.{}", demand.explain(snapshot))),
    }
}

/// `0/3 nodes are available: 1 Insufficient cpu, 2 node(s) were unschedulable.` (`framework/types.go`, `FitError`)
fn explain(pod: &PodInfo, snapshot: &Snapshot, demand: &Demand<'_>, counts: &Counts) -> Failure {
    let mut reasons: BTreeMap<Reason, usize> = BTreeMap::new();
    for (index, node) in snapshot.nodes.iter().enumerate() {
        let verdict = fits(pod, node).and_then(|()| {
            demand.check(node, &snapshot.storage).map_err(|reason| vec![reason])?;
            counts.check(index).map_or(Ok(()), |reason| Err(vec![reason.to_owned()]))
        });
        verdict.err().into_iter().flatten().for_each(|reason| *reasons.entry(reason).or_default() += 1);
    }
    let mut parts: Vec<String> = reasons.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    parts.sort();
    let nodes = &snapshot.nodes;
    Failure {
        message: format!("0/{} nodes are available: {}.{}", nodes.len(), parts.join(", "), demand.explain(snapshot)),
        depends_on_pods: nodes.iter().any(|node| fits_when_empty(pod, node)),
    }
}
