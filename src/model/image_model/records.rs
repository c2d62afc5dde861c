//! The records about images in the replicated state. The Kubernetes API does not serve them.
//!
//! Each kind of record has one writer, and labels by which the state's index finds it.

use std::collections::BTreeSet;

use jiff::Timestamp;
use objects::{Key, Kind, Object};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use views::View;

use crate::{Digest, Reference};

/// The resource of [`Import`]s.
pub const IMPORTS: &str = "imageimports.barque";
/// The resource of [`Usage`]s.
pub const USAGES: &str = "imageusages.barque";
/// The resource of [`Holding`]s.
pub const HOLDINGS: &str = "imageholdings.barque";
/// The resource of [`Assignment`]s.
pub const ASSIGNMENTS: &str = "imageassignments.barque";
/// The resource of [`Failure`]s.
pub const FAILURES: &str = "imagefailures.barque";

/// The label with [`Digest::hex`], on all records of one image. An import has [`Import::label_of`] instead.
pub const DIGEST_LABEL: &str = "image.barque/digest";
/// The same, only on assignments with [`Purpose::Import`]. Every node may have a standby's assignment for a popular image.
pub const IMPORTED_LABEL: &str = "image.barque/imported";
/// The label with a node's name, on holdings, assignments and failures.
pub const NODE_LABEL: &str = "image.barque/node";
/// The label with [`Reference::id`], on usages.
pub const REFERENCE_LABEL: &str = "image.barque/reference";
/// The label with [`Usage::scope_of`], on usages.
pub const SCOPE_LABEL: &str = "image.barque/scope";
/// The label with [`Owner::uid`], on usages.
pub const OWNER_LABEL: &str = "image.barque/owner";

/// An image for one architecture.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Image {
    /// The digest of the image's configuration.
    pub digest: Digest,
    /// The architecture by its Go name, as in the node label `kubernetes.io/arch`.
    pub architecture: String,
    /// The size of the layers. It is an estimate, because engines and archives differ in what they compress.
    pub size_bytes: u64,
}

/// A name that `barque image import` has bound. Only that command and `barque image remove` write it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Import {
    /// A name with a tag.
    pub name: Reference,
    /// At most one image for each architecture. A later import of the name replaces them all.
    pub images: Vec<Image>,
    pub time: Timestamp,
    pub user: String,
}

/// The image that the pods of one workload last ran under a name that is not imported. Masters write it from agents' reports,
/// and the image controller deletes it with its owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    pub namespace: String,
    pub owner: Owner,
    pub reference: Reference,
    pub image: Image,
    pub origin: Origin,
    /// When the owner's pods began to run this image.
    pub time: Timestamp,
}

/// The pods that have one template: those of a controller in one revision, or a single pod without a controller.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Owner {
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub uid: String,
    /// The label `controller-revision-hash` of a StatefulSet's or DaemonSet's pods; otherwise empty.
    pub revision: String,
}

/// How an image first came to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum Origin {
    /// An agent pulled it.
    Registry {
        /// The digest of the registry's manifest or index, for the `imageID` of containers.
        manifest: Option<Digest>,
        access: Access,
    },
    /// Someone built it on that machine, or loaded it there.
    Machine,
}

/// Who may run an image that came from a registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Access {
    /// The registry served it without a login.
    Public,
    /// Only pods that have one of these logins, which the registry has accepted. They are hashes, never passwords.
    Logins(BTreeSet<String>),
}

/// A node has an image. Masters write it from that node's reports, and the image controller
/// deletes it with the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Holding {
    pub node: String,
    /// The uid of the Node object. A later node of the same name does not inherit the image.
    pub node_uid: String,
    pub digest: Digest,
    /// Whether the node can only run the image, because its engine cannot save it.
    #[serde(default)]
    pub is_unsendable: bool,
}

/// A node is to fetch an image and to keep it. Only the image controller writes it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Assignment {
    pub node: String,
    pub image: Image,
    /// A name of the image, for messages.
    pub name: Reference,
    pub purpose: Purpose,
}

/// Why a node keeps an image that none of its pods may need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Purpose {
    /// The image is imported, so no registry has it. The node never removes it.
    Import,
    /// A workload can then start there without its registry. Disk pressure removes such images first.
    Standby,
}

/// A node could not fulfill an assignment.
///
/// Masters write it once, while the assignment exists, and delete it when the node has the image. It outlasts the assignment,
/// so that the image controller does not choose the node again at once. That controller deletes it in all other cases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Failure {
    pub node: String,
    pub digest: Digest,
    pub reason: String,
    /// When the node first reported the failure.
    pub time: Timestamp,
}

