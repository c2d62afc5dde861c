//! ReadWriteOnce for volumes that all nodes can mount without an attachment: those on NFS servers, and those of some drivers.
//!
//! The scheduler keeps the pods of such a volume on one node, but not pods that name their nodes themselves, nor pods that were
//! deleted by force and still run. So a node lists the volume in its status first, and then reads what the others list: of two
//! that come at once, at least one sees the other.

use std::time::Duration;

use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use placement::claims;

use crate::context::Context;
use crate::csi;

/// How long the start of a pod waits until its Node lists a volume.
const LISTED_DEADLINE: Duration = Duration::from_secs(20);

/// A volume that only one node may use.
pub(crate) struct OneNodeVolume<'a> {
    volume: &'a PersistentVolume,
    /// Its name in the status of Nodes.
    name: String,
}

impl<'a> OneNodeVolume<'a> {
    /// `None` for volumes of other kinds.
    ///
    /// # Errors
    /// With a message for the pod's event, when another node uses it.
    pub async fn if_free(context: &Context, volume: &'a PersistentVolume) -> Result<Option<Self>, String> {
        let Some(spec) = volume.spec.as_ref().filter(|spec| spec.claim_ref.is_some()) else { return Ok(None) };
        if spec.access_modes.iter().flatten().any(|mode| mode.ends_with("Many")) {
            return Ok(None);
        }
        let name = match (claims::volume_in_use(volume), &spec.csi) {
            (Some(name), Some(source)) => (!csi::is_attached(context, &source.driver).await?).then_some(name),
            _ => claims::nfs_volume_in_use(volume),
        };
        let Some(one) = name.map(|name| Self { volume, name }) else { return Ok(None) };
        one.check_others(context).await?;
        Ok(Some(one))
    }

    /// Waits until this node lists the volume. After that no other node begins to use it.
    ///
    /// # Errors
    /// As [`Self::if_free`].
    pub async fn confirm(&self, context: &Context) -> Result<(), String> {
        let mut listed = context.drivers.listed.subscribe();
        let listing = async { listed.wait_for(|all| all.contains(&self.name)).await.map(drop) };
        let listed = base::within(LISTED_DEADLINE, "adding the volume to the node's status", listing).await;
        listed.map_err(|late| late.to_string())?.map_err(|error| error.to_string())?;
        self.check_others(context).await
    }

    async fn check_others(&self, context: &Context) -> Result<(), String> {
        let nodes = context.client.get("/api/v1/nodes").await.map_err(|error| error.to_string())?;
        if !nodes["items"].is_array() {
            return Err("failed to list nodes: the response has no items".into());
        }
        let nodes: Vec<Node> = views::items(&nodes).map_err(|error| error.to_string())?;
        // Drivers whose volumes lie on the nodes may have the same name on each.
        let uses = |node: &&Node| {
            claims::lists_in_use(node, &self.name)
                && claims::reaches(self.volume, node)
                && !claims::is_out_of_service(node)
        };
        let mut users = nodes.iter().filter(uses).filter_map(|node| node.metadata.name.as_deref());
        match users.find(|user| *user != context.node) {
            Some(other) => Err(format!(
                "it is in use by a pod on {other}, and its access modes allow only one node ({}): delete that pod. If \
                 {other} is definitely powered off: kubectl taint node {other} {}=:NoExecute",
                self.name,
                claims::OUT_OF_SERVICE
            )),
            None => Ok(()),
        }
    }
}
