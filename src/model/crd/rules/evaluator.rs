//! Evaluation of the validation rules on an object.

use objects::Cause;
use serde_json::Value;

use super::rule::{Rule, RuleInput, Verdict};
use crate::faults::{self, Faults};
use crate::field_path::FieldPath;
use crate::schema::model::{Additional, Schema, Type};
use crate::selectable;

/// Highest cost of evaluating all rules on one object; upstream's.
pub const OBJECT_COST_MAX: u64 = 10_000_000;

const NO_FURTHER_RULES: &str = "no further validation rules will be run";

/// Evaluates all rules on an object that is otherwise valid.
///
/// A rule that was not compiled counts as violated.
pub(crate) fn evaluate(schema: &Schema, object: &Value, old: Option<&Value>) -> Vec<Cause> {
    let mut walk = Walk { faults: Faults::default(), budget: Some(OBJECT_COST_MAX) };
    walk.value(schema, object, Former { paired: old, kept: false }, &FieldPath::ROOT);
    walk.faults.into_causes()
}

/// The former state of a value.
#[derive(Clone, Copy)]
struct Former<'a> {
    /// The old value, if it can be correlated.
    paired: Option<&'a Value>,
    /// Whether the value, or a value around it, has not changed.
    kept: bool,
}

struct Walk {
    faults: Faults,
    /// The remaining budget; `None` after a cost limit was exceeded.
    budget: Option<u64>,
}

impl Walk {
    fn value(&mut self, schema: &Schema, value: &Value, former: Former<'_>, path: &FieldPath<'_>) {
        if value.is_null() || self.budget.is_none() {
            return;
        }
        let former = Former { kept: former.kept || former.paired == Some(value), ..former };
        for rule in &schema.extensions.rules {
            if self.budget.is_none() {
                return;
            }
            self.rule(rule, schema, value, former, path);
        }
        match value {
            Value::Object(map) => {
                for (key, below) in map {
                    let former = Former { paired: former.paired.and_then(|old| old.get(key)), ..former };
                    match (schema.properties.get(key), &schema.additional) {
                        (Some(child), _) => self.value(child, below, former, &path.field(key)),
                        (None, Additional::Schema(child)) => self.value(child, below, former, &path.key(key)),
                        _ => {}
                    }
                }
            }
            Value::Array(items) => {
                let Some(child) = schema.items.as_deref().filter(|child| child.has_rules()) else { return };
                let olds = schema.elements(former.paired);
                for (at, item) in items.iter().enumerate() {
                    let former = Former { paired: olds.former(item), ..former };
                    self.value(child, item, former, &path.index(at));
                }
            }
            _ => {}
        }
    }

    fn rule(&mut self, rule: &Rule, schema: &Schema, value: &Value, former: Former<'_>, path: &FieldPath<'_>) {
        let Some(budget) = self.budget else { return };
        let Some(compiled) = &rule.program else {
            return self.faults.push(faults::internal(&path.to_string(), "a rule of the schema was not compiled"));
        };
        let optional = rule.optional_old_self == Some(true);
        if compiled.uses_old_self && former.paired.is_none() && !optional {
            return;
        }
        let input = RuleInput { value, old: former.paired, old_is_optional: optional, schema, budget };
        let outcome = compiled.program.evaluate(&input);
        self.budget = budget.checked_sub(outcome.cost);
        let verdict = if self.budget.is_some() { outcome.verdict } else { Verdict::OutOfBudget };
        // An unchanged value is not refused by a rule that does not read the old one.
        let forgiven = former.kept && !compiled.uses_old_self;
        let shown = rule.shown();
        let too_costly = || format!("{NO_FURTHER_RULES} due to call cost exceeds limit");
        let out_of_budget = || format!("failed due to running out of cost budget, {NO_FURTHER_RULES}");
        let (field, detail) = match verdict {
            Verdict::Holds => return,
            Verdict::Violated(_) | Verdict::MessageCallCostExceeded if forgiven => return,
            Verdict::Violated(message) => {
                let detail = message.unwrap_or_else(|| match &*rule.message {
                    "" => format!("failed rule: {shown}"),
                    _ => shown.to_owned(),
                });
                let field = field_of(rule, schema, path);
                return self.faults.push(violation(&field, schema, value, &detail, rule.reason.as_deref()));
            }
            Verdict::Failed(reason) => {
                let detail = if reason.starts_with("no such overload") {
                    let hint = "call arguments did not match a supported operator, function or macro signature";
                    format!("'{reason}': {hint} for rule: {shown}")
                } else {
                    format!("{reason} evaluating rule: {shown}")
                };
                return self.faults.push(evaluation_error(&path.to_string(), schema, &detail));
            }
            Verdict::OutOfBudget => (path.to_string(), format!("validation {}", out_of_budget())),
            Verdict::CallCostExceeded => (
                path.to_string(),
                format!("'operation cancelled: actual cost limit exceeded': {} for rule: {shown}", too_costly()),
            ),
            Verdict::MessageOutOfBudget => {
                (field_of(rule, schema, path), format!("messageExpression evaluation {}", out_of_budget()))
            }
            Verdict::MessageCallCostExceeded => (
                field_of(rule, schema, path),
                format!("{} for messageExpression: {:?}", too_costly(), rule.message_expression),
            ),
        };
        self.budget = None;
        self.faults.push(evaluation_error(&field, schema, &detail));
    }
}

/// The field that the violation of a rule names.
fn field_of(rule: &Rule, schema: &Schema, path: &FieldPath<'_>) -> String {
    let field = path.to_string();
    match selectable::resolve(&rule.field_path, schema, true) {
        Ok(found) if !rule.field_path.is_empty() => {
            let dot = if field.is_empty() { "" } else { "." };
            format!("{field}{dot}{}", found.path)
        }
        _ => field,
    }
}

/// As upstream, it shows the type in place of the value.
fn evaluation_error(path: &str, schema: &Schema, detail: &str) -> Cause {
    objects::validation::invalid(path, &Value::from(schema.ty.map_or("", Type::name)), detail)
}

fn violation(path: &str, schema: &Schema, value: &Value, detail: &str, reason: Option<&str>) -> Cause {
    match reason {
        Some("FieldValueForbidden") => objects::validation::forbidden(path, detail),
        Some("FieldValueRequired") => objects::validation::required(path, detail),
        Some("FieldValueDuplicate") => faults::duplicate(path, value),
        // Upstream does not show objects and lists here.
        _ if matches!(schema.ty, Some(Type::Object | Type::Array)) => Cause {
            reason: "FieldValueInvalid".into(),
            message: format!("Invalid value: {detail}"),
            field: path.into(),
        },
        _ => objects::validation::invalid(path, value, detail),
    }
}
