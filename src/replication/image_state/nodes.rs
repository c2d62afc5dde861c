//! What matters about a node for images, and which nodes have an image.

use std::collections::BTreeMap;
use std::sync::Arc;

use image_model::api::CAPABLE_ANNOTATION;
use image_model::{DIGEST_LABEL, Digest, HOLDINGS, Holding};
use objects::Key;
use serde::Deserialize;
use state::{State, Stored, Term};
use views::View;

use crate::record;

/// A summary of a Node. Two of them are equal if nothing changed that matters for images.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeFacts {
    pub name: String,
    pub uid: String,
    /// As in [`image_model::Image::architecture`].
    pub architecture: String,
    /// Empty if the node is in no zone.
    pub zone: String,
    pub is_ready: bool,
    /// Whether its agent receives and sends images.
    pub is_capable: bool,
    /// Whether it is not cordoned.
    pub is_schedulable: bool,
    /// Whether a taint keeps off the pods that do not tolerate it.
    pub is_tainted: bool,
    pub has_disk_pressure: bool,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeView {
    metadata: Metadata,
    spec: NodeSpec,
    status: NodeStatus,
}

impl View for NodeView {}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeSpec {
    taints: Vec<Taint>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Taint {
    effect: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeStatus {
    conditions: Vec<Condition>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

impl NodeFacts {
    fn of(stored: &Stored) -> Self {
        let view: NodeView = stored.decode().unwrap_or_default();
        let meta = stored.meta();
        let is_true = |kind: &str| view.status.conditions.iter().any(|one| one.kind == kind && one.status == "True");
        Self {
            name: stored.key.name.to_string(),
            uid: meta.uid.to_string(),
            architecture: meta.label("kubernetes.io/arch").unwrap_or_default().to_owned(),
            zone: meta.label("topology.kubernetes.io/zone").unwrap_or_default().to_owned(),
            is_ready: is_true("Ready"),
            is_capable: view.metadata.annotations.get(CAPABLE_ANNOTATION).is_some_and(|value| value == "true"),
            is_schedulable: meta.field("spec.unschedulable") != "true",
            is_tainted: view.spec.taints.iter().any(|taint| taint.effect != "PreferNoSchedule"),
            has_disk_pressure: is_true("DiskPressure"),
        }
    }

    /// Whether the node can take an image of this architecture now.
    pub fn can_receive(&self, architecture: &str) -> bool {
        self.is_ready && self.is_capable && !self.has_disk_pressure && self.architecture == architecture
    }
}

/// The facts of a stored Node, which are cached with it.
pub fn node_facts(stored: &Stored) -> Arc<NodeFacts> {
    stored.summary(NodeFacts::of)
}

pub fn node(state: &State, name: &str) -> Option<Arc<NodeFacts>> {
    state.get(&Key::new("nodes", "", name)).map(|stored| node_facts(stored))
}

/// All nodes, by name.
pub fn nodes(state: &State) -> impl Iterator<Item = Arc<NodeFacts>> {
    state.list(&"nodes".into()).map(|stored| node_facts(stored))
}

/// The existing nodes that have an image, by name. Every node may have a popular image, so callers take only what they need.
pub fn holders<'a>(state: &'a State, digest: &'a Digest) -> impl Iterator<Item = Arc<NodeFacts>> {
    let holdings = state.find(&HOLDINGS.into(), "", Term::Label(DIGEST_LABEL, digest.hex()));
    holdings.filter_map(move |holding| holder_of(state, holding))
}

/// The other [`holders`] than `node`: first those whose names follow its name, and then the rest. So the nodes that fetch
/// a popular image begin with different holders.
pub fn holders_after<'a>(state: &'a State, digest: &'a Digest, node: &'a str) -> impl Iterator<Item = Arc<NodeFacts>> {
    let is_of_image = move |holding: &&Arc<Stored>| holding.meta().label(DIGEST_LABEL) == Some(digest.hex());
    let following = state.list_from(Holding::key_of(digest, node)).take_while(is_of_image);
    let following = following.filter_map(move |holding| holder_of(state, holding));
    let preceding = holders(state, digest).take_while(move |holder| holder.name.as_str() < node);
    following.chain(preceding).filter(move |holder| holder.name != node)
}

/// The [`holders`] that are Ready, and can send the image.
pub fn ready_holders<'a>(state: &'a State, digest: &'a Digest) -> impl Iterator<Item = Arc<NodeFacts>> {
    holders(state, digest).filter(|holder| holder.is_ready && !is_unsendable(state, digest, &holder.name))
}

/// Whether a holder can only run the image, because its engine cannot save it.
pub fn is_unsendable(state: &State, digest: &Digest, node: &str) -> bool {
    let holding = state.get(&Holding::key_of(digest, node)).and_then(|stored| record::<Holding>(stored));
    holding.is_some_and(|holding| holding.is_unsendable)
}

/// Whether the present node of this name has the image.
pub fn holds(state: &State, digest: &Digest, node: &str) -> bool {
    state.get(&Holding::key_of(digest, node)).is_some_and(|holding| holder_of(state, holding).is_some())
}

/// The node of a stored holding; `None` if that node was deleted, even if another one has its name now.
fn holder_of(state: &State, holding: &Stored) -> Option<Arc<NodeFacts>> {
    let holding = record::<Holding>(holding)?;
    node(state, &holding.node).filter(|node| node.uid == holding.node_uid)
}
