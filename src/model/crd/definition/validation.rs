//! Validation of a definition, by upstream's rules, paths and texts.
//!
//! Follows `pkg/apis/apiextensions/validation/validation.go`. Paths are those of upstream's internal form, which
//! clients have always received: what is the same in all versions is reported once, at `spec.validation`,
//! `spec.subresources`, `spec.additionalPrinterColumns` and `spec.selectableFields`, as
//! `pkg/apis/apiextensions/v1/conversion.go` moves it.

use std::collections::HashSet;

use objects::validation::names::dns_1035_label;
use objects::{Cause, Kind};
use serde_json::{Value, json};

use super::status::is_established;
use super::webhook;
use crate::columns::Column;
use crate::faults::Faults;
use crate::field_path::FieldPath;
use crate::json::{list, text};
use crate::schema::{check_defaults, depth_fits, keywords, structural};
use crate::{RuleCompiler, Schema, rules, selectable};

/// Most versions of one definition. Upstream has no limit but the size of a request.
const VERSIONS_MAX: usize = 100;

/// Most columns of one version.
const COLUMNS_MAX: usize = 100;

/// The annotation that approves definitions in groups of the Kubernetes community.
const APPROVAL: &str = "api-approved.kubernetes.io";

/// Keywords that are allowed at the root of a schema with the subresource status: their names in upstream's types, and
/// in JSON.
const BESIDE_STATUS: [(&str, &str); 22] = [
    ("Description", "description"),
    ("Type", "type"),
    ("Format", "format"),
    ("Title", "title"),
    ("Maximum", "maximum"),
    ("ExclusiveMaximum", "exclusiveMaximum"),
    ("Minimum", "minimum"),
    ("ExclusiveMinimum", "exclusiveMinimum"),
    ("MaxLength", "maxLength"),
    ("MinLength", "minLength"),
    ("Pattern", "pattern"),
    ("MaxItems", "maxItems"),
    ("MinItems", "minItems"),
    ("UniqueItems", "uniqueItems"),
    ("MultipleOf", "multipleOf"),
    ("Required", "required"),
    ("Items", "items"),
    ("Properties", "properties"),
    ("ExternalDocs", "externalDocs"),
    ("Example", "example"),
    ("XPreserveUnknownFields", "x-kubernetes-preserve-unknown-fields"),
    ("XValidations", "x-kubernetes-validations"),
];

/// The kind CustomResourceDefinition without its behaviour: metadata is validated as for all kinds, everything else
/// here.
fn bare() -> Kind {
    Kind::undeclared("apiextensions.k8s.io", "v1", "CustomResourceDefinition", "customresourcedefinitions", false)
}

/// Validates a new definition, after defaulting.
///
/// `compiler` compiles `x-kubernetes-validations`; without it, a definition that has any is refused.
pub fn create(definition: &Value, compiler: Option<&dyn RuleCompiler>) -> Vec<Cause> {
    let mut faults = Faults::default();
    faults.extend(objects::validation::create(&bare(), definition));
    let spec = &definition["spec"];
    let name = definition["metadata"]["name"].as_str().unwrap_or_default();
    let wanted = format!("{}.{}", text(&spec["names"]["plural"]), text(&spec["group"]));
    if name != wanted && !name.is_empty() {
        let metadata = FieldPath::at("metadata");
        faults.invalid_text(&metadata.field("name"), name, "must be spec.names.plural+\".\"+spec.group");
    }
    let options = ValidationOptions { compiler, recognized_reviews: true, ca_bundle: false, schemas: Vec::new() };
    check_spec(spec, &options, &mut faults);
    check_status(definition, &mut faults);
    approval(definition, None, &mut faults);
    preserve_unknown_fields(definition, None, &mut faults);
    faults.into_causes()
}

