//! Drains a node through evictions, as `kubectl drain` does. Needs no more than the node's own permissions.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use client::{Call, Client, PatchKind};
use http::Method;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use objects::pod_phase;
use placement::claims::replicas;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::Error;
use crate::admin::volume::{Volumes, list};
use crate::progress::Progress;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Deadline of one eviction. The client repeats it meanwhile if a disruption budget or a replicated volume refuses.
const EVICTION_DEADLINE: Duration = Duration::from_secs(5);

/// What a node has.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Workloads {
    /// The pods to evict.
    pub evicted: Vec<Evicted>,
    /// The pods and volumes that no other node would take over.
    pub losses: Vec<String>,
    /// The replicated volumes whose last good copy is on the node.
    pub last_copies: Vec<String>,
}

/// A pod to evict.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Evicted {
    namespace: String,
    name: String,
    uid: String,
}

impl fmt::Display for Evicted {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}/{}", self.namespace, self.name)
    }
}

impl Evicted {
    fn of(pod: &Pod) -> Self {
        let text = |field: &Option<String>| field.clone().unwrap_or_default();
        Self { namespace: text(&pod.metadata.namespace), name: text(&pod.metadata.name), uid: text(&pod.metadata.uid) }
    }
}

/// Reads what the node has.
pub async fn survey(client: &Client, node: &str) -> Result<Workloads, Error> {
    let volumes = Volumes::fetch(client).await?;
    let mut found = classify(node, &pods(client, node).await?, &volumes.all);
    for volume in volumes.all.iter().filter(|volume| has_last_copy(node, volume, &volumes)) {
        found.losses.push(format!("the last good copy of {}", describe(volume)));
        found.last_copies.extend(volume.metadata.name.clone());
    }
    Ok(found)
}

