//! Finds the pods and workloads that a drain displaces, and says whether those workloads are available.

use std::collections::BTreeMap;
use std::sync::Arc;

use explain::ObjectRef;
use explain::text::names;
use k8s_openapi::api::core::v1::Pod;
use maintenance_model::record::Displaced;
use objects::{Key, Resource, pod_phase};
use plan_model::{Drain, kept_in_empty_dirs};
use serde::Deserialize;
use state::{State, Stored, Term};

use crate::volumes;

/// The kinds whose availability is waited for, each with its resource.
const KINDS: [(&str, &str); 3] =
    [("Deployment", "deployments.apps"), ("StatefulSet", "statefulsets.apps"), ("ReplicaSet", "replicasets.apps")];

/// The numbers of replicas of any of the [`KINDS`].
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Replicas {
    spec: Spec,
    status: Status,
}

impl views::View for Replicas {}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Spec {
    replicas: Option<u32>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    available_replicas: u32,
}

impl Replicas {
    pub fn of(workload: &Stored) -> Arc<Self> {
        explain::summaries::of(workload)
    }

    pub fn available(&self) -> u32 {
        self.status.available_replicas
    }

    pub fn lacks_pods(&self) -> bool {
        self.available() < self.spec.replicas.unwrap_or(1)
    }
}

/// The pods that have to leave a node before it reboots, including the terminating ones.
pub fn leaving_pods<'a>(state: &'a State, node: &str) -> Vec<&'a Stored> {
    let mut pods = Vec::new();
    for pod in state.find(&Resource::from("pods"), "", Term::node(node)) {
        let is_daemon = pod.meta().controller().is_some_and(|owner| &*owner.kind == "DaemonSet");
        if !is_daemon && !pod_phase::is_terminal(pod.meta().field("status.phase")) {
            pods.push(&**pod);
        }
    }
    pods
}

/// The emptyDirs that a drain of the node deletes, as `barque drain` names them. A pod without a controller is lost as a
/// whole, which is an outage.
pub fn empty_dir_losses(state: &State, node: &str) -> Vec<String> {
    let mut losses = Vec::new();
    for stored in leaving_pods(state, node) {
        if stored.meta().deleting || stored.meta().controller().is_none() {
            continue;
        }
        let Ok(pod) = stored.decode::<Pod>() else { continue };
        let kept = kept_in_empty_dirs(&pod);
        if !kept.is_empty() {
            losses.push(format!("the emptyDir {} of pod {}/{}", names(&kept), stored.key.namespace, stored.key.name));
        }
    }
    losses
}

/// The controller of an object, if it is of one of the [`KINDS`].
pub fn controller<'a>(state: &'a State, object: &Stored) -> Option<&'a Stored> {
    let owner = object.meta().controller()?;
    let found = find(state, &owner.kind, &object.key.namespace, &owner.name)?;
    (found.meta().uid == owner.uid).then_some(found)
}

/// The workloads that have pods on the node of a plan, and are fully available now.
pub fn displaced(state: &State, plan: &Drain) -> Vec<Displaced> {
    let mut by_key = BTreeMap::<&Key, Displaced>::new();
    for pod in leaving_pods(state, &plan.node) {
        let Some(set) = controller(state, pod) else { continue };
        let workload = controller(state, set).unwrap_or(set);
        if Replicas::of(workload).lacks_pods() {
            continue;
        }
        // A plan names only the topmost owner. The workload of an operator is therefore checked after the reboot alone.
        let planned = plan.workloads.iter().find(|planned| planned.workload.key() == workload.key);
        let is_stranded = planned.is_none_or(|planned| planned.waits_for_node);
        // In a plan a local volume may follow its pod, but never during a reboot.
        let is_tied = pod.typed::<Pod>().is_ok_and(|it| volumes::has_local_volume(state, &pod.key.namespace, &it));

        let ObjectRef { kind, namespace, name, .. } = ObjectRef::built_in(&workload.key);
        let entry = by_key.entry(&workload.key).or_insert(Displaced { kind, namespace, name, waits_for_node: false });
        entry.waits_for_node |= is_stranded || is_tied;
    }
    by_key.into_values().collect()
}

/// Returns the displaced workloads that still exist, and lack available pods.
pub fn unavailable(state: &State, displaced: &[Displaced]) -> Vec<Displaced> {
    let lacks_pods = |workload: &&Displaced| {
        let found = find(state, &workload.kind, &workload.namespace, &workload.name);
        found.is_some_and(|found| !found.meta().deleting && Replicas::of(found).lacks_pods())
    };
    displaced.iter().filter(lacks_pods).cloned().collect()
}

fn find<'a>(state: &'a State, kind: &str, namespace: &str, name: &str) -> Option<&'a Stored> {
    let (_, resource) = KINDS.iter().find(|(known, _)| *known == kind)?;
    state.get(&Key::new(*resource, namespace, name)).map(Arc::as_ref)
}
