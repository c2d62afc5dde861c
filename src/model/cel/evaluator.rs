//! The evaluator: it walks a checked tree, computes its value, and counts the cost.
//!
//! An error value travels as `Err(Error::Evaluation)` until `&&`, `||`, `all` or `exists` absorbs it. All other errors
//! end the evaluation.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::ast::{Comprehension, ComprehensionKind, Expr, ExprKind};
use crate::checked::Reference;
use crate::cost::{self, LIST_CREATE, MAP_CREATE, Meter, STRUCT_CREATE};
use crate::environment::{Bindings, Program};
use crate::error::Error;
use crate::library::{self, regexes::Patterns};
use crate::value::{Key, List, Map, Value};

/// Most nested parts of one evaluation, composed variables included; limits the stack.
const NESTING_MAX: usize = 400;
/// The work of one element of a list, in bytes.
const ELEMENT: u64 = 48;

type Evaluated<'a> = Result<Value<'a>, Error>;

struct Evaluator<'p, 'a> {
    program: &'p Program,
    bindings: &'p Bindings<'a>,
    locals: Vec<(&'p str, Value<'a>)>,
    meter: Meter,
    patterns: Patterns<'p>,
    nesting: usize,
}

/// Evaluates `program`, `nesting` deep already; the cost counts also when the result is an error.
pub(crate) fn run<'a>(program: &Program, bindings: &Bindings<'a>, limit: u64, nesting: usize) -> (Evaluated<'a>, u64) {
    let mut evaluator = Evaluator {
        program,
        bindings,
        locals: Vec::new(),
        meter: Meter::new(limit),
        patterns: Patterns::new(&program.checked().regexes),
        nesting,
    };
    let result = evaluator.eval(program.tree());
    (result, evaluator.meter.spent)
}

impl<'p, 'a> Evaluator<'p, 'a> {
    fn eval(&mut self, expr: &'p Expr) -> Evaluated<'a> {
        if self.nesting >= NESTING_MAX {
            return Err("expression nests too deeply".into());
        }
        self.nesting += 1;
        let constant = self.program.checked().constant[expr.id];
        let before = constant.then(|| self.meter.set_free(true));
        let result = match &expr.kind {
            ExprKind::Literal(value) => Ok(value.clone()),
            ExprKind::Ident(name) => self.ident(expr, name),
            ExprKind::Select { operand, field, optional } => self.select(expr, operand, field, *optional),
            ExprKind::Has { operand, field } => self.has(operand, field),
            ExprKind::Call { function, target, args } => self.call(expr, function, target.as_deref(), args),
            ExprKind::List(items) => self.list(items),
            ExprKind::Map(entries) => self.map(entries),
            ExprKind::Struct { name, fields } => self.structure(name, fields),
            ExprKind::Comprehension(comprehension) => self.comprehension(comprehension),
            ExprKind::OptMap { target, variable, body, flat } => self.opt_map(target, variable, body, *flat),
        };
        if let Some(before) = before {
            self.meter.set_free(before);
        }
        self.nesting -= 1;
        result
    }

    fn ident(&mut self, expr: &Expr, name: &str) -> Evaluated<'a> {
        self.meter.charge(1)?;
        match self.program.checked().references.get(&expr.id) {
            Some(Reference::Type(name)) => Ok(Value::Type((*name).to_owned().into())),
            Some(Reference::Variable(name)) => self.bindings.variable(name),
            _ => {
                let local = self.locals.iter().rev().find(|(local, _)| *local == name);
                local.map(|(_, value)| value.clone()).ok_or_else(|| format!("no such attribute(s): {name}").into())
            }
        }
    }

