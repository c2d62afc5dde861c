//! ResourceQuotas and LimitRanges.
//!
//! Follows `pkg/apis/core/v1/defaults.go`, `pkg/apis/core/validation/validation.go` and
//! `pkg/registry/core/{resourcequota,limitrange}/strategy.go`.

use std::collections::HashSet;

use serde_json::{Map, Value, json};

use super::declaration::Declaration;
use super::resource_names;
use crate::columns::{self, AGE, CREATED_AT, Column, NAME};
use crate::quantity::Quantity;
use crate::validation::{Faults, is_empty, list, names, text};
use crate::values::{self, ensure_struct, object, objects};

pub(super) static RESOURCE_QUOTA: Declaration = Declaration {
    short_names: &["quota"],
    status: true,
    validate: Some(quota),
    validate_update: Some(quota_changed),
    columns: &[
        NAME,
        Column::text("Request", "What is used and allowed of requests.").made(|object, _| json!(used(object, false))),
        Column::text("Limit", "What is used and allowed of limits.").made(|object, _| json!(used(object, true))),
        AGE,
    ],
    returns_deleted: true,
    ..Declaration::plain("", "v1", "ResourceQuota", "resourcequotas")
};

pub(super) static LIMIT_RANGE: Declaration = Declaration {
    short_names: &["limits"],
    set_defaults: Some(set_defaults),
    validate: Some(limit_range),
    columns: &[NAME, CREATED_AT],
    creates_on_update: true,
    ..Declaration::plain("", "v1", "LimitRange", "limitranges")
};

const SCOPES: [&str; 7] = [
    "BestEffort",
    "CrossNamespacePodAffinity",
    "NotBestEffort",
    "NotTerminating",
    "PriorityClass",
    "Terminating",
    "VolumeAttributesClass",
];

const OPPOSITE_SCOPES: [(&str, &str); 2] = [("BestEffort", "NotBestEffort"), ("Terminating", "NotTerminating")];

fn quota(faults: &mut Faults, value: &Value) {
    let spec = &value["spec"];
    counted(faults, "spec.hard", &spec["hard"]);
    let mut scopes = HashSet::new();
    for (path, scope) in list("spec.scopes", &spec["scopes"]) {
        faults.one_of(&path, scope, &SCOPES);
        if scopes.insert(values::text(scope)) {
            suits(faults, "spec.scopes", &spec["scopes"], values::text(scope), &spec["hard"]);
        }
    }
    for (one, other) in OPPOSITE_SCOPES {
        if scopes.contains(&one) && scopes.contains(&other) {
            faults.invalid("spec.scopes", &spec["scopes"], "conflicting scopes");
        }
    }
    let (path, mut selected) = ("spec.scopeSelector.matchExpressions", HashSet::new());
    for (path, term) in list(path, &spec["scopeSelector"]["matchExpressions"]) {
        faults.supported(&format!("{path}.scopeName"), &term["scopeName"], &SCOPES);
        if selected.insert(text(term, "scopeName")) {
            suits(faults, &path, &spec["scopeSelector"], text(term, "scopeName"), &spec["hard"]);
        }
        let is_chosen = matches!(text(term, "scopeName"), "PriorityClass" | "VolumeAttributesClass" | "");
        if !is_chosen && text(term, "operator") != "Exists" {
            let detail = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, \
                          ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort \
                          or ResourceQuotaScopeCrossNamespacePodAffinity";
            faults.invalid(&format!("{path}.operator"), &term["operator"], detail);
        }
        let many = !is_empty(&term["values"]);
        match text(term, "operator") {
            "In" | "NotIn" if !many => {
                let detail = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
                faults.required(&format!("{path}.values"), detail);
            }
            "Exists" | "DoesNotExist" if many => {
                let detail = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
                faults.invalid(&format!("{path}.values"), &term["values"], detail);
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            _ => faults.invalid(&format!("{path}.operator"), &term["operator"], "not a valid selector operator"),
        }
    }
    for (one, other) in OPPOSITE_SCOPES {
        if selected.contains(&one) && selected.contains(&other) {
            faults.tolerate(|faults| faults.invalid(path, &spec["scopeSelector"], "conflicting scopes"));
        }
    }
    for key in ["hard", "used"] {
        counted(faults, &format!("status.{key}"), &value["status"][key]);
    }
}

fn quota_changed(faults: &mut Faults, old: &Value, new: &Value) {
    quota(faults, new);
    let before: HashSet<&Value> = values::list(&old["spec"]["scopes"]).iter().collect();
    let after: HashSet<&Value> = values::list(&new["spec"]["scopes"]).iter().collect();
    if before != after {
        faults.invalid("spec.scopes", &new["spec"]["scopes"], "field is immutable");
    }
}

fn counted(faults: &mut Faults, path: &str, amounts: &Value) {
    for (name, amount) in amounts.as_object().into_iter().flatten() {
        let path = format!("{path}[{name}]");
        resource_names::in_quota(faults, &path, name);
        resource_names::amount(faults, &path, name, amount);
    }
}

/// Validates that the resources of a quota suit its scope: most scopes select pods, one selects claims.
fn suits(faults: &mut Faults, path: &str, scopes: &Value, scope: &str, hard: &Value) {
    const AMOUNTS: [&str; 6] = ["cpu", "limits.cpu", "limits.memory", "memory", "requests.cpu", "requests.memory"];
    if !SCOPES.contains(&scope) {
        return;
    }
    let is_suited = |name: &str| match scope {
        "BestEffort" => name == "pods",
        "Terminating" | "NotTerminating" | "NotBestEffort" | "PriorityClass" | "CrossNamespacePodAffinity" => {
            name == "pods" || AMOUNTS.contains(&name)
        }
        "VolumeAttributesClass" => matches!(name, "persistentvolumeclaims" | "requests.storage"),
        _ => true,
    };
    for name in hard.as_object().into_iter().flat_map(Map::keys) {
        if resource_names::is_in_quotas(name) && !is_suited(name) {
            faults.invalid(path, scopes, "unsupported scope applied to resource");
        }
    }
}

/// Sets the defaults of a container's limits from its bounds.
fn set_defaults(map: &mut Map<String, Value>) {
    let Some(spec) = object(map.get_mut("spec")) else { return };
    for item in objects(spec.get_mut("limits")).filter(|item| item.get("type").is_some_and(|kind| kind == "Container"))
    {
        for (from, to) in [("max", "default"), ("default", "defaultRequest"), ("min", "defaultRequest")] {
            let given = item.get(from).and_then(Value::as_object).cloned().unwrap_or_default();
            if !given.is_empty()
                && let Some(target) = ensure_struct(item, to)
            {
                for (name, amount) in given {
                    target.entry(name).or_insert(amount);
                }
            }
        }
    }
}

fn limit_range(faults: &mut Faults, value: &Value) {
    let mut seen = HashSet::new();
    for (path, item) in list("spec.limits", &value["spec"]["limits"]) {
        let (at, kind) = (format!("{path}.type"), text(item, "type"));
        let wrong = names::label_key(kind);
        if !wrong.is_empty() {
            faults.named(&at, kind, wrong);
        } else if !kind.contains('/') && !matches!(kind, "Container" | "PersistentVolumeClaim" | "Pod") {
            faults.invalid(&at, &item["type"], "must be a standard limit type or fully qualified");
        }
        if !seen.insert(kind) {
            faults.duplicate(&at, &item["type"]);
        }
        for key in ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"] {
            if kind == "Pod" && key.starts_with("default") {
                if !is_empty(&item[key]) {
                    faults.forbidden(&format!("{path}.{key}"), "may not be specified when `type` is 'Pod'");
                }
                continue;
            }
            for name in item[key].as_object().into_iter().flat_map(Map::keys) {
                resource_names::in_range(faults, &format!("{path}.{key}[{name}]"), kind, name);
            }
        }
        if kind == "PersistentVolumeClaim" && item["min"]["storage"].is_null() && item["max"]["storage"].is_null() {
            faults.required(
                &format!("{path}.limits"),
                "either minimum or maximum storage value is required, but neither was provided",
            );
        }
        bounds(faults, &path, item);
    }
}

