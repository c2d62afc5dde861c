//! The cost of an evaluation, and its limits.
//!
//! [`Meter`] counts in upstream's units and by upstream's formulas, as Kubernetes configures CEL: constant parts are
//! free, as `['a', 'b']`, `duration('1h')` and membership in a constant list. Two cases differ: calls on an error that
//! is absorbed later (upstream counts the call, which does not take place here), and `matches(text, pattern)` without a
//! target, which is cheap upstream. Memory and time have a limit of their own ([`WORK_MAX`]) where the units do not
//! cover them: joining lists costs 1 however long they are, and comparing objects costs as much as their topmost
//! fields.
//!
//! `estimate.rs` estimates the cost before the evaluation.

use crate::ast::ComprehensionKind;
use crate::error::Error;
use crate::value::Value;

/// Most that one evaluation may cost.
pub const PER_CALL_LIMIT: u64 = 1_000_000;
/// Most that all evaluations for one object, or one binding of a policy, may cost together.
pub const REQUEST_BUDGET: u64 = 10_000_000;
/// Most that a CRD's rule may be estimated to cost: the estimate of one evaluation times how often it happens.
pub const ESTIMATE_LIMIT: u64 = 10_000_000;
/// Most that all rules of a CRD may be estimated to cost together.
pub const ESTIMATE_TOTAL_LIMIT: u64 = 100_000_000;
/// Most bytes, roughly, that one evaluation may allocate and look at in all.
pub(crate) const WORK_MAX: u64 = 128 * 1024 * 1024;

/// The cost of traversing a string, per code point.
pub(crate) const TRAVERSAL: f64 = 0.1;
/// The cost of running a regular expression, per code point of it.
const REGEX: f64 = 0.25;
pub(crate) const LIST_CREATE: u64 = 10;
pub(crate) const MAP_CREATE: u64 = 30;
pub(crate) const STRUCT_CREATE: u64 = 40;
/// Levels of nested lists that count towards the cost of traversing them.
const TRAVERSAL_DEPTH: usize = 8;
/// The cost of an access check: two fit into one evaluation.
pub(crate) const CHECK: u64 = 350_000;
/// Of checking a text against a named format, per unit of traversing it: the patterns of formats have at most 128
/// characters.
pub(crate) const FORMAT_PATTERN: f64 = 128.0 * REGEX;

/// The cost budget of one request, for all its evaluations.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    remaining: u64,
    per_call: u64,
}

impl Default for Budget {
    fn default() -> Self {
        Self::new(REQUEST_BUDGET, PER_CALL_LIMIT)
    }
}

impl Budget {
    /// `total` for all evaluations, `per_call` for each.
    pub fn new(total: u64, per_call: u64) -> Self {
        Self { remaining: total, per_call }
    }

    /// What is left.
    pub fn remaining(&self) -> u64 {
        self.remaining
    }

    pub(crate) fn per_call(&self) -> u64 {
        self.per_call
    }

    /// Subtracts `cost`.
    ///
    /// # Errors
    /// [`Error::BudgetExhausted`] when less than that is left; then nothing is left.
    pub(crate) fn spend(&mut self, cost: u64) -> Result<(), Error> {
        match self.remaining.checked_sub(cost) {
            Some(left) => {
                self.remaining = left;
                Ok(())
            }
            None => {
                self.remaining = 0;
                Err(Error::BudgetExhausted)
            }
        }
    }
}

/// Counts the cost of one evaluation.
#[derive(Debug)]
pub(crate) struct Meter {
    pub spent: u64,
    limit: u64,
    work: u64,
    /// Whether the current part is constant, and therefore free.
    free: bool,
}

impl Meter {
    pub fn new(limit: u64) -> Self {
        Self { spent: 0, limit, work: 0, free: false }
    }

    pub fn charge(&mut self, cost: u64) -> Result<(), Error> {
        if self.free {
            return Ok(());
        }
        self.spent = self.spent.saturating_add(cost);
        if self.spent > self.limit { Err(Error::CostExceeded) } else { Ok(()) }
    }

    /// Gives back the cost of a part that is free in its context.
    pub fn refund(&mut self, cost: u64) {
        if !self.free {
            self.spent = self.spent.saturating_sub(cost);
        }
    }

    /// Makes the following parts free, or not. Returns the previous value.
    pub fn set_free(&mut self, free: bool) -> bool {
        std::mem::replace(&mut self.free, free)
    }

    /// Counts about `bytes` that will be allocated or read.
    pub fn work(&mut self, bytes: u64) -> Result<(), Error> {
        self.work = self.work.saturating_add(bytes);
        if self.work > WORK_MAX { Err(Error::CostExceeded) } else { Ok(()) }
    }

    pub fn limit(&self) -> u64 {
        self.limit
    }
}

pub(crate) fn scaled(size: u64, factor: f64) -> u64 {
    // The cast stops at the largest integer.
    (size as f64 * factor).ceil() as u64
}

pub(crate) fn traversal(size: u64) -> u64 {
    scaled(size, TRAVERSAL)
}

/// Cost of matching text of `size` against a pattern of `pattern` code points.
pub(crate) fn regex(size: u64, pattern: u64) -> u64 {
    scaled(size.saturating_add(1), TRAVERSAL).saturating_mul(scaled(pattern, REGEX))
}

/// Cost of parsing a selector of `size` code points: a requirement takes at least two of them, and a structure with a
/// list.
pub(crate) fn selector(size: u64) -> u64 {
    let requirements = scaled(size, 0.5).saturating_mul(LIST_CREATE + STRUCT_CREATE);
    requirements.saturating_add(traversal(size)).saturating_add(LIST_CREATE)
}

