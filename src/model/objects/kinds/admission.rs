//! Webhook configurations, and admission policies with their bindings.
//!
//! Follows `pkg/apis/admissionregistration/v1/defaults.go`, `pkg/apis/admissionregistration/validation/validation.go`
//! and `pkg/registry/admissionregistration/*/strategy.go`. Expressions are not checked here: admission compiles them.

use std::collections::HashSet;

use serde_json::{Map, Value, json};

use super::declaration::DefaultValue::{self, Struct, Text};
use super::declaration::{Declaration, USER_METADATA};
use super::label_selector;
use super::tolerated;
use crate::columns::{AGE, Column, NAME};
use crate::validation::{Faults, is_empty, list, names, text};
use crate::values::{self, object, objects, set_default};

const GROUP: &str = "admissionregistration.k8s.io";

pub(super) static MUTATING_WEBHOOK_CONFIGURATION: Declaration = Declaration {
    set_defaults: Some(|map| webhooks(map, true)),
    validate: Some(|faults, value| configuration(faults, value, true)),
    requires_resource_version: true,
    ..hooks("MutatingWebhookConfiguration", "mutatingwebhookconfigurations")
};

pub(super) static VALIDATING_WEBHOOK_CONFIGURATION: Declaration = Declaration {
    set_defaults: Some(|map| webhooks(map, false)),
    validate: Some(|faults, value| configuration(faults, value, false)),
    requires_resource_version: true,
    ..hooks("ValidatingWebhookConfiguration", "validatingwebhookconfigurations")
};

const fn hooks(kind: &'static str, plural: &'static str) -> Declaration {
    Declaration {
        categories: &["api-extensions"],
        generation: true,
        tolerated: Some(tolerated::extensions::webhooks),
        columns: HOOKS,
        ..Declaration::cluster(GROUP, "v1", kind, plural)
    }
}

const HOOKS: &[Column] = &[NAME, Column::integer("Webhooks", "How many webhooks there are.").counting("webhooks"), AGE];

pub(super) static VALIDATING_ADMISSION_POLICY: Declaration = Declaration {
    categories: &["api-extensions"],
    status: true,
    reset_on_status_update: USER_METADATA,
    generation: true,
    defaults: POLICY,
    set_defaults: Some(constraints),
    validate: Some(|faults, value| policy(faults, value, "validations")),
    tolerated: Some(tolerated::extensions::policy),
    columns: &[
        NAME,
        Column::integer("Validations", "How many validations there are.").counting("spec.validations"),
        PARAM_KIND,
        AGE,
    ],
    requires_resource_version: true,
    ..Declaration::cluster(GROUP, "v1", "ValidatingAdmissionPolicy", "validatingadmissionpolicies")
};

pub(super) static MUTATING_ADMISSION_POLICY: Declaration = Declaration {
    categories: &["api-extensions"],
    generation: true,
    defaults: POLICY,
    set_defaults: Some(constraints),
    validate: Some(|faults, value| {
        policy(faults, value, "mutations");
        changeable(faults, "spec.matchConstraints", &value["spec"]["matchConstraints"]);
        let path = "spec.reinvocationPolicy";
        faults.supported(path, &value["spec"]["reinvocationPolicy"], &["IfNeeded", "Never"]);
    }),
    tolerated: Some(tolerated::extensions::policy),
    columns: &[
        NAME,
        Column::integer("Mutations", "How many mutations there are.").counting("spec.mutations"),
        PARAM_KIND,
        AGE,
    ],
    requires_resource_version: true,
    ..Declaration::cluster(GROUP, "v1", "MutatingAdmissionPolicy", "mutatingadmissionpolicies")
};

pub(super) static VALIDATING_ADMISSION_POLICY_BINDING: Declaration = Declaration {
    validate: Some(|faults, value| {
        binding(faults, value);
        actions(faults, &value["spec"]["validationActions"]);
    }),
    requires_resource_version: true,
    ..bindings("ValidatingAdmissionPolicyBinding", "validatingadmissionpolicybindings")
};

pub(super) static MUTATING_ADMISSION_POLICY_BINDING: Declaration = Declaration {
    validate: Some(|faults, value| {
        binding(faults, value);
        changeable(faults, "spec.matchResources", &value["spec"]["matchResources"]);
    }),
    requires_resource_version: true,
    ..bindings("MutatingAdmissionPolicyBinding", "mutatingadmissionpolicybindings")
};