/// Pairs of fields of which the first must not exceed the second, the field that an error names, and upstream's words
/// for both.
const ORDER: [(&str, &str, &str, &str, &str); 6] = [
    ("min", "max", "min", "min value", "max value"),
    ("min", "defaultRequest", "defaultRequest", "min value", "default request value"),
    ("defaultRequest", "max", "defaultRequest", "default request value", "max value"),
    ("defaultRequest", "default", "defaultRequest", "default request value", "default limit value"),
    ("min", "default", "default", "min value", "default value"),
    ("default", "max", "default", "default value", "max value"),
];

fn bounds(faults: &mut Faults, path: &str, item: &Value) {
    let mut resources: Vec<&String> = ["min", "max", "default", "defaultRequest", "maxLimitRequestRatio"]
        .iter()
        .flat_map(|key| item[*key].as_object().into_iter().flat_map(Map::keys))
        .collect();
    resources.sort();
    resources.dedup();
    for name in resources {
        let amount = |key: &str| item[key].get(name).and_then(|amount| Quantity::from_value(amount).ok());
        for (small, large, field, first, second) in ORDER {
            if let (Some(less), Some(more)) = (amount(small), amount(large))
                && less > more
            {
                let detail = format!("{first} {less} is greater than {second} {more}");
                faults.invalid(&format!("{path}.{field}[{name}]"), &item[field][name.as_str()], detail);
            }
        }
        if let Some(ratio) = amount("maxLimitRequestRatio") {
            let (path, shown) = (format!("{path}.maxLimitRequestRatio[{name}]"), json!(ratio.to_string()));
            if ratio.to_f64() < 1.0 {
                faults.invalid(&path, &shown, format!("ratio {ratio} is less than 1"));
            }
            if let (Some(least), Some(most)) = (amount("min"), amount("max")) {
                // In thousandths, because 0.3 / 0.1 is less than 3 in floating point.
                let thousandths = |amount: Quantity| (amount.rounded_to_milli().to_f64() * 1000.0).round();
                let widest = thousandths(most) / thousandths(least);
                if ratio.to_f64() > widest {
                    let detail = format!("ratio {ratio} is greater than max/min = {widest:.6}");
                    if least.sign() > 0 && ratio.to_f64() > most.to_f64() / least.to_f64() {
                        faults.invalid(&path, &shown, detail);
                    } else {
                        faults.tolerate(|faults| faults.invalid(&path, &shown, detail));
                    }
                }
            }
        }
        if let (Some(limit), Some(request)) = (amount("default"), amount("defaultRequest"))
            && !resource_names::is_overcommitted(name)
            && limit != request
        {
            let detail = format!("default value {limit} must equal to defaultRequest value {request} in {name}");
            faults.invalid(&format!("{path}.defaultRequest[{name}]"), &json!(request.to_string()), detail);
        }
    }
}

fn used(object: &Value, limits: bool) -> String {
    let status = &object["status"];
    let hard = status["hard"].as_object().into_iter().flatten();
    hard.filter(|(name, _)| name.starts_with("limits.") == limits)
        .map(|(name, most)| {
            let used = status["used"].get(name).map_or_else(|| "0".to_owned(), columns::plain);
            format!("{name}: {used}/{}", columns::plain(most))
        })
        .collect::<Vec<_>>()
        .join(", ")
}
