//! Validation of standard conditions.
//!
//! Follows `ValidateConditions` in `apimachinery/pkg/apis/meta/v1/validation`.

use serde_json::Value;

use crate::validation::{Faults, list, names};

pub(super) const STATUSES: [&str; 3] = ["False", "True", "Unknown"];

pub(super) fn validate(faults: &mut Faults, path: &str, conditions: &Value) {
    faults.unique(path, conditions, |condition| &condition["type"]);
    for (path, condition) in list(path, conditions) {
        faults.needs_name(&format_args!("{path}.type"), &condition["type"], names::label_key);
        faults.supported(&format_args!("{path}.status"), &condition["status"], &STATUSES);
        faults.not_negative(&format_args!("{path}.observedGeneration"), &condition["observedGeneration"]);
        faults.needs(&format_args!("{path}.lastTransitionTime"), &condition["lastTransitionTime"]);
        faults.needs_name(&format_args!("{path}.reason"), &condition["reason"], reason);
    }
}

fn reason(text: &str) -> Vec<String> {
    let is_valid = text.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "_,:".contains(letter))
        && !text.ends_with([',', ':']);
    if is_valid { Vec::new() } else { vec!["must be one word, such as 'MyReason'".into()] }
}
