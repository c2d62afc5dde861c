//! The syntax tree. Macros have nodes of their own, so that checker, cost estimate and evaluator treat the same loop.

use crate::value::Value;

/// A node of the tree.
#[derive(Debug)]
pub(crate) struct Expr {
    /// Number within the program, dense from 0.
    pub id: usize,
    /// Position in the source, in code points, at which errors of this node are shown.
    pub at: usize,
    /// Nodes on the longest path downwards, this one included.
    pub depth: usize,
    pub kind: ExprKind,
}

#[derive(Debug)]
pub(crate) enum ExprKind {
    Literal(Value<'static>),
    Ident(String),
    /// `operand.field`, or `operand.?field`.
    Select {
        operand: Box<Expr>,
        field: String,
        optional: bool,
    },
    /// `has(operand.field)`.
    Has {
        operand: Box<Expr>,
        field: String,
    },
    /// A function or, under names such as `_+_`, an operator.
    Call {
        function: String,
        target: Option<Box<Expr>>,
        args: Vec<Expr>,
    },
    /// Items; the flag says `[?item]`.
    List(Vec<(Expr, bool)>),
    /// Keys and values; the flag says `{?key: value}`.
    Map(Vec<(Expr, Expr, bool)>),
    /// `Name{field: value}`.
    Struct {
        name: String,
        fields: Vec<(String, Expr, bool)>,
    },
    Comprehension(Box<Comprehension>),
    /// `target.optMap(variable, body)` and `optFlatMap`.
    OptMap {
        target: Box<Expr>,
        variable: String,
        body: Box<Expr>,
        flat: bool,
    },
}

/// A comprehension: a macro that runs over a list or a map.
#[derive(Debug)]
pub(crate) struct Comprehension {
    pub kind: ComprehensionKind,
    pub range: Expr,
    /// One variable (item of a list, key of a map) or two (index or key, and value).
    pub variables: Vec<String>,
    /// Which elements take part.
    pub filter: Option<Expr>,
    /// The predicate of `all`, `exists` and `exists_one`, the transformation of the others; `filter` has none.
    pub step: Option<Expr>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ComprehensionKind {
    All,
    Exists,
    ExistsOne,
    /// `map`, `filter` and `transformList`: a list.
    List,
    /// `transformMap`: a map with the same keys.
    Map,
    /// `transformMapEntry`: a map of the entries that the transformation gives.
    MapEntry,
    /// `sortBy`: the same list in the order of what the transformation gives.
    Sorted,
}

impl Expr {
    /// The dotted name that a chain of selections spells, as `a.b.c`.
    pub fn qualified(&self) -> Option<String> {
        match &self.kind {
            ExprKind::Ident(name) => Some(name.trim_start_matches('.').to_owned()),
            ExprKind::Select { operand, field, optional: false } => Some(format!("{}.{field}", operand.qualified()?)),
            _ => None,
        }
    }
}
