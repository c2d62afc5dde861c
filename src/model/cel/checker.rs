//! The type checker: it resolves names and overloads, and gives every node a type and a maximum size.

use std::collections::BTreeMap;
use std::sync::Arc;

use objects::{CompactSort, re2};

use crate::ast::{Comprehension, ComprehensionKind, Expr, ExprKind};
use crate::checked::{Checked, Reference};
use crate::constants;
use crate::error::{Error, Issue};
use crate::library::regexes;
use crate::signatures::{self, Overload};
use crate::time;
use crate::types::{Bindings, DeclType, Type};
use crate::value::Value;

/// Types that expressions can name.
const TYPE_NAMES: [(&str, Type); 9] = [
    ("bool", Type::Bool),
    ("bytes", Type::Bytes),
    ("double", Type::Double),
    ("google.protobuf.Duration", Type::Duration),
    ("google.protobuf.Timestamp", Type::Timestamp),
    ("int", Type::Int),
    ("null_type", Type::Null),
    ("string", Type::String),
    ("uint", Type::Uint),
];

/// The fields of `JSONPatch{...}`.
static PATCH: [(&str, Type); 4] =
    [("op", Type::String), ("path", Type::String), ("from", Type::String), ("value", Type::Dyn)];

/// Most errors that are reported.
const ISSUES_MAX: usize = 100;

/// Checks `tree`, which has `nodes` nodes, against `variables`.
///
/// # Errors
/// [`Error::Compile`] with all errors, in the order of the text.
pub(crate) fn check(
    source: &str,
    tree: &Expr,
    nodes: usize,
    variables: &BTreeMap<String, DeclType>,
    mutation: bool,
) -> Result<Checked, Error> {
    let checked = Checked { types: vec![Type::Error.into(); nodes], ..Checked::default() };
    let mut checker = Checker {
        source,
        variables,
        mutation,
        locals: Vec::new(),
        bindings: Bindings::default(),
        checked,
        issues: Vec::new(),
    };
    checker.check(tree);
    if !checker.issues.is_empty() {
        checker.issues.compact_sort_by_key(|issue| (issue.line, issue.column));
        return Err(Error::Compile(checker.issues));
    }
    let mut checked = checker.checked;
    for decl in &mut checked.types {
        *decl = checker.bindings.substitute(decl, true);
    }
    checked.constant = constants::find(tree, &checked);
    Ok(checked)
}

struct Checker<'c> {
    source: &'c str,
    variables: &'c BTreeMap<String, DeclType>,
    mutation: bool,
    locals: Vec<(String, DeclType)>,
    bindings: Bindings,
    checked: Checked,
    issues: Vec<Issue>,
}

