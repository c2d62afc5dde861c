//! Structured merge: checks, merges and compares values by their schema.
//!
//! The semantics are upstream's (`structured-merge-diff/typed`). Null counts as absent, except where [`merge`] says
//! otherwise.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::{Map, Value};

use super::schema::{Schema, step_of};
use crate::fields::{self, Field, Label, ListType, Type};
use crate::fields_v1::{FieldSet, Step, field_step, show};

/// All errors of `value` against its schema: `PATH: REASON` each, in upstream's words.
pub(crate) fn check(schema: Schema<'_>, value: &Value) -> Vec<String> {
    let mut errors = Vec::new();
    check_value(schema, value, &mut Vec::new(), &mut errors);
    errors
}

/// The errors of [`check`] as upstream lists them.
pub(crate) fn listed(errors: &[String]) -> String {
    match errors {
        [one] => one.clone(),
        many => format!("errors:\n{}", many.iter().map(|error| format!("  {error}")).collect::<Vec<_>>().join("\n")),
    }
}

fn check_value(schema: Schema<'_>, value: &Value, path: &mut Vec<Step>, errors: &mut Vec<String>) {
    let message = match schema {
        Schema::Struct(message) => message,
        Schema::Custom(_) => return check_custom(schema, value, path, errors),
        _ => return,
    };
    let map = match value {
        Value::Null => return,
        Value::Object(map) => map,
        other => return errors.push(format!("{}: expected map, got {}", show(path), type_name(other))),
    };
    for (key, below) in map {
        path.push(field_step(key));
        match message.field(key) {
            Some(field) => check_field(field, below, path, errors),
            None => match schema.child(key) {
                Some(_) => check_type(Type::String, below, path, errors),
                None => errors.push(format!("{}: field not declared in schema", show(path))),
            },
        }
        path.pop();
    }
}

/// As [`check_value`], for custom resources. Validation checks the types of scalars.
fn check_custom(schema: Schema<'_>, value: &Value, path: &mut Vec<Step>, errors: &mut Vec<String>) {
    match value {
        Value::Null => {}
        other if schema.is_leaf(other) => {}
        Value::Object(map) if schema.is_map() => {
            for (key, below) in map {
                path.push(field_step(key));
                match schema.child(key) {
                    Some((child @ (Schema::Struct(_) | Schema::Custom(_)), _)) => {
                        check_value(child, below, path, errors)
                    }
                    Some(_) => check_type(Type::String, below, path, errors),
                    None => errors.push(format!("{}: field not declared in schema", show(path))),
                }
                path.pop();
            }
        }
        Value::Array(items) if schema.is_list() => {
            let mut seen = HashSet::new();
            for (at, item) in items.iter().enumerate() {
                let step = match schema.step_of(item) {
                    Ok(step) => step,
                    Err(error) => {
                        errors.push(format!("{}: element {at}: {error}", show(path)));
                        continue;
                    }
                };
                if !seen.insert(step.clone()) {
                    let twice = show(std::slice::from_ref(&step));
                    errors.push(format!("{}: duplicate entries for key {twice}", show(path)));
                }
                path.push(step);
                check_value(schema.element(), item, path, errors);
                path.pop();
            }
        }
        other => {
            let expected = if schema.is_list() { "list" } else { "map" };
            errors.push(format!("{}: expected {expected}, got {}", show(path), type_name(other)));
        }
    }
}

fn check_field(field: &Field, value: &Value, path: &mut Vec<Step>, errors: &mut Vec<String>) {
    match (field.label, value) {
        (_, Value::Null) => {}
        (Label::Single, value) => check_type(field.ty, value, path, errors),
        (Label::Map, Value::Object(map)) => {
            for (key, below) in map {
                path.push(field_step(key));
                check_type(field.ty, below, path, errors);
                path.pop();
            }
        }
        (Label::Map, other) => errors.push(format!("{}: expected map, got {}", show(path), type_name(other))),
        (Label::Repeated, Value::Array(items)) => check_items(field, items, path, errors),
        (Label::Repeated, other) => errors.push(format!("{}: expected list, got {}", show(path), type_name(other))),
    }
}

