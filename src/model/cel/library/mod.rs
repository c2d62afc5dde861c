//! The functions, one file for each library. A function is found by its name and the types of its arguments. The type
//! checker has accepted the call, so only dynamic values can lack a function.

mod answer;
mod authorizer;
mod conversions;
mod formats;
mod formatting;
pub(crate) mod lists;
mod network;
mod operators;
mod quantities;
pub(crate) mod regexes;
mod strings;
mod timestamps;
mod urls;
mod versions;

use crate::cost::Meter;
use crate::error::Error;
use crate::value::Value;
use answer::Answer;
use regexes::Patterns;

/// The value of `function` for `args`, the target of a method first.
///
/// # Errors
/// The function's own error values, and `no such overload` when nothing takes such arguments.
pub(crate) fn call<'a>(
    function: &str,
    args: &[Value<'a>],
    meter: &mut Meter,
    patterns: &mut Patterns<'_>,
) -> Result<Value<'a>, Error> {
    if let Some(answer) = operators::call(function, args, meter)
        .or_else(|| optionals(function, args))
        .or_else(|| strings::call(function, args, meter))
        .or_else(|| lists::call(function, args, meter))
        .or_else(|| conversions::call(function, args, meter))
        .or_else(|| timestamps::call(function, args))
        .or_else(|| urls::call(function, args))
        .or_else(|| network::call(function, args))
        .or_else(|| quantities::call(function, args))
        .or_else(|| versions::call(function, args))
        .or_else(|| formats::call(function, args))
        .or_else(|| authorizer::call(function, args))
        .or_else(|| formatting::call(function, args, meter))
    {
        return answer;
    }
    regexes::call(function, args, meter, patterns).unwrap_or_else(|| Err("no such overload".into()))
}

fn optionals<'a>(function: &str, args: &[Value<'a>]) -> Answer<'a> {
    Some(Ok(match (function, args) {
        ("optional.of", [value]) => Value::some(value.clone()),
        ("optional.none", []) => Value::Optional(None),
        ("optional.ofNonZeroValue", [value]) => {
            if is_zero(value) {
                Value::Optional(None)
            } else {
                Value::some(value.clone())
            }
        }
        ("hasValue", [Value::Optional(inner)]) => Value::Bool(inner.is_some()),
        ("value", [Value::Optional(Some(inner))]) => (**inner).clone(),
        ("value", [Value::Optional(None)]) => return Some(Err("optional.none() dereference".into())),
        _ => return None,
    }))
}

fn is_zero(value: &Value<'_>) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(truth) => !truth,
        Value::Int(number) => *number == 0,
        Value::Uint(number) => *number == 0,
        Value::Double(number) => *number == 0.0,
        Value::Duration(length) => length.is_zero(),
        Value::Optional(inner) => inner.is_none(),
        Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_) => value.size() == 0,
        _ => false,
    }
}