/// Validates an update of a definition.
pub fn update(old: &Value, new: &Value, compiler: Option<&dyn RuleCompiler>) -> Vec<Cause> {
    let mut faults = Faults::default();
    faults.extend(objects::validation::update(&bare(), old, new));
    let (before, spec) = (&old["spec"], &new["spec"]);
    let established = is_established(old);
    let old_webhook = &before["conversion"]["webhook"];
    let reviews = list(&old_webhook["conversionReviewVersions"]);
    let old_bundle = text(&old_webhook["clientConfig"]["caBundle"]);
    let options = ValidationOptions {
        compiler,
        recognized_reviews: reviews.is_empty() || webhook::recognizes(reviews),
        ca_bundle: established && (old_bundle.is_empty() || webhook::ca_bundle_fault(old_bundle).is_none()),
        schemas: list(&before["versions"]).iter().map(|version| &version["schema"]["openAPIV3Schema"]).collect(),
    };
    check_spec(spec, &options, &mut faults);
    let path = FieldPath::at("spec");
    let names = path.field("names");
    if established {
        faults.immutable(&path.field("scope"), &before["scope"], &spec["scope"]);
        faults.immutable(&names.field("kind"), &before["names"]["kind"], &spec["names"]["kind"]);
    }
    faults.immutable(&path.field("group"), &before["group"], &spec["group"]);
    faults.immutable(&names.field("plural"), &before["names"]["plural"], &spec["names"]["plural"]);
    check_status(new, &mut faults);
    approval(new, Some(old), &mut faults);
    preserve_unknown_fields(new, Some(old), &mut faults);
    faults.into_causes()
}

/// Validates an update of a definition's `/status`.
pub fn update_status(old: &Value, new: &Value) -> Vec<Cause> {
    let mut faults = Faults::default();
    faults.extend(objects::validation::update(&bare(), old, new));
    let status = FieldPath::at("status");
    names(&new["status"]["acceptedNames"], &status.field("acceptedNames"), &mut faults);
    faults.into_causes()
}

/// Which rules apply; upstream's `validationOptions`.
struct ValidationOptions<'a> {
    compiler: Option<&'a dyn RuleCompiler>,
    /// Whether the webhook must support a version of ConversionReview that this server supports.
    recognized_reviews: bool,
    /// Whether the webhook's CA bundle must be valid.
    ca_bundle: bool,
    /// The schemas of the old definition.
    schemas: Vec<&'a Value>,
}

/// Which parts are the same in all versions, and therefore reported once.
struct Shared {
    schema: bool,
    subresources: bool,
    columns: bool,
    selectable: bool,
}

impl Shared {
    fn of(versions: &[Value]) -> Self {
        let alike = |key: &str| versions.windows(2).all(|pair| pair[0][key] == pair[1][key]);
        let schema = alike("schema");
        Self {
            schema,
            subresources: alike("subresources"),
            columns: alike("additionalPrinterColumns"),
            selectable: schema && alike("selectableFields"),
        }
    }
}

fn check_spec(spec: &Value, options: &ValidationOptions<'_>, faults: &mut Faults) {
    let path = FieldPath::at("spec");
    group(text(&spec["group"]), &path.field("group"), faults);
    match text(&spec["scope"]) {
        "" => faults.required(&path.field("scope"), ""),
        "Cluster" | "Namespaced" => {}
        _ => faults.not_supported(&path.field("scope"), &spec["scope"], &["Cluster", "Namespaced"]),
    }
    let versions = list(&spec["versions"]);
    let versions_path = path.field("versions");
    if versions.len() > VERSIONS_MAX {
        return faults.push(crate::faults::too_many("spec.versions", versions.len(), VERSIONS_MAX as u64));
    }
    for (at, version) in versions.iter().enumerate() {
        if version["schema"]["openAPIV3Schema"].is_null() {
            let version = versions_path.index(at);
            let schema = version.field("schema");
            faults.required(&schema.field("openAPIV3Schema"), "schemas are required");
        }
    }
    let shared = Shared::of(versions);
    for (at, version) in versions.iter().enumerate() {
        check_version(version, &shared, options, &versions_path.index(at), faults);
    }
    version_names(versions, &spec["versions"], &versions_path, faults);
    let names_path = path.field("names");
    for key in ["plural", "singular", "kind", "listKind"] {
        if text(&spec["names"][key]).is_empty() {
            faults.required(&names_path.field(key), "");
        }
    }
    names(&spec["names"], &names_path, faults);
    if let Some(first) = versions.first() {
        let status = versions.iter().any(has_status);
        if shared.schema {
            check_schema(&first["schema"], status, options, &path.field("validation"), faults);
        }
        if shared.subresources {
            subresources(&first["subresources"], &path.field("subresources"), faults);
        }
        if shared.columns {
            columns(first, &path.field("additionalPrinterColumns"), faults);
        }
        if shared.selectable {
            selectable_fields(first, &path.field("selectableFields"), faults);
        }
    }
    if text(&spec["conversion"]["strategy"]) != "None" && spec["preserveUnknownFields"] == true {
        let conversion = path.field("conversion");
        let detail = "must be None if spec.preserveUnknownFields is true";
        faults.invalid(&conversion.field("strategy"), &spec["conversion"]["strategy"], detail);
    }
    let conversion = &spec["conversion"];
    webhook::check(conversion, options.recognized_reviews, options.ca_bundle, &path.field("conversion"), faults);
}

