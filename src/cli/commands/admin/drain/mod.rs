//! Drains a node through evictions, for `barque drain`, `barque leave` and the dashboard. Only the command's plan needs
//! more than the node's own permissions.

pub(crate) mod command;
mod evictions;
mod turns;

use std::fmt;
use std::time::Duration;

use client::Client;
pub use evictions::{Drained, Patience, run};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use objects::pod_phase;
use placement::claims::replicas;
use serde_json::json;
use tokio::time::Instant;

use crate::Error;
use crate::admin::volume::{Volumes, list};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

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
            return Err(Error::Failed(format!("no other node has taken over {}: {remedy}", describe(volume))));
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

fn controller(pod: &Pod) -> Option<&OwnerReference> {
    pod.metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true))
}

/// Whether a pod belongs to a DaemonSet, which would put it back at once.
fn is_daemon(pod: &Pod) -> bool {
    controller(pod).is_some_and(|owner| owner.kind == "DaemonSet")
}

fn is_unmanaged(pod: &Pod) -> bool {
    controller(pod).is_none()
}

fn is_ending(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    pod.metadata.deletion_timestamp.is_some() || phase.is_some_and(pod_phase::is_terminal)
}

fn classify(node: &str, pods: &[Pod], volumes: &[PersistentVolume]) -> Workloads {
    let mut found = Workloads::default();
    for pod in pods.iter().filter(|pod| !is_daemon(pod)) {
        if is_unmanaged(pod) && !is_ending(pod) {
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