fn check_items(field: &Field, items: &[Value], path: &mut Vec<Step>, errors: &mut Vec<String>) {
    let mut seen = HashSet::new();
    for (at, item) in items.iter().enumerate() {
        let step = if field.list == ListType::Atomic {
            format!("i:{at}")
        } else {
            match step_of(field, item) {
                Ok(step) => step,
                Err(error) => {
                    errors.push(format!("{}: element {at}: {error}", show(path)));
                    continue;
                }
            }
        };
        if !seen.insert(step.clone()) {
            errors.push(format!("{}: duplicate entries for key {}", show(path), show(std::slice::from_ref(&step))));
        }
        path.push(step);
        check_type(field.ty, item, path, errors);
        path.pop();
    }
}

fn check_type(ty: Type, value: &Value, path: &mut Vec<Step>, errors: &mut Vec<String>) {
    let (fits, expected) = match ty {
        Type::Message(name) => {
            if let Some(message) = fields::message(name) {
                check_value(Schema::Struct(message), value, path, errors);
            }
            return;
        }
        Type::Bool => (value.is_boolean(), "boolean"),
        Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Double => {
            (value.is_number(), "numeric (int or float)")
        }
        Type::Quantity | Type::IntOrString => (value.is_number() || value.is_string(), "string or number"),
        Type::Strings => (value.is_array(), "list"),
        Type::FieldsV1 | Type::RawExtension | Type::SchemaOr(_) => (true, ""),
        Type::String | Type::Bytes | Type::Time | Type::MicroTime | Type::Duration => (value.is_string(), "string"),
    };
    if !fits && !value.is_null() {
        errors.push(format!("{}: expected {expected}, got {}", show(path), type_name(value)));
    }
}

fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Array(_) => "list",
        Value::Object(_) => "map",
    }
}

/// The fields that a configuration sets.
pub(crate) fn field_set(schema: Schema<'_>, value: &Value) -> FieldSet {
    let mut set = FieldSet::default();
    collect(schema, value, &mut set);
    set
}

/// Collects the fields below a value; returns whether the value itself is a field.
fn collect(schema: Schema<'_>, value: &Value, out: &mut FieldSet) -> bool {
    match value {
        _ if schema.is_leaf(value) => true,
        Value::Object(map) if schema.is_map() => {
            for (key, below) in map {
                let Some((child, named)) = schema.child(key) else { continue };
                let mut found = FieldSet::default();
                let leaf = collect(child, below, &mut found);
                let bare = below.is_null() || below.as_object().is_some_and(Map::is_empty);
                out.put(&field_step(key), leaf || bare || !named, found);
            }
            false
        }
        Value::Array(items) if schema.is_list() => {
            for item in items {
                let Ok(step) = schema.step_of(item) else { continue };
                let mut found = FieldSet::default();
                collect(schema.element(), item, &mut found);
                out.put(&step, true, found);
            }
            false
        }
        _ => false,
    }
}

/// The live value with a configuration merged into it. A null in the configuration clears leaves.
pub(crate) fn merge(schema: Schema<'_>, live: &Value, applied: &Value) -> Value {
    match (live, applied) {
        (Value::Object(live), Value::Object(applied)) if schema.is_map() => {
            let mut merged = live.clone();
            for (key, change) in applied {
                let value = match (schema.child(key), live.get(key)) {
                    (Some((child, _)), Some(old)) => merge(child, old, change),
                    _ => change.clone(),
                };
                merged.insert(key.clone(), value);
            }
            Value::Object(merged)
        }
        (Value::Array(live), Value::Array(applied)) if schema.is_list() => {
            Value::Array(merge_list(schema, live, applied))
        }
        // A null does not clear a value whose parts have owners of their own.
        (live, Value::Null) if !schema.is_leaf(live) => live.clone(),
        _ => applied.clone(),
    }
}

