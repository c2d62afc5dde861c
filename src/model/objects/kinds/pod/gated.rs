//! Changes of the node affinity of a pod with scheduling gates, by which a queue or a placement operator narrows down
//! its nodes.
//!
//! Follows `validateNodeAffinityMutation` in `pkg/apis/core/validation/validation.go`.

use serde_json::Value;

use super::affinity;
use crate::validation::Faults;
use crate::values::list;

const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// Whether two values of `spec.affinity` differ in nothing but the node affinity.
pub(super) fn changes_only_node_affinity(old: &Value, new: &Value) -> bool {
    old["nodeAffinity"] != new["nodeAffinity"]
        && old["podAffinity"] == new["podAffinity"]
        && old["podAntiAffinity"] == new["podAntiAffinity"]
}

/// Validates a new `spec.affinity`. Preferences may change freely; required terms may only get further requirements.
pub(super) fn validate_affinity(faults: &mut Faults, old: &Value, new: &Value) {
    faults.brought_in(old, new, |faults, value| affinity::affinity(faults, "spec.affinity", value));
    let old_terms = list(&old["nodeAffinity"][REQUIRED]["nodeSelectorTerms"]);
    if old_terms.is_empty() {
        return;
    }
    let path = format!("spec.affinity.nodeAffinity.{REQUIRED}.nodeSelectorTerms");
    let new_terms = &new["nodeAffinity"][REQUIRED]["nodeSelectorTerms"];
    if old_terms.len() != list(new_terms).len() {
        faults.invalid(&path, new_terms, "no additions/deletions to non-empty NodeSelectorTerms list are allowed");
        return;
    }
    for (index, (old, new)) in old_terms.iter().zip(list(new_terms)).enumerate() {
        if !narrows(old, new) {
            faults.invalid(
                &format_args!("{path}[{index}]"),
                new,
                "only additions are allowed (no mutations or deletions)",
            );
        }
    }
}

fn narrows(old_term: &Value, new_term: &Value) -> bool {
    const LISTS: [&str; 2] = ["matchExpressions", "matchFields"];
    // An empty term matches no node, so a requirement would widen it.
    if LISTS.iter().all(|key| list(&old_term[key]).is_empty()) {
        return old_term == new_term;
    }
    LISTS.iter().all(|key| list(&new_term[key]).starts_with(list(&old_term[key])))
}
