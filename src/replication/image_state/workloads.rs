//! The workloads that name an image. The state has no index of images, so these queries scan all pods: they are for the
//! commands of administrators, and not for events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use image_model::Reference;
use image_model::api::Workload;
use messages::rollbacks::PROVEN;
use objects::{CompactSort, Key};
use serde::Deserialize;
use state::{State, Stored};
use views::View;

use crate::pods::{PodSpec, images_in, images_of};

/// The workloads that may have no pod now, and create one later: their resources and kinds.
const TEMPLATED: [(&str, &str); 4] = [
    ("deployments.apps", "Deployment"),
    ("statefulsets.apps", "StatefulSet"),
    ("daemonsets.apps", "DaemonSet"),
    ("cronjobs.batch", "CronJob"),
];

#[derive(Default, Deserialize)]
#[serde(default)]
struct WorkloadView {
    spec: WorkloadSpec,
}

impl View for WorkloadView {}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct WorkloadSpec {
    template: PodTemplate,
    job_template: Option<Box<WorkloadView>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct PodTemplate {
    spec: PodSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RevisionView {
    metadata: RevisionMeta,
    status: RevisionStatus,
}

impl View for RevisionView {}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RevisionMeta {
    annotations: RevisionAnnotations,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RevisionAnnotations {
    #[serde(rename = "deployment.kubernetes.io/revision")]
    revision: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct RevisionStatus {
    conditions: Vec<Condition>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    r#type: String,
    status: String,
}

/// The pods that name an image, and have neither finished nor been deleted.
pub fn pods_naming<'a>(state: &'a State, name: &'a Reference) -> impl Iterator<Item = &'a Arc<Stored>> {
    state.list(&"pods".into()).filter(move |pod| {
        let has_ended = pod.meta().deleting || matches!(pod.meta().field("status.phase"), "Succeeded" | "Failed");
        !has_ended && may_name(pod, name) && images_of(pod).iter().any(|image| image.reference == *name)
    })
}

/// The workloads whose pods or templates name an image, and the Deployments that would roll back to it.
pub fn workloads_using(state: &State, name: &Reference) -> BTreeSet<Workload> {
    let mut workloads: BTreeSet<Workload> = pods_naming(state, name).map(|pod| workload_of(state, pod)).collect();
    for (resource, kind) in TEMPLATED {
        for stored in state.list(&resource.into()) {
            if !stored.meta().deleting && may_name(stored, name) && template_names(stored, name) {
                workloads.insert(workload(stored, kind, &stored.key.name));
            }
        }
    }
    for (deployment, set) in rollback_targets(state) {
        if template_names(set, name) {
            workloads.insert(deployment);
        }
    }
    workloads
}

/// The newest proven ReplicaSet of each Deployment that has one. A failed release returns to that set.
fn rollback_targets(state: &State) -> BTreeMap<Workload, &Arc<Stored>> {
    let mut proven = Vec::new();
    for set in state.list(&"replicasets.apps".into()) {
        let RevisionView { metadata, status } = set.decode().unwrap_or_default();
        let is_proven = status.conditions.iter().any(|it| it.r#type == PROVEN && it.status == "True");
        if is_proven && let Some(owner) = set.meta().controller() {
            let revision: u64 = metadata.annotations.revision.parse().unwrap_or_default();
            proven.push((revision, workload(set, &owner.kind, &owner.name), set));
        }
    }
    proven.compact_sort_by_key(|(revision, ..)| *revision);
    let mut targets = BTreeMap::new();
    for (_, deployment, set) in proven {
        targets.insert(deployment, set);
    }
    targets
}

/// The top-level controller of a stored pod, or the pod itself.
pub fn workload_of(state: &State, pod: &Stored) -> Workload {
    let Some(controller) = pod.meta().controller() else { return workload(pod, "Pod", &pod.key.name) };
    let stored = match &*controller.kind {
        "ReplicaSet" => state.get(&Key::new("replicasets.apps", &pod.key.namespace, &controller.name)),
        "Job" => state.get(&Key::new("jobs.batch", &pod.key.namespace, &controller.name)),
        _ => None,
    };
    let top = stored.and_then(|stored| stored.meta().controller()).unwrap_or(controller);
    workload(pod, &top.kind, &top.name)
}

fn workload(in_namespace: &Stored, kind: &str, name: &str) -> Workload {
    Workload { namespace: in_namespace.key.namespace.to_string(), kind: kind.to_owned(), name: name.to_owned() }
}

/// Rules out most objects without decoding them: every spelling of a name has the last part of its path.
fn may_name(stored: &Stored, name: &Reference) -> bool {
    let last_part = name.repository().rsplit('/').next().unwrap_or_default();
    std::str::from_utf8(&stored.object.bytes()).is_ok_and(|json| json.contains(last_part))
}

fn template_names(workload: &Stored, name: &Reference) -> bool {
    let spec = workload.decode::<WorkloadView>().unwrap_or_default().spec;
    let template = spec.job_template.map_or(spec.template, |job| job.spec.template);
    images_in(&template.spec).iter().any(|image| image.reference == *name)
}