fn has_status(version: &Value) -> bool {
    version["subresources"]["status"].is_object()
}

fn group(group: &str, path: &FieldPath<'_>, faults: &mut Faults) {
    let wrong = objects::validation::names::dns_subdomain(group);
    if group.is_empty() {
        faults.required(path, "");
    } else if !wrong.is_empty() {
        faults.invalid_text(path, group, wrong.join(","));
    } else if !group.contains('.') {
        faults.invalid_text(path, group, "should be a domain with at least one dot");
    }
}

fn check_version(
    version: &Value,
    shared: &Shared,
    options: &ValidationOptions<'_>,
    path: &FieldPath<'_>,
    faults: &mut Faults,
) {
    let wrong = dns_1035_label(text(&version["name"]));
    if !wrong.is_empty() {
        faults.invalid_text(&path.field("name"), text(&version["name"]), wrong.join(","));
    }
    deprecation(version, &path.field("deprecationWarning"), faults);
    if !shared.schema {
        check_schema(&version["schema"], has_status(version), options, &path.field("schema"), faults);
    }
    if !shared.subresources {
        subresources(&version["subresources"], &path.field("subresources"), faults);
    }
    if !shared.columns {
        columns(version, &path.field("additionalPrinterColumns"), faults);
    }
    if !shared.selectable {
        selectable_fields(version, &path.field("selectableFields"), faults);
    }
}

fn deprecation(version: &Value, path: &FieldPath<'_>, faults: &mut Faults) {
    let Some(warning) = version["deprecationWarning"].as_str() else { return };
    if version["deprecated"] != true {
        return faults.invalid_text(path, warning, "can only be set for deprecated versions");
    }
    if warning.len() > 256 {
        faults.invalid_text(path, warning, "must be <= 256 characters long");
    }
    if warning.is_empty() {
        faults.invalid_text(path, warning, "must not be an empty string");
    }
    if let Some((at, _)) = warning.char_indices().find(|(_, letter)| letter.is_control()) {
        let detail =
            format!("must only contain printable UTF-8 characters; non-printable character found at index {at}");
        faults.invalid_text(path, warning, detail);
    }
}

fn version_names(versions: &[Value], all: &Value, path: &FieldPath<'_>, faults: &mut Faults) {
    let mut names: Vec<&str> = versions.iter().map(|version| text(&version["name"])).collect();
    names.sort_unstable();
    if names.windows(2).any(|pair| pair[0] == pair[1]) {
        faults.invalid(path, all, "must contain unique version names");
    }
    if versions.iter().filter(|version| version["storage"] == true).count() != 1 {
        faults.invalid(path, all, "must have exactly one version marked as storage version");
    }
}

fn names(names: &Value, path: &FieldPath<'_>, faults: &mut Faults) {
    for key in ["plural", "singular"] {
        let name = text(&names[key]);
        let wrong = dns_1035_label(name);
        if !name.is_empty() && !wrong.is_empty() {
            faults.invalid_text(&path.field(key), name, wrong.join(","));
        }
    }
    for key in ["kind", "listKind"] {
        let name = text(&names[key]);
        let wrong = dns_1035_label(&name.to_lowercase());
        if !name.is_empty() && !wrong.is_empty() {
            let detail = format!("may have mixed case, but should otherwise match: {}", wrong.join(","));
            faults.invalid_text(&path.field(key), name, detail);
        }
    }
    let lists = |key: &'static str, faults: &mut Faults| {
        let below = path.field(key);
        for (at, name) in list(&names[key]).iter().enumerate() {
            let wrong = dns_1035_label(text(name));
            if !wrong.is_empty() {
                faults.invalid(&below.index(at), name, wrong.join(","));
            }
        }
    };
    lists("shortNames", faults);
    let kind = text(&names["kind"]);
    if !kind.is_empty() && names["kind"] == names["listKind"] {
        faults.invalid_text(&path.field("listKind"), kind, "kind and listKind may not be the same");
    }
    lists("categories", faults);
}

