//! The cost estimate: the most that one evaluation can cost, from the expression and the schema. It decides whether a
//! definition with the rule is accepted.
//!
//! The figures are upstream's, function by function, so that both servers accept the same definitions. That includes
//! what looks like an error:
//! - a size comes from the place of a value in the schema. The result of a function or a macro has no place there; a
//!   step from it is looked up as if it had begun at `self` ([`Place`]);
//! - values of a fixed size (numbers, truth values) that come from the schema count as empty, keys of maps too;
//! - the size of what `string(number)`, `orValue` or `format` gives is not known, so traversing such a text is refused;
//!   comparing it is cheap, because the shorter side counts.

use crate::ast::{Comprehension, ComprehensionKind, Expr, ExprKind};
use crate::checked::{Checked, Reference};
use crate::cost::{
    CHECK, FORMAT_PATTERN, LIST_CREATE, MAP_CREATE, STRUCT_CREATE, TRAVERSAL, compared, listed, regex, scaled,
    selector, traversal,
};
use crate::signatures::{CIDR, FORMAT, URL};
use crate::types::{DeclType, Type};
use crate::value::Value;

/// Characters that the name of a format may have.
const FORMAT_MAX: u64 = 64;

/// The most that evaluating the checked `tree` can cost, when `root` declares `self`.
pub(crate) fn estimate(tree: &Expr, checked: &Checked, root: Option<&DeclType>) -> u64 {
    Estimator { checked, root, locals: Vec::new() }.of(tree).cost
}

/// Least and most elements, code points or bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Size {
    min: u64,
    max: u64,
}

impl Size {
    const UNKNOWN: Self = Self { min: 0, max: u64::MAX };
    const ONE: Self = Self::exactly(1);

    const fn exactly(size: u64) -> Self {
        Self { min: size, max: size }
    }

    fn up_to(max: u64) -> Self {
        Self { min: 0, max }
    }

    fn union(self, other: Self) -> Self {
        Self { min: self.min.min(other.min), max: self.max.max(other.max) }
    }

    fn plus(self, other: Self) -> Self {
        Self { min: self.min.saturating_add(other.min), max: self.max.saturating_add(other.max) }
    }

    fn times(self, other: Self) -> Self {
        Self { min: self.min.saturating_mul(other.min), max: self.max.saturating_mul(other.max) }
    }

    /// That of all `sizes`; 0 when there are none.
    fn of_all(sizes: impl Iterator<Item = Self>) -> Self {
        sizes.reduce(Self::union).unwrap_or(Self::exactly(0))
    }
}

/// The place of a value in the schema.
#[derive(Debug, Clone, Copy)]
enum Place<'s> {
    /// None: the expression has made the value.
    Nowhere,
    /// It has this declaration.
    At(&'s DeclType),
    /// Unknown: the schema does not describe the value.
    Lost,
}

/// A step downwards.
#[derive(Debug, Clone, Copy)]
enum Step<'n> {
    Field(&'n str),
    Elements,
    Keys,
    Indices,
}

/// The estimate of one node.
#[derive(Debug, Clone, Copy)]
struct Estimate<'s> {
    cost: u64,
    place: Place<'s>,
    /// Size of the value; `None` when it is unknown.
    size: Option<Size>,
    /// Size of the elements of a list, or of the values of a map, that the expression itself has made.
    elements: Option<Size>,
}

impl Estimate<'_> {
    fn size(&self) -> Size {
        self.size.unwrap_or(Size::UNKNOWN)
    }

    fn max(&self) -> u64 {
        self.size().max
    }
}

struct Local<'s> {
    name: String,
    place: Place<'s>,
    size: Option<Size>,
}

struct Estimator<'c, 's> {
    checked: &'c Checked,
    root: Option<&'s DeclType>,
    locals: Vec<Local<'s>>,
}

