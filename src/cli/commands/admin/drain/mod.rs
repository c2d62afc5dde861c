//! Drains a node through evictions, for `barque drain`, `barque leave` and the dashboard. Only the command's plan needs
//! more than the node's own permissions.

pub(crate) mod command;
mod evictions;
mod readiness;
mod turns;

use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use client::Client;
pub use evictions::{Caller, Drained, Patience, run};
use health::maintenance::MaintenanceFacts;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use maintenance_model::stop::{self, Action, Stop, Volume};
use objects::pod_phase;
use serde_json::{Value, json};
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

/// Reads what a node has that leaves the cluster.
pub async fn survey(client: &Client, node: &str) -> Result<Workloads, Error> {
    let volumes = Volumes::fetch(client).await?.stop_facts();
    let stopped = stopped_nodes(client, node, &volumes).await?;
    Ok(classify(&pods(client, node).await?, lost_volumes(node, volumes, stopped)))
}

/// Waits until other nodes have taken over the replicated volumes of a drained node, except those that are `given_up`.
pub async fn await_takeovers(client: &Client, node: &str, given_up: &[String], timeout: Duration) -> Result<(), Error> {
    let end = Instant::now() + timeout;
    loop {
        let mut volumes = Volumes::fetch(client).await?.stop_facts();
        volumes.retain(|volume| volume.is_replicated() && !given_up.contains(&volume.name));
        let served = volumes.iter().find(|volume| volume.has_primary_on(node)).cloned();
        let stopped = stopped_nodes(client, node, &volumes).await?;
        let Some(volume) = served.or_else(|| lost_volumes(node, volumes, stopped).pop()) else { return Ok(()) };
        if Instant::now() >= end {
            let remedy = "see `barque volume list`, and uncordon the node with its other copy";
            return Err(Error::Failed(format!("no other node has taken over {}: {remedy}", describe(&volume))));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reads which nodes an operation has stopped, if that matters for a volume of `node`.
async fn stopped_nodes(client: &Client, node: &str, volumes: &[Volume]) -> Result<BTreeSet<String>, Error> {
    if !volumes.iter().any(|volume| volume.is_replicated() && volume.is_on(node)) {
        return Ok(BTreeSet::new());
    }
    match client.get("/barque/v1/status").await {
        Ok(status) => Ok(stopped_nodes_in(&status)),
        // Whoever may not read the status can still leave.
        Err(error) if error.code() == Some(403) => Ok(BTreeSet::new()),
        Err(error) => Err(error.into()),
    }
}

/// Returns the stopped nodes in a master's status. That of release 0.4.0 has none.
fn stopped_nodes_in(status: &Value) -> BTreeSet<String> {
    let facts: MaintenanceFacts = serde_json::from_value(status["maintenance"].clone()).unwrap_or_default();
    let Some(operation) = facts.unfinished_operation() else { return BTreeSet::new() };
    operation.stopped_nodes.iter().cloned().collect()
}

/// Returns the volumes whose data would leave the cluster with a node.
fn lost_volumes(node: &str, volumes: Vec<Volume>, stopped_nodes: BTreeSet<String>) -> Vec<Volume> {
    let cluster = stop::Cluster { volumes, stopped_nodes, ..stop::Cluster::default() };
    stop::decide(&cluster, &Stop::new(Action::Leave, None, Some(node))).lost_volumes
}

fn describe(volume: &Volume) -> String {
    format!("volume {} of claim {}", volume.name, volume.claim)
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

fn classify(pods: &[Pod], lost_volumes: Vec<Volume>) -> Workloads {
    let mut found = Workloads::default();
    for pod in pods.iter().filter(|pod| !is_daemon(pod)) {
        if is_unmanaged(pod) && !is_ending(pod) {
            found.losses.push(format!("pod {}, which has no controller to replace it", Evicted::of(pod)));
        }
        found.evicted.push(Evicted::of(pod));
    }
    for volume in lost_volumes {
        if volume.is_replicated() {
            found.losses.push(format!("the last good copy of {}", describe(&volume)));
            found.last_copies.push(volume.name);
        } else {
            found.losses.push(format!("local {}", describe(&volume)));
        }
    }
    found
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
    use k8s_openapi::api::core::v1::PersistentVolume;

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
            let found = classify(&[views::from_value(pod.clone()).unwrap()], Vec::new());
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
            let volumes = Volumes { all: vec![volume, PersistentVolume::default()], ready: BTreeSet::new() };
            let losses = classify(&[], lost_volumes("n1", volumes.stop_facts(), BTreeSet::new())).losses;
            assert_eq!(losses, if is_lost { &["local volume v of claim shop/db"][..] } else { &[] }, "{nodes}");
        }
    }

    #[test]
    fn copy_on_a_node_that_an_operation_has_stopped_does_not_keep_a_volume() {
        let holders = ["a", "b"].map(|node| stop::Holder { node: node.to_owned(), is_current: true }).to_vec();
        let volume = Volume { holders, ..Volume::default() };
        let rebooting = json!({"maintenance": {"operation": {"state": "running", "stopped_nodes": ["b"]}}});
        assert_eq!(lost_volumes("a", vec![volume.clone()], stopped_nodes_in(&rebooting)).len(), 1);
        assert!(lost_volumes("a", vec![volume], stopped_nodes_in(&json!({}))).is_empty());
    }
}