/// Validates `{"openAPIV3Schema": …}`.
fn check_schema(
    validation: &Value,
    status: bool,
    options: &ValidationOptions<'_>,
    path: &FieldPath<'_>,
    faults: &mut Faults,
) {
    let raw = &validation["openAPIV3Schema"];
    let known = options.schemas.contains(&raw);
    if raw.is_null() {
        return;
    }
    let path = path.field("openAPIV3Schema");
    if !depth_fits(raw) {
        let detail = crate::Error::TooDeep(crate::schema::DEPTH_MAX);
        return faults.invalid_text(&path, "", detail);
    }
    let mut found = Faults::default();
    if status {
        beside_status(raw, &path, &mut found);
    }
    if raw["nullable"] == true {
        found.forbidden(&path.field("nullable"), "nullable cannot be true at the root");
    }
    let parsed = Schema::parse(raw);
    if let Ok(schema) = &parsed {
        let structure = structural::check(schema, &path);
        let sound = structure.is_empty();
        found.extend(structure);
        if sound {
            found.extend(check_defaults(schema, &path));
        }
    }
    keywords::check(raw, keywords::Context::ROOT, &path, &mut found);
    match parsed {
        // Most errors of parsing have been reported by the keywords already.
        Err(error) if found.is_empty() => found.invalid_text(&path, "", error),
        Ok(mut schema) if found.is_empty() => found.extend(rules::compile(&mut schema, options.compiler, known, &path)),
        _ => {}
    }
    faults.extend(found.into_causes());
}

/// With the subresource status, the root of the schema may only have some keywords.
fn beside_status(raw: &Value, path: &FieldPath<'_>, faults: &mut Faults) {
    let empty = |value: &Value| match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    };
    let ty = text(&raw["type"]);
    if !ty.is_empty() && ty != "object" {
        let detail =
            "only \"object\" is allowed as the type at the root of the schema if the status subresource is enabled";
        return faults.invalid_text(&path.field("type"), ty, detail);
    }
    let known = |key: &str| BESIDE_STATUS.iter().any(|(_, name)| *name == key);
    let said = raw.as_object().into_iter().flatten();
    // `nullable` has an error of its own.
    let other = said.filter(|(key, value)| !empty(value) && !known(key) && is_keyword(key)).count();
    if other > 0 {
        let names: Vec<&str> = BESIDE_STATUS.iter().map(|(name, _)| *name).collect();
        let detail = format!(
            "only [{}] fields are allowed at the root of the schema if the status subresource is enabled",
            names.join(" ")
        );
        faults.invalid(path, raw, detail);
    }
}

/// Whether a key is a keyword of schemas that is not in [`BESIDE_STATUS`]; unknown keys are not stored.
fn is_keyword(key: &str) -> bool {
    key.starts_with("x-kubernetes-")
        || matches!(
            key,
            "id" | "$schema"
                | "$ref"
                | "nullable"
                | "default"
                | "enum"
                | "maxProperties"
                | "minProperties"
                | "allOf"
                | "oneOf"
                | "anyOf"
                | "not"
                | "additionalProperties"
                | "patternProperties"
                | "dependencies"
                | "additionalItems"
                | "definitions"
        )
}

fn subresources(subresources: &Value, path: &FieldPath<'_>, faults: &mut Faults) {
    let scale = &subresources["scale"];
    if !scale.is_object() {
        return;
    }
    for (key, name, below) in [
        ("specReplicasPath", "scale.specReplicasPath", &[".spec."][..]),
        ("statusReplicasPath", "scale.statusReplicasPath", &[".status."]),
        ("labelSelectorPath", "scale.labelSelectorPath", &[".spec.", ".status."]),
    ] {
        let path = path.field(name);
        let json_path = text(&scale[key]);
        if json_path.is_empty() {
            if key != "labelSelectorPath" {
                faults.required(&path, "");
            }
        } else if !json_path.starts_with('.') {
            faults.invalid_text(&path, json_path, "must be a simple json path starting with .");
        } else if !below.iter().any(|start| json_path.starts_with(start)) {
            let detail = match below {
                [only] => format!("should be a json path under {}", only.trim_end_matches('.')),
                _ => "should be a json path under either .spec or .status".to_owned(),
            };
            faults.invalid_text(&path, json_path, detail);
        }
    }
}

