//! What a claim and a volume look like once they are bound, in the words that upstream's tools read.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::{Map, Value, json};

const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
const PROVISIONERS: [&str; 2] =
    ["volume.kubernetes.io/storage-provisioner", "volume.beta.kubernetes.io/storage-provisioner"];

/// Binds a claim to a volume.
pub fn bind_claim(claim: &mut Value, volume: &Value) {
    if claim["spec"]["volumeName"] != volume["metadata"]["name"] {
        annotate(claim, BOUND_BY_CONTROLLER, "yes");
    }
    annotate(claim, BIND_COMPLETED, "yes");
    claim["spec"]["volumeName"] = volume["metadata"]["name"].clone();
    let mut status = claim["status"].as_object().cloned().unwrap_or_default();
    status.insert("phase".into(), json!("Bound"));
    status.insert("accessModes".into(), volume["spec"]["accessModes"].clone());
    status.insert("capacity".into(), volume["spec"]["capacity"].clone());
    claim["status"] = Value::Object(status);
}

/// Makes a claim pending again, without asking a provisioner for a volume.
pub fn unbind_claim(claim: &mut Value) {
    if let Some(annotations) = claim.pointer_mut("/metadata/annotations").and_then(Value::as_object_mut) {
        for key in [BIND_COMPLETED, BOUND_BY_CONTROLLER, SELECTED_NODE].into_iter().chain(PROVISIONERS) {
            annotations.remove(key);
        }
    }
    if let Some(spec) = claim["spec"].as_object_mut() {
        spec.remove("volumeName");
    }
    claim["status"] = json!({"phase": "Pending"});
}

/// Binds a volume to a claim.
pub fn bind_volume(volume: &mut Value, claim: &Value) {
    if volume["spec"]["claimRef"].is_null() {
        annotate(volume, BOUND_BY_CONTROLLER, "yes");
    }
    volume["spec"]["claimRef"] = claim_reference(claim);
    volume["status"]["phase"] = json!("Bound");
}

/// The node for which the volume of a claim has been asked.
pub fn selected_node(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.metadata.annotations.as_ref()?.get(SELECTED_NODE).map(String::as_str).filter(|node| !node.is_empty())
}

/// Asks the program that makes the volumes of a claim's class for one on this node.
pub fn select_node(claim: &mut Value, node: &str, provisioner: &str) {
    annotate(claim, SELECTED_NODE, node);
    request_volume(claim, provisioner);
}

/// Asks the program that makes the volumes of a claim's class for one.
pub fn request_volume(claim: &mut Value, provisioner: &str) {
    PROVISIONERS.iter().for_each(|key| annotate(claim, key, provisioner));
}

pub(crate) fn claim_reference(claim: &Value) -> Value {
    let metadata = &claim["metadata"];
    json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "namespace": metadata["namespace"], "name": metadata["name"], "uid": metadata["uid"],
    })
}

pub(crate) fn annotate(object: &mut Value, key: &str, value: &str) {
    let metadata = &mut object["metadata"];
    if !metadata["annotations"].is_object() {
        metadata["annotations"] = Value::Object(Map::new());
    }
    metadata["annotations"][key] = json!(value);
}
