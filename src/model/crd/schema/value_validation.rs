//! Validation of a value by its schema: types and value validations, with the errors and texts of upstream's validator.
//!
//! Follows `kube-openapi/pkg/validation/validate` (which checks run, which error of failed alternatives is reported),
//! `kube-openapi/pkg/validation/errors/schema.go` (texts) and `pkg/apiserver/validation/validation.go` (causes).

use std::collections::HashSet;

use objects::Cause;
use objects::validation::{invalid, required};
use serde_json::{Number, Value};

use super::model::{Additional, Bound, Schema, ValueValidations};
use crate::faults::{self, CAUSES_MAX, NOWHERE, go_float, type_invalid};
use crate::field_path::FieldPath;
use crate::format::Known;

/// Validates a value at a path.
///
/// Parts that are the same in `old` are skipped (`pkg/apiserver/validation/ratcheting.go`).
pub(crate) fn check(schema: &Schema, value: &Value, old: Option<&Value>, path: &FieldPath<'_>) -> Vec<Cause> {
    one(schema, value, old, path).causes
}

/// The result of validating one value by one schema.
#[derive(Default)]
struct Result {
    causes: Vec<Cause>,
    /// Number of finished checks: of failed alternatives, the one with the most is reported.
    matches: usize,
}

impl Result {
    fn push(&mut self, cause: Cause) {
        if !self.is_full() {
            self.causes.push(cause);
        }
    }

    fn merge(&mut self, other: Result) {
        self.matches += other.matches;
        other.causes.into_iter().for_each(|cause| self.push(cause));
    }

    /// Whether further errors are dropped.
    fn is_full(&self) -> bool {
        self.causes.len() >= CAUSES_MAX
    }

    fn is_valid(&self) -> bool {
        self.causes.is_empty()
    }
}

fn one(schema: &Schema, value: &Value, old: Option<&Value>, path: &FieldPath<'_>) -> Result {
    let mut result = Result::default();
    if old == Some(value) {
        return result;
    }
    ty(schema, value, path, &mut result);
    let validations = schema.validations.as_deref();
    if value.is_null() {
        if let Some(validations) = validations {
            among(validations, value, path, &mut result);
        }
        return result;
    }
    if let Some(validations) = validations {
        alternatives(validations, value, path, &mut result);
        match value {
            Value::String(text) => {
                self::text(validations, text, path, &mut result);
                result.matches += 1;
            }
            Value::Number(number) => {
                self::number(validations, number, path, &mut result);
                result.matches += 1;
            }
            _ => {}
        }
    }
    if let Value::Array(items) = value {
        list(schema, items, old, path, &mut result);
        result.matches += 1;
    }
    if let Some(validations) = validations {
        among(validations, value, path, &mut result);
    }
    if let Value::Object(_) = value {
        object(schema, value, old, path, &mut result);
        result.matches += 1;
    }
    // Those of the alternatives and of enum, which upstream runs on every value, and that of the schema itself.
    result.matches += 3;
    result
}

/// The names of a value's type and format as upstream infers them.
fn inferred(value: &Value) -> (&'static str, &'static str) {
    match value {
        Value::Null => ("null", ""),
        Value::Bool(_) => ("boolean", ""),
        Value::String(_) => ("string", ""),
        Value::Array(_) => ("array", ""),
        Value::Object(_) => ("object", ""),
        Value::Number(number) if number.is_i64() => ("integer", "int64"),
        Value::Number(_) => ("number", "float64"),
    }
}

fn is_whole(value: &Value) -> bool {
    value.as_f64().is_some_and(|number| number.fract() == 0.0 && number.abs() < 9_007_199_254_740_992.0)
}

