//! What users can do to an object, and the buttons for it. The dashboard has no rights of its own: the API decides again.

use explain::history::Change;
use explain::summaries::{self, Node, Workload};
use explain::{Inspector, Lookup, ObjectRef};
use maud::{Html, html};
use objects::Key;
use serde::{Deserialize, Serialize};
use serde_json::json;
use state::Stored;

use crate::route::Route;

const ROLLING: [&str; 3] = ["deployments.apps", "statefulsets.apps", "daemonsets.apps"];
const SCALABLE: [&str; 4] = ["deployments.apps", "statefulsets.apps", "replicasets.apps", "replicationcontrollers"];

/// What is done.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    /// Sets the number of replicas.
    Scale,
    /// Replaces all pods, as `kubectl rollout restart` does.
    Restart,
    /// Returns to the previous template, as `kubectl rollout undo` does. The editor has replaced it, except where the
    /// script or the master is of release 0.4.0 or older.
    Rollback,
    /// Creates a Job from a CronJob's template.
    Run,
    /// Stops a CronJob from starting Jobs.
    Suspend,
    /// Lets it start Jobs again.
    Resume,
    /// Marks a node unschedulable.
    Cordon,
    /// Removes that mark.
    Uncordon,
    /// Cordons a node and evicts its pods.
    Drain,
    /// Deletes the object.
    Delete,
    /// Restores a deleted object, as `barque undelete` does.
    Undelete,
}

/// The object that an action is for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// Empty for the core group.
    pub group: String,
    /// The API version.
    pub version: String,
    /// The resource, without its group.
    pub plural: String,
    /// Empty for cluster-scoped kinds.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// So that a later object of the same name is not deleted.
    pub uid: String,
}

/// The body of a request for an action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Action {
    /// What is done.
    pub operation: Operation,
    /// To what.
    pub target: Target,
    /// For [`Operation::Scale`].
    pub replicas: Option<u32>,
    /// For [`Operation::Undelete`]: the revision of the deletion, unless it is the object's last one.
    pub revision: Option<u64>,
}

/// Whether the client has the editor and the operations for CronJobs, which release 0.4.0 lacks.
pub(crate) fn has_editor(route: &Route) -> bool {
    route.client >= 2
}

fn may_roll_out(view: &Inspector<'_>, stored: &Stored) -> bool {
    ROLLING.contains(&stored.key.resource.as_str())
        && view.allows("patch", &stored.key, "")
        && !summaries::of::<Workload>(stored).is_paused()
}

/// Whether an object has revisions, and the caller may return to one.
pub(crate) fn may_roll_back(view: &Inspector<'_>, stored: &Stored) -> bool {
    let is_deployment = stored.key.resource.as_str() == "deployments.apps";
    let revisions = if is_deployment { "replicasets.apps" } else { "controllerrevisions.apps" };
    may_roll_out(view, stored) && view.may_list(revisions, &stored.key.namespace)
}

/// The operations that apply to an object and that the caller may do.
fn offered(view: &Inspector<'_>, route: &Route, stored: &Stored) -> Vec<Operation> {
    let (key, resource) = (&stored.key, stored.key.resource.as_str());
    let may_patch = view.allows("patch", key, "");
    let mut offered = Vec::new();
    if SCALABLE.contains(&resource) && view.allows("patch", key, "scale") {
        offered.push(Operation::Scale);
    }
    if may_roll_out(view, stored) {
        offered.push(Operation::Restart);
    }
    if !has_editor(route) && may_roll_back(view, stored) {
        offered.push(Operation::Rollback);
    }
    if resource == "cronjobs.batch" && has_editor(route) {
        if view.allows("create", &Key::new("jobs.batch", &key.namespace, ""), "") {
            offered.push(Operation::Run);
        }
        if may_patch {
            let is_suspended = summaries::of::<Workload>(stored).is_suspended();
            offered.push(if is_suspended { Operation::Resume } else { Operation::Suspend });
        }
    }
    if resource == "nodes" && may_patch {
        offered.push(if summaries::of::<Node>(stored).is_cordoned() { Operation::Uncordon } else { Operation::Cordon });
        let may_evict = view.may_list("pods", "") && view.allows("create", &Key::new("pods", "", ""), "eviction");
        offered.extend(may_evict.then_some(Operation::Drain));
    }
    offered.extend((view.allows("delete", key, "") && !stored.meta().deleting).then_some(Operation::Delete));
    offered
}

