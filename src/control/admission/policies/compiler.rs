//! Compilation of the CEL expressions in policies of both kinds, and in match conditions of webhooks.

use std::collections::BTreeMap;

use cel::{AUTHORIZER, Bindings, Budget, DeclType, Environment, Error, Program, RESOURCE_CHECK, Type};
use objects::Cause;
use serde_json::Value;

use super::declarations;
use crate::values::{join_messages, list, text};

/// Highest total cost of the match conditions of one policy or webhook; upstream's.
const CONDITIONS_BUDGET: u64 = 2_500_000;

/// Compiles the expressions of one policy or webhook, and collects their errors.
pub struct Compiler {
    environment: Environment,
    /// The same without `authorizer`, for message expressions.
    plain: Environment,
    variables: BTreeMap<String, DeclType>,
    /// The errors, for the author of the object.
    pub faults: Vec<Cause>,
}

impl Compiler {
    /// For objects of any type; `params` says whether the variable `params` exists.
    pub fn new(params: bool) -> Self {
        Self::with_types(&Type::Dyn.into(), params.then(|| Type::Dyn.into()).as_ref())
    }

    /// For objects and parameters of known types.
    pub fn with_types(object: &DeclType, params: Option<&DeclType>) -> Self {
        let mut plain = Environment::default()
            .with("object", object.clone())
            .with("oldObject", object.clone())
            .with("namespaceObject", declarations::namespace().clone())
            .with("request", declarations::request().clone());
        if let Some(params) = params {
            plain = plain.with("params", params.clone());
        }
        let environment =
            plain.clone().with("authorizer", AUTHORIZER).with("authorizer.requestResource", RESOURCE_CHECK);
        Self { environment, plain, variables: BTreeMap::new(), faults: Vec::new() }
    }

    /// Compiles variables, each of which may use those before it, and declares them for later expressions.
    pub fn variables(&mut self, path: &str, variables: &Value) -> Vec<(String, Program)> {
        let mut compiled = Vec::new();
        for (index, variable) in list(variables).enumerate() {
            let (path, name) = (format!("{path}[{index}]"), text(&variable["name"]));
            if !name.is_empty() && !is_identifier(name) {
                self.fault(&format!("{path}.name"), name, "name is not a valid CEL identifier");
            }
            self.declare(self.visible_to(text(&variable["expression"])));
            let program = self.program(&format!("{path}.expression"), &variable["expression"], &[]);
            // The error of a variable is reported once, not wherever the variable is used.
            let decl = program.as_ref().map_or_else(|| Type::Dyn.into(), |program| program.result().clone());
            self.variables.insert(name.to_owned(), decl);
            compiled.extend(program.map(|program| (name.to_owned(), program)));
        }
        self.declare(self.variables.clone());
        compiled
    }

    /// The variables to declare for the expression of the next one. Of many, only those that it names: declaring all for
    /// each would take quadratic time.
    fn visible_to(&self, source: &str) -> BTreeMap<String, DeclType> {
        const FEW: usize = 64;
        if self.variables.len() <= FEW {
            return self.variables.clone();
        }
        let words = source.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        words.filter_map(|word| Some((word.to_owned(), self.variables.get(word)?.clone()))).collect()
    }

    fn declare(&mut self, variables: BTreeMap<String, DeclType>) {
        let variables = DeclType::object("kubernetes.variables", variables);
        self.environment = std::mem::take(&mut self.environment).with("variables", variables.clone());
        self.plain = std::mem::take(&mut self.plain).with("variables", variables);
    }

    /// Allows `Object{...}` and `JSONPatch{...}` in later expressions.
    pub fn allow_mutation(&mut self) {
        self.environment = std::mem::take(&mut self.environment).with_mutation();
    }

    /// Compiles match conditions. They cannot use the composed variables.
    pub fn conditions(&mut self, path: &str, conditions: &Value) -> MatchConditions {
        let mut compiled = MatchConditions::default();
        for (index, condition) in list(conditions).enumerate() {
            let source = &condition["expression"];
            if let Some(program) = self.program(&format!("{path}[{index}].expression"), source, &[Type::Bool]) {
                compiled.0.push((text(source).trim().to_owned(), program));
            }
        }
        compiled
    }

    /// Compiles an expression whose result must have one of `types` (any type, if there are none). `None` after an
    /// error, which is added to the list.
    pub fn program(&mut self, path: &str, source: &Value, types: &[Type]) -> Option<Program> {
        let outcome = self.environment.compile(text(source));
        self.checked(path, source, types, outcome)
    }

    /// Compiles a message expression, which cannot use `authorizer`.
    pub fn message(&mut self, path: &str, source: &Value) -> Option<Program> {
        let outcome = self.plain.compile(text(source));
        self.checked(path, source, &[Type::String], outcome)
    }

