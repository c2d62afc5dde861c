//! CEL's `matches` and Kubernetes' `find` and `findAll`: regular expressions in the syntax of RE2.

use std::collections::HashMap;

use objects::re2;
use regex::Regex;

use super::answer::{Answer, made};
use crate::cost::Meter;
use crate::error::Error;
use crate::value::Value;

/// Most bytes of a compiled literal pattern, which is compiled once, with the expression.
pub(crate) const LITERAL_SIZE_MAX: usize = 4 * 1024 * 1024;
/// Most bytes of a compiled pattern that comes from a value, and the work that compiling it counts as.
const DYNAMIC_SIZE_MAX: usize = 256 * 1024;
/// How deep groups of a pattern may nest.
pub(crate) const NESTING_MAX: u32 = 250;

/// The compiled regular expressions of one evaluation.
pub(crate) struct Patterns<'p> {
    /// Literals of the expression.
    literals: &'p HashMap<String, Regex>,
    /// Patterns from values.
    dynamic: HashMap<String, Regex>,
}

impl<'p> Patterns<'p> {
    pub(crate) fn new(literals: &'p HashMap<String, Regex>) -> Self {
        Self { literals, dynamic: HashMap::new() }
    }
}

pub(super) fn call<'a>(
    function: &str,
    args: &[Value<'a>],
    meter: &mut Meter,
    patterns: &mut Patterns<'_>,
) -> Answer<'a> {
    let (text, pattern, most) = match (function, args) {
        ("matches" | "find" | "findAll", [Value::String(text), Value::String(pattern)]) => (text, pattern, -1),
        ("findAll", [Value::String(text), Value::String(pattern), Value::Int(most)]) => (text, pattern, *most),
        _ => return None,
    };
    if let Some(regex) = patterns.literals.get(&**pattern) {
        return Some(run(regex, function, text, most, meter));
    }
    if !patterns.dynamic.contains_key(&**pattern) {
        if let Err(error) = meter.work(DYNAMIC_SIZE_MAX as u64) {
            return Some(Err(error));
        }
        match re2::compile(pattern, DYNAMIC_SIZE_MAX, NESTING_MAX) {
            Ok(regex) => patterns.dynamic.insert(pattern.to_string(), regex),
            Err(message) => return Some(Err(message.into())),
        };
    }
    let regex = patterns.dynamic.get(&**pattern)?;
    Some(run(regex, function, text, most, meter))
}

fn run<'a>(regex: &Regex, function: &str, text: &str, most: i64, meter: &mut Meter) -> Result<Value<'a>, Error> {
    Ok(match function {
        "matches" => Value::Bool(regex.is_match(text)),
        "find" => Value::from(regex.find(text).map_or("", |found| found.as_str()).to_owned()),
        _ => {
            let mut found = Vec::new();
            for part in regex.find_iter(text).take(usize::try_from(most).unwrap_or(usize::MAX)) {
                meter.work(part.len() as u64 + 48)?;
                found.push(Value::from(part.as_str().to_owned()));
            }
            made(found)
        }
    })
}