impl<'s> Estimator<'_, 's> {
    fn root(&self) -> Place<'s> {
        self.root.map_or(Place::Lost, Place::At)
    }

    fn step(&self, from: Place<'s>, step: Step<'_>) -> Place<'s> {
        let below = match from {
            Place::Nowhere => return self.root(),
            Place::Lost => None,
            Place::At(decl) => match (&decl.ty, step) {
                (Type::Object(object), Step::Field(name)) => object.field(name).map(|field| &field.decl),
                (Type::List(list), Step::Elements) => Some(&list.item),
                (Type::Map(entry), Step::Elements) => Some(&entry.1),
                (Type::Map(entry), Step::Keys) => Some(&entry.0),
                _ => None,
            },
        };
        below.map_or(Place::Lost, Place::At)
    }

    fn ty(&self, expr: &Expr) -> &Type {
        &self.checked.types[expr.id].ty
    }

    /// The size by the schema, or else by the type.
    fn declared(&self, place: Place<'s>, expr: &Expr) -> Option<Size> {
        match place {
            Place::At(decl) => Some(Size::up_to(decl.max.unwrap_or(0))),
            _ if self.ty(expr).is_scalar() => Some(Size::ONE),
            _ => None,
        }
    }

    fn at(&self, expr: &Expr, cost: u64, place: Place<'s>) -> Estimate<'s> {
        Estimate { cost, place, size: self.declared(place, expr), elements: None }
    }

    fn of(&mut self, expr: &Expr) -> Estimate<'s> {
        let made = |cost: u64, size: u64, elements: Option<Size>| Estimate {
            cost,
            place: Place::Nowhere,
            size: Some(Size::exactly(size)),
            elements,
        };
        match &expr.kind {
            ExprKind::Literal(value) => made(0, value.size(), None),
            ExprKind::Ident(name) => self.ident(expr, name),
            ExprKind::Select { .. } if self.checked.references.contains_key(&expr.id) => self.at(expr, 1, self.root()),
            ExprKind::Select { operand, optional: true, .. } => {
                let cost = self.of(operand).cost.saturating_add(1);
                self.at(expr, cost, Place::Nowhere)
            }
            ExprKind::Select { operand, field, .. } => {
                let below = self.of(operand);
                let own = u64::from(matches!(self.ty(operand), Type::Map(_) | Type::Object(_)));
                let place = self.step(below.place, Step::Field(field));
                self.at(expr, below.cost.saturating_add(own), place)
            }
            ExprKind::Has { operand, .. } => {
                let cost = self.of(operand).cost;
                self.at(expr, cost, Place::Nowhere)
            }
            ExprKind::Call { function, target, args } => self.call(expr, function, target.as_deref(), args),
            ExprKind::List(items) => {
                let parts: Vec<_> = items.iter().map(|(item, _)| self.of(item)).collect();
                let elements = Size::of_all(parts.iter().map(Estimate::size));
                made(sum(&parts).saturating_add(LIST_CREATE), items.len() as u64, Some(elements))
            }
            ExprKind::Map(entries) => {
                let keys: Vec<_> = entries.iter().map(|(key, _, _)| self.of(key)).collect();
                let values: Vec<_> = entries.iter().map(|(_, value, _)| self.of(value)).collect();
                let cost = sum(&keys).saturating_add(sum(&values)).saturating_add(MAP_CREATE);
                made(cost, entries.len() as u64, Some(Size::of_all(values.iter().map(Estimate::size))))
            }
            ExprKind::Struct { fields, .. } => {
                let parts: Vec<_> = fields.iter().map(|(_, value, _)| self.of(value)).collect();
                self.at(expr, sum(&parts).saturating_add(STRUCT_CREATE), Place::Nowhere)
            }
            ExprKind::Comprehension(comprehension) => self.comprehension(comprehension),
            ExprKind::OptMap { target, variable, body, flat } => self.opt_map(expr, target, variable, body, *flat),
        }
    }

    fn ident(&self, expr: &Expr, name: &str) -> Estimate<'s> {
        if self.checked.references.contains_key(&expr.id) {
            return self.at(expr, 1, self.root());
        }
        let Some(local) = self.locals.iter().rev().find(|local| local.name == name) else {
            return self.at(expr, 1, Place::Lost);
        };
        let found = self.at(expr, 1, local.place);
        Estimate { size: found.size.or(local.size), ..found }
    }

    /// Upstream's macros are loops over an accumulator; each round pays for the condition to go on and the next
    /// accumulator.
    fn comprehension(&mut self, comprehension: &Comprehension) -> Estimate<'s> {
        let range = self.of(&comprehension.range);
        let is_list = matches!(self.ty(&comprehension.range), Type::List(_));
        let key = self.step(range.place, if is_list { Step::Indices } else { Step::Keys });
        let value = self.step(range.place, Step::Elements);
        let places = match comprehension.variables.len() {
            1 => vec![if is_list { value } else { key }],
            _ => vec![key, value],
        };
        let depth = self.locals.len();
        for (name, place) in comprehension.variables.iter().zip(places) {
            self.locals.push(Local { name: name.clone(), place, size: None });
        }
        let filter = comprehension.filter.as_ref().map_or(0, |filter| self.of(filter).cost);
        let (step, element) = match &comprehension.step {
            Some(step) => {
                let step = self.of(step);
                (step.cost, step.size())
            }
            None => (1, self.element(comprehension)),
        };
        self.locals.truncate(depth);
        let round = filter.saturating_add(step).saturating_add(comprehension.kind.overhead());
        let once = comprehension.kind.start() + comprehension.kind.result();
        let cost = range.cost.saturating_add(range.max().saturating_mul(round)).saturating_add(once);
        if let (ComprehensionKind::Sorted, Some(key)) = (comprehension.kind, &comprehension.step) {
            let size = range.size().times(range.size());
            let cost = cost.saturating_add(compared(range.max(), is_text(self.ty(key))));
            return Estimate { cost, place: Place::Nowhere, size: Some(size), elements: None };
        }
        let (size, elements) = match comprehension.kind {
            ComprehensionKind::All | ComprehensionKind::Exists | ComprehensionKind::ExistsOne => {
                (Some(Size::ONE), None)
            }
            ComprehensionKind::List => (Some(range.size()), Some(Size::up_to(element.max))),
            ComprehensionKind::Map | ComprehensionKind::MapEntry | ComprehensionKind::Sorted => {
                (Some(range.size()), None)
            }
        };
        Estimate { cost, place: Place::Nowhere, size, elements }
    }

    /// The size of what `filter` keeps.
    fn element(&self, comprehension: &Comprehension) -> Size {
        let local =
            comprehension.variables.first().and_then(|name| self.locals.iter().rev().find(|local| local.name == *name));
        match (local.map(|local| local.place), self.ty(&comprehension.range)) {
            (Some(Place::At(decl)), _) => Size::up_to(decl.max.unwrap_or(0)),
            (_, Type::List(list)) if list.item.ty.is_scalar() => Size::ONE,
            _ => Size::UNKNOWN,
        }
    }

    /// `target.hasValue() ? optional.of(body) : optional.none()`, where `body` sees `target.value()`.
    fn opt_map(&mut self, expr: &Expr, target: &Expr, variable: &str, body: &Expr, flat: bool) -> Estimate<'s> {
        let asked = self.of(target).cost.saturating_add(1);
        let size = match self.ty(target) {
            Type::Optional(inner) if inner.ty.is_scalar() => Some(Size::ONE),
            _ => None,
        };
        self.locals.push(Local { name: variable.to_owned(), place: Place::Nowhere, size });
        let body = self.of(body).cost;
        self.locals.pop();
        // The target is evaluated twice, and the variable bound by a loop over an empty list.
        let bound = asked.saturating_add(LIST_CREATE).saturating_add(body).saturating_add(u64::from(!flat));
        let found = self.at(expr, asked.saturating_add(bound), Place::Nowhere);
        Estimate { size: Some(found.size()), ..found }
    }

    fn call(&mut self, expr: &Expr, function: &str, target: Option<&Expr>, args: &[Expr]) -> Estimate<'s> {
        let (function, target) = match self.checked.references.get(&expr.id) {
            Some(Reference::Function(name)) => (name.as_str(), None),
            _ => (function, target),
        };
        let all: Vec<&Expr> = target.into_iter().chain(args).collect();
        let parts: Vec<_> = all.iter().map(|part| self.of(part)).collect();
        let below = sum(&parts);
        match (function, parts.as_slice()) {
            ("dyn", [value]) => {
                return Estimate { cost: below.saturating_add(1), place: Place::Nowhere, ..*value };
            }
            ("_?_:_", [condition, yes, no]) => {
                return Estimate {
                    cost: condition.cost.saturating_add(yes.cost.max(no.cost)),
                    place: Place::Nowhere,
                    size: Some(yes.size().union(no.size())),
                    elements: yes.elements.zip(no.elements).map(|(yes, no)| yes.union(no)),
                };
            }
            ("_[_]", [container, _]) if !matches!(self.ty(all[0]), Type::Optional(_)) => {
                let found = self.at(expr, below.saturating_add(1), self.step(container.place, Step::Elements));
                return Estimate { size: container.elements.or(found.size), ..found };
            }
            _ => {}
        }
        let call = Call { function, member: target.is_some(), estimator: self, exprs: &all, parts: &parts };
        let (own, size) = call.own();
        let joined = match parts.as_slice() {
            [one, two] if function == "_+_" => one.elements.zip(two.elements).map(|(one, two)| one.union(two)),
            _ => None,
        };
        let found = self.at(expr, below.saturating_add(own), Place::Nowhere);
        Estimate { size: size.or(found.size), elements: joined, ..found }
    }
}