fn columns(version: &Value, path: &FieldPath<'_>, faults: &mut Faults) {
    let columns = list(&version["additionalPrinterColumns"]);
    if columns.len() > COLUMNS_MAX {
        let cause = crate::faults::too_many(&path.to_string(), columns.len(), COLUMNS_MAX as u64);
        return faults.push(cause);
    }
    for (at, column) in columns.iter().enumerate() {
        Column::check(column, &path.index(at), faults);
    }
}

fn selectable_fields(version: &Value, path: &FieldPath<'_>, faults: &mut Faults) {
    let fields = list(&version["selectableFields"]);
    if fields.is_empty() {
        return;
    }
    match &version["schema"]["openAPIV3Schema"] {
        Value::Null => {
            faults.invalid_text(path, "", "selectableFields may only be set when validations.schema is included");
        }
        raw => {
            // The errors of an invalid schema are reported at the schema.
            if let Ok(schema) = Schema::parse(raw) {
                selectable::check(fields, &schema, path, faults);
            }
        }
    }
}

fn check_status(definition: &Value, faults: &mut Faults) {
    let path = FieldPath::at("status");
    let status = &definition["status"];
    names(&status["acceptedNames"], &path.field("acceptedNames"), faults);
    let path = path.field("storedVersions");
    let (stored, all) = (list(&status["storedVersions"]), json!(list(&status["storedVersions"])));
    if stored.is_empty() {
        return faults.invalid(&path, &all, "must have at least one stored version");
    }
    let versions = list(&definition["spec"]["versions"]);
    let stored_names: HashSet<&Value> = stored.iter().collect();
    let version_names: HashSet<&Value> = versions.iter().map(|version| &version["name"]).collect();
    for version in versions {
        if version["storage"] == true && !stored_names.contains(&version["name"]) {
            let detail = format!("must have the storage version {}", text(&version["name"]));
            faults.invalid(&path, &all, detail);
        }
    }
    for (at, name) in stored.iter().enumerate() {
        if !version_names.contains(name) {
            let name = text(name);
            let detail = format!(
                "missing from spec.versions; {name} was previously a storage version, and must remain in spec.versions until a \
                 storage migration ensures no data remains persisted in {name} and removes {name} from status.storedVersions"
            );
            faults.invalid_text(&path.index(at), name, detail);
        }
    }
}

/// Definitions in groups of the Kubernetes community need the annotation of their approval.
fn approval(new: &Value, old: Option<&Value>, faults: &mut Faults) {
    let group = text(&new["spec"]["group"]);
    let protected = ["k8s.io", "kubernetes.io"]
        .iter()
        .any(|domain| group == *domain || group.strip_suffix(domain).is_some_and(|rest| rest.ends_with('.')));
    let state = |definition: &Value| match definition["metadata"]["annotations"][APPROVAL].as_str().unwrap_or_default()
    {
        "" => Approval::Missing,
        text if text.starts_with("unapproved") => Approval::Bypassed,
        text if webhook::Url::parse(text).is_some_and(|url| !url.host.is_empty() && !url.scheme.is_empty()) => {
            Approval::Given
        }
        _ => Approval::Invalid,
    };
    if !protected || old.is_some_and(|old| state(old) == state(new)) {
        return;
    }
    const SEE: &str = "see https://github.com/kubernetes/enhancements/pull/1111";
    let metadata = FieldPath::at("metadata");
    let annotations = metadata.field("annotations");
    let path = annotations.key(APPROVAL);
    match state(new) {
        Approval::Missing => {
            faults.required(&path, format!("protected groups must have approval annotation {APPROVAL:?}, {SEE}"));
        }
        Approval::Invalid => {
            let detail = format!(
                "protected groups must have approval annotation {APPROVAL:?} with either a URL or a reason starting with \
                 \"unapproved\", {SEE}"
            );
            faults.invalid(&path, &new["metadata"]["annotations"][APPROVAL], detail);
        }
        Approval::Bypassed | Approval::Given => {}
    }
}

#[derive(PartialEq, Eq)]
enum Approval {
    Missing,
    Bypassed,
    Given,
    Invalid,
}

fn preserve_unknown_fields(new: &Value, old: Option<&Value>, faults: &mut Faults) {
    let preserves = |definition: &Value| definition["spec"]["preserveUnknownFields"] == true;
    if preserves(new) && !old.is_some_and(preserves) {
        let path = FieldPath::at("spec");
        let detail =
            "cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead";
        faults.invalid(&path.field("preserveUnknownFields"), &Value::Bool(true), detail);
    }
}
