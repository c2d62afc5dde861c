//! The claims that pods use.

use k8s_openapi::api::core::v1::{Node, Pod, Volume};

/// A claim in the namespace of a pod that uses it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedClaim {
    /// Its name.
    pub name: String,
    /// Whether it is the pod's own, made for an ephemeral volume.
    pub is_ephemeral: bool,
    /// Whether the pod only reads it.
    pub is_read_only: bool,
}

/// The claim behind a volume of a pod; `None` for volumes of other kinds.
pub fn of_volume(pod: &Pod, volume: &Volume) -> Option<UsedClaim> {
    if let Some(source) = &volume.persistent_volume_claim {
        return Some(UsedClaim {
            name: source.claim_name.clone(),
            is_ephemeral: false,
            is_read_only: source.read_only == Some(true),
        });
    }
    volume.ephemeral.as_ref()?;
    let pod = pod.metadata.name.as_deref().unwrap_or_default();
    Some(UsedClaim { name: format!("{pod}-{}", volume.name), is_ephemeral: true, is_read_only: false })
}

/// The claims that a pod uses.
pub fn of_pod(pod: &Pod) -> impl Iterator<Item = UsedClaim> {
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).filter_map(|volume| of_volume(pod, volume))
}

/// What a pod is told whose claim has its data on this node; `None` while the node is Ready.
pub fn data_on_silent_node(claim: &str, node: &Node) -> Option<String> {
    let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let ready = conditions.find(|condition| condition.type_ == "Ready");
    let since = ready.and_then(|ready| ready.last_transition_time.as_ref());
    let since = since.map_or_else(String::new, |time| format!(" since {}", time.0));
    let name = node.metadata.name.as_deref().unwrap_or_default();
    ready.is_none_or(|ready| ready.status != "True").then(|| {
        format!(
            "The data of claim {claim:?} is only on {name}, which has been unreachable{since}: bring it back. To start \
             without the data, delete the node {name}, the claim and the pod."
        )
    })
}