fn ty(schema: &Schema, value: &Value, path: &FieldPath<'_>, result: &mut Result) {
    let format = schema
        .validations
        .as_ref()
        .and_then(|validations| validations.format.as_ref())
        .filter(|format| format.is_known());
    let int_or_string = schema.extensions.int_or_string;
    let names = match schema.ty {
        _ if int_or_string => "integer,string",
        Some(ty) => ty.name(),
        None if format.is_none() => return,
        None => "",
    };
    let fault = |wanted: &str, found: &str| {
        let field = path.to_string();
        let detail = format!("{field} in body must be of type {wanted}: {found:?}");
        type_invalid(&field, &Value::String(found.to_owned()), detail)
    };
    if value.is_null() {
        if !names.is_empty() && !schema.nullable {
            result.push(fault(names, "null"));
        }
        return;
    }
    let (found, found_format) = inferred(value);
    let has = |name: &str| names.split(',').any(|one| one == name);
    let fits =
        has(found) || (found == "number" && has("integer") && is_whole(value)) || (found == "integer" && has("number"));
    if let Some(format) = format {
        if !matches!(value, Value::String(_) | Value::Array(_)) && !fits && found_format != format.text() {
            return result.push(fault(format.text(), found_format));
        }
        if matches!(value, Value::String(_) | Value::Array(_)) && !has("number") && !has("integer") {
            result.matches += 2;
            return;
        }
    }
    if fits {
        result.matches += 2;
    } else {
        result.push(fault(names, found));
        result.matches += 1;
    }
}

fn alternatives(validations: &ValueValidations, value: &Value, path: &FieldPath<'_>, result: &mut Result) {
    let told = |detail: String| invalid(NOWHERE, &Value::String(String::new()), detail);
    let name = || path.to_string();
    if !validations.any_of.is_empty() {
        let mut best: Option<Result> = None;
        let mut met = false;
        for schema in &validations.any_of {
            let one = one(schema, value, None, path);
            if one.is_valid() {
                met = true;
                result.matches += one.matches;
                break;
            }
            if best.as_ref().is_none_or(|best| one.matches > best.matches) {
                best = Some(one);
            }
        }
        if !met {
            result.push(told(format!("{:?} must validate at least one schema (anyOf)", name())));
            result.merge(best.unwrap_or_default());
        }
    }
    if !validations.one_of.is_empty() {
        let mut best: Option<Result> = None;
        let mut met = 0;
        for schema in &validations.one_of {
            let one = one(schema, value, None, path);
            if one.is_valid() {
                met += 1;
                best = None;
            } else if met == 0 && best.as_ref().is_none_or(|best| one.matches > best.matches) {
                best = Some(one);
            }
        }
        if met != 1 {
            let found =
                if met == 0 { "Found none valid".to_owned() } else { format!("Found {met} valid alternatives") };
            result.push(told(format!("{:?} must validate one and only one schema (oneOf). {found}", name())));
            result.merge(best.unwrap_or_default());
        }
    }
    if !validations.all_of.is_empty() {
        let mut met = 0;
        for schema in &validations.all_of {
            let one = one(schema, value, None, path);
            met += usize::from(one.is_valid());
            result.merge(one);
        }
        if met != validations.all_of.len() {
            let none = if met == 0 { ". None validated" } else { "" };
            result.push(told(format!("{:?} must validate all the schemas (allOf){none}", name())));
        }
    }
    if let Some(not) = &validations.not
        && one(not, value, None, path).is_valid()
    {
        result.push(told(format!("{:?} must not validate the schema (not)", name())));
    }
}

fn text(validations: &ValueValidations, text: &str, path: &FieldPath<'_>, result: &mut Result) {
    let value = || Value::String(text.to_owned());
    let field = || path.to_string();
    if validations.max_length.is_some() || validations.min_length.is_some() {
        let length = text.chars().count() as u64;
        if let Some(most) = validations.max_length.filter(|most| length > *most) {
            result.push(faults::too_long(&field(), most));
        }
        if let Some(least) = validations.min_length.filter(|least| length < *least) {
            let detail = format!("{} in body should be at least {least} chars long", field());
            result.push(invalid(&field(), &value(), detail));
        }
    }
    if let Some(pattern) = &validations.pattern
        && !pattern.is_match(text)
    {
        let detail = format!("{} in body should match '{}'", field(), pattern.text());
        result.push(invalid(&field(), &value(), detail));
    }
    if let Some(format) = &validations.format
        && let Some(Known::Text(known)) = format.known()
        && !known.holds(text)
    {
        let detail = format!("{} in body must be of type {}: {text:?}", field(), format.text());
        result.push(type_invalid(&field(), &value(), detail));
    }
}