/// Cost of making a list of `size` elements, each handled `factor` times.
pub(crate) fn listed(size: u64, factor: f64) -> u64 {
    scaled(size, factor).saturating_add(1 + LIST_CREATE)
}

/// Cost of comparing each of `size` elements with each, as sorting them may; `texts` are read as well.
pub(crate) fn compared(size: u64, texts: bool) -> u64 {
    listed(size.saturating_mul(size), if texts { 2.0 + TRAVERSAL } else { 2.0 })
}

/// Whether the elements of a list are texts, by the first one.
pub(crate) fn of_texts(value: &Value<'_>) -> bool {
    matches!(value, Value::List(list) if matches!(list.get(0), Some(Ok(Value::String(_) | Value::Bytes(_)))))
}

/// The cost of calling `function`, arguments not counted; `result` is the size of what it gave.
pub(crate) fn call(function: &str, args: &[Value<'_>], result: &Value<'_>) -> u64 {
    let size = |index: usize| args.get(index).map_or(1, Value::size);
    let is_text = |index: usize| matches!(args.get(index), Some(Value::String(_)));
    let is_bytes = |index: usize| matches!(args.get(index), Some(Value::Bytes(_)));
    let number = |index: usize| match args.get(index) {
        Some(Value::Int(number)) => u64::try_from(*number).unwrap_or(0),
        _ => 1,
    };
    match function {
        "check" => CHECK,
        "fieldSelector" | "labelSelector" => selector(size(1)),
        "isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf" => {
            args.first().map_or(1, |value| whole_traversal(value, 0))
        }
        "url"
        | "lowerAscii"
        | "upperAscii"
        | "substring"
        | "trim"
        | "quantity"
        | "isQuantity"
        | "isIP"
        | "isCIDR"
        | "cidr"
        | "strings.quote"
        | "format"
        | "semver"
        | "isSemver"
        | "jsonpatch.escapeKey" => traversal(size(0)),
        "ip" if is_text(0) => traversal(size(0)),
        "replace" | "split" | "ip.isCanonical" => scaled(size(0), 2.0 * TRAVERSAL),
        "join" => scaled(result.size(), 2.0 * TRAVERSAL),
        "find" | "findAll" | "matches" => regex(size(0), size(1)),
        "containsIP" => scaled(2 * size(0), TRAVERSAL) + if is_text(1) { traversal(size(1)) } else { 0 },
        "containsCIDR" => {
            scaled(2 * size(0), TRAVERSAL) + traversal(size(0)) + 1 + if is_text(1) { traversal(size(1)) } else { 0 }
        }
        "slice" => listed(number(2).min(size(0)).saturating_sub(number(1)), 1.0),
        "lists.range" => listed(number(0), 1.0),
        "reverse" => listed(size(0), 1.0),
        "flatten" => listed(size(0), number(1) as f64),
        "distinct" | "sort" => compared(size(0), args.first().is_some_and(of_texts)),
        "startsWith" | "endsWith" => traversal(size(0)),
        "bytes" if is_text(0) => traversal(size(0)),
        "string" if is_bytes(0) => traversal(size(0)),
        "contains" => traversal(size(0)).saturating_mul(traversal(size(1))),
        "@in" if matches!(args.get(1), Some(Value::List(_))) => size(1),
        "_==_" if matches!(args.first(), Some(Value::Ip(_) | Value::Cidr(_))) => 1,
        "_==_" | "_!=_" => traversal(size(0).min(size(1))),
        "_<_" | "_<=_" | "_>_" | "_>=_" if is_text(0) || is_bytes(0) => traversal(size(0).min(size(1))),
        "_+_" if is_text(0) || is_bytes(0) => traversal(size(0).saturating_add(size(1))),
        "sets.contains" | "sets.intersects" => size(0).saturating_mul(size(1)).saturating_add(1),
        "sets.equivalent" => size(0).saturating_mul(size(1)).saturating_mul(2).saturating_add(1),
        _ => 1,
    }
}

/// The cost of traversing `value` with all its elements.
fn whole_traversal(value: &Value<'_>, depth: usize) -> u64 {
    match value {
        Value::String(text) => text.len() as u64 / 10,
        Value::Bytes(bytes) => bytes.len() as u64 / 10,
        Value::List(list) if depth < TRAVERSAL_DEPTH => list
            .iter()
            .map(|item| item.map_or(1, |item| whole_traversal(&item, depth + 1)))
            .fold(0, u64::saturating_add),
        other => other.size(),
    }
}

impl ComprehensionKind {
    /// The cost of the loop condition, before each element.
    pub(crate) fn condition(self) -> u64 {
        match self {
            Self::All => 2,
            Self::Exists => 3,
            _ => 0,
        }
    }

    /// The cost of an element besides filter and step: the loop condition, and the next accumulator.
    pub(crate) fn overhead(self) -> u64 {
        self.condition()
            + match self {
                Self::All | Self::Exists => 1,
                Self::ExistsOne | Self::MapEntry => 2,
                Self::List | Self::Sorted => 2 + LIST_CREATE,
                Self::Map => 3,
            }
    }

    /// The cost of the result.
    pub(crate) fn result(self) -> u64 {
        match self {
            Self::ExistsOne => 2,
            // The list is bound to a variable, which is then read twice.
            Self::Sorted => 3,
            _ => 1,
        }
    }

    /// The cost of the first accumulator.
    pub(crate) fn start(self) -> u64 {
        match self {
            Self::List => LIST_CREATE,
            Self::Sorted => 2 * LIST_CREATE,
            Self::Map | Self::MapEntry => MAP_CREATE,
            _ => 0,
        }
    }
}