/// Elements of the configuration keep its order; those that only the live list has keep their place among them.
fn merge_list(schema: Schema<'_>, live: &[Value], applied: &[Value]) -> Vec<Value> {
    let element = schema.element();
    let steps = |items: &[Value]| -> Vec<Step> {
        items.iter().enumerate().map(|(at, item)| schema.step_of(item).unwrap_or(format!("i:{at}"))).collect()
    };
    let (live_steps, applied_steps) = (steps(live), steps(applied));
    let mut live_at: HashMap<&Step, usize> = HashMap::new();
    for (at, step) in live_steps.iter().enumerate() {
        live_at.entry(step).or_insert(at);
    }
    let wanted: HashSet<&Step> = applied_steps.iter().collect();
    let mut shared = applied_steps.iter().filter(|step| live_at.contains_key(step)).peekable();
    let mut merged = Vec::with_capacity(live.len() + applied.len());
    let (mut l, mut r) = (0, 0);
    while l < live.len() || r < applied.len() {
        if let (Some(left), Some(right)) = (live_steps.get(l), applied_steps.get(r)) {
            if left == right {
                merged.push(merge(element, &live[l], &applied[r]));
                l += 1;
                r += 1;
                shared.next();
                continue;
            }
            // A shared element that the configuration has later: it is merged there.
            if wanted.contains(left) && shared.peek().is_some_and(|next| *next != left) {
                l += 1;
                continue;
            }
        }
        match (live_steps.get(l), applied_steps.get(r)) {
            (Some(left), _) if !wanted.contains(left) => {
                merged.push(live[l].clone());
                l += 1;
            }
            (_, Some(right)) => {
                let old = live_at.get(right).map(|&at| &live[at]);
                merged.push(old.map_or_else(|| applied[r].clone(), |old| merge(element, old, &applied[r])));
                r += 1;
                if shared.peek().is_some_and(|next| *next == right) {
                    shared.next();
                }
            }
            // Shared and already merged.
            _ => l += 1,
        }
    }
    merged
}

/// What differs between two values.
#[derive(Debug, Default)]
pub(crate) struct Diff {
    pub(crate) added: FieldSet,
    pub(crate) removed: FieldSet,
    pub(crate) modified: FieldSet,
}

