//! Constant parts of an expression. Upstream evaluates them once, when it compiles, so they cost nothing later.

use crate::ast::{Expr, ExprKind};
use crate::checked::{Checked, Reference};

/// Functions that, given a constant, make a constant.
const CONVERSIONS: [&str; 10] =
    ["bool", "bytes", "double", "duration", "dyn", "int", "string", "timestamp", "type", "uint"];

/// For each node of `tree`, whether it is constant.
pub(crate) fn find(tree: &Expr, checked: &Checked) -> Vec<bool> {
    let mut constant = vec![false; checked.types.len()];
    mark(tree, checked, &mut constant);
    constant
}

fn mark(expr: &Expr, checked: &Checked, constant: &mut [bool]) -> bool {
    // Every part is visited, also after one that is not constant.
    let mut all =
        |parts: &mut dyn Iterator<Item = &Expr>| parts.filter(|part| !mark(part, checked, constant)).count() == 0;
    let found = match &expr.kind {
        ExprKind::Literal(_) => true,
        _ if matches!(checked.references.get(&expr.id), Some(Reference::Type(_))) => true,
        ExprKind::Ident(_) => false,
        ExprKind::List(items) => {
            all(&mut items.iter().map(|(item, _)| item)) && items.iter().all(|(_, optional)| !optional)
        }
        ExprKind::Map(entries) => {
            all(&mut entries.iter().flat_map(|(key, value, _)| [key, value]))
                && entries.iter().all(|(_, _, optional)| !optional)
        }
        ExprKind::Call { function, target, args } => {
            let constant = all(&mut target.iter().map(|target| &**target).chain(args));
            constant && target.is_none() && args.len() == 1 && CONVERSIONS.contains(&function.as_str())
        }
        ExprKind::Select { operand, .. } | ExprKind::Has { operand, .. } => {
            all(&mut std::iter::once(&**operand));
            false
        }
        ExprKind::Struct { fields, .. } => {
            all(&mut fields.iter().map(|(_, value, _)| value));
            false
        }
        ExprKind::Comprehension(comprehension) => {
            all(&mut std::iter::once(&comprehension.range).chain(&comprehension.filter).chain(&comprehension.step));
            false
        }
        ExprKind::OptMap { target, body, .. } => {
            all(&mut [&**target, &**body].into_iter());
            false
        }
    };
    constant[expr.id] = found;
    found
}
