//! `barque volume recover`: makes a new claim from the copy of a replicated volume that `barque volume promote` has replaced.
//!
//! The node with that copy keeps its image among the deleted volumes for a day. This command only creates a claim and a
//! PersistentVolume that names the image. The node's agent then takes the image back by itself.

use client::Client;
use placement::claims::{self, replicas};
use serde_json::{Value, json};

use super::{NotReplicated, Outcome, ReplicatedVolume, Volumes};
use crate::Error;
use crate::refusal::describe;

const VOLUMES: &str = "/api/v1/persistentvolumes";

/// The arguments of the command.
pub(super) struct Request<'a> {
    pub namespace: &'a str,
    /// The claim of the replicated volume.
    pub claim: &'a str,
    /// The node that has kept the copy.
    pub node: &'a str,
    pub new_claim: &'a str,
}

/// Why a copy was not recovered. Each message follows the names of the claim and the node.
#[derive(Debug, thiserror::Error)]
enum RecoverError {
    #[error("{}", describe(.0))]
    Request(#[from] client::Error),
    #[error(transparent)]
    NotReplicated(#[from] NotReplicated),
    #[error("no node of that name is Ready: start it, and see `kubectl get nodes`")]
    NodeNotReady,
    #[error("its volume has no claim")]
    Unbound,
    #[error("the copy on {node} was recovered already, as the PersistentVolume {volume}")]
    AlreadyRecovered { node: String, volume: String },
    #[error(
        "that node has kept no copy. One is set aside within a minute after the node's return, and kept for a day unless \
         its space is needed"
    )]
    NoCopy,
    #[error("{0}; delete the new claim, and try again")]
    CreateVolume(client::Error),
}

pub(super) async fn run(client: &Client, request: &Request<'_>) -> Result<Outcome, Error> {
    let Request { namespace, claim, node, new_claim } = request;
    let volume = create_claim_and_volume(client, request).await.map_err(|error| {
        Error::Failed(format!("cannot recover the copy of claim {namespace}/{claim} on {node}: {error}"))
    })?;
    let text = format!(
        "Claim {namespace}/{new_claim} has the copy that {node} has kept. Mount it in a pod to read it, or use it in \
         place of {claim}.\n"
    );
    Ok(Outcome { json: json!({"claim": new_claim, "volume": volume, "node": node}), text })
}

/// Returns the name of the new volume.
async fn create_claim_and_volume(client: &Client, request: &Request<'_>) -> Result<String, RecoverError> {
    let volumes = Volumes::fetch(client).await?;
    let source = volumes.replicated(request.namespace, request.claim)?;
    if !volumes.ready.contains(request.node) {
        return Err(RecoverError::NodeNotReady);
    }
    let volume =
        replicas::replaced_volume(source.volume, request.node, request.new_claim).ok_or(RecoverError::Unbound)?;
    let volume_name = volume["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    if let Some(existing) = volumes.by_name(&volume_name) {
        let node = claims::local_node(existing).unwrap_or_default().to_owned();
        return Err(RecoverError::AlreadyRecovered { node, volume: volume_name });
    }
    if !may_have_kept_copy(&source, request.node) {
        return Err(RecoverError::NoCopy);
    }

    // The claim comes first, because a quota or a name that is taken can refuse it.
    let claims_path = format!("/api/v1/namespaces/{}/persistentvolumeclaims", request.namespace);
    client.create(&claims_path, &claim_for(&volume, request.new_claim)).await?;
    client.create(VOLUMES, &volume).await.map_err(RecoverError::CreateVolume)?;
    Ok(volume_name)
}

fn may_have_kept_copy(source: &ReplicatedVolume<'_>, node: &str) -> bool {
    // A node whose replica was rebuilt on another one no longer reports, and may still have the image.
    if source.replication.record.replica(node).is_none() {
        return true;
    }
    source.replication.reports.get(node).is_some_and(|report| report.has_replaced_image)
}

/// Returns the manifest of a claim that binds to this volume.
fn claim_for(volume: &Value, claim_name: &str) -> Value {
    let spec = &volume["spec"];
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": claim_name},
        "spec": {
            "accessModes": spec["accessModes"],
            "storageClassName": spec["storageClassName"],
            "volumeMode": spec["volumeMode"],
            "volumeName": volume["metadata"]["name"],
            "resources": {"requests": spec["capacity"]},
        },
    })
}
