//! Tolerated errors of webhook configurations, admission policies with their bindings, and APIServices.

use std::collections::HashSet;

use serde_json::Value;

use crate::kinds::{conditions, label_selector};
use crate::validation::{Faults, is_empty, list, names, text};
use crate::values;

pub(crate) fn webhooks(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    for (path, hook) in list("webhooks", &new["webhooks"]) {
        rules(faults, &format!("{path}.rules"), &hook["rules"]);
        let path = format!("{path}.admissionReviewVersions");
        faults.unique(&path, &hook["admissionReviewVersions"], |version| version);
        for (path, version) in list(&path, &hook["admissionReviewVersions"]) {
            faults.needs_name(&path, version, names::dns_1035_label);
        }
    }
}

/// Finds resources that a wildcard of the same rule covers.
fn rules(faults: &mut Faults, path: &str, rules: &Value) {
    for (path, rule) in list(path, rules) {
        let path = format!("{path}.resources");
        let resources = values::list(&rule["resources"]);
        if resources.len() > 1 && resources.iter().any(|resource| resource == "*/*") {
            faults.forbidden(&path, "if '*/*' is present, must not specify other resources");
        }
        let mut earlier = HashSet::new();
        for (path, entry) in list(&path, &rule["resources"]) {
            let Some((resource, subresource)) = values::text(entry).split_once('/') else { continue };
            if earlier.contains(&(resource, "*")) || earlier.contains(&("*", subresource)) {
                faults.invalid(&path, entry, "is covered by an earlier wildcard");
            }
            earlier.insert((resource, subresource));
        }
    }
}

fn match_resources(faults: &mut Faults, path: &str, matched: &Value) {
    for key in ["resourceRules", "excludeResourceRules"] {
        rules(faults, &format!("{path}.{key}"), &matched[key]);
    }
}

pub(crate) fn policy(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    let spec = &new["spec"];
    match_resources(faults, "spec.matchConstraints", &spec["matchConstraints"]);
    faults.may_be_named("spec.paramKind.apiVersion", &spec["paramKind"]["apiVersion"], api_version);
    faults.may_be_named("spec.paramKind.kind", &spec["paramKind"]["kind"], |kind| {
        names::dns_1035_label(&kind.to_lowercase())
    });
    for (path, validation) in list("spec.validations", &spec["validations"]) {
        let reasons = ["Forbidden", "Invalid", "RequestEntityTooLarge"];
        faults.one_of(&format_args!("{path}.reason"), &validation["reason"], &reasons);
    }
    let status = &new["status"];
    conditions::validate(faults, "status.conditions", &status["conditions"]);
    for (path, warning) in list("status.typeChecking.expressionWarnings", &status["typeChecking"]["expressionWarnings"])
    {
        faults.needs(&format_args!("{path}.warning"), &warning["warning"]);
        let field = text(warning, "fieldRef").trim();
        if !field.starts_with(|letter: char| letter.is_alphanumeric() || "._$@[".contains(letter)) {
            faults.invalid(&format_args!("{path}.fieldRef"), &warning["fieldRef"], "must be a JSON path");
        }
    }
}

fn api_version(text: &str) -> Vec<String> {
    let (group, version) = text.split_once('/').unwrap_or(("", text));
    let mut faults = names::dns_1035_label(version);
    if !group.is_empty() {
        faults.extend(names::dns_subdomain(group));
    }
    faults
}

pub(crate) fn binding(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    let spec = &new["spec"];
    match_resources(faults, "spec.matchResources", &spec["matchResources"]);
    faults.may_be_named("spec.paramRef.name", &spec["paramRef"]["name"], names::path_segment);
    label_selector::validate(faults, "spec.paramRef.selector", &spec["paramRef"]["selector"]);
}

pub(crate) fn api_service(faults: &mut Faults, _: Option<&Value>, new: &Value) {
    let spec = &new["spec"];
    for key in ["caBundle", "insecureSkipTLSVerify"] {
        if spec["service"].is_null() && !is_empty(&spec[key]) {
            faults.forbidden(&format_args!("spec.{key}"), "may not be set without `service`");
        }
    }
    for (path, condition) in list("status.conditions", &new["status"]["conditions"]) {
        faults.supported(&format_args!("{path}.status"), &condition["status"], &conditions::STATUSES);
    }
}
