//! Validation rules in CEL (`x-kubernetes-validations`).
//!
//! The API server implements [`RuleCompiler`] with the crate `cel`. Here is everything else: where rules are
//! allowed, on which values they are evaluated, what `oldSelf` is, the cost limits, and the texts of violations.
//! Follows upstream's `pkg/apiserver/schema/cel/validation.go` and
//! `pkg/apis/apiextensions/validation/{validation,cel_validation}.go`.

mod compiler;
mod evaluator;
pub(crate) mod rule;

pub(crate) use compiler::compile;
pub use compiler::{RULE_COST_MAX, SCHEMA_COST_MAX};
pub use evaluator::OBJECT_COST_MAX;
pub(crate) use evaluator::evaluate;
pub use rule::{CompileError, CompiledRule, Outcome, Rule, RuleCompiler, RuleContext, RuleInput, RuleProgram, Verdict};

#[cfg(test)]
mod tests;
