//! An admission request: one write with its user, and the state of the cluster.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use jiff::Timestamp;
use objects::{Key, Kind, Status};
use serde_json::{Value, json};
use state::{State, Stored};

use crate::context::Context;
use crate::values::text;

/// The operation of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// The object is created.
    Create,
    /// The object or a subresource is updated.
    Update,
    /// The object is deleted.
    Delete,
    /// A stream to the object is opened, as by `exec`.
    Connect,
}

impl Operation {
    /// The name in rules and expressions.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// The user who makes the request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct User {
    /// Name.
    pub name: String,
    /// UID; may be empty.
    pub uid: String,
    /// Groups.
    pub groups: Vec<String>,
    /// Extra fields, by key.
    pub extra: BTreeMap<String, Vec<String>>,
}

/// An admission request.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The state of the cluster.
    pub state: &'a State,
    /// The kind of the object, in its storage version.
    pub kind: &'a Kind,
    /// The operation.
    pub operation: Operation,
    /// The object's name; empty if it is in the object.
    pub name: &'a str,
    /// The object's namespace; empty for cluster-scoped kinds.
    pub namespace: &'a str,
    /// The subresource; empty for the object itself.
    pub subresource: &'a str,
    /// The old object; `None` for a new one.
    pub old: Option<&'a Value>,
    /// The user.
    pub user: &'a User,
    /// Whether it is a dry run.
    pub dry_run: bool,
    /// Options, as `CreateOptions`; null if there are none.
    pub options: &'a Value,
    /// The current time.
    pub now: Timestamp,
    /// The caller of admission.
    pub context: &'a dyn Context,
}

/// A request with all versions in which policies and webhooks may receive its object.
#[derive(Clone, Copy)]
pub struct VersionedRequest<'a> {
    /// The request.
    pub request: &'a Request<'a>,
    /// The kind that the client has used, then the other versions of the same resource.
    pub forms: &'a [Arc<Kind>],
}

/// The options of controllers.
static NO_OPTIONS: LazyLock<Value> = LazyLock::new(|| json!({"kind": "CreateOptions", "apiVersion": "meta.k8s.io/v1"}));

impl<'a> Request<'a> {
    /// A creation by a controller.
    pub fn creation(
        state: &'a State,
        kind: &'a Kind,
        namespace: &'a str,
        user: &'a User,
        now: Timestamp,
        context: &'a dyn Context,
    ) -> Self {
        Self {
            state,
            kind,
            operation: Operation::Create,
            name: "",
            namespace,
            subresource: "",
            old: None,
            user,
            dry_run: false,
            options: &NO_OPTIONS,
            now,
            context,
        }
    }

    /// Whether the object is of this kind.
    pub(crate) fn is(&self, group: &str, kind: &str) -> bool {
        self.kind.group == group && self.kind.kind == kind
    }

    /// Whether the request creates an object of this kind.
    pub(crate) fn creates(&self, group: &str, kind: &str) -> bool {
        self.operation == Operation::Create && self.subresource.is_empty() && self.is(group, kind)
    }

    /// A refusal with code 403.
    pub(crate) fn forbidden(&self, object: &Value, why: impl std::fmt::Display) -> Status {
        Status::forbidden(&self.kind.group, &self.kind.plural, self.name_of(object), why)
    }

    /// The name of the object.
    pub(crate) fn name_of<'b>(&'b self, object: &'b Value) -> &'b str {
        if self.name.is_empty() { text(&object["metadata"]["name"]) } else { self.name }
    }

    /// The Namespace of the object, if there is one.
    pub(crate) fn namespace_object(&self) -> Option<&Stored> {
        self.state.get(&Key::new("namespaces", "", self.namespace)).map(|stored| &**stored)
    }
}
