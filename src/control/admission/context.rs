//! The caller of admission, which answers access checks of policies and collects audit annotations.

use std::fmt;

use cel::{AccessCheck, Authorizer, Decision};
use objects::Key;
use rbac::{Attributes, Index, RbacKind, RoleRef, Subject, Target};
use state::{State, Stored};

use crate::request::User;
use crate::values::value_of;

/// The API server or the controller that makes an admission request.
pub trait Context: Authorizer {
    /// Adds an audit annotation, unless there is one with the key.
    fn annotate(&self, key: &str, value: String);
}

/// An access check as RBAC attributes.
pub fn rbac_attributes(check: &AccessCheck) -> Attributes<'_> {
    let target = match &check.path {
        Some(path) => Target::Path(path),
        None => Target::Resource {
            group: &check.group,
            resource: &check.resource,
            subresource: &check.subresource,
            namespace: &check.namespace,
            name: &check.name,
        },
    };
    Attributes { verb: &check.verb, target }
}

/// The context of controllers: decides by the RBAC roles of a state, and drops audit annotations.
pub struct RbacContext<'a> {
    state: &'a State,
    user: &'a User,
}

impl<'a> RbacContext<'a> {
    /// For writes of `user`.
    pub fn new(state: &'a State, user: &'a User) -> Self {
        Self { state, user }
    }

    /// An index of only the bindings of a user, cluster-wide and in a namespace, and of their roles.
    fn index(&self, user: &rbac::User<'_>, namespace: &str) -> Index {
        let mut index = Index::default();
        let cluster_wide = self.state.list(&RbacKind::ClusterRoleBinding.resource());
        for stored in cluster_wide.chain(self.state.list_in(&RbacKind::RoleBinding.resource(), namespace)) {
            let binding = stored.summary(Binding::of);
            if !binding.subjects.iter().any(|subject| subject.is(user)) {
                continue;
            }
            for object in binding.role.iter().filter_map(|role| self.state.get(role)).chain([stored]) {
                if let Some(value) = value_of(object) {
                    // An unreadable role or binding allows nothing.
                    let _ = index.insert(&object.key, &value);
                }
            }
        }
        index
    }
}

/// The subjects and the role of a binding, decoded once per revision.
struct Binding {
    subjects: Vec<Subject>,
    role: Option<Key>,
}

impl Binding {
    fn of(stored: &Stored) -> Self {
        let (value, namespace) = (value_of(stored).unwrap_or_default(), &*stored.key.namespace);
        let subjects = value["subjects"].as_array().into_iter().flatten();
        let reference = RoleRef::parse(&value["roleRef"]);
        let key = |kind: RbacKind| {
            Key::new(kind.resource(), if kind.is_namespaced() { namespace } else { "" }, &reference.name)
        };
        Self {
            subjects: subjects.filter_map(|subject| Subject::parse("", subject, namespace).ok()).collect(),
            role: RbacKind::by_name(&reference.kind).filter(|kind| !kind.is_binding()).map(key),
        }
    }
}

impl fmt::Debug for RbacContext<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "by roles, for {}", self.user.name)
    }
}

impl Authorizer for RbacContext<'_> {
    fn decide(&self, check: &AccessCheck) -> Decision {
        let account = check.account();
        let (name, groups) = match &account {
            Some((name, groups)) => (name, groups),
            None => (&self.user.name, &self.user.groups),
        };
        let (user, wanted) = (rbac::User { name, groups }, rbac_attributes(check));
        let decision = self.index(&user, wanted.namespace()).authorize(&user, &wanted);
        Decision { allowed: decision.is_allowed(), reason: decision.reason(), error: None }
    }
}

impl Context for RbacContext<'_> {
    fn annotate(&self, _: &str, _: String) {}
}