impl View for Import {}
impl View for Usage {}
impl View for Holding {}
impl View for Assignment {}
impl View for Failure {}

impl Import {
    pub fn key_of(name: &Reference) -> Key {
        Key::new(IMPORTS, "", &name.id())
    }

    /// The key of the label that an import has for each of its images. Its value is empty.
    pub fn label_of(digest: &Digest) -> String {
        format!("image.barque/{}", &digest.hex()[..48])
    }

    pub fn key(&self) -> Key {
        Self::key_of(&self.name)
    }

    pub fn image_for(&self, architecture: &str) -> Option<&Image> {
        self.images.iter().find(|image| image.architecture == architecture)
    }

    /// # Errors
    /// If the record is too large for an object.
    pub fn object(&self) -> Result<Object, objects::Error> {
        let labels: Map<String, Value> =
            self.images.iter().map(|image| (Self::label_of(&image.digest), json!(""))).collect();
        unserved_object("ImageImport", &self.key(), Value::Object(labels), json!(self))
    }
}

impl Usage {
    /// The namespace is part of the key, because a pod can name the uid of an owner in another namespace.
    pub fn key_of(namespace: &str, owner: &Owner, reference: &Reference, architecture: &str) -> Key {
        let parts = format!("{namespace} {} {} {} {architecture}", owner.uid, owner.revision, reference.as_str());
        Key::new(USAGES, "", &Digest::of(parts.as_bytes()).hex()[..32])
    }

    pub fn key(&self) -> Key {
        Self::key_of(&self.namespace, &self.owner, &self.reference, &self.image.architecture)
    }

    /// Identifies the usages of one name in one namespace.
    pub fn scope_of(namespace: &str, reference: &Reference) -> String {
        format!("{namespace}.{}", reference.id())
    }

    /// # Errors
    /// If the record is too large for an object.
    pub fn object(&self) -> Result<Object, objects::Error> {
        let labels = json!({
            DIGEST_LABEL: self.image.digest.hex(),
            REFERENCE_LABEL: self.reference.id(),
            SCOPE_LABEL: Self::scope_of(&self.namespace, &self.reference),
            OWNER_LABEL: self.owner.uid,
        });
        unserved_object("ImageUsage", &self.key(), labels, json!(self))
    }
}

impl Holding {
    pub fn key_of(digest: &Digest, node: &str) -> Key {
        Key::new(HOLDINGS, "", &format!("{}.{node}", digest.hex()))
    }

    pub fn key(&self) -> Key {
        Self::key_of(&self.digest, &self.node)
    }

    /// # Errors
    /// If the record is too large for an object.
    pub fn object(&self) -> Result<Object, objects::Error> {
        let labels = json!({DIGEST_LABEL: self.digest.hex(), NODE_LABEL: self.node});
        unserved_object("ImageHolding", &self.key(), labels, json!(self))
    }
}

impl Assignment {
    pub fn key_of(digest: &Digest, node: &str) -> Key {
        Key::new(ASSIGNMENTS, "", &format!("{}.{node}", digest.hex()))
    }

    pub fn key(&self) -> Key {
        Self::key_of(&self.image.digest, &self.node)
    }

    /// # Errors
    /// If the record is too large for an object.
    pub fn object(&self) -> Result<Object, objects::Error> {
        let mut labels = json!({DIGEST_LABEL: self.image.digest.hex(), NODE_LABEL: self.node});
        if self.purpose == Purpose::Import {
            labels[IMPORTED_LABEL] = json!(self.image.digest.hex());
        }
        unserved_object("ImageAssignment", &self.key(), labels, json!(self))
    }
}

impl Failure {
    pub fn key_of(digest: &Digest, node: &str) -> Key {
        Key::new(FAILURES, "", &format!("{}.{node}", digest.hex()))
    }

    pub fn key(&self) -> Key {
        Self::key_of(&self.digest, &self.node)
    }

    /// # Errors
    /// If the record is too large for an object.
    pub fn object(&self) -> Result<Object, objects::Error> {
        let labels = json!({DIGEST_LABEL: self.digest.hex(), NODE_LABEL: self.node});
        unserved_object("ImageFailure", &self.key(), labels, json!(self))
    }
}

pub(crate) fn unserved_object(
    kind: &str,
    key: &Key,
    labels: Value,
    mut value: Value,
) -> Result<Object, objects::Error> {
    value["apiVersion"] = json!("barque/v1");
    value["kind"] = json!(kind);
    value["metadata"] = json!({"name": &*key.name, "uid": &*key.name, "labels": labels});
    // The kind has no schema, and `false` says that it is not namespaced.
    Object::new(&Kind::undeclared("barque", "v1", kind, key.resource.plural(), false), &value)
}