/// The label of an operation, and what it does where the user is asked first.
fn words(operation: Operation, name: &ObjectRef) -> (&'static str, Option<&'static str>) {
    match operation {
        Operation::Scale => ("Scale", Some("An autoscaler, if there is one, may change the number again.")),
        Operation::Restart => ("Restart", Some("All its pods are replaced, following its update strategy.")),
        Operation::Rollback => ("Roll back", Some("Its pods return to the template of the previous revision.")),
        Operation::Run => (
            "Run now",
            Some("A Job is created from its template, also if the CronJob is suspended or another Job is running."),
        ),
        Operation::Suspend => ("Suspend", Some("It starts no more Jobs. Running Jobs continue.")),
        Operation::Resume => {
            ("Resume", Some("It starts Jobs again. If it has missed a run, one Job may start at once."))
        }
        Operation::Cordon => ("Cordon", None),
        Operation::Uncordon => ("Uncordon", None),
        Operation::Drain => (
            "Drain",
            Some(
                "It is cordoned, and its pods are moved or evicted. Pods without a controller and data in emptyDir are lost.",
            ),
        ),
        Operation::Undelete => ("Undelete", Some("It is created again, with what was deleted with it.")),
        Operation::Delete => {
            let warning = match name.kind.as_str() {
                "Namespace" => "Everything in it is deleted too.",
                "CustomResourceDefinition" => "All objects of its kind are deleted too, in every namespace.",
                "PersistentVolumeClaim" | "PersistentVolume" => {
                    "Its data is deleted too, unless the reclaim policy is Retain."
                }
                _ => "The objects that it owns are deleted too.",
            };
            ("Delete", Some(warning))
        }
    }
}

pub(crate) fn target(view: &Inspector<'_>, name: &ObjectRef, uid: &str) -> Option<Target> {
    let kind = view.kind(&name.key().resource)?;
    Some(Target {
        group: kind.group.clone(),
        version: kind.version.clone(),
        plural: kind.plural.clone(),
        namespace: name.namespace.clone(),
        name: name.name.clone(),
        uid: uid.to_owned(),
    })
}

fn button(name: &ObjectRef, action: &Action) -> Html {
    let operation = action.operation;
    let (label, warning) = words(operation, name);
    let title = if operation == Operation::Run { format!("Run {name} now") } else { format!("{label} {name}") };
    html! {
        button.danger[matches!(operation, Operation::Delete | Operation::Drain)].small[operation == Operation::Undelete]
            type="button" data-action=(json!(action)) data-title=(title) data-warning=[warning] { (label) }
    }
}

pub(crate) fn buttons(view: &Inspector<'_>, route: &Route, stored: &Stored) -> Html {
    let name = view.name(&stored.key);
    let Some(target) = target(view, &name, &stored.meta().uid) else { return html! {} };
    let replicas = || u32::try_from(summaries::of::<Workload>(stored).readiness()?.1).ok();
    html! {
        @for operation in offered(view, route, stored) {
            @let replicas = (operation == Operation::Scale).then(replicas).flatten();
            (button(&name, &Action { operation, target: target.clone(), replicas, revision: None }))
        }
    }
}

/// The button for a deleted object, if it is gone, its namespace is not, and the caller may create it.
pub(crate) fn undelete_button(view: &Inspector<'_>, deletion: &Change) -> Html {
    let name = &deletion.object;
    let is_gone = |key: Key| matches!(view.lookup(&key), Lookup::Missing);
    let is_offered = is_gone(name.key())
        && (name.namespace.is_empty() || !is_gone(Key::new("namespaces", "", &name.namespace)))
        && view.allows("create", &Key::new(name.resource.as_str(), &name.namespace, ""), "");
    let Some(target) = target(view, name, "").filter(|_| is_offered) else { return html! {} };
    // With a revision, undelete would not stop at a claim that has had several volumes.
    let revision = deletion.precedes_deletion(view).then_some(deletion.revision);
    button(name, &Action { operation: Operation::Undelete, target, replicas: None, revision })
}