/// Waits until other nodes have taken over the replicated volumes of a drained node, except those that are `given_up`.
pub async fn await_takeovers(client: &Client, node: &str, given_up: &[String], timeout: Duration) -> Result<(), Error> {
    let end = Instant::now() + timeout;
    loop {
        let volumes = Volumes::fetch(client).await?;
        let is_needed = |volume: &&PersistentVolume| {
            replicas::active(volume).is_some_and(|it| it.record.primary.node == node)
                || has_last_copy(node, volume, &volumes)
        };
        let mut left = volumes.all.iter().filter(is_needed);
        let Some(volume) = left.find(|it| !given_up.iter().any(|name| it.metadata.name.as_ref() == Some(name))) else {
            return Ok(());
        };
        if Instant::now() >= end {
            let remedy = "see `barque volume list`, and uncordon the node with its other copy";
            return Err(Error::Machine(format!("no other node has taken over {}: {remedy}", describe(volume))));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Whether a node has a replica of a volume, and the other one is not known to work and to be current.
fn has_last_copy(node: &str, volume: &PersistentVolume, volumes: &Volumes) -> bool {
    let Some(found) = replicas::active(volume).filter(|it| it.record.replica(node).is_some()) else { return false };
    let (record, is_primary) = (&found.record, found.record.primary.node == node);
    let other = if is_primary { &record.secondary.node } else { &record.primary.node };
    let report = found.reports.get(other).filter(|it| it.failure.is_none() && volumes.ready.contains(other));
    !report.is_some_and(|report| if is_primary { record.has_current_secondary() } else { report.is_published })
}

fn describe(volume: &PersistentVolume) -> String {
    let claim = volume.spec.as_ref().and_then(|spec| spec.claim_ref.clone()).unwrap_or_default();
    let [volume, namespace, name] =
        [&volume.metadata.name, &claim.namespace, &claim.name].map(|text| text.as_deref().unwrap_or_default());
    format!("volume {volume} of claim {namespace}/{name}")
}

fn classify(node: &str, pods: &[Pod], volumes: &[PersistentVolume]) -> Workloads {
    let mut found = Workloads::default();
    for pod in pods {
        let controller = pod.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
        // Its controller would put it back at once; it goes with the Node.
        if controller.is_some_and(|owner| owner.kind == "DaemonSet") {
            continue;
        }
        let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
        let is_ending = pod.metadata.deletion_timestamp.is_some() || phase.is_some_and(pod_phase::is_terminal);
        if controller.is_none() && !is_ending {
            found.losses.push(format!("pod {}, which has no controller to replace it", Evicted::of(pod)));
        }
        found.evicted.push(Evicted::of(pod));
    }
    for volume in
        volumes.iter().filter(|volume| volume.metadata.deletion_timestamp.is_none() && is_only_on(volume, node))
    {
        if volume.spec.as_ref().is_some_and(|spec| spec.claim_ref.is_some()) && replicas::active(volume).is_none() {
            found.losses.push(format!("local {}", describe(volume)));
        }
    }
    found
}

/// Whether the volume's node affinity admits only this node. That holds for Barque's volumes and for those made by hand.
fn is_only_on(volume: &PersistentVolume, node: &str) -> bool {
    let required = volume.spec.as_ref().and_then(|spec| spec.node_affinity.as_ref()?.required.as_ref());
    let terms = required.map_or(&[][..], |selector| &selector.node_selector_terms);
    !terms.is_empty()
        && terms.iter().all(|term| {
            let mut requirements = term.match_expressions.iter().chain(&term.match_fields).flatten();
            requirements.any(|it| it.operator == "In" && it.values.as_deref().is_some_and(|values| values == [node]))
        })
}

/// Cordons the node and evicts its pods. With `wait_for_exit`, also waits until they are gone.
pub async fn run(
    client: &Client,
    node: &str,
    timeout: Duration,
    wait_for_exit: bool,
    progress: &mut Progress,
) -> Result<(), Error> {
    let end = Instant::now() + timeout;
    client.patch(&format!("/api/v1/nodes/{node}"), PatchKind::Merge, &json!({"spec": {"unschedulable": true}})).await?;
    // Only these: a controller whose pods tolerate the cordon would otherwise keep the drain from ending.
    let wanted = classify(node, &pods(client, node).await?, &[]).evicted;
    let mut refusals = BTreeMap::<Evicted, String>::new();
    let mut has_tried = false;
    loop {
        let present = pods(client, node).await?;
        let is_deleting = |pod: &Pod| pod.metadata.deletion_timestamp.is_some();
        let left =
            present.iter().filter(|pod| wanted.contains(&Evicted::of(pod)) && (wait_for_exit || !is_deleting(pod)));
        let left: Vec<&Pod> = left.collect();
        if left.is_empty() {
            return Ok(());
        }
        progress.news(&format!("{} of {} pods left", left.len(), wanted.len()));
        if has_tried && Instant::now() >= end {
            let line = |pod: &&Pod| {
                let reason = refusals.get(&Evicted::of(pod)).filter(|_| !is_deleting(pod));
                format!("\n  {}: {}", Evicted::of(pod), reason.map_or("still terminating", String::as_str))
            };
            let lines: String = left.iter().map(line).collect();
            return Err(Error::Machine(format!("these pods are left after {} s:{lines}", timeout.as_secs())));
        }
        let mut evictions = JoinSet::new();
        for pod in left.into_iter().filter(|pod| !is_deleting(pod)) {
            evictions.spawn(evict(client.clone(), Evicted::of(pod)));
        }
        for (pod, outcome) in evictions.join_all().await {
            match outcome {
                Ok(()) => {}
                Err(error) if error.code() == Some(403) => {
                    let remedy = format!("an administrator can run `kubectl drain {node} --ignore-daemonsets`");
                    return Err(Error::Machine(format!("failed to evict pod {pod}: {error}; {remedy}")));
                }
                Err(error) => {
                    if refusals.insert(pod.clone(), error.to_string()).is_none() {
                        progress.note(&format!("waiting to evict pod {pod}: {error}"));
                    }
                }
            }
        }
        has_tried = true;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Deletes the pods of a node whose containers are gone, without waiting for its agent.
pub async fn delete_remaining_pods(client: &Client, node: &str) -> Result<(), client::Error> {
    for Evicted { namespace, name, uid } in pods(client, node).await?.iter().map(Evicted::of) {
        let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": uid}});
        match client.delete(&format!("/api/v1/namespaces/{namespace}/pods/{name}"), Some(&options)).await {
            Err(error) if !error.is_not_found() && !error.is_conflict() => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

async fn evict(client: Client, pod: Evicted) -> (Evicted, Result<(), client::Error>) {
    let Evicted { namespace, name, uid } = &pod;
    // The uid protects a StatefulSet's next pod of this name.
    let eviction = json!({
        "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name, "namespace": namespace},
        "deleteOptions": {"preconditions": {"uid": uid}},
    });
    let call = Call::new(Method::POST, format!("/api/v1/namespaces/{namespace}/pods/{name}/eviction"));
    let outcome = match client.json(call.json(&eviction).deadline(EVICTION_DEADLINE).repeatable()).await {
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        outcome => outcome.map(drop),
    };
    (pod, outcome)
}

async fn pods(client: &Client, node: &str) -> Result<Vec<Pod>, client::Error> {
    list(client, &format!("/api/v1/pods?fieldSelector=spec.nodeName%3D{node}")).await
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn unmanaged_pods_count_as_lost_and_daemon_set_pods_are_not_evicted() {
        let owner = |kind: &str, controller: bool| json!([{"kind": kind, "controller": controller}]);
        // Owners and phase; whether the pod is evicted, and whether it is lost.
        for (owners, phase, expected) in [
            (owner("ReplicaSet", true), "Running", (1, 0)),
            (owner("DaemonSet", true), "Running", (0, 0)),
            (owner("ConfigMap", false), "Running", (1, 1)),
            (Value::Null, "Pending", (1, 1)),
            (Value::Null, "Succeeded", (1, 0)),
        ] {
            let pod = json!({"metadata": {"name": "p", "ownerReferences": owners}, "status": {"phase": phase}});
            let found = classify("n1", &[views::from_value(pod.clone()).unwrap()], &[]);
            assert_eq!((found.evicted.len(), found.losses.len()), expected, "{pod}");
        }
    }

    #[test]
    fn claimed_node_local_volumes_count_as_lost() {
        let claim = json!({"namespace": "shop", "name": "db"});
        for (nodes, claim, is_lost) in [
            (json!(["n1"]), &claim, true),
            (json!(["n2"]), &claim, false),
            (json!(["n1", "n2"]), &claim, false),
            (json!(["n1"]), &Value::Null, false),
        ] {
            let term =
                json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": nodes}]});
            let spec = json!({"claimRef": claim, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
            let volume = views::from_value(json!({"metadata": {"name": "v"}, "spec": spec})).unwrap();
            let losses = classify("n1", &[], &[volume, PersistentVolume::default()]).losses;
            assert_eq!(losses, if is_lost { &["local volume v of claim shop/db"][..] } else { &[] }, "{nodes}");
        }
    }
}
