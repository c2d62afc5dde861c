//! Validation of label selectors, and their text in printed columns.

use serde_json::Value;

use crate::validation::{Faults, list, names};
use crate::{CompactSort, values};

/// Validates the operator of an expression, and how many values it has.
pub(super) fn validate_operator(faults: &mut Faults, path: &str, expression: &Value) {
    let count = values::list(&expression["values"]).len();
    match values::text(&expression["operator"]) {
        "In" | "NotIn" if count == 0 => {
            faults.required(&format!("{path}.values"), "must be specified when `operator` is 'In' or 'NotIn'");
        }
        "Exists" | "DoesNotExist" if count > 0 => {
            faults.forbidden(
                &format!("{path}.values"),
                "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
            );
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        _ => faults.invalid(&format!("{path}.operator"), &expression["operator"], "not a valid selector operator"),
    }
}

/// Validates a `LabelSelector`.
pub(super) fn validate(faults: &mut Faults, path: &str, selector: &Value) {
    faults.labels(&format!("{path}.matchLabels"), &selector["matchLabels"]);
    for (path, expression) in list(&format!("{path}.matchExpressions"), &selector["matchExpressions"]) {
        validate_operator(faults, &path, expression);
        let key = values::text(&expression["key"]);
        faults.named(&format!("{path}.key"), key, names::label_key(key));
        for (path, value) in list(&format!("{path}.values"), &expression["values"]) {
            let value = value.as_str().unwrap_or("");
            faults.named(&path, value, names::label_value(value));
        }
    }
}

/// `spec.selector` of an object as one line, or `<none>`.
pub(super) fn text_or_none(object: &Value) -> String {
    Some(self::text(&object["spec"]["selector"])).filter(|text| !text.is_empty()).unwrap_or_else(|| "<none>".into())
}

/// A label selector as one line, sorted by key: `app=web,tier in (a,b),!old`.
pub(super) fn text(selector: &Value) -> String {
    let mut terms: Vec<(&str, String)> = Vec::new();
    for (key, value) in selector["matchLabels"].as_object().into_iter().flatten() {
        terms.push((key, format!("{key}={}", values::text(value))));
    }
    for expression in values::list(&selector["matchExpressions"]) {
        let key = values::text(&expression["key"]);
        let mut all: Vec<&str> = values::list(&expression["values"]).iter().map(values::text).collect();
        all.sort_unstable();
        let all = all.join(",");
        terms.push((
            key,
            match values::text(&expression["operator"]) {
                "In" => format!("{key} in ({all})"),
                "NotIn" => format!("{key} notin ({all})"),
                "DoesNotExist" => format!("!{key}"),
                _ => key.to_owned(),
            },
        ));
    }
    terms.compact_sort_by(|a, b| a.0.cmp(b.0));
    terms.into_iter().map(|(_, term)| term).collect::<Vec<_>>().join(",")
}
