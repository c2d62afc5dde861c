//! Warnings about values that upstream refuses, and that defaulting or the canonical form hide from validation.

use serde_json::Value;

use super::{Faults, empty_collections, is_empty};
use crate::Kind;
use crate::fields::{self, Field, Label, Type};

/// Upstream refuses `""` in pointer fields with these names. Barque takes it for an absent field.
const REFUSED_EMPTY: [&str; 25] = [
    "appProtocol",
    "completionMode",
    "extendedResourceName",
    "failurePolicy",
    "fsGroupPolicy",
    "hostname",
    "internalTrafficPolicy",
    "ipMode",
    "loadBalancerClass",
    "managedBy",
    "matchPolicy",
    "maxSurge",
    "maxUnavailable",
    "nodeName",
    "podReplacementPolicy",
    "preemptionPolicy",
    "protocol",
    "reinvocationPolicy",
    "resourceClaimName",
    "resourceClaimTemplateName",
    "runtimeClassName",
    "scope",
    "selectPolicy",
    "volumeBindingMode",
    "volumeMode",
];

/// The warnings about an object as its writer sent it. `old` is the object that it replaces; values that this has too
/// get no warning.
pub fn sent_warnings(kind: &Kind, old: Option<&Value>, sent: &Value) -> Vec<String> {
    if kind.custom.is_some() {
        return Vec::new();
    }
    let mut faults = Faults::default();
    faults.tolerate(|faults| {
        completed_fields(faults, kind, old.is_none(), sent);
        empty_collections::validate(faults, kind, old.is_none(), sent);
        Walk { faults, kind, old: old.unwrap_or(&Value::Null), path: Vec::new() }.visit(sent);
    });
    faults.into_findings().warnings
}

/// Checks the fields that Barque fills in or resets, and upstream does not.
fn completed_fields(faults: &mut Faults, kind: &Kind, is_new: bool, sent: &Value) {
    let spec = &sent["spec"];
    if !is_new {
        faults.needs("metadata.name", &sent["metadata"]["name"]);
    } else if !kind.counts_generation {
        faults.not_negative("metadata.generation", &sent["metadata"]["generation"]);
    }
    if is_new && kind.kind == "Service" && is_empty(&spec["clusterIP"]) && !is_empty(&spec["clusterIPs"]) {
        faults.required("spec.clusterIP", "must be set together with `clusterIPs`");
    }
    if kind.kind.ends_with("AdmissionPolicyBinding") && spec["paramRef"].is_object() {
        faults.needs("spec.paramRef.parameterNotFoundAction", &spec["paramRef"]["parameterNotFoundAction"]);
    }
}

#[derive(Clone, Copy)]
enum Step<'a> {
    Key(&'a str),
    Index(usize),
}

/// Visits all strings. Every write passes here, so the field table is consulted only for the few that look wrong.
struct Walk<'a> {
    faults: &'a mut Faults,
    kind: &'a Kind,
    old: &'a Value,
    path: Vec<Step<'a>>,
}

impl<'a> Walk<'a> {
    fn visit(&mut self, value: &'a Value) {
        match value {
            Value::Object(map) => {
                for (key, child) in map.iter().filter(|(key, _)| *key != "managedFields") {
                    self.path.push(Step::Key(key));
                    match child.as_str() {
                        Some(text) => self.check(key, text),
                        None => self.visit(child),
                    }
                    self.path.pop();
                }
            }
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.path.push(Step::Index(index));
                    self.visit(item);
                    self.path.pop();
                }
            }
            _ => {}
        }
    }

    fn check(&mut self, key: &str, text: &str) {
        let has_type = |ty: Type| self.field().is_some_and(|field| field.ty == ty);
        let may_be_micro_time = matches!(key, "acquireTime" | "renewTime" | "eventTime" | "lastObservedTime");
        if text.is_empty() && REFUSED_EMPTY.contains(&key) && self.field().is_some_and(|field| field.pointer) {
            self.report(text, "must not be empty; omit the field instead");
        } else if text.ends_with('\n') && has_type(Type::Quantity) {
            self.report(text, "must not end with a line break");
        } else if may_be_micro_time && fraction_digits(text) != 6 && has_type(Type::MicroTime) {
            self.report(text, "must have six digits after the seconds");
        }
    }

    /// The field at the current path.
    fn field(&self) -> Option<&'static Field> {
        let mut message = fields::message(&self.kind.message);
        let mut found = None;
        let mut steps = self.path.iter();
        while let Some(Step::Key(key)) = steps.next() {
            let field = message?.field(key)?;
            if field.label != Label::Single {
                // The next step selects an element.
                steps.next();
            }
            message = match field.ty {
                Type::Message(name) => fields::message(name),
                _ => None,
            };
            found = Some(field);
        }
        found
    }

    fn report(&mut self, text: &str, detail: &str) {
        let mut old = self.old;
        let mut path = String::new();
        for step in &self.path {
            match *step {
                Step::Key(key) => {
                    old = &old[key];
                    path = format!("{path}.{key}");
                }
                Step::Index(index) => {
                    old = &old[index];
                    path = format!("{path}[{index}]");
                }
            }
        }
        if old != text {
            self.faults.invalid(path.trim_start_matches('.'), &Value::from(text), detail);
        }
    }
}

fn fraction_digits(time: &str) -> usize {
    time.split_once('.').map_or(0, |(_, fraction)| fraction.bytes().take_while(u8::is_ascii_digit).count())
}