const fn bindings(kind: &'static str, plural: &'static str) -> Declaration {
    Declaration {
        categories: &["api-extensions"],
        generation: true,
        defaults: MATCH_RESOURCES,
        set_defaults: Some(resources),
        tolerated: Some(tolerated::extensions::binding),
        columns: BINDING,
        ..Declaration::cluster(GROUP, "v1", kind, plural)
    }
}

const BINDING: &[Column] = &[
    NAME,
    Column::text("PolicyName", "The policy that is bound.").showing("spec.policyName"),
    Column::text("ParamRef", "Where its parameters are.").made(|object, _| json!(param_ref(object))),
    AGE,
];

const PARAM_KIND: Column =
    Column::text("ParamKind", "Kind of the policy's parameters.").made(|object, _| json!(param_kind(object)));

const POLICY: &[(&str, DefaultValue)] = &[
    ("spec.failurePolicy", Text("Fail")),
    ("spec.matchConstraints.matchPolicy", Text("Equivalent")),
    ("spec.matchConstraints.namespaceSelector", Struct),
    ("spec.matchConstraints.objectSelector", Struct),
];

const MATCH_RESOURCES: &[(&str, DefaultValue)] = &[
    ("spec.matchResources.matchPolicy", Text("Equivalent")),
    ("spec.matchResources.namespaceSelector", Struct),
    ("spec.matchResources.objectSelector", Struct),
];

fn webhooks(map: &mut Map<String, Value>, mutating: bool) {
    for hook in objects(map.get_mut("webhooks")) {
        set_default(hook, "failurePolicy", "Fail");
        set_default(hook, "matchPolicy", "Equivalent");
        set_default(hook, "namespaceSelector", json!({}));
        set_default(hook, "objectSelector", json!({}));
        set_default(hook, "timeoutSeconds", 10);
        if mutating {
            set_default(hook, "reinvocationPolicy", "Never");
        }
        objects(hook.get_mut("rules")).for_each(|rule| set_default(rule, "scope", "*"));
        if let Some(service) = object(hook.get_mut("clientConfig")).and_then(|config| object(config.get_mut("service")))
        {
            set_default(service, "port", 443);
        }
    }
}

fn constraints(map: &mut Map<String, Value>) {
    scopes(map, "matchConstraints");
}

fn resources(map: &mut Map<String, Value>) {
    scopes(map, "matchResources");
    let reference = object(map.get_mut("spec")).and_then(|spec| object(spec.get_mut("paramRef")));
    if let Some(reference) = reference {
        set_default(reference, "parameterNotFoundAction", "Deny");
    }
}

fn scopes(map: &mut Map<String, Value>, key: &str) {
    let matched = object(map.get_mut("spec")).and_then(|spec| object(spec.get_mut(key)));
    if let Some(matched) = matched {
        for rules in ["resourceRules", "excludeResourceRules"] {
            objects(matched.get_mut(rules)).for_each(|rule| set_default(rule, "scope", "*"));
        }
    }
}

