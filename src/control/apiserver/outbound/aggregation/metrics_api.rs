//! The discovery of `metrics.k8s.io`, which masters serve until an APIService names a server for it.

use serde_json::json;

use super::discovery::Discovered;

/// The group.
pub const GROUP: &str = "metrics.k8s.io";
/// Its versions, the preferred one first. They differ only by name.
pub const VERSIONS: [&str; 2] = ["v1", "v1beta1"];

/// The discovery of a version. Without `delete` and `watch`, garbage collectors and quota controllers skip it.
pub fn discovered(version: &str) -> Discovered {
    let resource = |plural: &str, kind: &str, namespaced: bool| {
        json!({"name": plural, "singularName": "", "namespaced": namespaced, "kind": kind,
            "verbs": ["get", "list"]})
    };
    let resources = vec![resource("nodes", "NodeMetrics", false), resource("pods", "PodMetrics", true)];
    Discovered { group: GROUP.to_owned(), version: version.to_owned(), resources, fresh: true, openapi: None }
}
