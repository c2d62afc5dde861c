//! Match constraints: whether a policy or a binding applies to a request.
//!
//! As upstream's `k8s.io/apiserver/pkg/admission/plugin/policy/matching` and `.../webhook/predicates/rules`.

use objects::Kind;
use objects::selector::Labels;
use serde_json::Value;

use crate::request::{Request, VersionedRequest};
use crate::values::{list, text};

/// The version, as index of [`VersionedRequest::forms`], in which `matchConstraints` or `matchResources` match a
/// request; absent ones match every request.
pub fn matching_form(
    resources: &Value,
    versioned: &VersionedRequest<'_>,
    object: &Value,
    namespace: &Value,
) -> Option<usize> {
    if resources.is_null() {
        return Some(0);
    }
    let (request, exact) = (versioned.request, resources["matchPolicy"] == "Exact");
    let name = request.name_of(if object.is_null() { request.old.unwrap_or(object) } else { object });
    let names = |rule: &&Value| {
        list(&rule["resourceNames"]).next().is_none() || list(&rule["resourceNames"]).any(|one| one == name)
    };
    let form_of = |field: &str| form_of_rules(|| list(&resources[field]).filter(names), exact, versioned);
    let form = if list(&resources["resourceRules"]).next().is_none() { 0 } else { form_of("resourceRules")? };
    let is_selected = form_of("excludeResourceRules").is_none()
        && in_namespace(&resources["namespaceSelector"], request, object, namespace)
        && [object, request.old.unwrap_or(&Value::Null)]
            .iter()
            .any(|one| one.is_object() && selects(&resources["objectSelector"], &one["metadata"]["labels"]));
    is_selected.then_some(form)
}

/// The version that rules match: that of the request, or else, unless `exact`, the one of the earliest rule.
pub fn form_of_rules<'a, I: Iterator<Item = &'a Value>>(
    rules: impl Fn() -> I,
    exact: bool,
    versioned: &VersionedRequest<'_>,
) -> Option<usize> {
    let (request, requested) = (versioned.request, versioned.forms.first()?);
    if rules().any(|rule| rule_matches(rule, requested, request)) {
        return Some(0);
    }
    if exact {
        return None;
    }
    rules().find_map(|rule| versioned.forms.iter().position(|kind| rule_matches(rule, kind, request)))
}

/// Whether a selector matches labels. An invalid one, which validation refuses, matches nothing.
pub fn selects(selector: &Value, labels: &Value) -> bool {
    if selector.is_null() {
        return true;
    }
    Labels::from_value(selector).is_ok_and(|selector| selector.matches_value(labels))
}

/// Whether a namespace selector matches the request; cluster-scoped objects always match.
pub fn in_namespace(selector: &Value, request: &Request<'_>, object: &Value, namespace: &Value) -> bool {
    if request.is("", "Namespace") {
        // The labels after the write; of a deleted namespace, the former ones.
        let itself = if object.is_null() { request.old.unwrap_or(object) } else { object };
        return selects(selector, &itself["metadata"]["labels"]);
    }
    request.namespace.is_empty() || selects(selector, &namespace["metadata"]["labels"])
}

fn rule_matches(rule: &Value, kind: &Kind, request: &Request<'_>) -> bool {
    let any = |field: &str, given: &str| list(&rule[field]).any(|one| text(one) == "*" || text(one) == given);
    let scope = match text(&rule["scope"]) {
        "Cluster" => !kind.namespaced,
        "Namespaced" => kind.namespaced,
        _ => true,
    };
    scope
        && any("operations", request.operation.as_str())
        && any("apiGroups", &kind.group)
        && any("apiVersions", &kind.version)
        && list(&rule["resources"]).any(|one| resource(text(one), &kind.plural, request.subresource))
}

/// `pods`, `pods/status`, `pods/*`, `*/status`, `*` (no subresources), `*/*`.
pub fn resource(wanted: &str, plural: &str, subresource: &str) -> bool {
    let (head, tail) = match wanted.split_once('/') {
        Some((head, tail)) => (head, Some(tail)),
        None => (wanted, None),
    };
    let below = match tail {
        Some("*") => true,
        Some(tail) => tail == subresource,
        None => subresource.is_empty(),
    };
    (head == "*" || head == plural) && below
}