fn number(validations: &ValueValidations, number: &Number, path: &FieldPath<'_>, result: &mut Result) {
    let given = number.as_f64().unwrap_or_default();
    let mut push = |should: String| {
        let field = path.to_string();
        result.push(invalid(&field, &Value::Number(number.clone()), format!("{field} in body should be {should}")));
    };
    if let Some(factor) = validations.multiple_of {
        let whole = if factor < 1.0 { 1.0 / factor * given } else { given / factor };
        if factor <= 0.0 || whole.fract() != 0.0 {
            push(format!("a multiple of {}", go_float(factor)));
        }
    }
    let outside = |bound: Bound, beyond: bool| beyond || (bound.exclusive && given == bound.limit);
    if let Some(bound) = validations.maximum.filter(|bound| outside(*bound, given > bound.limit)) {
        let or_equal = if bound.exclusive { "" } else { " or equal to" };
        push(format!("less than{or_equal} {}", go_float(bound.limit)));
    }
    if let Some(bound) = validations.minimum.filter(|bound| outside(*bound, given < bound.limit)) {
        let or_equal = if bound.exclusive { "" } else { " or equal to" };
        push(format!("greater than{or_equal} {}", go_float(bound.limit)));
    }
}

fn among(validations: &ValueValidations, value: &Value, path: &FieldPath<'_>, result: &mut Result) {
    if validations.enum_keys.is_empty() || validations.enum_keys.contains(&ValueValidations::enum_key(value)) {
        return;
    }
    let names: Vec<String> = validations
        .one_of_values
        .iter()
        .map(|one| one.as_str().map_or_else(|| one.to_string(), str::to_owned))
        .collect();
    result.push(faults::not_supported(&path.to_string(), value, names.iter().map(String::as_str)));
}

fn list(schema: &Schema, items: &[Value], old: Option<&Value>, path: &FieldPath<'_>, result: &mut Result) {
    if let Some(child) = schema.items.as_deref() {
        let olds = schema.elements(old);
        for (at, item) in items.iter().enumerate() {
            result.merge(one(child, item, olds.former(item), &path.index(at)));
            if result.is_full() {
                return;
            }
        }
    }
    let Some(validations) = schema.validations.as_deref() else { return };
    let field = || path.to_string();
    if let Some(least) = validations.min_items.filter(|least| (items.len() as u64) < *least) {
        let detail = format!("{} in body should have at least {least} items", field());
        result.push(invalid(&field(), &items.len().into(), detail));
    }
    if let Some(most) = validations.max_items.filter(|most| items.len() as u64 > *most) {
        result.push(faults::too_many(&field(), items.len(), most));
    }
    if validations.unique_items {
        let mut seen = HashSet::new();
        if !items.iter().all(|item| seen.insert(item.to_string())) {
            let detail = format!("{} in body shouldn't contain duplicates", field());
            result.push(invalid(&field(), &Value::String(String::new()), detail));
        }
    }
}

fn object(schema: &Schema, value: &Value, old: Option<&Value>, path: &FieldPath<'_>, result: &mut Result) {
    let Some(map) = value.as_object() else { return };
    let validations = schema.validations.as_deref();
    let field = || path.to_string();
    if let Some(validations) = validations {
        if let Some(least) = validations.min_properties.filter(|least| (map.len() as u64) < *least) {
            let detail = format!("{} in body should have at least {least} properties", field());
            return result.push(invalid(&field(), &map.len().into(), detail));
        }
        if let Some(most) = validations.max_properties.filter(|most| map.len() as u64 > *most) {
            return result.push(faults::too_many(&field(), map.len(), most));
        }
    }
    for (key, below) in map {
        if result.is_full() {
            return;
        }
        let former = old.and_then(|old| old.get(key));
        match (schema.child(key), &schema.additional) {
            (Some(child), _) => result.merge(one(child, below, former, &path.field(key))),
            (None, Additional::Allowed(false)) => {
                let detail = format!("{}.{key} in body is a forbidden property", field());
                result.push(invalid(&field(), &Value::String(key.clone()), detail));
            }
            _ => {}
        }
    }
    for key in validations.iter().flat_map(|validations| &validations.required) {
        if !map.contains_key(key) {
            result.push(required(&path.field(key).to_string(), ""));
        }
    }
}