impl Checker<'_> {
    fn fault(&mut self, at: usize, message: impl Into<String>) -> DeclType {
        if self.issues.len() < ISSUES_MAX {
            self.issues.push(Issue::new(self.source, at, message));
        }
        Type::Error.into()
    }

    fn shown(&self, decl: &DeclType) -> String {
        self.bindings.substitute(decl, true).ty.to_string()
    }

    fn check(&mut self, expr: &Expr) -> DeclType {
        let decl = match &expr.kind {
            ExprKind::Literal(value) => literal_type(value).into(),
            ExprKind::Ident(name) => self.ident(expr, name),
            ExprKind::Select { operand, field, optional } => self.select(expr, operand, field, *optional),
            ExprKind::Has { operand, field } => {
                let operand = self.check(operand);
                self.field(expr.at, &operand, field);
                Type::Bool.into()
            }
            ExprKind::Call { function, target, args } => self.call(expr, function, target.as_deref(), args),
            ExprKind::List(items) => self.list(items),
            ExprKind::Map(entries) => self.map(entries),
            ExprKind::Struct { name, fields } => self.structure(expr, name, fields),
            ExprKind::Comprehension(comprehension) => self.comprehension(expr, comprehension),
            ExprKind::OptMap { target, variable, body, flat } => self.opt_map(target, variable, body, *flat),
        };
        self.checked.types[expr.id] = decl.clone();
        decl
    }

    fn local(&self, name: &str) -> Option<DeclType> {
        self.locals.iter().rev().find(|(local, _)| local == name).map(|(_, decl)| decl.clone())
    }

    fn ident(&mut self, expr: &Expr, written: &str) -> DeclType {
        let name = written.trim_start_matches('.');
        if name == written
            && let Some(decl) = self.local(name)
        {
            return decl;
        }
        if let Some(decl) = self.variables.get(name) {
            self.checked.uses.insert(name.to_owned());
            self.checked.references.insert(expr.id, Reference::Variable(name.to_owned()));
            return decl.clone();
        }
        if let Some(decl) = self.type_name(expr, name) {
            return decl;
        }
        self.fault(expr.at, format!("undeclared reference to '{name}' (in container '')"))
    }

    fn type_name(&mut self, expr: &Expr, name: &str) -> Option<DeclType> {
        let (name, ty) = match name {
            "list" => ("list", Type::list(self.bindings.fresh())),
            "map" => ("map", Type::map(self.bindings.fresh(), self.bindings.fresh())),
            "type" => ("type", Type::Type(Arc::new(self.bindings.fresh()))),
            "optional_type" => ("optional_type", Type::optional(self.bindings.fresh())),
            _ => TYPE_NAMES.into_iter().find(|(known, _)| *known == name)?,
        };
        self.checked.references.insert(expr.id, Reference::Type(name));
        Some(Type::Type(Arc::new(ty)).into())
    }

    fn select(&mut self, expr: &Expr, operand: &Expr, field: &str, optional: bool) -> DeclType {
        if !optional && let Some(name) = expr.qualified() {
            let root = name.split('.').next().unwrap_or("");
            if self.local(root).is_none() {
                if let Some(decl) = self.variables.get(&name) {
                    self.checked.uses.insert(name.clone());
                    self.checked.references.insert(expr.id, Reference::Variable(name));
                    return decl.clone();
                }
                if let Some(decl) = self.type_name(expr, &name) {
                    return decl;
                }
            }
        }
        let operand = self.check(operand);
        let (inside, was_optional) = self.unwrap_optional(&operand);
        let found = self.field(expr.at, &inside, field);
        if optional || was_optional { Type::optional(found).into() } else { found }
    }

    /// What an optional may hold, and whether it was one.
    fn unwrap_optional(&self, decl: &DeclType) -> (DeclType, bool) {
        let decl = self.bindings.resolve(decl);
        match &decl.ty {
            Type::Optional(inner) => (self.bindings.resolve(inner), true),
            _ => (decl, false),
        }
    }

    fn field(&mut self, at: usize, operand: &DeclType, field: &str) -> DeclType {
        let (operand, _) = self.unwrap_optional(operand);
        match &operand.ty {
            Type::Error => Type::Error.into(),
            Type::Dyn | Type::Variable(_) => Type::Dyn.into(),
            Type::Map(entry) => entry.1.clone(),
            Type::Object(object) => match object.field(field) {
                Some(found) => found.decl.clone(),
                // The fields of such a structure are known only where it is applied.
                None if self.mutation && is_part(&object.name) => Type::Dyn.into(),
                None => self.fault(at, format!("undefined field '{field}'")),
            },
            _ => {
                let shown = self.shown(&operand);
                self.fault(at, format!("type '{shown}' does not support field selection"))
            }
        }
    }

    fn call(&mut self, expr: &Expr, function: &str, target: Option<&Expr>, args: &[Expr]) -> DeclType {
        // `sets.contains(a, b)` parses as a method of `sets`.
        let spelled = target.and_then(Expr::qualified).map(|target| format!("{target}.{function}"));
        if let Some(name) = spelled.filter(|name| !signatures::overloads(name).is_empty()) {
            let given: Vec<DeclType> = args.iter().map(|arg| self.check(arg)).collect();
            let decl = self.resolve(expr, &name, &given, false);
            self.checked.references.insert(expr.id, Reference::Function(name));
            return decl;
        }
        let mut given: Vec<DeclType> = target.iter().map(|target| self.check(target)).collect();
        given.extend(args.iter().map(|arg| self.check(arg)));
        if signatures::overloads(function).is_empty() {
            return self.fault(expr.at, format!("undeclared reference to '{function}' (in container '')"));
        }
        self.check_literals(function, target, args);
        self.resolve(expr, function, &given, target.is_some())
    }

    /// Checks literals whose errors would otherwise only appear during the evaluation.
    fn check_literals(&mut self, function: &str, target: Option<&Expr>, args: &[Expr]) {
        let position = usize::from(function == "matches" && target.is_none());
        let Some(arg) = args.get(position) else { return };
        let ExprKind::Literal(Value::String(text)) = &arg.kind else { return };
        let sound = match function {
            "matches" | "find" | "findAll" => match re2::compile(text, regexes::LITERAL_SIZE_MAX, regexes::NESTING_MAX)
            {
                Ok(regex) => {
                    self.checked.regexes.insert(text.to_string(), regex);
                    true
                }
                Err(_) => false,
            },
            "duration" => time::parse_duration(text).is_ok(),
            "timestamp" => time::parse_timestamp(text).is_ok(),
            "getFullYear" | "getMonth" | "getDayOfYear" | "getDayOfMonth" | "getDate" | "getDayOfWeek" | "getHours"
            | "getMinutes" | "getSeconds" | "getMilliseconds" => time::zone(text).is_ok(),
            _ => true,
        };
        if !sound {
            self.fault(arg.at, format!("invalid {function} argument"));
        }
    }

    fn resolve(&mut self, expr: &Expr, name: &str, given: &[DeclType], member: bool) -> DeclType {
        let mut chosen: Option<(&Overload, DeclType)> = None;
        let mut several = false;
        for overload in signatures::overloads(name) {
            if overload.member != member || overload.args.len() != given.len() {
                continue;
            }
            let mark = self.bindings.mark();
            let result = apply(&mut self.bindings, overload, given);
            self.bindings.undo(mark);
            match (&chosen, result) {
                (None, Some(result)) => chosen = Some((overload, result)),
                (Some((_, first)), Some(result)) => several |= first.ty != result.ty,
                _ => {}
            }
        }
        match chosen {
            Some((overload, result)) => {
                let result = apply(&mut self.bindings, overload, given).unwrap_or(result);
                // Which overload applies depends on the values.
                if several { Type::Dyn.into() } else { result }
            }
            None if given.iter().any(|decl| self.bindings.resolve(decl).ty == Type::Error) => Type::Error.into(),
            None => {
                let shown: Vec<String> = given.iter().map(|decl| self.shown(decl)).collect();
                let signature = match shown.split_first() {
                    Some((target, args)) if member => format!("{target}.({})", args.join(", ")),
                    _ => format!("({})", shown.join(", ")),
                };
                self.fault(expr.at, format!("found no matching overload for '{name}' applied to '{signature}'"))
            }
        }
    }

    /// The common type of the parts of a literal: `so_far` and then `next`, which stands at `at`.
    fn join(&mut self, at: usize, so_far: Option<DeclType>, next: DeclType) -> DeclType {
        let Some(before) = so_far else { return next };
        if !self.bindings.assign(&before, &next) {
            let message = format!("expected type '{}' but found '{}'", self.shown(&before), self.shown(&next));
            return self.fault(at, message);
        }
        self.bindings.most_general(&before, &next)
    }

    fn list(&mut self, items: &[(Expr, bool)]) -> DeclType {
        let mut joined = None;
        for (item, optional) in items {
            let decl = self.check(item);
            let decl = if *optional { self.optional_part(item, &decl) } else { decl };
            joined = Some(self.join(item.at, joined, decl));
        }
        let item = joined.unwrap_or_else(|| self.bindings.fresh().into());
        Type::list(item).into()
    }

    fn optional_part(&mut self, expr: &Expr, decl: &DeclType) -> DeclType {
        match self.unwrap_optional(decl) {
            (inner, true) => inner,
            (DeclType { ty: Type::Dyn | Type::Error, .. }, false) => Type::Dyn.into(),
            (other, false) => {
                let shown = self.shown(&other);
                self.fault(expr.at, format!("expected type 'optional_type({shown})' but found '{shown}'"))
            }
        }
    }

    fn map(&mut self, entries: &[(Expr, Expr, bool)]) -> DeclType {
        let (mut keys, mut values) = (None, None);
        for (key, value, optional) in entries {
            let decl = self.check(key);
            if !matches!(
                self.bindings.resolve(&decl).ty,
                Type::Bool | Type::Int | Type::Uint | Type::String | Type::Dyn | Type::Error | Type::Variable(_)
            ) {
                let shown = self.shown(&decl);
                self.fault(key.at, format!("unsupported key type: {shown}"));
            }
            keys = Some(self.join(key.at, keys, decl));
            let decl = self.check(value);
            let decl = if *optional { self.optional_part(value, &decl) } else { decl };
            values = Some(self.join(value.at, values, decl));
        }
        let key = keys.unwrap_or_else(|| self.bindings.fresh().into());
        let value = values.unwrap_or_else(|| self.bindings.fresh().into());
        Type::map(key, value).into()
    }

    /// `Object{...}` and `JSONPatch{...}`: what mutations are written as.
    fn structure(&mut self, expr: &Expr, name: &str, fields: &[(String, Expr, bool)]) -> DeclType {
        let is_patch = self.mutation && name == "JSONPatch";
        let known = is_patch || self.mutation && is_part(name);
        let declared: &[(&str, Type)] = if is_patch { &PATCH } else { &[] };
        for (field, value, optional) in fields {
            let decl = self.check(value);
            let decl = if *optional { self.optional_part(value, &decl) } else { decl };
            if !is_patch {
                continue;
            }
            let Some((_, wanted)) = declared.iter().find(|(known, _)| known == field) else {
                self.fault(value.at, format!("undefined field '{field}'"));
                continue;
            };
            if !self.bindings.assign(&wanted.clone().into(), &decl) {
                let shown = self.shown(&decl);
                let message = format!("expected type of field '{field}' is '{wanted}' but provided type is '{shown}'");
                self.fault(value.at, message);
            }
        }
        if !known {
            return self.fault(expr.at, format!("undeclared reference to '{name}' (in container '')"));
        }
        DeclType::object(name, declared.iter().map(|(field, ty)| ((*field).to_owned(), ty.clone().into())))
    }

    fn comprehension(&mut self, expr: &Expr, comprehension: &Comprehension) -> DeclType {
        let range = self.check(&comprehension.range);
        let range = self.bindings.resolve(&range);
        let (key, value, is_map) = match &range.ty {
            Type::List(list) => (Type::Int.into(), list.item.clone(), false),
            Type::Map(entry) => (entry.0.clone(), entry.1.clone(), true),
            Type::Dyn | Type::Error | Type::Variable(_) => (Type::Dyn.into(), Type::Dyn.into(), false),
            _ => {
                let shown = self.shown(&range);
                let message = format!(
                    "expression of type '{shown}' cannot be range of a comprehension (must be list, map, or dynamic)"
                );
                self.fault(comprehension.range.at, message);
                (Type::Error.into(), Type::Error.into(), false)
            }
        };
        let depth = self.locals.len();
        match comprehension.variables.as_slice() {
            [one] => self.locals.push((one.clone(), if is_map { key.clone() } else { value })),
            [first, second] => {
                self.locals.push((first.clone(), key.clone()));
                self.locals.push((second.clone(), value));
            }
            _ => {}
        }
        if let Some(filter) = &comprehension.filter {
            self.predicate(expr, filter, "_?_:_");
        }
        let step = comprehension.step.as_ref().map(|step| match comprehension.kind {
            ComprehensionKind::All => self.predicate(expr, step, "_&&_"),
            ComprehensionKind::Exists => self.predicate(expr, step, "_||_"),
            ComprehensionKind::ExistsOne => self.predicate(expr, step, "_?_:_"),
            ComprehensionKind::List
            | ComprehensionKind::Map
            | ComprehensionKind::MapEntry
            | ComprehensionKind::Sorted => self.check(step),
        });
        let only = self.locals.get(depth).map(|(_, decl)| decl.clone());
        self.locals.truncate(depth);
        let item = step.or(only).unwrap_or_else(|| Type::Dyn.into());
        match comprehension.kind {
            ComprehensionKind::All | ComprehensionKind::Exists | ComprehensionKind::ExistsOne => Type::Bool.into(),
            ComprehensionKind::List => Type::list(item).into(),
            ComprehensionKind::Sorted => {
                let keys: DeclType = Type::list(item).into();
                self.resolve(expr, "sort", &[keys], true);
                self.resolve(expr, "reverse", &[range], true)
            }
            ComprehensionKind::Map => Type::map(key, item).into(),
            ComprehensionKind::MapEntry => match self.bindings.resolve(&item).ty {
                ty @ (Type::Map(_) | Type::Dyn | Type::Error) => ty.into(),
                other => self.fault(expr.at, format!("expected type 'map(dyn, dyn)' but found '{other}'")),
            },
        }
    }

    fn predicate(&mut self, expr: &Expr, predicate: &Expr, function: &str) -> DeclType {
        let decl = self.check(predicate);
        if !self.bindings.assign(&Type::Bool.into(), &decl) {
            let shown = self.shown(&decl);
            // Upstream's macros are made of these operators, and so are its messages.
            let signature =
                if function == "_?_:_" { format!("({shown}, dyn, dyn)") } else { format!("(bool, {shown})") };
            let message = format!("found no matching overload for '{function}' applied to '{signature}'");
            self.fault(expr.at.max(predicate.at), message);
        }
        Type::Bool.into()
    }

    fn opt_map(&mut self, target: &Expr, variable: &str, body: &Expr, flat: bool) -> DeclType {
        let decl = self.check(target);
        let inner = self.optional_part(target, &decl);
        self.locals.push((variable.to_owned(), inner));
        let result = self.check(body);
        self.locals.pop();
        if !flat {
            return Type::optional(result).into();
        }
        match self.bindings.resolve(&result) {
            found @ DeclType { ty: Type::Optional(_) | Type::Dyn | Type::Error, .. } => found,
            other => {
                let shown = self.shown(&other);
                self.fault(body.at, format!("expected type 'optional_type({shown})' but found '{shown}'"))
            }
        }
    }
}

