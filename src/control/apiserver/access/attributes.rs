//! What a request wants to do, as authorization and the audit log see it, and the decision about it.

use rbac::Target;

/// The attributes of a request by which it is authorized.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attributes<'a> {
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete`, `deletecollection`, `impersonate`; for a path
    /// that is no resource the HTTP method in lower case.
    pub verb: &'a str,
    /// The object, collection or path.
    pub target: Target<'a>,
    /// The node in the field selector `spec.nodeName`, if there is one.
    pub selected_node: Option<&'a str>,
}

impl<'a> Attributes<'a> {
    /// A request for an object or a collection.
    pub fn new(verb: &'a str, target: Target<'a>) -> Self {
        Self { verb, target, selected_node: None }
    }

    /// A request for a path that is no resource.
    pub fn path(verb: &'a str, path: &'a str) -> Self {
        Self::new(verb, Target::Path(path))
    }

    /// The attributes that roles know.
    pub fn for_roles(&self) -> rbac::Attributes<'a> {
        rbac::Attributes { verb: self.verb, target: self.target }
    }
}

/// The decision of the authorizers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decision {
    /// Allowed, for this reason (empty where upstream gives none).
    Allow(String),
    /// Refused, for this reason (may be empty).
    Deny(String),
}

/// The verb of a request for objects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// GET of one object.
    Get,
    /// GET of a collection.
    List,
    /// GET of a collection's changes.
    Watch,
    /// POST.
    Create,
    /// PUT.
    Update,
    /// PATCH.
    Patch,
    /// DELETE of one object.
    Delete,
    /// DELETE of a collection.
    DeleteCollection,
    /// OPTIONS of what is proxied. Roles have no verb for it: it takes the permission for all verbs.
    Options,
}

impl Verb {
    /// The verb as roles spell it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Get => "get",
            Self::List => "list",
            Self::Watch => "watch",
            Self::Create => "create",
            Self::Update => "update",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
            Self::Options => "",
        }
    }
}