impl Diff {
    /// Fields that hold a value they did not hold before.
    pub(crate) fn changed(&self) -> FieldSet {
        self.added.union(&self.modified)
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Same,
    Added,
    Removed,
    Modified,
}

/// What differs between `old` and `new`.
pub(crate) fn compare(schema: Schema<'_>, old: &Value, new: &Value) -> Diff {
    let mut diff = Diff::default();
    compare_values(schema, present(Some(old)), present(Some(new)), &mut diff);
    diff
}

fn present(value: Option<&Value>) -> Option<&Value> {
    value.filter(|value| !value.is_null())
}

/// Compares the fields below a value; returns the change of the value itself.
fn compare_values(schema: Schema<'_>, old: Option<&Value>, new: Option<&Value>, diff: &mut Diff) -> Change {
    let empty = |value: Option<&Value>| match value {
        None => true,
        Some(Value::Object(map)) => map.is_empty(),
        Some(Value::Array(items)) => items.is_empty(),
        Some(_) => false,
    };
    let fits = |value: Option<&Value>| match value {
        None => true,
        Some(value) => (schema.is_map() && value.is_object()) || (schema.is_list() && value.is_array()),
    };
    // An empty container counts as a leaf, so that empty and absent differ.
    if !fits(old) || !fits(new) || (empty(old) && empty(new)) {
        return leaf_change(old, new);
    }
    if schema.is_list() {
        compare_lists(schema, items(old), items(new), diff);
    } else {
        compare_maps(schema, old.and_then(Value::as_object), new.and_then(Value::as_object), diff);
    }
    match (old, new) {
        (None, Some(_)) => Change::Added,
        (Some(_), None) => Change::Removed,
        _ => Change::Same,
    }
}

fn leaf_change(old: Option<&Value>, new: Option<&Value>) -> Change {
    match (old, new) {
        (None, None) => Change::Same,
        (None, Some(_)) => Change::Added,
        (Some(_), None) => Change::Removed,
        (Some(old), Some(new)) if old == new => Change::Same,
        _ => Change::Modified,
    }
}

fn items(value: Option<&Value>) -> &[Value] {
    value.and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn compare_maps(
    schema: Schema<'_>,
    old: Option<&Map<String, Value>>,
    new: Option<&Map<String, Value>>,
    diff: &mut Diff,
) {
    let olds = old.into_iter().flatten().map(|(key, _)| key);
    let news =
        new.into_iter().flatten().map(|(key, _)| key).filter(|key| old.is_none_or(|old| !old.contains_key(*key)));
    for key in olds.chain(news) {
        let old = present(old.and_then(|map| map.get(key)));
        let new = present(new.and_then(|map| map.get(key)));
        // Most of an object is unchanged, and comparing is cheaper than walking.
        if old == new {
            continue;
        }
        let Some((child, _)) = schema.child(key) else { continue };
        let mut below = Diff::default();
        let change = compare_values(child, old, new, &mut below);
        record(diff, &field_step(key), change, below);
    }
}

fn compare_lists(schema: Schema<'_>, old: &[Value], new: &[Value], diff: &mut Diff) {
    if old == new {
        return;
    }
    let element = schema.element();
    let (olds, news) = (by_step(schema, old), by_step(schema, new));
    let fresh = news.keys().filter(|step| !olds.contains_key(*step));
    for step in olds.keys().chain(fresh) {
        let old = olds.get(step).map_or(&[][..], Vec::as_slice);
        let new = news.get(step).map_or(&[][..], Vec::as_slice);
        let mut below = Diff::default();
        let change = match (old, new) {
            ([], [one]) => compare_values(element, None, Some(one), &mut below),
            ([one], []) => compare_values(element, Some(one), None, &mut below),
            ([old], [new]) => compare_values(element, Some(old), Some(new), &mut below),
            // Elements that share their keys (old objects may have them) count as one value.
            ([], _) => Change::Added,
            (_, []) => Change::Removed,
            (old, new) if old == new => Change::Same,
            _ => Change::Modified,
        };
        record(diff, step, change, below);
    }
}

fn by_step<'a>(schema: Schema<'_>, items: &'a [Value]) -> BTreeMap<Step, Vec<&'a Value>> {
    let mut found: BTreeMap<Step, Vec<&Value>> = BTreeMap::new();
    for item in items {
        if let Ok(step) = schema.step_of(item) {
            found.entry(step).or_default().push(item);
        }
    }
    found
}

fn record(diff: &mut Diff, step: &str, change: Change, below: Diff) {
    diff.added.put(step, change == Change::Added, below.added);
    diff.removed.put(step, change == Change::Removed, below.removed);
    diff.modified.put(step, change == Change::Modified, below.modified);
}

/// The set with every named field that has members below it as a member itself.
pub(crate) fn with_parents(schema: Schema<'_>, set: &FieldSet) -> FieldSet {
    let mut all = FieldSet::default();
    for step in set.members() {
        all.put(step, true, FieldSet::default());
    }
    for (step, below) in set.children() {
        let (child, named) = match step.strip_prefix("f:") {
            Some(key) => schema.child(key).unwrap_or((Schema::Leaf, false)),
            None => (schema.element(), false),
        };
        all.put(step, named && schema.is_struct(), with_parents(child, below));
    }
    all
}

/// What [`remove`] leaves in the place of a container that loses everything.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Emptied {
    /// A null, which is a field itself ([`field_set`]), so that it still shows where the container was.
    Null,
    /// Nothing.
    Gone,
}

/// The value without the fields of a set; `None` when it loses everything.
pub(crate) fn remove(schema: Schema<'_>, value: &Value, gone: &FieldSet, emptied: Emptied) -> Option<Value> {
    match value {
        Value::Object(map) if schema.is_map() => {
            let mut left = Map::new();
            for (key, below) in map {
                let step = field_step(key);
                if gone.has_member(&step) {
                    continue;
                }
                let kept = match (schema.child(key), gone.below(&step)) {
                    (Some((child, _)), Some(gone)) => remove(child, below, gone, emptied),
                    _ => Some(below.clone()),
                };
                if let Some(kept) = kept.or((emptied == Emptied::Null).then_some(Value::Null)) {
                    left.insert(key.clone(), kept);
                }
            }
            (!left.is_empty()).then_some(Value::Object(left))
        }
        Value::Array(items) if schema.is_list() => {
            let element = schema.element();
            let mut left = Vec::new();
            for item in items {
                let Ok(step) = schema.step_of(item) else {
                    left.push(item.clone());
                    continue;
                };
                if gone.has_member(&step) {
                    continue;
                }
                match gone.below(&step) {
                    Some(gone) => left.extend(remove(element, item, gone, emptied)),
                    None => left.push(item.clone()),
                }
            }
            (!left.is_empty()).then_some(Value::Array(left))
        }
        _ => Some(value.clone()),
    }
}