/// Whether a structure of this name is the type of a mutated object, or of a part of it.
fn is_part(name: &str) -> bool {
    name == "Object" || name.starts_with("Object.")
}

/// The result of `overload` for arguments of these types, if they fit; binds variables.
fn apply(bindings: &mut Bindings, overload: &Overload, given: &[DeclType]) -> Option<DeclType> {
    let fresh: Vec<DeclType> = (0..overload.variables).map(|_| bindings.fresh().into()).collect();
    for (wanted, given) in overload.args.iter().zip(given) {
        if !bindings.assign(&instantiate(wanted, &fresh), given) {
            return None;
        }
    }
    Some(bindings.substitute(&instantiate(&overload.result, &fresh), false))
}

/// `shape` with the variables of a signature replaced by `fresh` ones.
fn instantiate(decl: &DeclType, fresh: &[DeclType]) -> DeclType {
    let ty = match &decl.ty {
        Type::Variable(number) => return fresh.get(*number).cloned().unwrap_or_else(|| Type::Dyn.into()),
        Type::List(list) => Type::list(instantiate(&list.item, fresh)),
        Type::Map(entry) => Type::map(instantiate(&entry.0, fresh), instantiate(&entry.1, fresh)),
        Type::Optional(inner) => Type::optional(instantiate(inner, fresh)),
        Type::Type(of) => Type::Type(Arc::new(instantiate(&(**of).clone().into(), fresh).ty)),
        other => other.clone(),
    };
    DeclType { ty, max: decl.max }
}

fn literal_type(value: &Value<'_>) -> Type {
    match value {
        Value::Null => Type::Null,
        Value::Bool(_) => Type::Bool,
        Value::Int(_) => Type::Int,
        Value::Uint(_) => Type::Uint,
        Value::Double(_) => Type::Double,
        Value::String(_) => Type::String,
        Value::Bytes(_) => Type::Bytes,
        _ => Type::Dyn,
    }
}
