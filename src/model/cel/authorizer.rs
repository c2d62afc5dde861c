//! The variable `authorizer`: access checks that an expression builds step by step, and their decisions.

use std::fmt;
use std::sync::Arc;

/// Decides access checks. Evaluation is synchronous, so an implementation must not wait.
pub trait Authorizer: fmt::Debug + Send + Sync {
    /// Decides whether the caller, or the service account of the check, is authorized.
    fn decide(&self, check: &AccessCheck) -> Decision;
}

/// An access check, as upstream's `authorizer.Attributes`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessCheck {
    /// Namespace and name of a service account that is checked instead of the caller.
    pub service_account: Option<(String, String)>,
    /// A non-resource path; then only the path and the verb count.
    pub path: Option<String>,
    /// The API group.
    pub group: String,
    /// The resource, in the plural.
    pub resource: String,
    /// The subresource, or nothing.
    pub subresource: String,
    /// The namespace, or nothing.
    pub namespace: String,
    /// The name, or nothing.
    pub name: String,
    /// A field selector, as written.
    pub field_selector: String,
    /// A label selector, as written.
    pub label_selector: String,
    /// The verb.
    pub verb: String,
}

impl AccessCheck {
    /// User name and groups of the service account that is checked instead of the caller.
    pub fn account(&self) -> Option<(String, Vec<String>)> {
        let (namespace, name) = self.service_account.as_ref()?;
        let groups = vec!["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")];
        Some((format!("system:serviceaccount:{namespace}:{name}"), groups))
    }
}

/// The decision about an access check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Decision {
    /// Whether it is allowed.
    pub allowed: bool,
    /// Why.
    pub reason: String,
    /// The error that kept the authorizer from deciding.
    pub error: Option<String>,
}

/// An access check that is being built, or its decision.
#[derive(Debug, Clone)]
pub struct Authorization<'a> {
    pub(crate) authorizer: &'a dyn Authorizer,
    pub(crate) stage: Stage,
    pub(crate) check: Arc<AccessCheck>,
    pub(crate) decision: Option<Arc<Decision>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stage {
    Authorizer,
    Path,
    Group,
    Resource,
    Decided,
}

impl<'a> Authorization<'a> {
    /// The value of the variable `authorizer`, declared as [`AUTHORIZER`](crate::AUTHORIZER).
    pub fn authorizer(authorizer: &'a dyn Authorizer) -> Self {
        Self { authorizer, stage: Stage::Authorizer, check: Arc::default(), decision: None }
    }

    /// The value of the variable `authorizer.requestResource`, declared as [`RESOURCE_CHECK`](crate::RESOURCE_CHECK):
    /// group, resource, subresource, namespace and name of the request.
    pub fn request_resource(authorizer: &'a dyn Authorizer, request: AccessCheck) -> Self {
        Self { authorizer, stage: Stage::Resource, check: Arc::new(request), decision: None }
    }

    pub(crate) fn type_name(&self) -> &'static str {
        match self.stage {
            Stage::Authorizer => "kubernetes.authorization.Authorizer",
            Stage::Path => "kubernetes.authorization.PathCheck",
            Stage::Group => "kubernetes.authorization.GroupCheck",
            Stage::Resource => "kubernetes.authorization.ResourceCheck",
            Stage::Decided => "kubernetes.authorization.Decision",
        }
    }

    /// The next stage, after `fill` has completed the check.
    pub(crate) fn next(&self, stage: Stage, fill: impl FnOnce(&mut AccessCheck)) -> Self {
        let mut check = (*self.check).clone();
        fill(&mut check);
        Self { authorizer: self.authorizer, stage, check: Arc::new(check), decision: None }
    }
}
