//! Policies with their bindings, and which of them apply to a request.

use std::collections::BTreeMap;
use std::sync::Arc;

use objects::Key;
use serde_json::Value;
use views::View;

use super::compiler::CommonSpec;
use super::matching;
use crate::request::Request;
use crate::values::{cached, text};

/// The API group of policies and their bindings.
pub(super) const GROUP: &str = "admissionregistration.k8s.io";

/// A compiled policy of either kind.
pub(super) trait Policy: View + Send + Sync + 'static {
    /// Resources of the policies, and of their bindings.
    const RESOURCES: (&'static str, &'static str);

    /// The fields that both kinds have.
    fn common(&self) -> &CommonSpec;
}

/// A policy that applies to a request, with its matching bindings.
pub(super) struct BoundPolicy<P> {
    pub name: String,
    pub policy: Arc<P>,
    pub bindings: Vec<Arc<Value>>,
}

/// All policies that apply to a request, in the order of their names.
pub(super) fn bound_policies<P: Policy>(
    request: &Request<'_>,
    object: &Value,
    namespace: &Value,
) -> Vec<BoundPolicy<P>> {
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
    let bound = of.into_iter().filter_map(|(name, mut bindings)| {
        let policy = cached::<P>(request.state.get(&Key::new(policies, "", &name))?)?;
        if !matching::matches(&policy.common().constraints, request, object, namespace) {
            return None;
        }
        bindings.retain(|binding| matching::matches(&binding["spec"]["matchResources"], request, object, namespace));
        (!bindings.is_empty()).then_some(BoundPolicy { name, policy, bindings })
    });
    bound.collect()
}

/// Whether there are any bindings of such policies. Most clusters have none, which saves the other steps.
pub(super) fn has_bindings<P: Policy>(request: &Request<'_>) -> bool {
    request.state.count(&P::RESOURCES.1.into()) > 0
}

/// The name of a binding.
pub(super) fn binding_name(binding: &Value) -> &str {
    text(&binding["metadata"]["name"])
}
