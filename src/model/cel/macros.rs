//! Macros: calls whose arguments are expressions over a variable instead of values.

use crate::ast::{Comprehension, ComprehensionKind, Expr, ExprKind};
use crate::error::Issue;
use crate::parser::{Parser, deepest};

/// The node of a global macro; the arguments when `name` with so many of them is an ordinary function.
pub(crate) fn global(
    parser: &mut Parser<'_>,
    at: usize,
    name: &str,
    mut args: Vec<Expr>,
) -> Result<Result<Expr, Vec<Expr>>, Issue> {
    if name != "has" || args.len() != 1 {
        return Ok(Err(args));
    }
    match args.pop().map(|arg| arg.kind) {
        Some(ExprKind::Select { operand, field, optional: false }) => {
            let below = operand.depth;
            parser.node(at, below, ExprKind::Has { operand, field }).map(Ok)
        }
        _ => Err(parser.fault(at, "invalid argument to has() macro")),
    }
}

/// The node of a macro called on a target; target and arguments when it is an ordinary method.
pub(crate) fn member(
    parser: &mut Parser<'_>,
    at: usize,
    target: Expr,
    name: &str,
    args: Vec<Expr>,
) -> Result<Result<Expr, (Expr, Vec<Expr>)>, Issue> {
    if matches!(name, "optMap" | "optFlatMap") && args.len() == 2 {
        return optional(parser, at, target, name == "optFlatMap", args).map(Ok);
    }
    // Number of variables, kind of result, and whether the arguments after the variables are filter and transformation.
    let (variables, kind, transforms, filters) = match (name, args.len()) {
        ("all", 2) => (1, ComprehensionKind::All, true, false),
        ("all", 3) => (2, ComprehensionKind::All, true, false),
        ("exists", 2) => (1, ComprehensionKind::Exists, true, false),
        ("exists", 3) => (2, ComprehensionKind::Exists, true, false),
        ("exists_one" | "existsOne", 2) => (1, ComprehensionKind::ExistsOne, true, false),
        ("exists_one" | "existsOne", 3) => (2, ComprehensionKind::ExistsOne, true, false),
        ("map", 2) => (1, ComprehensionKind::List, true, false),
        ("map", 3) => (1, ComprehensionKind::List, true, true),
        ("filter", 2) => (1, ComprehensionKind::List, false, true),
        ("sortBy", 2) => (1, ComprehensionKind::Sorted, true, false),
        ("transformList", 3) => (2, ComprehensionKind::List, true, false),
        ("transformList", 4) => (2, ComprehensionKind::List, true, true),
        ("transformMap", 3) => (2, ComprehensionKind::Map, true, false),
        ("transformMap", 4) => (2, ComprehensionKind::Map, true, true),
        ("transformMapEntry", 3) => (2, ComprehensionKind::MapEntry, true, false),
        ("transformMapEntry", 4) => (2, ComprehensionKind::MapEntry, true, true),
        _ => return Ok(Err((target, args))),
    };
    let below = deepest(args.iter().chain([&target]));
    let mut args = args.into_iter();
    let mut names = Vec::new();
    for _ in 0..variables {
        if let Some(arg) = args.next() {
            names.push(simple_name(parser, arg)?);
        }
    }
    if names.len() == 2 && names[0] == names[1] {
        return Err(parser.fault(at, format!("duplicate variable name: {}", names[0])));
    }
    let filter = if filters { args.next() } else { None };
    let step = if transforms { args.next() } else { None };
    let comprehension = Comprehension { kind, range: target, variables: names, filter, step };
    parser.node(at, below, ExprKind::Comprehension(Box::new(comprehension))).map(Ok)
}

fn optional(parser: &mut Parser<'_>, at: usize, target: Expr, flat: bool, args: Vec<Expr>) -> Result<Expr, Issue> {
    let below = deepest(args.iter().chain([&target]));
    let mut args = args.into_iter();
    match (args.next(), args.next()) {
        (Some(name), Some(body)) => {
            let variable = simple_name(parser, name)?;
            let kind = ExprKind::OptMap { target: Box::new(target), variable, body: Box::new(body), flat };
            parser.node(at, below, kind)
        }
        _ => Err(parser.fault(at, "optMap() takes a variable name and an expression")),
    }
}

fn simple_name(parser: &Parser<'_>, arg: Expr) -> Result<String, Issue> {
    match arg.kind {
        ExprKind::Ident(name) if !name.starts_with('.') => Ok(name),
        _ => Err(parser.fault(arg.at, "argument must be a simple name")),
    }
}
