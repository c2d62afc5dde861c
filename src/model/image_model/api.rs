//! The paths and JSON bodies of the requests about images.
//!
//! An *image archive* in a body is a tar file that contains an image's configuration and layers, under any names and in any
//! order. Its receiver knows the image's digest, and finds and verifies the files by their content.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{Assignment, Digest, Image, Origin, Reference};

/// For administrators. GET returns a [`Listing`], POST takes a [`Commit`] and returns a [`Committed`], and DELETE takes a
/// [`Removal`] and returns a [`Removed`].
pub const IMAGES: &str = "/barque/v1/images";
/// For administrators. POST takes an [`Image`] and returns an [`UploadPlan`], without any change.
pub const UPLOAD_PLAN: &str = "/barque/v1/images/plan";
/// For administrators. PUT takes an image archive, with an [`UploadQuery`], and returns an [`Uploaded`].
pub const UPLOAD: &str = "/barque/v1/images/upload";
/// For nodes. POST takes a [`Question`] and returns a [`Resolution`].
pub const RESOLVE: &str = "/barque/v1/images/resolve";
/// For nodes. POST takes a [`Report`] and returns [`Instructions`].
pub const REPORT: &str = "/barque/v1/images/report";
/// For nodes. POST takes a [`Transfer`], and succeeds if the caller may send that image.
pub const AUTHORIZE: &str = "/barque/v1/images/authorize";
/// For nodes. POST takes a [`Transfer`] to the caller, and returns the image archive from the backup store.
pub const FROM_BACKUP: &str = "/barque/v1/images/backup";

/// The field of a heartbeat's response with [`Instructions::version`]. It is absent if the cluster does not exchange images.
pub const HEARTBEAT_FIELD: &str = "images";
/// The annotation of a Node whose agent receives and sends images. Its value is `true`.
pub const CAPABLE_ANNOTATION: &str = "image.barque/exchange";

/// The path of an image on an agent.
///
/// - PUT, from a master: takes an image archive, with the query of an [`AgentUploadQuery`]. The response follows the load.
/// - HEAD, from a master: 200 if the engine has the image, which the agent then keeps for an hour at least; otherwise 404.
/// - GET, from a master: returns the image archive.
/// - POST, from a node: takes an optional [`Question`] as [`Transfer::question`], and returns the image archive.
pub fn agent_path(digest: &Digest) -> String {
    format!("/images/{digest}")
}

/// Which nodes an upload would go to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UploadPlan {
    /// The Ready nodes that have the image already.
    pub holders: Vec<String>,
    /// The other nodes that can take it, the best first.
    pub candidates: Vec<String>,
    /// How many holders a commit needs: two, or one if the cluster has only one node of the image's architecture.
    pub needed: usize,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UploadQuery {
    pub digest: Digest,
    pub size_bytes: u64,
    /// One or two nodes, separated by a comma.
    pub nodes: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AgentUploadQuery {
    pub size_bytes: u64,
}

/// The result of an upload, for each of its nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uploaded {
    pub loaded: Vec<String>,
    pub failed: Vec<NodeFailure>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeFailure {
    pub node: String,
    pub reason: String,
}

/// Binds names to uploaded images. The master first asks the nodes whether they have them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    pub names: Vec<Reference>,
    /// One image for each architecture, with the nodes that have it.
    pub images: Vec<(Image, Vec<String>)>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Committed {
    /// The names that meant another image before.
    pub replaced: Vec<Reference>,
    /// The workloads whose running pods have another image under one of the names.
    pub outdated: Vec<Workload>,
    /// The nodes whose agents are too old to use imported images.
    pub incapable_nodes: Vec<String>,
}

/// A top-level controller, or a pod without one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Workload {
    pub namespace: String,
    pub kind: String,
    pub name: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    pub name: Reference,
    /// Whether to remove a name that workloads use.
    pub force: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Removed {
    pub used_by: Vec<Workload>,
}

/// The imported images, and those that workloads have run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    pub items: Vec<Listed>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Listed {
    pub name: Reference,
    #[serde(flatten)]
    pub image: Image,
    pub source: ListedSource,
    pub time: Timestamp,
    /// The Ready nodes that have the image.
    pub nodes: Vec<String>,
    /// The other nodes that have it.
    pub unavailable_nodes: Vec<String>,
    pub is_backed_up: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ListedSource {
    Import,
    Registry,
    Machine,
}

/// An agent's question before it starts a container: what does the cluster know of this image?
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Question {
    pub pod: PodId,
    /// An image that the pod names.
    pub reference: Reference,
    /// The hashes of the pod's logins for that image.
    pub logins: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodId {
    pub namespace: String,
    pub name: String,
    pub uid: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Resolution {
    /// The pod runs this image, whatever its pull policy and whatever else has the name.
    Imported { image: Image, sources: Sources },
    /// The name is imported, but only for these other architectures.
    ImportedForOthers { architectures: Vec<String> },
    /// Pods have run this image under the name, and this pod may run it too if the registry cannot provide one.
    ///
    /// The [`Access`](crate::Access) in `origin` has only those of the question's logins that the registry has accepted.
    LastRun { image: Image, origin: Origin, sources: Sources },
    /// Only the node's own images and the registry can provide the image.
    Unknown,
}

/// Where a node can fetch an image.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Sources {
    /// A few of the Ready holders, in the order in which to try them.
    pub peers: Vec<Peer>,
    /// The holders that are not Ready, for messages.
    pub unavailable_nodes: Vec<String>,
    /// Whether [`FROM_BACKUP`] has the image.
    pub is_backed_up: bool,
    /// For a standby copy: the name, with a digest, under which a registry has served the image without a login.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub public_name: Option<Reference>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    pub node: String,
    /// The IP address and port of the node's agent.
    pub address: String,
}

/// What an agent has and runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub node_uid: String,
    /// All images that the node has. They replace its holdings.
    pub held: Vec<Digest>,
    /// The held images that the node can run, but that its engine cannot save.
    #[serde(default)]
    pub unsendable: Vec<Digest>,
    /// The images that its pods have begun to run since the last accepted report.
    pub started: Vec<Started>,
    /// The assignments that the node could not fulfill, so that the controller can choose another node.
    pub failed: Vec<FailedAssignment>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Started {
    pub pod: PodId,
    pub reference: Reference,
    pub image: Image,
    pub origin: Origin,
    /// When the container started. The image of a container that has run for longer replaces no newer usage.
    pub time: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedAssignment {
    pub digest: Digest,
    pub reason: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instructions {
    /// Changes whenever the node's assignments or holdings do, and when a name is imported or removed.
    pub version: String,
    /// All assignments of the node.
    pub assignments: Vec<(Assignment, Sources)>,
    /// The held images that an import or a usage refers to. The node may remove its copies of the others.
    pub referenced: Vec<Digest>,
}

/// A node asks for an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    pub receiver: String,
    pub digest: Digest,
    /// The question that resolves to the image, for a pod of the receiver. Without one, the receiver needs an assignment.
    pub question: Option<Question>,
}
