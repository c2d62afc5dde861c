//! Turns an object that was deleted or backed up into the request that creates it again.
//!
//! The object has fields that the cluster had filled in, such as its uid, its status or an allocated address. The API server
//! would refuse some of them, and others are no longer true, so they are removed.
//!
//! The result is a `Step`, one entry in the plan of `barque undelete` or `barque restore`.

use backup_model::template::FORMER_UID;
use objects::managed_fields::UNDELETE_MANAGER;
use serde_json::Value;
use state::journal::Entry;

use super::Step;
use super::backed_up::elements;
use crate::finding::ObjectRef;
use crate::inspector::Inspector;

const CLAIM_BINDING_ANNOTATIONS: [&str; 3] =
    ["pv.kubernetes.io/bind-completed", "pv.kubernetes.io/bound-by-controller", "volume.kubernetes.io/selected-node"];

/// Returns the step that undoes a deletion. `manifest` is the object as it was before.
pub(super) fn undelete_step(view: &Inspector<'_>, deletion: &Entry, manifest: Value) -> Step {
    let kind = manifest["kind"].as_str().unwrap_or_default().to_owned();
    creation_step(ObjectRef { kind, ..view.name(&deletion.key) }, &deletion.uid, manifest)
}

/// Returns the step that creates an object as it was when it had this uid.
pub(super) fn creation_step(object: ObjectRef, former_uid: &str, mut manifest: Value) -> Step {
    let path = collection_path(&object, manifest["apiVersion"].as_str().unwrap_or_default());
    remove_generated_metadata(&mut manifest);
    remove_generated_fields_of_kind(&mut manifest, &object.resource);
    // Backups are tied to the first uid of their namespace. This annotation passes that uid on, so that the users of a
    // namespace that comes back keep seeing its backups.
    if object.resource == "namespaces" && manifest["metadata"]["annotations"][FORMER_UID].is_null() {
        manifest["metadata"]["annotations"][FORMER_UID] = Value::from(former_uid);
    }
    Step { object, uid: former_uid.to_owned(), path, manifest }
}

/// Returns a path such as `/apis/apps/v1/namespaces/shop/deployments`.
fn collection_path(object: &ObjectRef, api_version: &str) -> String {
    let root = if api_version.contains('/') { "apis" } else { "api" };
    let scope = if object.namespace.is_empty() { String::new() } else { format!("/namespaces/{}", object.namespace) };
    format!("/{root}/{api_version}{scope}/{}", object.key().resource.plural())
}

/// Whether the status of a workload shows pods of an earlier template.
pub(super) fn has_unfinished_rollout(resource: &str, workload: &Value) -> bool {
    let count = |field: &str| workload["status"][field].as_i64().unwrap_or(0);
    match resource {
        "deployments.apps" => count("updatedReplicas") < count("replicas"),
        // A terminating pod of a StatefulSet counts as a replica, but not as an updated one.
        "statefulsets.apps" => {
            let status = &workload["status"];
            count("updatedReplicas") < count("replicas") && status["currentRevision"] != status["updateRevision"]
        }
        "daemonsets.apps" => count("updatedNumberScheduled") < count("currentNumberScheduled"),
        _ => false,
    }
}

/// Whether a client has set a field of the spec, as opposed to the cluster filling it in. The object's `managedFields`
/// list the fields that clients have set, each with the prefix `f:`. `field` is the path after `f:spec/f:`, such as
/// `clusterIP`.
pub(super) fn is_set_by_client(object: &Value, field: &str) -> bool {
    let pointer = format!("/fieldsV1/f:spec/f:{field}");
    let mut entries = elements(&object["metadata"]["managedFields"]);
    entries.any(|entry| entry["subresource"].is_null() && entry.pointer(&pointer).is_some())
}

/// Removes fields from the map at a JSON pointer, if there is one.
pub(super) fn remove_fields(object: &mut Value, pointer: &str, fields: &[&str]) {
    if let Some(map) = object.pointer_mut(pointer).and_then(Value::as_object_mut) {
        map.retain(|key, _| !fields.contains(&key.as_str()));
    }
}

/// Removes the status, and the metadata that the cluster gives every object.
fn remove_generated_metadata(object: &mut Value) {
    remove_fields(object, "", &["status"]);
    let generated = ["uid", "resourceVersion", "creationTimestamp", "generation", "deletionTimestamp"];
    remove_fields(object, "/metadata", &generated);
    if let Some(entries) = object["metadata"].get_mut("managedFields").and_then(Value::as_array_mut) {
        // Drop the entries for the status, which is gone. Also drop the entry of `barque undelete`, which in release
        // 0.3.0 made itself a manager of all fields.
        entries.retain(|entry| entry["subresource"] != "status" && entry["manager"] != UNDELETE_MANAGER);
    }
}

/// Removes the other fields that the cluster fills in for objects of this resource.
fn remove_generated_fields_of_kind(object: &mut Value, resource: &str) {
    match resource {
        // An allocated cluster IP may belong to another Service by now. One that the user has chosen is kept.
        "services" if object["spec"]["clusterIP"] != "None" && !is_set_by_client(object, "clusterIP") => {
            remove_fields(object, "/spec", &["clusterIP", "clusterIPs"]);
        }
        // The volume must forget the uid of its former claim, so that the new claim can bind to it.
        //
        // The annotation with the state of a replicated volume is kept on purpose. That state is not valid under the
        // volume's new uid, but it tells the scheduler which node had the second copy.
        "persistentvolumes" => remove_fields(object, "/spec/claimRef", &["uid", "resourceVersion"]),
        "persistentvolumeclaims" => remove_fields(object, "/metadata/annotations", &CLAIM_BINDING_ANNOTATIONS),
        // The old token is tied to the former uid of its ServiceAccount. An empty Secret gets a new one.
        "secrets" if object["type"] == "kubernetes.io/service-account-token" => {
            remove_fields(object, "", &["data"]);
            remove_fields(object, "/metadata/annotations", &["kubernetes.io/service-account.uid"]);
        }
        "pods" => {
            remove_fields(object, "/spec", &["ephemeralContainers"]);
            // Admission copies these from the pod's classes, and refuses their former values.
            remove_fields(object, "/spec", &["priority", "preemptionPolicy", "overhead"]);
            if !is_set_by_client(object, "nodeName") {
                remove_fields(object, "/spec", &["nodeName"]);
            }
        }
        // The generated selector and labels of a Job contain its former uid.
        "jobs.batch" if object["spec"]["manualSelector"] != true => {
            remove_fields(object, "/spec", &["selector"]);
            for labels in ["/metadata/labels", "/spec/template/metadata/labels"] {
                remove_fields(object, labels, &["controller-uid", "batch.kubernetes.io/controller-uid"]);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stateful_set_whose_pod_only_terminates_has_no_unfinished_rollout() {
        for (update_revision, expected) in [("db-1", false), ("db-2", true)] {
            let set = json!({"status": {"replicas": 1, "currentRevision": "db-1", "updateRevision": update_revision}});
            assert_eq!(has_unfinished_rollout("statefulsets.apps", &set), expected, "{update_revision}");
        }
    }
}
