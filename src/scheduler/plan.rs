//! Scheduling plan: the node of each pending pod, or the reason why none fits.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::filters::{Reason, fits, pod_affinity, topology_spread};
use crate::storage::{ClaimBinding, VolumeChoice, room_of};
use crate::volumes::Demand;
use crate::{NodeInfo, PodInfo, Snapshot, scores};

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
}

/// Results for all pending pods.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// Pods with a node.
    pub bindings: Vec<Binding>,
    /// Pods without a node.
    pub unschedulable: Vec<Unschedulable>,
}

/// Schedules pending pods one after the other, the highest priority first and otherwise in the order given; each takes
/// those before it into account. `placed` are pods whose node somebody else has chosen, and whose claims are not bound yet.
pub fn plan(mut snapshot: Snapshot, pending: &[Arc<PodInfo>], placed: &[Arc<PodInfo>]) -> Plan {
    let mut queue: Vec<&Arc<PodInfo>> = pending.iter().collect();
    queue.sort_by_key(|pod| std::cmp::Reverse(pod.priority()));
    let mut with_anti = pods_with_anti_affinity(&snapshot);
    let mut plan = Plan::default();
    for pod in placed {
        match claims_there(pod, &snapshot) {
            Ok((index, claims)) => plan.bind(&mut snapshot, pod, index, claims, false),
            Err(message) => plan.unschedulable.push(Unschedulable { pod: Arc::clone(pod), message }),
        }
    }
    for pod in queue {
        match select_node(pod, &snapshot, &with_anti) {
            Ok((index, claims)) => {
                let node = &snapshot.nodes[index].name;
                let awaited = claims.iter().find_map(|one| match (&one.volume, &one.claim.1) {
                    (VolumeChoice::Requested { provisioner }, claim) => {
                        Some(format!("waiting for {provisioner} to provision a volume for claim {claim:?} on {node}"))
                    }
                    (VolumeChoice::Moved { .. }, claim) => {
                        Some(format!("the volume of claim {claim:?} is being moved to {node}"))
                    }
                    _ => None,
                });
                if let Some(message) = awaited {
                    plan.unschedulable.push(Unschedulable { pod: Arc::clone(pod), message });
                    plan.bind(&mut snapshot, pod, index, claims, false);
                    continue;
                }
                let node = &mut snapshot.nodes[index];
                if !pod.terms.anti_affinity.is_empty() {
                    with_anti.push((index, node.pods.len()));
                }
                node.add(Arc::clone(pod));
                plan.bind(&mut snapshot, pod, index, claims, true);
            }
            Err(message) => plan.unschedulable.push(Unschedulable { pod: Arc::clone(pod), message }),
        }
    }
    plan
}

impl Plan {
    /// Adds a binding, and takes its claims into account for the next pods.
    fn bind(
        &mut self,
        snapshot: &mut Snapshot,
        pod: &Arc<PodInfo>,
        index: usize,
        claims: Vec<ClaimBinding>,
        binds_pod: bool,
    ) {
        let node = &mut snapshot.nodes[index];
        for claim in &claims {
            node.volume_room = node.volume_room.map(|room| room.saturating_sub(room_of(claim)));
            snapshot.storage.apply(claim);
        }
        let (name, uid) = (node.name.clone(), node.uid.clone());
        self.bindings.push(Binding { pod: Arc::clone(pod), node: name, node_uid: uid, claims, binds_pod });
    }
}

/// The node that somebody has chosen for a pod, and what its claims need there.
fn claims_there(pod: &PodInfo, snapshot: &Snapshot) -> Result<(usize, Vec<ClaimBinding>), String> {
    let chosen = pod.pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default();
    let index = snapshot.nodes.iter().position(|node| node.name == chosen);
    let index = index.ok_or_else(|| format!("node {chosen:?} in the pod's nodeName does not exist"))?;
    let demand = Demand::of(pod, snapshot)?;
    match demand.on(&snapshot.nodes[index], &snapshot.storage) {
        Ok(claims) => Ok((index, claims)),
        Err(reason) => Err(format!("{chosen} (the pod's nodeName): {reason}.{}", demand.explain(snapshot))),
    }
}

/// The index of the best node for `pod` and what is bound with it, or why there is none.
fn select_node(
    pod: &PodInfo,
    snapshot: &Snapshot,
    with_anti: &[(usize, usize)],
) -> Result<(usize, Vec<ClaimBinding>), String> {
    if snapshot.nodes.is_empty() {
        return Err("no nodes available to schedule pods".into());
    }
    let nowhere = |reason| format!("0/{} nodes are available: {reason}.", snapshot.nodes.len());
    let demand = Demand::of(pod, snapshot).map_err(nowhere)?;
    let spread = topology_spread::count(pod, snapshot);
    let affinity = pod_affinity::count(pod, snapshot, with_anti);
    let mut feasible = Vec::new();
    let mut reasons: BTreeMap<Reason, usize> = BTreeMap::new();
    for (index, node) in snapshot.nodes.iter().enumerate() {
        let verdict = fits(pod, node).and_then(|()| {
            demand.on(node, &snapshot.storage).map_err(|reason| vec![reason])?;
            let uneven = spread.as_ref().and_then(|counted| counted.check(pod, node));
            let apart = || affinity.as_ref().and_then(|counted| counted.check(pod, node));
            uneven.or_else(apart).map_or(Ok(()), |reason| Err(vec![reason]))
        });
        match verdict {
            Ok(()) => feasible.push(index),
            Err(why) => why.into_iter().for_each(|reason| *reasons.entry(reason).or_default() += 1),
        }
    }
    if feasible.is_empty() {
        return Err(explain(snapshot.nodes.len(), &reasons) + &demand.explain(snapshot));
    }
    let index = best(pod, &feasible, snapshot);
    Ok((index, demand.on(&snapshot.nodes[index], &snapshot.storage)?))
}

/// Of nodes with equal scores the one with the fewest pods wins, then the first by name, so that a plan is
/// reproducible.
fn best(pod: &PodInfo, feasible: &[usize], snapshot: &Snapshot) -> usize {
    let nodes: Vec<&NodeInfo> = feasible.iter().map(|index| &snapshot.nodes[*index]).collect();
    let totals = scores::total(pod, &nodes, snapshot);
    let rank = |at: &usize| (totals[*at], std::cmp::Reverse(nodes[*at].pods.len()), std::cmp::Reverse(*at));
    let winner = (0..nodes.len()).max_by_key(rank).unwrap_or(0);
    feasible[winner]
}

/// `0/3 nodes are available: 1 Insufficient cpu, 2 node(s) were unschedulable.` (`framework/types.go`, `FitError`)
fn explain(nodes: usize, reasons: &BTreeMap<Reason, usize>) -> String {
    let mut parts: Vec<String> = reasons.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    parts.sort();
    format!("0/{nodes} nodes are available: {}.", parts.join(", "))
}

fn pods_with_anti_affinity(snapshot: &Snapshot) -> Vec<(usize, usize)> {
    let nodes = snapshot.nodes.iter().enumerate();
    nodes
        .flat_map(|(at, node)| node.pods.iter().enumerate().map(move |(index, pod)| (at, index, pod)))
        .filter(|(_, _, pod)| !pod.terms.anti_affinity.is_empty())
        .map(|(at, index, _)| (at, index))
        .collect()
}
