//! ReadWriteOnce for volumes that all nodes can mount without an attachment: those on NFS servers, and those of some drivers.
//!
//! The scheduler keeps the pods of such a volume on one node, but not pods that name their nodes themselves, nor pods that were
//! deleted by force and still run. So a node lists the volume in its status first, and then reads what the others list: of two
//! that come at once, at least one sees the other.

use crate::context::Context;
use crate::csi;
use base::Backoff;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use serde::Deserialize;
use std::time::Duration;

/// How long the start of a pod waits until its Node lists a volume, and how often it looks.
const LISTED_DEADLINE: Duration = Duration::from_secs(20);
const LISTED_PAUSE: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(2));

/// A volume that only one node may use, by the name that the status of Nodes has for it.
pub(super) struct OneNodeVolume(String);

#[derive(Deserialize)]
struct Nodes {
    items: Vec<Node>,
}

impl OneNodeVolume {
    /// `None` for volumes of other kinds.
    ///
    /// # Errors
    /// With a message for the pod's event, when another node uses it.
    pub async fn if_free(context: &Context, volume: &PersistentVolume) -> Result<Option<Self>, String> {
        let Some(spec) = volume.spec.as_ref().filter(|spec| spec.claim_ref.is_some()) else { return Ok(None) };
        if spec.access_modes.iter().flatten().any(|mode| mode.ends_with("Many")) {
            return Ok(None);
        }
        let name = match (claims::volume_in_use(volume), &spec.csi) {
            (Some(name), Some(source)) => (!csi::is_attached(context, &source.driver).await?).then_some(name),
            _ => claims::nfs_volume_in_use(volume),
        };
        let Some(volume) = name.map(Self) else { return Ok(None) };
        volume.is_listed_here_only(context).await?;
        Ok(Some(volume))
    }

    /// Waits until this node lists the volume. After that no other node begins to use it.
    ///
    /// # Errors
    /// As [`Self::if_free`].
    pub async fn confirm(&self, context: &Context) -> Result<(), String> {
        let listed = async {
            let mut pause = Backoff::doubling(LISTED_PAUSE.0, LISTED_PAUSE.1);
            while !self.is_listed_here_only(context).await? {
                pause.wait().await;
            }
            Ok(())
        };
        base::within(LISTED_DEADLINE, "listing the volume in the node's status", listed)
            .await
            .map_err(|it| it.to_string())?
    }

    /// Whether this node lists the volume; an error when another one does.
    async fn is_listed_here_only(&self, context: &Context) -> Result<bool, String> {
        let nodes = context.client.get("/api/v1/nodes").await.map_err(|error| error.to_string())?;
        let nodes: Nodes = serde_json::from_value(nodes).map_err(|error| error.to_string())?;
        let mut is_listed = false;
        for node in nodes.items.iter().filter(|node| claims::lists_in_use(node, &self.0)) {
            let name = node.metadata.name.as_deref().unwrap_or_default();
            if name == context.options.node {
                is_listed = true;
            } else if !claims::is_out_of_service(node) {
                return Err(format!(
                    "a pod on {name} uses it, and its access modes allow one node only: end that pod. If {name} is off for \
                     certain: kubectl taint node {name} {}=:NoExecute",
                    claims::OUT_OF_SERVICE
                ));
            }
        }
        Ok(is_listed)
    }
}
