//! Results of the libraries' functions.

use std::sync::Arc;

use crate::cost::Meter;
use crate::error::Error;
use crate::value::{List, Value};

/// The result of a call; `None` when the library has no such function for such arguments.
pub(crate) type Answer<'a> = Option<Result<Value<'a>, Error>>;

/// A list of texts; counts its work.
pub(super) fn texts<'a>(texts: Vec<String>, meter: &mut Meter) -> Result<Value<'a>, Error> {
    let bytes: usize = texts.iter().map(|text| text.len() + 48).sum();
    meter.work(bytes as u64)?;
    Ok(made(texts.into_iter().map(Value::from).collect()))
}

/// A list of values.
pub(super) fn made(items: Vec<Value<'_>>) -> Value<'_> {
    Value::List(List::Made(Arc::new(items), None))
}
