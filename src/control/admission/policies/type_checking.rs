//! Type checking of a validating policy: the errors in its expressions for each kind that the policy matches.
//!
//! As upstream's `k8s.io/apiserver/pkg/admission/plugin/policy/validating/typechecking.go`. The result is only shown in
//! the policy's status; it does not change what the policy does.

use cel::{DeclType, Type, schema_decl_type};
use objects::{CompactSort, fields, kind};
use serde_json::{Value, json};
use state::State;

use super::compiler::Compiler;
use super::declarations;
use crate::values::{definitions_of, list, text};

/// Most kinds that are checked for one rule of a policy; upstream's.
const KINDS_MAX: usize = 10;

/// A kind that a policy matches.
struct MatchedKind {
    /// Group, version and kind.
    names: (String, String, String),
    decl: DeclType,
}

/// The warnings for `status.typeChecking.expressionWarnings` of a policy.
pub fn expression_warnings(state: &State, policy: &Value) -> Vec<Value> {
    let spec = &policy["spec"];
    let kinds = matched_kinds(state, &spec["matchConstraints"]);
    let params = match text(&spec["paramKind"]["apiVersion"]).rsplit_once('/') {
        Some((group, version)) => (group, version),
        None => ("", text(&spec["paramKind"]["apiVersion"])),
    };
    let wanted = text(&spec["paramKind"]["kind"]);
    let params = find_kind(state, params.0, params.1, |_, kind| kind == wanted).map(|kind| kind.decl);
    let compilers: Vec<(&MatchedKind, Compiler)> = kinds
        .iter()
        .map(|kind| {
            let mut compiler = Compiler::with_types(&kind.decl, params.as_ref());
            compiler.variables("", &spec["variables"]);
            (kind, compiler)
        })
        .collect();
    let mut warnings = Vec::new();
    for (index, validation) in list(&spec["validations"]).enumerate() {
        for field in ["expression", "messageExpression"] {
            let source = text(&validation[field]);
            let found = compilers.iter().filter(|_| !source.is_empty()).filter_map(|(kind, compiler)| {
                let (group, version, kind) = &kind.names;
                Some(format!("{group}/{version}, Kind={kind}: {}\n", compiler.issues(source)?))
            });
            let found: Vec<String> = found.collect();
            if !found.is_empty() {
                let place = format!("spec.validations[{index}].{field}");
                warnings.push(json!({"fieldRef": place, "warning": found.join("\n")}));
            }
        }
    }
    warnings
}

/// The kinds that the match constraints name, sorted; rules with wildcards are skipped.
fn matched_kinds(state: &State, constraints: &Value) -> Vec<MatchedKind> {
    let mut found: Vec<MatchedKind> = Vec::new();
    for rule in list(&constraints["resourceRules"]) {
        let named = |field: &str| {
            let mut names: Vec<&str> = list(&rule[field]).map(text).collect();
            names.sort_unstable();
            names
        };
        let (groups, versions) = (named("apiGroups"), named("apiVersions"));
        if groups.iter().chain(&versions).any(|name| name.contains('*')) {
            continue;
        }
        let resources: Vec<&str> = named("resources").into_iter().filter(|name| !name.contains(['*', '/'])).collect();
        let all = groups.iter().flat_map(|group| versions.iter().map(move |version| (*group, *version)));
        let all = all.flat_map(|place| resources.iter().map(move |resource| (place, *resource)));
        let kinds = all.filter_map(|((group, version), resource)| {
            find_kind(state, group, version, |plural, _| plural == resource)
        });
        for kind in kinds.take(KINDS_MAX) {
            if !found.iter().any(|known| known.names == kind.names) {
                found.push(kind);
            }
        }
    }
    found.compact_sort_by(|one, two| one.names.cmp(&two.names));
    found
}

/// The kind of a group and version whose plural and name are `wanted`, built in or custom.
fn find_kind(state: &State, group: &str, version: &str, wanted: impl Fn(&str, &str) -> bool) -> Option<MatchedKind> {
    let names = |kind: &str| (group.to_owned(), version.to_owned(), kind.to_owned());
    let fits = |kind: &&std::sync::Arc<objects::Kind>| {
        kind.group == group && kind.version == version && wanted(&kind.plural, &kind.kind)
    };
    if let Some(kind) = kind::all().iter().find(fits) {
        let decl = declarations::of_message(fields::message(&kind.message)?, &kind.kind);
        return Some(MatchedKind { names: names(&kind.kind), decl });
    }
    definitions_of(state, group).find_map(|definition| {
        let spec = &definition["spec"];
        let (plural, kind) = (text(&spec["names"]["plural"]), text(&spec["names"]["kind"]));
        if spec["group"] != group || !wanted(plural, kind) {
            return None;
        }
        let served = list(&spec["versions"]).find(|one| one["name"] == version && one["served"] == true)?;
        let decl = schema_decl_type(&served["schema"]["openAPIV3Schema"], true, kind);
        Some(MatchedKind {
            names: names(kind),
            decl: decl.map_or_else(|| Type::Dyn.into(), declarations::with_metadata),
        })
    })
}
