//! Pods for tests.

use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

/// A pod with this spec.
pub(crate) fn pod(spec: Value) -> Pod {
    let metadata = json!({"name": "p", "namespace": "ns", "uid": "u", "labels": {"app": "web"}});
    serde_json::from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
}
