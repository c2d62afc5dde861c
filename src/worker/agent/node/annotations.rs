//! The annotations of the Node that its agent owns.

use client::{Client, Error, PatchKind};
use pod_network::Annotations;
use serde_json::{Value, json};

/// Patches the annotations in which `node` differs from `wanted`.
pub(super) async fn update(client: &Client, name: &str, node: &Value, wanted: &Annotations) -> Result<(), Error> {
    let present = &node["metadata"]["annotations"];
    if wanted.iter().all(|(key, value)| present[*key].as_str() == value.as_deref()) {
        return Ok(());
    }
    let patch = json!({"metadata": {"annotations": wanted}});
    client.patch(&format!("/api/v1/nodes/{name}"), PatchKind::Merge, &patch).await.map(drop)
}
