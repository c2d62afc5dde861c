//! URLs and their parts.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::answer::{Answer, made};
use crate::url::{self, Url, unquote};
use crate::value::{Key, Map, Value};

pub(super) fn call<'a>(function: &str, args: &[Value<'a>]) -> Answer<'a> {
    Some(Ok(match (function, args) {
        ("url", [Value::String(text)]) => match url::parse(text) {
            Some(url) => Value::Url(Arc::new(url)),
            None => return Some(Err(format!("URL parse error during conversion from string: {text}").into())),
        },
        ("isURL", [Value::String(text)]) => Value::Bool(url::parse(text).is_some()),
        ("getScheme", [Value::Url(url)]) => Value::from(url.scheme.clone()),
        ("getHost", [Value::Url(url)]) => Value::from(url.host.clone()),
        ("getHostname", [Value::Url(url)]) => {
            let name = url.host_and_port().0;
            Value::from(name.trim_start_matches('[').trim_end_matches(']').to_owned())
        }
        ("getPort", [Value::Url(url)]) => Value::from(url.host_and_port().1.to_owned()),
        ("getEscapedPath", [Value::Url(url)]) => Value::from(url.path.clone()),
        ("getQuery", [Value::Url(url)]) => query_map(url),
        _ => return None,
    }))
}

/// The parameters of a query, each with all its values.
fn query_map<'a>(url: &Url) -> Value<'a> {
    let mut values: BTreeMap<Key<'a>, Vec<Value<'a>>> = BTreeMap::new();
    for part in url.query.iter().flat_map(|query| query.split('&')) {
        if part.is_empty() || part.contains(';') {
            continue;
        }
        let (name, value) = part.split_once('=').unwrap_or((part, ""));
        // What is not encoded well is left out, as upstream does.
        if let (Some(name), Some(value)) = (unquote(name), unquote(value)) {
            values.entry(Key::String(name.into())).or_default().push(Value::from(value));
        }
    }
    let values = values.into_iter().map(|(name, values)| (name, made(values))).collect();
    Value::Map(Map::Made(Arc::new(values)))
}