const VERBS: [&str; 5] = ["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
/// Operations with an object that a mutation can change.
const CHANGING: [&str; 4] = ["*", "CONNECT", "CREATE", "UPDATE"];
/// Most audit annotations of one policy, and most bytes of the expression of one; upstream's limits.
const ANNOTATIONS_MAX: usize = 20;
const ANNOTATION_BYTES_MAX: usize = 5 * 1024;

fn configuration(faults: &mut Faults, value: &Value, mutating: bool) {
    let mut seen = HashSet::new();
    for (path, hook) in list("webhooks", &value["webhooks"]) {
        let at = |field: &str| format!("{path}.{field}");
        let name = text(hook, "name");
        if faults.needs(&at("name"), &hook["name"]) {
            faults.named(&at("name"), name, qualified_domain(name));
        }
        if !seen.insert(name) {
            faults.duplicate(&at("name"), &hook["name"]);
        }
        for (path, rule) in list(&at("rules"), &hook["rules"]) {
            self::rule(faults, &path, rule);
        }
        faults.supported(&at("failurePolicy"), &hook["failurePolicy"], &["Fail", "Ignore"]);
        faults.supported(&at("matchPolicy"), &hook["matchPolicy"], &["Equivalent", "Exact"]);
        faults.supported(&at("sideEffects"), &hook["sideEffects"], &["None", "NoneOnDryRun"]);
        faults.between(&at("timeoutSeconds"), &hook["timeoutSeconds"], 1, 30);
        for key in ["namespaceSelector", "objectSelector"] {
            label_selector::validate(faults, &at(key), &hook[key]);
        }
        client(faults, &at("clientConfig"), &hook["clientConfig"]);
        if is_empty(&hook["admissionReviewVersions"]) {
            faults.required(&at("admissionReviewVersions"), "must specify one of v1, v1beta1");
        } else if !values::list(&hook["admissionReviewVersions"]).iter().any(|one| one == "v1" || one == "v1beta1") {
            let detail = "must include at least one of v1, v1beta1";
            faults.invalid(&at("admissionReviewVersions"), &hook["admissionReviewVersions"], detail);
        }
        if mutating {
            faults.supported(&at("reinvocationPolicy"), &hook["reinvocationPolicy"], &["IfNeeded", "Never"]);
        }
        match_conditions(faults, &at("matchConditions"), &hook["matchConditions"]);
    }
}

/// A DNS name of at least three labels, so that names of webhooks do not collide.
fn qualified_domain(name: &str) -> Vec<String> {
    let mut faults = names::dns_subdomain(name);
    if name.split('.').count() < 3 {
        faults.push("should be a domain with at least three segments separated by dots".into());
    }
    faults
}

fn client(faults: &mut Faults, path: &str, config: &Value) {
    let (url, service) = (&config["url"], &config["service"]);
    if url.is_null() == service.is_null() {
        faults.required(path, "exactly one of url or service is required");
        return;
    }
    if url.is_string() {
        webhook_url(faults, &format!("{path}.url"), url);
    } else {
        for key in ["name", "namespace"] {
            faults.needs(&format!("{path}.service.{key}"), &service[key]);
        }
        faults.port(&format!("{path}.service.port"), &service["port"]);
        below(faults, &format!("{path}.service.path"), &service["path"]);
    }
}

fn webhook_url(faults: &mut Faults, path: &str, url: &Value) {
    let (scheme, rest) = values::text(url).split_once("://").unwrap_or_default();
    let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let host = rest.split('/').next().unwrap_or(rest);
    if !scheme.eq_ignore_ascii_case("https") {
        faults.invalid(path, url, "'https' is the only allowed URL scheme; desired format: https://host[/path]");
    }
    if host.contains('@') || !query.is_empty() || !fragment.is_empty() {
        faults.invalid(path, url, "user information, query parameters and fragments are not permitted in the URL");
    }
    if host.is_empty() || host.contains(char::is_whitespace) {
        faults.tolerate(|faults| faults.invalid(path, url, "must have a valid host"));
    }
}

/// The path of a webhook's URL; an empty one is the root.
fn below(faults: &mut Faults, path: &str, value: &Value) {
    let Some(given) = value.as_str().filter(|given| !matches!(*given, "" | "/")) else { return };
    if !given.starts_with('/') {
        faults.invalid(path, value, "must start with a '/'");
    }
    let inner = given.strip_prefix('/').unwrap_or(given);
    for (at, step) in inner.strip_suffix('/').unwrap_or(inner).split('/').enumerate() {
        if step.is_empty() {
            faults.invalid(path, value, format!("segment[{at}] may not be empty"));
        } else {
            for wrong in names::dns_subdomain(step) {
                faults.invalid(path, value, format!("segment[{at}]: {wrong}"));
            }
        }
    }
}

fn rule(faults: &mut Faults, path: &str, rule: &Value) {
    for key in ["operations", "apiGroups", "apiVersions", "resources"] {
        let path = format!("{path}.{key}");
        let all = values::list(&rule[key]);
        if all.is_empty() {
            faults.required(&path, "");
        }
        let has_others = if key == "resources" {
            // `*` does not cover subresources. Of the other resources, upstream looks only at the last.
            all.iter().map(values::text).rfind(|name| !name.contains('/')).is_some_and(|name| name != "*")
        } else {
            all.len() > 1
        };
        if has_others && all.iter().any(|one| one == "*") {
            faults.invalid(&path, &rule[key], format!("if '*' is present, must not specify other {key}"));
        }
        for (path, one) in list(&path, &rule[key]) {
            if key == "operations" {
                faults.one_of(&path, one, &VERBS);
            } else if key != "apiGroups" {
                faults.needs(&path, one);
            }
        }
    }
    faults.one_of(&format!("{path}.scope"), &rule["scope"], &["*", "Cluster", "Namespaced"]);
}

fn match_conditions(faults: &mut Faults, path: &str, conditions: &Value) {
    if values::list(conditions).len() > 64 {
        faults.too_long(path, 64);
    }
    let mut seen = HashSet::new();
    for (path, condition) in list(path, conditions) {
        faults.needs(&format!("{path}.expression"), &condition["expression"]);
        faults.needs_name(&format!("{path}.name"), &condition["name"], names::label_key);
        if !seen.insert(text(condition, "name")) {
            faults.duplicate(&format!("{path}.name"), &condition["name"]);
        }
    }
}

fn match_resources(faults: &mut Faults, path: &str, matched: &Value) {
    let at = |field: &str| format!("{path}.{field}");
    faults.supported(&at("matchPolicy"), &matched["matchPolicy"], &["Equivalent", "Exact"]);
    for key in ["namespaceSelector", "objectSelector"] {
        label_selector::validate(faults, &at(key), &matched[key]);
    }
    for key in ["resourceRules", "excludeResourceRules"] {
        for (path, rule) in list(&at(key), &matched[key]) {
            self::rule(faults, &path, rule);
        }
    }
}

/// Refuses mutations of deletions, which have no object to change.
fn changeable(faults: &mut Faults, path: &str, matched: &Value) {
    let path = format!("{path}.resourceRules.operations");
    for operation in values::list(&matched["resourceRules"]).iter().flat_map(|rule| values::list(&rule["operations"])) {
        faults.one_of(&path, operation, &CHANGING);
    }
}

/// Validates a policy of either kind; `does` is the field with its validations or mutations.
fn policy(faults: &mut Faults, value: &Value, does: &str) {
    let spec = &value["spec"];
    if let Some(kind) = Some(&spec["paramKind"]).filter(|kind| !kind.is_null()) {
        for key in ["apiVersion", "kind"] {
            faults.needs(&format!("spec.paramKind.{key}"), &kind[key]);
        }
    }
    faults.supported("spec.failurePolicy", &spec["failurePolicy"], &["Fail", "Ignore"]);
    match_conditions(faults, "spec.matchConditions", &spec["matchConditions"]);
    if spec["matchConstraints"].is_null() {
        faults.required("spec.matchConstraints", "");
    } else {
        match_resources(faults, "spec.matchConstraints", &spec["matchConstraints"]);
        if is_empty(&spec["matchConstraints"]["resourceRules"]) {
            faults.required("spec.matchConstraints.resourceRules", "");
        }
    }
    let idle = is_empty(&spec[does]) && (does == "mutations" || is_empty(&spec["auditAnnotations"]));
    if idle {
        let detail = if does == "mutations" {
            "mutations must contain at least one item"
        } else {
            "validations or auditAnnotations must be specified"
        };
        faults.required(&format!("spec.{does}"), detail);
    }
    for (path, variable) in list("spec.variables", &spec["variables"]) {
        for key in ["name", "expression"] {
            faults.needs(&format!("{path}.{key}"), &variable[key]);
        }
    }
    for (path, one) in list("spec.validations", &spec["validations"]) {
        faults.needs(&format!("{path}.expression"), &one["expression"]);
        let reasons = ["Forbidden", "Invalid", "RequestEntityTooLarge", "Unauthorized"];
        faults.one_of(&format!("{path}.reason"), &one["reason"], &reasons);
        for key in ["message", "messageExpression"] {
            let (path, told) = (format!("{path}.{key}"), text(one, key));
            if !told.is_empty() && told.trim().is_empty() {
                faults.invalid(&path, &one[key], format!("{key} must be non-empty if specified"));
            } else if key == "message" && told.trim().contains(['\n', '\r']) {
                faults.invalid(&path, &one[key], "message must not contain line breaks");
            }
        }
    }
    annotations(faults, text(&value["metadata"], "name"), &spec["auditAnnotations"]);
    for (path, one) in list("spec.mutations", &spec["mutations"]) {
        mutation(faults, &path, one);
    }
}

fn annotations(faults: &mut Faults, policy: &str, annotations: &Value) {
    if values::list(annotations).len() > ANNOTATIONS_MAX {
        let detail = format!("must not have more than {ANNOTATIONS_MAX} auditAnnotations");
        faults.invalid("spec.auditAnnotations", annotations, detail);
    }
    let mut seen = HashSet::new();
    for (path, one) in list("spec.auditAnnotations", annotations).take(ANNOTATIONS_MAX) {
        let (key, value) = (format!("{path}.key"), format!("{path}.valueExpression"));
        let name = format!("{policy}/{}", text(one, "key"));
        faults.named(&key, &name, names::label_key(&name));
        if !seen.insert(text(one, "key")) {
            faults.duplicate(&key, &one["key"]);
        }
        match text(one, "valueExpression").trim().len() {
            0 => faults.required(&value, "valueExpression is not specified"),
            length if length > ANNOTATION_BYTES_MAX => {
                faults.required(&value, &format!("must not exceed {ANNOTATION_BYTES_MAX} bytes in length"));
            }
            _ => {}
        }
    }
}

/// Validates a mutation: its patch type, and the expression for it.
fn mutation(faults: &mut Faults, path: &str, mutation: &Value) {
    faults.supported(&format!("{path}.patchType"), &mutation["patchType"], &["ApplyConfiguration", "JSONPatch"]);
    let chosen = text(mutation, "patchType");
    for (ty, key) in [("ApplyConfiguration", "applyConfiguration"), ("JSONPatch", "jsonPatch")] {
        let (path, patch) = (format!("{path}.{key}"), &mutation[key]);
        if ty != chosen && !patch.is_null() {
            faults.invalid(
                &path,
                &json!(format!("{{{key}}}")),
                format!("must not be specified when patchType is {chosen}"),
            );
        } else if ty == chosen && patch.is_null() {
            faults.required(&path, &format!("must be specified when patchType is {ty}"));
        } else if ty == chosen && text(patch, "expression").trim().is_empty() {
            faults.required(&format!("{path}.expression"), "");
        }
    }
}

fn binding(faults: &mut Faults, value: &Value) {
    let spec = &value["spec"];
    faults.needs_name("spec.policyName", &spec["policyName"], names::dns_subdomain);
    let reference = &spec["paramRef"];
    if !reference.is_null() {
        if is_empty(&reference["name"]) == reference["selector"].is_null() {
            faults.required("spec.paramRef.name", "one of name or selector must be specified");
        }
        let actions = ["Allow", "Deny"];
        let path = "spec.paramRef.parameterNotFoundAction";
        faults.supported(path, &reference["parameterNotFoundAction"], &actions);
    }
    if !spec["matchResources"].is_null() {
        match_resources(faults, "spec.matchResources", &spec["matchResources"]);
    }
}

fn actions(faults: &mut Faults, actions: &Value) {
    if is_empty(actions) {
        faults.required("spec.validationActions", "");
    }
    let mut seen = HashSet::new();
    for (path, action) in list("spec.validationActions", actions) {
        faults.one_of(&path, action, &["Audit", "Deny", "Warn"]);
        let word = values::text(action);
        if !seen.insert(word) {
            faults.duplicate(&path, action);
        }
    }
    if seen.contains(&"Deny") && seen.contains(&"Warn") {
        let detail = "must not contain both Deny and Warn (repeating the same validation failure information in the API \
                      response and headers serves no purpose)";
        faults.invalid("spec.validationActions", actions, detail);
    }
}

fn param_kind(object: &Value) -> String {
    let kind = &object["spec"]["paramKind"];
    if kind.is_null() { "<unset>".into() } else { format!("{}/{}", text(kind, "apiVersion"), text(kind, "kind")) }
}

fn param_ref(object: &Value) -> String {
    let reference = &object["spec"]["paramRef"];
    match (text(reference, "namespace"), text(reference, "name")) {
        _ if reference.is_null() => "<unset>".into(),
        (namespace, "") => format!("{namespace}/*"),
        ("", name) => format!("*/{name}"),
        (namespace, name) => format!("{namespace}/{name}"),
    }
}
