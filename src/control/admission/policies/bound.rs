//! Policies with their bindings, and which of them apply to a request.

use std::collections::BTreeMap;
use std::sync::Arc;

use objects::Key;
use serde_json::Value;
use views::View;

use super::compiler::CommonSpec;
use super::matching::matching_form;
use super::params;
use crate::request::{Request, VersionedRequest};
use crate::values::{cached, text, value_of};

/// The API group of policies and their bindings.
pub(super) const GROUP: &str = "admissionregistration.k8s.io";

/// A compiled policy of either kind.
pub trait Policy: View + Send + Sync + 'static {
    /// Resources of the policies, and of their bindings.
    const RESOURCES: (&'static str, &'static str);

    /// The fields that both kinds have.
    fn common(&self) -> &CommonSpec;
}

/// A policy that applies to a request, with its matching bindings.
pub struct BoundPolicy<P> {
    /// The version in which it sees the objects, as index of [`VersionedRequest::forms`].
    pub form: usize,
    pub(super) name: String,
    pub(super) policy: Arc<P>,
    /// The Namespace of the object; null for objects without one.
    pub(super) namespace: Arc<Value>,
    pub(super) bindings: Vec<(Arc<Value>, Params)>,
}

/// The parameter objects of a binding, or why it cannot be evaluated.
type Params = Result<Vec<Value>, String>;

impl<P: Policy> BoundPolicy<P> {
    /// API version and kind in which the policy expects its parameters; empty if it has none.
    pub fn param_kind(&self) -> (&str, &str) {
        let kind = &self.policy.common().param_kind;
        (text(&kind["apiVersion"]), text(&kind["kind"]))
    }

    /// The parameter objects of all bindings, as they are stored, for the caller to convert.
    pub fn params_mut(&mut self) -> Vec<&mut Value> {
        let all = self.bindings.iter_mut().filter_map(|(_, params)| params.as_mut().ok());
        all.flatten().filter(|params| !params.is_null()).collect()
    }

    /// Records a failed conversion. No expression is evaluated then, and the `failurePolicy` decides.
    pub fn conversion_failed(&mut self, why: &str) {
        for (_, params) in &mut self.bindings {
            if params.as_ref().is_ok_and(|all| !all.is_empty()) {
                *params = Err(format!("failed to convert object version: {why}"));
            }
        }
    }
}

/// All policies that apply to a request, in the order of their names. `object` is null for a deletion.
pub fn bound_policies<P: Policy>(versioned: &VersionedRequest<'_>, object: &Value) -> Vec<BoundPolicy<P>> {
    let request = versioned.request;
    // Otherwise a policy could prevent its own correction.
    let plurals = ["validatingadmissionpolic", "mutatingadmissionpolic"];
    if request.kind.group == GROUP && plurals.iter().any(|plural| request.kind.plural.starts_with(plural)) {
        return Vec::new();
    }
    let (policies, bindings) = P::RESOURCES;
    let mut of: BTreeMap<String, Vec<Arc<Value>>> = BTreeMap::new();
    for binding in request.state.list(&bindings.into()).filter_map(|stored| cached::<Value>(stored)) {
        of.entry(text(&binding["spec"]["policyName"]).to_owned()).or_default().push(binding);
    }
    let namespace = request.namespace_object().filter(|_| !request.is("", "Namespace"));
    let namespace = Arc::new(namespace.and_then(value_of).unwrap_or_default());
    let bound = of.into_iter().filter_map(|(name, mut bindings)| {
        let policy = cached::<P>(request.state.get(&Key::new(policies, "", &name))?)?;
        let form = matching_form(&policy.common().constraints, versioned, object, &namespace)?;
        bindings.retain(|one| matching_form(&one["spec"]["matchResources"], versioned, object, &namespace).is_some());
        let with_params = |binding: Arc<Value>| {
            let params = params::of(request, &policy.common().param_kind, &binding["spec"]["paramRef"]);
            (binding, params)
        };
        let bindings: Vec<_> = bindings.into_iter().map(with_params).collect();
        (!bindings.is_empty()).then(|| BoundPolicy { form, name, policy, namespace: Arc::clone(&namespace), bindings })
    });
    bound.collect()
}

/// Whether there are any bindings of such policies. Most clusters have none, which saves the other steps.
pub fn has_bindings<P: Policy>(request: &Request<'_>) -> bool {
    request.state.count(&P::RESOURCES.1.into()) > 0
}

/// The name of a binding.
pub(super) fn binding_name(binding: &Value) -> &str {
    text(&binding["metadata"]["name"])
}