    /// The errors of an expression as text; `None` when it compiles.
    pub fn issues(&self, source: &str) -> Option<String> {
        match self.environment.compile(source) {
            Ok(_) => None,
            Err(Error::Compile(issues)) => Some(issues.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")),
            Err(why) => Some(why.to_string()),
        }
    }

    fn checked(
        &mut self,
        path: &str,
        source: &Value,
        types: &[Type],
        outcome: Result<Program, Error>,
    ) -> Option<Program> {
        let outcome = outcome.and_then(|program| {
            let found = &program.result().ty;
            // An empty list fits every type of list.
            let empty = matches!((types, found), ([Type::List(_)], Type::List(list)) if list.item.ty == Type::Dyn);
            if !types.is_empty() && !empty {
                let dynamic = types.iter().all(|ty| matches!(ty, Type::Bool | Type::String | Type::Null));
                program.require(types, dynamic)?;
            }
            Ok(program)
        });
        outcome.map_err(|why| self.fault(path, text(source), &said(&why))).ok()
    }

    /// Adds an error.
    pub fn fault(&mut self, path: &str, given: &str, why: &str) {
        self.faults.push(Cause {
            reason: "FieldValueInvalid".into(),
            message: format!("Invalid value: {given:?}: {why}"),
            field: path.to_owned(),
        });
    }
}

/// The text of a compilation error in policies and webhooks.
fn said(why: &Error) -> String {
    match why {
        Error::Result { found, .. } => format!("{why} but got {found}"),
        _ => why.to_string(),
    }
}

/// Whether a name is a CEL identifier, and no reserved word.
fn is_identifier(name: &str) -> bool {
    let plain = |letter: char| letter == '_' || letter.is_ascii_alphanumeric();
    name.chars().all(plain)
        && !name.starts_with(|first: char| first.is_ascii_digit())
        // Escaping changes reserved words, and names with two underscores, which are allowed.
        && (name.contains("__") || cel::escape(name).is_some_and(|escaped| escaped == name))
}

/// Match conditions: a policy or webhook applies only if all are true.
#[derive(Debug, Default)]
pub struct MatchConditions(Vec<(String, Program)>);

impl MatchConditions {
    /// Compiles the conditions of a webhook; also returns the errors, with paths below `path`.
    pub fn compile(path: &str, conditions: &Value) -> (Self, Vec<Cause>) {
        let mut compiler = Compiler::new(false);
        let compiled = compiler.conditions(path, conditions);
        (compiled, compiler.faults)
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether all conditions are true.
    ///
    /// # Errors
    /// Upstream's text when none is false and one has failed.
    pub fn hold(&self, bindings: &Bindings<'_>) -> Result<bool, String> {
        let mut budget = Budget::new(CONDITIONS_BUDGET, cel::PER_CALL_LIMIT);
        let mut errors = Vec::new();
        for (source, condition) in &self.0 {
            match condition.holds(bindings, &mut budget) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(why @ Error::BudgetExhausted) => return Err(why.to_string()),
                Err(why) => errors.push(failed(source, &why)),
            }
        }
        if errors.is_empty() { Ok(true) } else { Err(join_messages(&errors)) }
    }
}

/// The text for a failed evaluation.
pub fn failed(source: &str, why: &Error) -> String {
    match why {
        Error::BudgetExhausted => why.to_string(),
        _ => format!("expression '{source}' resulted in error: {why}"),
    }
}

/// The fields that both kinds of policies have.
#[derive(Debug, Default)]
pub struct CommonSpec {
    /// `matchConstraints`
    pub constraints: Value,
    /// `paramKind`; may be null.
    pub param_kind: Value,
    /// Whether `failurePolicy` is `Ignore`.
    pub ignores_failures: bool,
    /// `matchConditions`
    pub conditions: MatchConditions,
    /// `variables`; each may use those before it.
    pub variables: Vec<(String, Program)>,
}

impl CommonSpec {
    /// Compiles these fields. The returned compiler has declared the variables.
    pub fn of(policy: &Value) -> (Self, Compiler) {
        let spec = &policy["spec"];
        let mut compiler = Compiler::new(!spec["paramKind"].is_null());
        let common = Self {
            constraints: spec["matchConstraints"].clone(),
            param_kind: spec["paramKind"].clone(),
            ignores_failures: spec["failurePolicy"] == "Ignore",
            conditions: compiler.conditions("spec.matchConditions", &spec["matchConditions"]),
            variables: compiler.variables("spec.variables", &spec["variables"]),
        };
        (common, compiler)
    }
}