    fn select(&mut self, expr: &'p Expr, operand: &'p Expr, field: &str, optional: bool) -> Evaluated<'a> {
        if self.program.checked().references.contains_key(&expr.id) {
            return self.ident(expr, field);
        }
        let operand = self.eval(operand)?;
        self.meter.charge(1)?;
        let (operand, optional) = match operand {
            Value::Optional(None) => return Ok(Value::Optional(None)),
            Value::Optional(Some(inner)) => ((*inner).clone(), true),
            plain => (plain, optional),
        };
        let found = self.member(&operand, field)?;
        match (found, optional) {
            (Some(value), true) => Ok(Value::some(value)),
            (None, true) => Ok(Value::Optional(None)),
            (Some(value), false) => Ok(value),
            (None, false) => Err(format!("no such key: {field}").into()),
        }
    }

    fn member(&mut self, operand: &Value<'a>, field: &str) -> Result<Option<Value<'a>>, Error> {
        match operand {
            Value::Variables => self.bindings.composed(field, self.meter.limit(), self.nesting).map(Some),
            Value::Map(_) | Value::Object(..) | Value::Struct(_) => Ok(operand.member(field).transpose()?),
            Value::Null => Err(format!("no such key: {field}").into()),
            _ => Err("no such overload".into()),
        }
    }

    fn has(&mut self, operand: &'p Expr, field: &str) -> Evaluated<'a> {
        // The test itself is free, as Kubernetes configures it.
        let value = self.eval(operand)?;
        Ok(Value::Bool(match value {
            Value::Optional(None) | Value::Null => false,
            Value::Optional(Some(inner)) => self.present(&inner, field)?,
            plain => self.present(&plain, field)?,
        }))
    }

    fn present(&self, operand: &Value<'a>, field: &str) -> Result<bool, Error> {
        match operand {
            Value::Variables => Ok(self.bindings.composes(field)),
            // A field that is null is not there, unless it is a value of a map.
            Value::Object(..) => Ok(!matches!(operand.member(field).transpose()?, None | Some(Value::Null))),
            Value::Map(_) | Value::Struct(_) => Ok(operand.member(field).is_some()),
            _ => Err("no such overload".into()),
        }
    }

    fn call(&mut self, expr: &Expr, function: &str, target: Option<&'p Expr>, args: &'p [Expr]) -> Evaluated<'a> {
        match (function, args) {
            ("_&&_", [left, right]) => return self.connect(left, right, false),
            ("_||_", [left, right]) => return self.connect(left, right, true),
            ("_?_:_", [condition, yes, no]) => {
                return match self.eval(condition)? {
                    Value::Bool(true) => self.branch(yes),
                    Value::Bool(false) => self.branch(no),
                    _ => Err("no such overload".into()),
                };
            }
            ("orValue" | "or", [other]) => {
                let target = target.map(|target| self.eval(target)).transpose()?;
                self.meter.charge(1)?;
                return match (target, function) {
                    (Some(Value::Optional(None)), _) => self.eval(other),
                    (Some(found @ Value::Optional(_)), "or") => Ok(found),
                    (Some(Value::Optional(Some(inner))), _) => Ok((*inner).clone()),
                    _ => Err("no such overload".into()),
                };
            }
            _ => {}
        }
        let (function, target) = match self.program.checked().references.get(&expr.id) {
            Some(Reference::Function(name)) => (name.as_str(), None),
            _ => (function, target),
        };
        let mut values = Vec::with_capacity(args.len() + 1);
        for part in target.into_iter().chain(args) {
            values.push(self.eval(part)?);
        }
        // A variable that is an index is part of the path: upstream counts the step, not the variable.
        if let ("_[_]", [container, Expr { kind: ExprKind::Ident(_), .. }]) = (function, args)
            && is_path(container)
        {
            self.meter.refund(1);
        }
        for value in &values {
            if let Value::String(text) = value {
                // Functions of constant cost may still read all of a text.
                self.meter.work(text.len() as u64 / 16)?;
            }
        }
        // Membership in a constant list of simple values is looked up.
        if let ("@in", [_, Expr { kind: ExprKind::List(items), .. }]) = (function, args)
            && items.iter().all(|(item, _)| matches!(item.kind, ExprKind::Literal(_)))
        {
            return self.library(function, &values);
        }
        // The cost of `join` depends on its result; all other calls are charged before they run.
        if function == "join" {
            let result = self.library(function, &values)?;
            self.meter.charge(cost::call(function, &values, &result))?;
            return Ok(result);
        }
        self.meter.charge(cost::call(function, &values, &Value::Null))?;
        self.library(function, &values)
    }

    fn library(&mut self, function: &str, args: &[Value<'a>]) -> Evaluated<'a> {
        library::call(function, args, &mut self.meter, &mut self.patterns)
    }

    /// The chosen branch of a condition. Upstream does not count the variable at the root of a path there.
    fn branch(&mut self, expr: &'p Expr) -> Evaluated<'a> {
        let before = self.meter.spent;
        let value = self.eval(expr)?;
        if is_path(expr) && self.meter.spent > before {
            self.meter.refund(1);
        }
        Ok(value)
    }

    /// `&&` and `||`: a side that decides the result absorbs an error of the other one.
    fn connect(&mut self, left: &'p Expr, right: &'p Expr, decisive: bool) -> Evaluated<'a> {
        let left = truth(self.eval(left))?;
        if left == Ok(decisive) {
            return Ok(Value::Bool(decisive));
        }
        let right = truth(self.eval(right))?;
        if right == Ok(decisive) {
            return Ok(Value::Bool(decisive));
        }
        match (left, right) {
            (Err(message), _) | (_, Err(message)) => Err(Error::Evaluation(message)),
            _ => Ok(Value::Bool(!decisive)),
        }
    }

    fn list(&mut self, items: &'p [(Expr, bool)]) -> Evaluated<'a> {
        let mut values = Vec::with_capacity(items.len());
        self.meter.work(items.len() as u64 * ELEMENT)?;
        for (item, optional) in items {
            let value = self.eval(item)?;
            values.extend(part(value, *optional)?);
        }
        self.meter.charge(LIST_CREATE)?;
        Ok(Value::List(List::Made(Arc::new(values), None)))
    }

    fn map(&mut self, entries: &'p [(Expr, Expr, bool)]) -> Evaluated<'a> {
        let mut map = BTreeMap::new();
        self.meter.work(entries.len() as u64 * 2 * ELEMENT)?;
        for (key, value, optional) in entries {
            let key = key_of(&self.eval(key)?)?;
            let value = self.eval(value)?;
            if let Some(value) = part(value, *optional)? {
                insert(&mut map, key, value)?;
            }
        }
        self.meter.charge(MAP_CREATE)?;
        Ok(Value::Map(Map::Made(Arc::new(map))))
    }

    fn structure(&mut self, name: &str, fields: &'p [(String, Expr, bool)]) -> Evaluated<'a> {
        let mut made = BTreeMap::new();
        for (field, value, optional) in fields {
            let value = self.eval(value)?;
            if let Some(value) = part(value, *optional)? {
                made.insert(field.clone(), value);
            }
        }
        self.meter.charge(STRUCT_CREATE)?;
        Ok(Value::Struct(Arc::new((name.to_owned(), made))))
    }

    fn opt_map(&mut self, target: &'p Expr, variable: &'p str, body: &'p Expr, flat: bool) -> Evaluated<'a> {
        let before = self.meter.spent;
        let target = self.eval(target)?;
        let asked = self.meter.spent.saturating_sub(before).saturating_add(1);
        self.meter.charge(1)?;
        let inner = match target {
            Value::Optional(None) => {
                self.meter.charge(1)?;
                return Ok(Value::Optional(None));
            }
            Value::Optional(Some(inner)) => (*inner).clone(),
            _ => return Err("no such overload".into()),
        };
        // Upstream asks the target whether it has a value, and then again for the value.
        self.meter.charge(asked.saturating_add(u64::from(!flat)))?;
        self.locals.push((variable, inner));
        let result = self.eval(body);
        self.locals.pop();
        match (result?, flat) {
            (result, false) => Ok(Value::some(result)),
            (result @ Value::Optional(_), true) => Ok(result),
            _ => Err("no such overload".into()),
        }
    }

    fn comprehension(&mut self, comprehension: &'p Comprehension) -> Evaluated<'a> {
        let range = self.eval(&comprehension.range)?;
        self.meter.charge(comprehension.kind.result())?;
        let mut accumulator = Accumulator::start(comprehension.kind);
        let mut decided = false;
        match &range {
            Value::List(list) => {
                for index in 0..list.len() {
                    let Some(item) = list.get(index) else { break };
                    if decided {
                        self.meter.charge(comprehension.kind.condition())?;
                        break;
                    }
                    let key = Value::Int(i64::try_from(index).unwrap_or(i64::MAX));
                    decided = self.round(comprehension, &mut accumulator, key, item, true)?;
                }
            }
            Value::Map(_) | Value::Object(..) | Value::Struct(_) => {
                self.meter.work(range.size().saturating_mul(2 * ELEMENT))?;
                for (key, value) in pairs(&range) {
                    if decided {
                        self.meter.charge(comprehension.kind.condition())?;
                        break;
                    }
                    decided = self.round(comprehension, &mut accumulator, key.value(), value, false)?;
                }
            }
            _ => return Err("no such overload".into()),
        }
        if let Accumulator::Sorted(items) = &accumulator {
            let texts = items.first().is_some_and(|(key, _)| matches!(key, Value::String(_) | Value::Bytes(_)));
            self.meter.charge(cost::compared(items.len() as u64, texts))?;
        }
        accumulator.end()
    }

    /// Evaluates one element. Returns whether the result is decided.
    fn round(
        &mut self,
        comprehension: &'p Comprehension,
        accumulator: &mut Accumulator<'a>,
        key: Value<'a>,
        item: Result<Value<'a>, String>,
        of_list: bool,
    ) -> Result<bool, Error> {
        let depth = self.locals.len();
        let only = match comprehension.variables.as_slice() {
            [one] => {
                let value = if of_list { item? } else { key.clone() };
                self.locals.push((one, value.clone()));
                value
            }
            [first, second] => {
                self.locals.push((first, key.clone()));
                self.locals.push((second, item?));
                Value::Null
            }
            _ => Value::Null,
        };
        let decided = self.step(comprehension, accumulator, key, only);
        self.locals.truncate(depth);
        decided
    }

    fn step(
        &mut self,
        comprehension: &'p Comprehension,
        accumulator: &mut Accumulator<'a>,
        key: Value<'a>,
        only: Value<'a>,
    ) -> Result<bool, Error> {
        if let Some(filter) = &comprehension.filter {
            match self.eval(filter)? {
                Value::Bool(true) => {}
                Value::Bool(false) => return Ok(false),
                _ => return Err("no such overload".into()),
            }
        }
        let value = match &comprehension.step {
            Some(step) => self.eval(step),
            None => {
                self.meter.charge(1)?;
                Ok(only.clone())
            }
        };
        // An element that does not count leaves the accumulator as it is.
        if comprehension.kind != ComprehensionKind::ExistsOne || matches!(value, Ok(Value::Bool(true))) {
            self.meter.charge(comprehension.kind.overhead())?;
        }
        match accumulator {
            Accumulator::Truth { decisive, error } => match truth(value)? {
                Ok(found) if found == *decisive => {
                    *accumulator = Accumulator::Decided(found);
                    return Ok(true);
                }
                Ok(_) => {}
                Err(message) => *error = error.take().or(Some(message)),
            },
            Accumulator::Decided(_) => return Ok(true),
            Accumulator::Count(count) => match value? {
                Value::Bool(found) => *count += usize::from(found),
                _ => return Err("no such overload".into()),
            },
            Accumulator::List(items) => {
                self.meter.work(ELEMENT)?;
                items.push(value?);
            }
            Accumulator::Sorted(items) => {
                self.meter.work(2 * ELEMENT)?;
                items.push((value?, only));
            }
            Accumulator::Map(map) => {
                self.meter.work(2 * ELEMENT)?;
                insert(map, key_of(&key)?, value?)?;
            }
            Accumulator::Entries(map) => {
                let value = value?;
                let Value::Map(_) = &value else { return Err("no such overload".into()) };
                for (key, value) in pairs(&value) {
                    self.meter.work(2 * ELEMENT)?;
                    insert(map, key, value?)?;
                }
            }
        }
        Ok(false)
    }
}

/// Whether an expression is a variable and steps from it.
fn is_path(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::Ident(_) => true,
        ExprKind::Select { operand, .. } => is_path(operand),
        ExprKind::Call { function, args, .. } if function == "_[_]" => args.first().is_some_and(is_path),
        _ => false,
    }
}

/// The accumulator of a comprehension.
enum Accumulator<'a> {
    /// `all` and `exists`: not decided yet, and the first error met.
    Truth {
        decisive: bool,
        error: Option<String>,
    },
    Decided(bool),
    Count(usize),
    List(Vec<Value<'a>>),
    /// Sort keys and elements.
    Sorted(Vec<(Value<'a>, Value<'a>)>),
    Map(BTreeMap<Key<'a>, Value<'a>>),
    Entries(BTreeMap<Key<'a>, Value<'a>>),
}

impl<'a> Accumulator<'a> {
    fn start(kind: ComprehensionKind) -> Self {
        match kind {
            ComprehensionKind::All => Self::Truth { decisive: false, error: None },
            ComprehensionKind::Exists => Self::Truth { decisive: true, error: None },
            ComprehensionKind::ExistsOne => Self::Count(0),
            ComprehensionKind::List => Self::List(Vec::new()),
            ComprehensionKind::Sorted => Self::Sorted(Vec::new()),
            ComprehensionKind::Map => Self::Map(BTreeMap::new()),
            ComprehensionKind::MapEntry => Self::Entries(BTreeMap::new()),
        }
    }

    fn end(self) -> Evaluated<'a> {
        Ok(match self {
            Self::Truth { error: Some(message), .. } => return Err(Error::Evaluation(message)),
            Self::Truth { decisive, error: None } => Value::Bool(!decisive),
            Self::Decided(truth) => Value::Bool(truth),
            Self::Count(count) => Value::Bool(count == 1),
            Self::List(items) => Value::List(List::Made(Arc::new(items), None)),
            Self::Sorted(items) => library::lists::sorted(items)?,
            Self::Map(map) | Self::Entries(map) => Value::Map(Map::Made(Arc::new(map))),
        })
    }
}

/// A truth value, or the message of an error that may be absorbed.
fn truth(value: Evaluated<'_>) -> Result<Result<bool, String>, Error> {
    match value {
        Ok(Value::Bool(truth)) => Ok(Ok(truth)),
        Ok(_) => Ok(Err("no such overload".into())),
        Err(error) if error.is_fatal() => Err(error),
        Err(error) => Ok(Err(error.to_string())),
    }
}

/// The value of an item that may be optional: `None` leaves it out.
fn part(value: Value<'_>, optional: bool) -> Result<Option<Value<'_>>, Error> {
    match (value, optional) {
        (value, false) => Ok(Some(value)),
        (Value::Optional(inner), true) => Ok(inner.map(|inner| (*inner).clone())),
        _ => Err("cannot initialize optional entry from non-optional value".into()),
    }
}

fn key_of<'a>(value: &Value<'a>) -> Result<Key<'a>, Error> {
    match value {
        Value::Double(_) => Err("unsupported key type: double".into()),
        value => Key::of(value).ok_or_else(|| format!("unsupported key type: {}", value.type_name()).into()),
    }
}

fn insert<'a>(map: &mut BTreeMap<Key<'a>, Value<'a>>, key: Key<'a>, value: Value<'a>) -> Result<(), Error> {
    if map.contains_key(&key) {
        return Err("insert failed: key already exists".into());
    }
    map.insert(key, value);
    Ok(())
}

/// Keys and values of a map, in order.
fn pairs<'a>(value: &Value<'a>) -> Vec<(Key<'a>, Result<Value<'a>, String>)> {
    match value {
        Value::Map(map) => map.keys().into_iter().filter_map(|key| map.get(&key).map(|value| (key, value))).collect(),
        Value::Object(map, object) => object
            .fields
            .iter()
            .filter_map(|(name, field)| {
                let json = map.get(&field.name)?;
                Some((Key::String(name.clone().into()), Value::from_json(json, &field.decl.ty)))
            })
            .collect(),
        _ => Vec::new(),
    }
}
