//! Validation rules of custom resources in CEL (`x-kubernetes-validations`): the crate `cel` behind the trait of
//! the crate `crd`.
//!
//! Follows upstream's `pkg/apiserver/schema/cel/compilation.go`.

use std::sync::Arc;

use cel::{
    Bindings, Budget, DeclType, Environment, Error, PER_CALL_LIMIT, Type, Value, max_cardinality, schema_decl_type,
};
use crd::rules::{CompileError, CompiledRule, Outcome, Rule, RuleContext, RuleInput, RuleProgram, Verdict};

/// Longest message of a message expression; upstream's. A longer one is not used.
const MESSAGE_BYTES_MAX: usize = 5 * 1024;

/// The CEL implementation of [`crd::RuleCompiler`].
pub const CEL: &dyn crd::RuleCompiler = &Cel;

struct Cel;

impl crd::RuleCompiler for Cel {
    fn compile(&self, site: &RuleContext<'_>) -> Vec<Result<CompiledRule, CompileError>> {
        let root = site.root || site.schema.extensions.embedded_resource;
        let schema = site.schema.to_value();
        let shape = schema_decl_type(&schema, root, "self");
        let rules = site.schema.extensions.rules.iter();
        let Some(shape) = shape else {
            // As upstream: a value that expressions cannot see cannot have rules.
            let detail = "rules cannot be set on values of unknown type".to_owned();
            return rules.map(|_| Err(CompileError { in_message: false, detail: detail.clone() })).collect();
        };
        let cardinality = site.cardinality.unwrap_or_else(|| max_cardinality(&schema, root));
        rules.map(|rule| compile(rule, &shape, cardinality)).collect()
    }
}

fn compile(rule: &Rule, shape: &DeclType, cardinality: u64) -> Result<CompiledRule, CompileError> {
    let optional = rule.optional_old_self == Some(true);
    let old = if optional { Type::optional(shape.clone()).into() } else { shape.clone() };
    let environment = Environment::default().with("self", shape.clone()).with("oldSelf", old);
    let fault = |in_message: bool| move |error: Error| CompileError { in_message, detail: error.to_string() };
    let program = environment.compile(&rule.rule).map_err(fault(false))?;
    program.require(&[Type::Bool], false).map_err(fault(false))?;
    let message = match &*rule.message_expression {
        "" => None,
        text => {
            let program = environment.compile(text).map_err(fault(true))?;
            program.require(&[Type::String], false).map_err(fault(true))?;
            Some(program)
        }
    };
    let uses = |program: &cel::Program| program.uses().contains("oldSelf");
    Ok(CompiledRule {
        // A message that reads `oldSelf` must not exempt new objects from the rule.
        uses_old_self: uses(&program) || (optional && message.as_ref().is_some_and(uses)),
        cost: program.estimate().saturating_mul(cardinality),
        message_cost: message.as_ref().map_or(0, cel::Program::estimate),
        program: Arc::new(Ready { rule: program, message, ty: shape.ty.clone() }),
    })
}

/// A rule and its message expression, with the type of the value that they are evaluated on.
#[derive(Debug)]
struct Ready {
    rule: cel::Program,
    message: Option<cel::Program>,
    ty: Type,
}

impl RuleProgram for Ready {
    fn evaluate(&self, scope: &RuleInput<'_>) -> Outcome {
        let mut budget = Budget::new(scope.budget, PER_CALL_LIMIT);
        let verdict = self.verdict(scope, &mut budget).unwrap_or_else(|error| match error {
            Error::BudgetExhausted => Verdict::OutOfBudget,
            Error::CostExceeded => Verdict::CallCostExceeded,
            other => Verdict::Failed(other.to_string()),
        });
        Outcome { cost: scope.budget.saturating_sub(budget.remaining()), verdict }
    }
}

impl Ready {
    fn verdict(&self, scope: &RuleInput<'_>, budget: &mut Budget) -> Result<Verdict, Error> {
        let mut bindings = Bindings::default();
        bindings.bind("self", Value::from_json(scope.value, &self.ty)?);
        let old = scope.old.map(|old| Value::from_json(old, &self.ty)).transpose()?;
        match (old, scope.old_is_optional) {
            (old, true) => bindings.bind("oldSelf", Value::Optional(old.map(Arc::new))),
            (Some(old), false) => bindings.bind("oldSelf", old),
            (None, false) => {}
        }
        if self.rule.holds(&bindings, budget)? {
            return Ok(Verdict::Holds);
        }
        let Some(message) = &self.message else { return Ok(Verdict::Violated(None)) };
        let made = match message.evaluate(&bindings, budget) {
            Err(Error::BudgetExhausted) => return Ok(Verdict::MessageOutOfBudget),
            Err(Error::CostExceeded) => return Ok(Verdict::MessageCallCostExceeded),
            // Then the rule's own message is used.
            Err(_) => None,
            Ok(Value::String(text)) => Some(text.trim().to_owned()),
            Ok(_) => None,
        };
        Ok(Verdict::Violated(
            made.filter(|text| (1..=MESSAGE_BYTES_MAX).contains(&text.len()) && !text.contains(['\n', '\r'])),
        ))
    }
}

#[cfg(test)]
#[path = "crd_cel_tests.rs"]
mod tests;