/// One call, its parts estimated: target first, then arguments.
struct Call<'a, 'c, 's> {
    function: &'a str,
    member: bool,
    estimator: &'a Estimator<'c, 's>,
    exprs: &'a [&'a Expr],
    parts: &'a [Estimate<'s>],
}

impl Call<'_, '_, '_> {
    fn size(&self, index: usize) -> Size {
        self.parts.get(index).map_or(Size::ONE, Estimate::size)
    }

    fn ty(&self, index: usize) -> &Type {
        self.exprs.get(index).map_or(&Type::Dyn, |expr| self.estimator.ty(expr))
    }

    /// The value of a number literal; `unknown` for other arguments.
    fn number(&self, index: usize, unknown: u64) -> u64 {
        match self.exprs.get(index).map(|expr| &expr.kind) {
            Some(ExprKind::Literal(Value::Int(number))) => u64::try_from(*number).unwrap_or(0),
            _ => unknown,
        }
    }

    /// Whether an argument may have such a type when it is evaluated, and whether it must.
    fn is(&self, index: usize, fits: impl Fn(&Type) -> bool) -> (bool, bool) {
        let ty = self.ty(index);
        (fits(ty) || *ty == Type::Dyn, fits(ty))
    }

    /// The cost of the most expensive overload that may apply: `cost` where all arguments `fits`, 1 otherwise.
    fn most_expensive(&self, fits: impl Fn(&Type) -> bool + Copy, cost: u64) -> u64 {
        let found: Vec<_> = (0..self.parts.len()).map(|index| self.is(index, fits)).collect();
        match (found.iter().all(|(may, _)| *may), found.iter().any(|(_, must)| *must)) {
            (true, true) => cost,
            (true, false) => cost.max(1),
            _ => 1,
        }
    }

    /// The cost of the call itself, and the size of its result where the function determines it.
    fn own(&self) -> (u64, Option<Size>) {
        let (first, second) = (self.size(0), self.size(1));
        let walked = traversal(first.max);
        match self.function {
            "_&&_" | "_||_" => (0, None),
            "check" => (CHECK, None),
            "fieldSelector" | "labelSelector" => (selector(second.max), None),
            "isSorted" | "sum" | "max" | "min" | "indexOf" | "lastIndexOf" => (self.compared(), None),
            "url" | "jsonpatch.escapeKey" | "lowerAscii" | "upperAscii" | "substring" | "trim" => (walked, Some(first)),
            // What is not ASCII becomes three characters.
            "getEscapedPath" => (1, Some(first.times(Size { min: 1, max: 3 }))),
            "getScheme" | "getHostname" | "getHost" | "getPort" | "getQuery" => (1, Some(first)),
            "replace" => (scaled(first.max, 2.0 * TRAVERSAL), Some(replaced(first, second, self.size(2)))),
            "split" => {
                let most = match self.exprs.get(2).map(|expr| &expr.kind) {
                    // Without a limit, -1, there is no bound at all.
                    Some(ExprKind::Literal(Value::Int(most))) => u64::try_from(*most).unwrap_or(u64::MAX),
                    _ => first.max,
                };
                (scaled(first.max, 2.0 * TRAVERSAL), Some(Size::up_to(most)))
            }
            "join" => {
                let gaps = Size { min: first.min.saturating_sub(1), max: first.max.saturating_sub(1) };
                let separators = if self.parts.len() > 1 { second.times(gaps) } else { Size::exactly(0) };
                let joined = first.times(self.element()).plus(separators);
                (traversal(joined.max), Some(joined))
            }
            "find" | "findAll" => (regex(first.max, second.max), Some(Size::up_to(first.max))),
            "matches" if self.member => (regex(first.max, second.max), None),
            "cidr" | "isIP" | "isCIDR" | "quantity" | "isQuantity" | "semver" | "isSemver" => (walked, None),
            "ip" if *self.ty(0) != CIDR => (walked, None),
            "ip.isCanonical" => (scaled(first.max, 2.0 * TRAVERSAL), None),
            "containsIP" | "containsCIDR" => {
                // An address has at most 16 bytes; a network is masked first.
                let own = if self.function == "containsIP" { 4 } else { 4 + 2 + 1 };
                let parsed = if self.is(1, |ty| *ty == Type::String).0 { traversal(second.max) } else { 0 };
                (parsed.saturating_add(own), None)
            }
            "validate" => (scaled(traversal(second.max), FORMAT_PATTERN), None),
            "format" => (walked, None),
            "startsWith" | "endsWith" => (traversal(second.max), None),
            "contains" => (walked.saturating_mul(traversal(second.max)), None),
            "strings.quote" => (walked, Some(first.plus(Size { min: 2, max: first.max.saturating_add(2) }))),
            "bytes" => match self.is(0, |ty| *ty == Type::String) {
                (true, _) => {
                    let size = Size { min: first.min, max: first.max.saturating_mul(4) };
                    (self.most_expensive(|ty| *ty == Type::String, walked), Some(size))
                }
                _ => (1, None),
            },
            "string" => match self.is(0, |ty| *ty == Type::Bytes) {
                (true, _) => {
                    let size = Size { min: first.min / 4, max: first.max };
                    (self.most_expensive(|ty| *ty == Type::Bytes, walked), Some(size))
                }
                _ => (1, written(self.ty(0))),
            },
            "@in" => match self.ty(1) {
                Type::List(_) => (second.max, None),
                Type::Dyn => (second.max.max(1), None),
                _ => (1, None),
            },
            "_==_" => (self.equality(), None),
            "_!=_" => (traversal(first.max.min(second.max)), None),
            "_<_" | "_<=_" | "_>_" | "_>=_" => {
                (self.most_expensive(is_text, traversal(first.max.min(second.max))), None)
            }
            "_+_" => {
                let joined = first.plus(second);
                let is_joined = |ty: &Type| matches!(ty, Type::String | Type::Bytes | Type::List(_));
                if !(self.is(0, is_joined).0 && self.is(1, is_joined).0) {
                    return (1, None);
                }
                // Lists are joined without being copied.
                let is_list = [0, 1].iter().any(|index| matches!(self.ty(*index), Type::List(_)));
                let cost = if is_list { 1 } else { self.most_expensive(is_joined, traversal(joined.max)) };
                (cost, Some(joined))
            }
            "slice" => {
                let size = self.number(2, first.max).saturating_sub(self.number(1, 0));
                (listed(size, 1.0), Some(Size::exactly(size)))
            }
            "lists.range" => {
                let size = self.number(0, u64::MAX);
                (listed(size, 1.0), Some(Size::exactly(size)))
            }
            "reverse" => (listed(first.max, 1.0), Some(first)),
            "flatten" => {
                let depth = if self.parts.len() > 1 { self.number(1, u64::MAX) } else { 1 };
                (listed(first.max, depth as f64), Some(first))
            }
            "distinct" => (listed(first.max.saturating_mul(first.max), 2.0), Some(first.times(first))),
            "sort" => {
                let texts =
                    matches!(self.ty(0), Type::List(list) if is_text(&list.item.ty) || list.item.ty == Type::Dyn);
                (compared(first.max, texts), Some(first.times(first)))
            }
            "sets.contains" | "sets.intersects" => (first.times(second).max.saturating_add(1), None),
            // Each side is looked for in the other.
            "sets.equivalent" => (first.times(second).max.saturating_mul(2).saturating_add(1), None),
            _ => (1, None),
        }
    }

    /// The size of the elements of the target, a list; known only by its place.
    fn element(&self) -> Size {
        let place = self.parts.first().map_or(Place::Nowhere, |part| part.place);
        match (place, self.estimator.step(place, Step::Elements)) {
            (Place::Nowhere, _) | (_, Place::Nowhere | Place::Lost) => Size::UNKNOWN,
            (_, Place::At(decl)) => Size::up_to(decl.max.unwrap_or(0)),
        }
    }

    /// The cost of comparing all elements of a list, or of searching a text.
    fn compared(&self) -> u64 {
        let size = self.size(0).max;
        match self.ty(0) {
            Type::List(list) => {
                let each = if is_text(&list.item.ty) { traversal(self.element().max).saturating_add(1) } else { 1 };
                size.saturating_mul(each)
            }
            _ => traversal(size),
        }
    }

    fn equality(&self) -> u64 {
        let (one, two) = (self.ty(0), self.ty(1));
        match one {
            Type::Opaque(_) if one == two => match one {
                _ if *one == FORMAT => traversal(FORMAT_MAX),
                _ if *one == URL => traversal(self.parts.get(1).and_then(|url| url.size).map_or(1, |size| size.max)),
                _ => 1,
            },
            _ => traversal(self.size(0).max.min(self.size(1).max)),
        }
    }
}

