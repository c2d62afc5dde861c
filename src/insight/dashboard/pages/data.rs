//! The data of a ConfigMap, and the keys of a Secret.
//!
//! A Secret's values are not in the page. Its buttons make the script request one value, which is a `get` of the Secret
//! with the user's credential.

use std::collections::BTreeMap;

use explain::Inspector;
use explain::text::{counted, printable, shortened};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use maud::{Html, html};
use objects::Status;
use serde::{Deserialize, Serialize};
use state::Stored;

use crate::list;
use crate::route::{Route, Tab};
use crate::widgets::{paged, search_field};

/// Longer values of a ConfigMap are cut.
const VALUE_CHARS_MAX: usize = 16_000;
/// A card with more keys has a filter, and folds its values.
const UNFOLDED_MAX: usize = 10;

/// The request for one value of a Secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reveal {
    /// The Secret's namespace.
    pub namespace: String,
    /// The Secret's name.
    pub name: String,
    /// The key of the value.
    pub key: String,
}

/// The text with its lines and tabs, and with other control characters escaped.
pub(super) fn readable(text: &str) -> String {
    let line = |line: &str| line.split('\t').map(printable).collect::<Vec<_>>().join("\t");
    text.lines().map(line).collect::<Vec<_>>().join("\n")
}

enum Entry<'a> {
    Text(&'a str),
    /// Binary data of this length.
    Binary(usize),
}

pub(super) fn of_config_map(route: &Route, stored: &Stored) -> Result<Html, Status> {
    let map = stored.typed::<ConfigMap>().map_err(Status::internal)?;
    let mut entries = BTreeMap::new();
    entries.extend(map.data.iter().flatten().map(|(key, text)| (key.as_str(), Entry::Text(text))));
    entries.extend(map.binary_data.iter().flatten().map(|(key, bytes)| (key.as_str(), Entry::Binary(bytes.0.len()))));
    let keys: Vec<&str> = entries.keys().copied().collect();
    let is_open = entries.len() <= UNFOLDED_MAX;
    let row = |key: &str| match entries[key] {
        Entry::Binary(length) => html! {
            .entry data-key=(key) { code { (key) } span.muted { "binary, " (counted(length, "byte")) } }
        },
        Entry::Text(text) => html! {
            details.value open[is_open] data-key=(key) {
                summary { code.headline { (key) } span.muted { (counted(text.len(), "byte")) } }
                // HTML drops the first line break of a `pre`.
                @if !text.is_empty() { pre tabindex="0" { "\n" (readable(&shortened(text, VALUE_CHARS_MAX))) } }
                @if text.chars().nth(VALUE_CHARS_MAX).is_some() {
                    p.note {
                        "This value is cut after " (VALUE_CHARS_MAX) " characters. "
                        a href=(Route::object(&stored.key, Tab::Yaml).href()) { "The YAML" } " has all of it."
                    }
                }
            }
        },
    };
    Ok(card(route, keys, &row, None))
}

pub(super) fn of_secret(view: &Inspector<'_>, route: &Route, stored: &Stored) -> Result<Html, Status> {
    // Not `typed`, which would keep the decrypted Secret in memory. The error of a decoder could quote a value.
    let secret = stored.decode::<Secret>().map_err(|_| Status::internal("failed to decode the Secret"))?;
    let keys: Vec<&str> = secret.data.iter().flatten().map(|(key, _)| key.as_str()).collect();
    let obstacle = if !view.allows("get", &stored.key, "") {
        Some("Your roles do not allow getting this Secret.")
    } else if !route.can_reveal_secrets() {
        Some("Upgrade barque on this computer to reveal values.")
    } else {
        None
    };
    let row = |key: &str| {
        let reveal = Reveal {
            namespace: stored.key.namespace.to_string(),
            name: stored.key.name.to_string(),
            key: key.to_owned(),
        };
        html! {
            .entry data-key=(key) {
                code { (key) }
                @if obstacle.is_none() {
                    button.small type="button" data-reveal=(serde_json::json!(reveal).to_string()) { "Reveal" }
                }
            }
        }
    };
    let note = obstacle.unwrap_or("Revealing a value gets the Secret in your name, as kubectl would.");
    Ok(card(route, keys, &row, Some(note)))
}

fn card(route: &Route, mut keys: Vec<&str>, row: &dyn Fn(&str) -> Html, note: Option<&str>) -> Html {
    let count = keys.len();
    keys.retain(|key| list::has_words(&route.search, &[*key]));
    let (shown, pager) = paged(route, &keys);
    html! {
        section.card.data data-key="data" {
            header {
                h2 { "Data " span.count { (counted(count, "key")) } }
                @if count > UNFOLDED_MAX || !route.search.is_empty() { (search_field(route)) }
            }
            @if count == 0 { p.fields.muted { "It has no data." } }
            @else if shown.is_empty() { p.fields.muted { "No key matches the filter." } }
            @for key in shown { (row(key)) }
            (pager)
            @if let Some(note) = note { p.note { (note) } }
        }
    }
}
