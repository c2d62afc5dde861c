//! Structured merge: checks, merges and compares values by their schema.
//!
//! The semantics are upstream's (`structured-merge-diff/typed`). A null is a value, and counts as an empty list or map
//! where the schema has one.

use std::collections::{BTreeMap, HashMap, HashSet};

use serde_json::{Map, Value};

use super::schema::{Schema, step_of};
use crate::fields::{self, Field, Label, ListType, Type};
use crate::fields_v1::{FieldSet, Node, Step, field_step, show};
use crate::merge_schema::MergeSchema;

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
                out.put(field_step(key), leaf || bare || !named, found);
            }
            false
        }
        Value::Array(items) if schema.is_list() => {
            for item in items {
                let Ok(step) = schema.step_of(item) else { continue };
                let mut found = FieldSet::default();
                // Elements that share their keys count as one value.
                if out.root().child(&step).is_none() {
                    collect(schema.element(), item, &mut found);
                }
                out.put(step, true, found);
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
        (live, Value::Null) if has_parts(schema, live) => live.clone(),
        _ => applied.clone(),
    }
}

/// Whether a value has fields or elements that are owned on their own.
fn has_parts(schema: Schema<'_>, value: &Value) -> bool {
    match value {
        Value::Object(map) => schema.is_map() && !map.is_empty(),
        Value::Array(items) => schema.is_list() && !items.is_empty(),
        _ => false,
    }
}