fn is_text(ty: &Type) -> bool {
    matches!(ty, Type::String | Type::Bytes)
}

/// The size of a text in which all of `old` became `new`.
fn replaced(text: Size, old: Size, new: Size) -> Size {
    let most = match old.min {
        // An empty text stands before, between and after all characters.
        0 => text.max.saturating_add(1).saturating_mul(new.max).saturating_add(text.max),
        least if new.max <= least => text.max,
        least => text.max.div_ceil(least).saturating_mul(new.max),
    };
    let least = match old.max {
        0 => text.min.saturating_add(1).saturating_mul(new.min).saturating_add(text.min),
        most if most <= new.min => text.min,
        most => text.min.div_ceil(most).saturating_mul(new.min),
    };
    Size { min: least, max: most }
}

fn sum(parts: &[Estimate<'_>]) -> u64 {
    parts.iter().fold(0, |sum, part| sum.saturating_add(part.cost))
}

/// The maximum length of a value of this type as text. Upstream has no bound here and so refuses messages such as
/// `'at most ' + string(self.max)`, which its own manual shows.
fn written(ty: &Type) -> Option<Size> {
    let max = match ty {
        Type::Bool => 5,
        Type::Int | Type::Uint => 20,
        Type::Double => 24,
        Type::Timestamp | Type::Duration => 35,
        _ => return None,
    };
    Some(Size { min: 1, max })
}
