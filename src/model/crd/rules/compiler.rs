//! Compilation of the validation rules in a schema, and the checks that need no knowledge of CEL.

use std::cmp::Reverse;

use objects::{Cause, CompactSort};
use serde_json::Value;

use super::rule::{CompiledRule, Rule, RuleCompiler, RuleContext};
use crate::faults::{self, Faults};
use crate::field_path::FieldPath;
use crate::schema::model::{Additional, ListType, Schema, Type};
use crate::selectable;

/// Highest estimated cost of one rule; upstream's.
pub const RULE_COST_MAX: u64 = 10_000_000;

/// Highest estimated cost of all rules of one schema together; upstream's.
pub const SCHEMA_COST_MAX: u64 = 100_000_000;

/// Most rules that are named when all together cost too much, and the least cost of each.
const EXPENSIVE_MAX: usize = 4;
const EXPENSIVE_COST: u64 = SCHEMA_COST_MAX / 100;

/// Allowed values of `reason`.
const REASONS: [&str; 4] = ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

/// Validates and compiles the rules of a schema. Without a compiler each rule is refused, so that none is stored that
/// is not evaluated.
///
/// `known` means that the schema was accepted before: then the cost limits do not apply, since another release may have
/// had other estimates.
pub(crate) fn compile(
    schema: &mut Schema,
    compiler: Option<&dyn RuleCompiler>,
    known: bool,
    path: &FieldPath<'_>,
) -> Vec<Cause> {
    let mut checker = RuleChecker { compiler, known, faults: Faults::default(), total: 0, most_expensive: Vec::new() };
    checker.schema(schema, path, Inherited { root: true, cardinality: Some(1), uncorrelatable: None });
    if checker.total > SCHEMA_COST_MAX && !known {
        checker.most_expensive.compact_sort_by_key(|(cost, _)| Reverse(*cost));
        for (_, path) in checker.most_expensive.iter().take(EXPENSIVE_MAX) {
            let detail = "contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
            checker.faults.push(objects::validation::forbidden(path, detail));
        }
        let detail = over(
            "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema",
            checker.total,
            SCHEMA_COST_MAX,
        );
        checker.faults.forbidden(path, detail);
    }
    checker.faults.into_causes()
}

/// The surroundings of a schema, as far as they matter for its rules.
#[derive(Clone)]
struct Inherited {
    root: bool,
    cardinality: Option<u64>,
    /// The schema below which old and new values cannot be correlated.
    uncorrelatable: Option<String>,
}

struct RuleChecker<'a> {
    compiler: Option<&'a dyn RuleCompiler>,
    known: bool,
    faults: Faults,
    total: u64,
    /// Costs and paths of expensive rules.
    most_expensive: Vec<(u64, String)>,
}

