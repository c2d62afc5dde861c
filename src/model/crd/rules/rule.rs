//! A validation rule, and the interface to the compiler of its expressions.

use std::fmt;
use std::sync::Arc;

use serde_json::{Map, Value};

use crate::schema::model::Schema;

/// One rule of `x-kubernetes-validations`.
#[derive(Debug, Clone, Default)]
pub struct Rule {
    /// The expression, which must be true.
    pub rule: Box<str>,
    /// The message when it is not; may be empty.
    pub message: Box<str>,
    /// An expression that computes the message; may be empty.
    pub message_expression: Box<str>,
    /// The reason of the cause; `FieldValueInvalid` if there is none.
    pub reason: Option<Box<str>>,
    /// The field that the cause names, relative to the schema, as `.spec.a`; may be empty.
    pub field_path: Box<str>,
    /// Whether a rule that reads `oldSelf` is evaluated without an old value, too.
    pub optional_old_self: Option<bool>,
    /// The compiled rule.
    pub(crate) program: Option<CompiledRule>,
}

impl PartialEq for Rule {
    /// Compares the texts; the compiled rules follow from them.
    fn eq(&self, other: &Self) -> bool {
        self.rule == other.rule
            && self.message == other.message
            && self.message_expression == other.message_expression
            && self.reason == other.reason
            && self.field_path == other.field_path
            && self.optional_old_self == other.optional_old_self
    }
}

impl Rule {
    pub(crate) fn to_value(&self) -> Value {
        let mut out = Map::new();
        for (key, text) in [
            ("rule", &*self.rule),
            ("message", &*self.message),
            ("messageExpression", &*self.message_expression),
            ("reason", self.reason.as_deref().unwrap_or_default()),
            ("fieldPath", &*self.field_path),
        ] {
            if !text.is_empty() {
                out.insert(key.into(), text.into());
            }
        }
        if let Some(optional) = self.optional_old_self {
            out.insert("optionalOldSelf".into(), optional.into());
        }
        Value::Object(out)
    }

    /// The message, or else the rule itself.
    pub(super) fn shown(&self) -> &str {
        if self.message.is_empty() { self.rule.trim() } else { self.message.trim() }
    }
}

/// A compiler of rules.
pub trait RuleCompiler: Send + Sync {
    /// Compiles the rules of one schema, each against the type of `self` that the schema describes. One result per
    /// rule, in their order.
    fn compile(&self, context: &RuleContext<'_>) -> Vec<Result<CompiledRule, CompileError>>;
}

/// The context of rules that are compiled.
pub struct RuleContext<'a> {
    /// The schema that has the rules; it determines the type of `self`.
    pub schema: &'a Schema,
    /// Whether `self` is a whole object: then it has `apiVersion`, `kind`, `metadata.name` and `metadata.generateName`.
    pub root: bool,
    /// Most values that the schema describes in one object; `None` when a list or map around it has no limit.
    pub cardinality: Option<u64>,
}

/// Why a rule does not compile.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CompileError {
    /// Whether the error is in the message expression.
    pub in_message: bool,
    /// The error message.
    pub detail: String,
}

/// A compiled rule, with its costs.
#[derive(Debug, Clone)]
pub struct CompiledRule {
    /// The program.
    pub program: Arc<dyn RuleProgram>,
    /// Whether it reads `oldSelf`.
    pub uses_old_self: bool,
    /// Estimated cost of evaluating it on one object, cardinality included.
    pub cost: u64,
    /// Estimated cost of the message expression; 0 if there is none.
    pub message_cost: u64,
}

/// The program of a compiled rule.
pub trait RuleProgram: fmt::Debug + Send + Sync {
    /// Evaluates the rule on one value, and the message expression if the rule does not hold.
    fn evaluate(&self, input: &RuleInput<'_>) -> Outcome;
}

/// The input of an evaluation.
pub struct RuleInput<'a> {
    /// `self`
    pub value: &'a Value,
    /// `oldSelf`
    pub old: Option<&'a Value>,
    /// Whether `oldSelf` is an optional.
    pub old_is_optional: bool,
    /// The schema of both.
    pub schema: &'a Schema,
    /// The cost limit.
    pub budget: u64,
}

/// The result of an evaluation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outcome {
    /// The cost.
    pub cost: u64,
    /// Whether the rule holds.
    pub verdict: Verdict,
}

/// Whether a rule holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// It does.
    Holds,
    /// It does not; with the result of the message expression, if there is one.
    Violated(Option<String>),
    /// The evaluation has failed, with the reason.
    Failed(String),
    /// The rule exceeded what is left of the object's cost budget.
    OutOfBudget,
    /// The rule exceeded the cost limit of one call.
    CallCostExceeded,
    /// It does not hold, and its message expression exceeded what is left of the object's cost budget.
    MessageOutOfBudget,
    /// It does not hold, and its message expression exceeded the cost limit of one call.
    MessageCallCostExceeded,
}