/// Elements of the configuration keep its order; those that only the live list has keep their place among them.
fn merge_list(schema: Schema<'_>, live: &[Value], applied: &[Value]) -> Vec<Value> {
    let element = schema.element();
    let steps = |items: &[Value]| -> Vec<Step> {
        items.iter().enumerate().map(|(at, item)| schema.step_of(item).unwrap_or(format!("i:{at}"))).collect()
    };
    let (live_steps, applied_steps) = (steps(live), steps(applied));
    // Live elements that share their keys are replaced, not merged.
    let mut olds: HashMap<&Step, &Value> = HashMap::new();
    for (step, item) in live_steps.iter().zip(live) {
        olds.entry(step).and_modify(|old| *old = &Value::Null).or_insert(item);
    }
    let merged_at = |at: usize| merge(element, olds.get(&applied_steps[at]).unwrap_or(&&Value::Null), &applied[at]);
    let wanted: HashSet<&Step> = applied_steps.iter().collect();
    let mut shared = applied_steps.iter().filter(|step| olds.contains_key(step)).peekable();
    let mut merged = Vec::with_capacity(live.len() + applied.len());
    let (mut l, mut r) = (0, 0);
    while l < live.len() || r < applied.len() {
        if let (Some(left), Some(right)) = (live_steps.get(l), applied_steps.get(r)) {
            if left == right {
                merged.push(merged_at(r));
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
                merged.push(merged_at(r));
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
    /// Fields that were added or modified.
    pub(crate) changed: FieldSet,
    pub(crate) removed: FieldSet,
}

impl Diff {
    fn put(&mut self, step: Step, change: Change, below: Self) {
        if change == Change::Removed || !below.removed.is_empty() {
            self.removed.put(step.clone(), change == Change::Removed, below.removed);
        }
        self.changed.put(step, change == Change::Set, below.changed);
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Same,
    Set,
    Removed,
}

/// What differs between `old` and `new`.
pub(crate) fn compare(schema: Schema<'_>, old: &Value, new: &Value) -> Diff {
    let mut diff = Diff::default();
    compare_values(schema, Some(old), Some(new), &mut diff);
    diff
}

/// Compares the fields below two values that differ; returns the change of the value itself.
fn compare_values(schema: Schema<'_>, old: Option<&Value>, new: Option<&Value>, diff: &mut Diff) -> Change {
    if schema.is_list() {
        compare_lists(schema, items(old), items(new), diff);
    } else if schema.is_map() {
        compare_maps(schema, old.and_then(Value::as_object), new.and_then(Value::as_object), diff);
    }
    let stays_container = |a: &Value, b: &Value| has_parts(schema, a) && (b.is_null() || !schema.is_leaf(b));
    match (old, new) {
        (_, None) => Change::Removed,
        (Some(old), Some(new)) if stays_container(old, new) || stays_container(new, old) => Change::Same,
        _ => Change::Set,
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
    let mut visit = |key: &str, old: Option<&Value>, new: Option<&Value>| {
        // Most of an object is unchanged, and comparing is cheaper than walking.
        if old != new
            && let Some((child, _)) = schema.child(key)
        {
            let mut below = Diff::default();
            let change = compare_values(child, old, new, &mut below);
            diff.put(field_step(key), change, below);
        }
    };
    let nullable = schema.nullable_fields();
    for &key in &nullable {
        let [old, new] = [old, new].map(|map| map.map(|map| map.get(key).unwrap_or(&Value::Null)));
        visit(key, old, new);
    }
    // Maps are sorted by key.
    let [olds, news] =
        [old, new].map(|map| map.into_iter().flatten().filter(|(key, _)| !nullable.contains(&key.as_str())));
    let mut news = news.peekable();
    for (key, old) in olds {
        while let Some((added, new)) = news.next_if(|(next, _)| *next < key) {
            visit(added, None, Some(new));
        }
        visit(key, Some(old), news.next_if(|(next, _)| *next == key).map(|(_, new)| new));
    }
    news.for_each(|(added, new)| visit(added, None, Some(new)));
}

fn compare_lists(schema: Schema<'_>, old: &[Value], new: &[Value], diff: &mut Diff) {
    let element = schema.element();
    let mut visit = |step: Step, old: &[&Value], new: &[&Value]| {
        if old == new {
            return;
        }
        // Elements that share their keys count as one value without fields.
        let (one_old, one_new) = ((old.len() == 1).then(|| old[0]), (new.len() == 1).then(|| new[0]));
        let mut below = Diff::default();
        let change = compare_values(element, one_old, one_new, &mut below);
        diff.put(step, if new.len() > 1 { Change::Set } else { change }, below);
    };
    let mut olds = by_step(schema, old);
    for (step, new) in by_step(schema, new) {
        let old = olds.remove(&step).unwrap_or_default();
        visit(step, &old, &new);
    }
    for (step, old) in olds {
        visit(step, &old, &[]);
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

/// The set with every named field that has members below it as a member itself.
pub(crate) fn with_parents(schema: Schema<'_>, set: Node<'_>) -> FieldSet {
    let mut all = FieldSet::default();
    for (step, below) in set.children() {
        let (child, is_named) = schema.below(step).unwrap_or((Schema::Leaf, false));
        all.put(step.clone(), is_named || below.is_member(), with_parents(child, below));
    }
    all
}

/// Replaces the paths inside of atomic values by those values. They stem from a schema in which the values were granular.
pub(crate) fn collapse_atomic(schema: Schema<'_>, set: &mut FieldSet) {
    fn is_atomic(schema: Schema<'_>) -> bool {
        !schema.is_map() && !schema.is_list()
    }
    fn is_outdated(schema: Schema<'_>, set: Node<'_>) -> bool {
        !matches!(schema, Schema::Custom(MergeSchema::Free))
            && set.children().any(|(step, below)| {
                is_atomic(schema) || schema.below(step).is_some_and(|(child, _)| is_outdated(child, below))
            })
    }
    fn collapsed(schema: Schema<'_>, set: Node<'_>) -> FieldSet {
        let mut all = FieldSet::default();
        for (step, below) in set.children().filter(|_| !is_atomic(schema)) {
            let child = schema.below(step).map_or(Schema::Custom(&MergeSchema::Free), |(child, _)| child);
            all.put(step.clone(), below.is_member() || is_atomic(child), collapsed(child, below));
        }
        all
    }
    if is_outdated(schema, set.root()) {
        *set = collapsed(schema, set.root());
    }
}

/// The value without the fields of a set. A list or map that loses everything becomes null.
pub(crate) fn remove(schema: Schema<'_>, value: &Value, gone: Node<'_>) -> Value {
    let rest = |step: &str, value: &Value| match gone.child(step) {
        Some(gone) if gone.is_member() => None,
        Some(gone) => Some(remove(schema.below(step).map_or(Schema::Leaf, |(child, _)| child), value, gone)),
        None => Some(value.clone()),
    };
    let left: Value = match value {
        Value::Object(map) if schema.is_map() => {
            map.iter().filter_map(|(key, below)| Some((key.clone(), rest(&field_step(key), below)?))).collect()
        }
        Value::Array(items) if schema.is_list() => {
            let left = items.iter().filter_map(|item| rest(&schema.step_of(item).unwrap_or_default(), item));
            left.filter(|item| !item.is_null()).collect()
        }
        _ => return value.clone(),
    };
    if has_parts(schema, &left) { left } else { Value::Null }
}