impl RuleChecker<'_> {
    fn schema(&mut self, schema: &mut Schema, path: &FieldPath<'_>, inherited: Inherited) {
        if !schema.extensions.rules.is_empty() {
            self.own(schema, path, &inherited);
        }
        let below = Inherited { root: false, ..inherited.clone() };
        // Below a list or map without a limit, only the size of a request limits how often a rule is evaluated.
        let times = inherited.cardinality.zip(elements_max(schema)).map(|(around, most)| around.saturating_mul(most));
        let properties = path.field("properties");
        for (name, child) in &mut schema.properties {
            self.schema(child, &properties.key(name), below.clone());
        }
        if let Additional::Schema(child) = &mut schema.additional {
            let inherited = Inherited { cardinality: times, ..below.clone() };
            self.schema(child, &path.field("additionalProperties"), inherited);
        }
        if let Some(child) = &mut schema.items {
            let mut inherited = Inherited { cardinality: times, ..below };
            // Elements of sets and of atomic lists have no old value.
            if schema.extensions.list_type != Some(ListType::Map) && inherited.uncorrelatable.is_none() {
                inherited.uncorrelatable = Some(path.to_string());
            }
            self.schema(child, &path.field("items"), inherited);
        }
    }

    fn own(&mut self, schema: &mut Schema, path: &FieldPath<'_>, inherited: &Inherited) {
        let list = path.field("x-kubernetes-validations");
        let Some(compiler) = self.compiler else {
            let detail = "this server does not evaluate rules in CEL, so it cannot store any";
            return self.faults.forbidden(&list, detail);
        };
        let before = self.faults.is_empty();
        for (at, rule) in schema.extensions.rules.iter().enumerate() {
            self.form(schema, rule, &list.index(at));
        }
        if !(before && self.faults.is_empty()) {
            return;
        }
        let context = RuleContext { schema: &*schema, root: inherited.root, cardinality: inherited.cardinality };
        let results = compiler.compile(&context);
        if results.len() != schema.extensions.rules.len() {
            return self.faults.push(faults::internal(&list.to_string(), "not every rule was compiled"));
        }
        for (at, (rule, result)) in schema.extensions.rules.iter_mut().zip(results).enumerate() {
            let path = list.index(at);
            match result {
                Ok(compiled) => {
                    self.cost(&compiled, &path);
                    let (uses, uncorrelatable) = (compiled.uses_old_self, inherited.uncorrelatable.as_deref());
                    if let (true, Some(above)) = (uses, uncorrelatable) {
                        let detail = format!(
                            "oldSelf cannot be used on the uncorrelatable portion of the schema within {above}"
                        );
                        self.faults.invalid_text(&path.field("rule"), &rule.rule, detail);
                    }
                    if let (false, Some(optional)) = (uses, rule.optional_old_self) {
                        let detail = "may not be set if oldSelf is not used in rule";
                        self.faults.invalid(&path.field("optionalOldSelf"), &optional.into(), detail);
                    }
                    rule.program = Some(compiled);
                }
                Err(fault) => {
                    let key = if fault.in_message { "messageExpression" } else { "rule" };
                    self.faults.invalid(&path.field(key), &rule.to_value(), fault.detail);
                }
            }
        }
    }

    /// Validates everything but the expressions of a rule.
    fn form(&mut self, schema: &Schema, rule: &Rule, path: &FieldPath<'_>) {
        let breaks = |text: &str| text.contains(['\n', '\r']);
        let message = rule.message.trim();
        if rule.rule.trim().is_empty() {
            self.faults.required(&path.field("rule"), "rule is not specified");
        } else if !rule.message.is_empty() && message.is_empty() {
            self.faults.invalid_text(&path.field("message"), &rule.message, "message must be non-empty if specified");
        } else if breaks(message) {
            self.faults.invalid_text(&path.field("message"), &rule.message, "message must not contain line breaks");
        } else if breaks(rule.rule.trim()) && message.is_empty() {
            let detail = "message must be specified if rule contains line breaks";
            self.faults.required(&path.field("message"), detail);
        }
        if !rule.message_expression.is_empty() && rule.message_expression.trim().is_empty() {
            let detail = "messageExpression must be non-empty if specified";
            self.faults.required(&path.field("messageExpression"), detail);
        }
        if let Some(reason) = &rule.reason
            && !REASONS.contains(&&**reason)
        {
            self.faults.not_supported(&path.field("reason"), &Value::String(reason.to_string()), &REASONS);
        }
        if rule.field_path.is_empty() {
            return;
        }
        let field = path.field("fieldPath");
        if rule.field_path.trim().is_empty() {
            self.faults.invalid_text(&field, &rule.field_path, "fieldPath must be non-empty if specified");
        }
        if breaks(&rule.field_path) {
            self.faults.invalid_text(&field, &rule.field_path, "fieldPath must not contain line breaks");
        }
        if selectable::resolve(&rule.field_path, schema, true).is_err() {
            self.faults.invalid_text(&field, &rule.field_path, "fieldPath must be a valid path");
        }
    }

    fn cost(&mut self, compiled: &CompiledRule, path: &FieldPath<'_>) {
        for (key, name, cost) in [
            ("rule", "estimated rule cost", compiled.cost),
            ("messageExpression", "estimated messageExpression cost", compiled.message_cost),
        ] {
            self.total = self.total.saturating_add(cost);
            if cost >= EXPENSIVE_COST {
                self.most_expensive.push((cost, path.field(key).to_string()));
            }
            if cost > RULE_COST_MAX && !self.known {
                self.faults.forbidden(&path.field(key), over(name, cost, RULE_COST_MAX));
            }
        }
    }
}

/// Most elements of a list or values of a map by its schema; `None` without a limit.
fn elements_max(schema: &Schema) -> Option<u64> {
    let validations = schema.validations.as_ref();
    match schema.ty {
        Some(Type::Array) => validations?.max_items,
        Some(Type::Object) if schema.additional != Additional::Unspecified => validations?.max_properties,
        _ => Some(1),
    }
}

fn over(name: &str, cost: u64, most: u64) -> String {
    let factor = cost as f64 / most as f64;
    let factor = if factor > 100.0 {
        "more than 100x".to_owned()
    } else if factor < 1.5 {
        format!("{factor:.6}x")
    } else {
        format!("{factor:.1}x")
    };
    format!(
        "{name} exceeds budget by factor of {factor} (try simplifying the rule, or adding maxItems, maxProperties, and \
         maxLength where arrays, maps, and strings are declared)"
    )
}
