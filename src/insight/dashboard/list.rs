//! Sorting and filtering of lists. Both are part of the route, so they cover all rows, and survive refreshes and reloads.

use maud::{Html, html};
use objects::CompactSort;
use objects::quantity::Quantity;
use state::Stored;

use crate::route::Route;

/// The columns in which people look for the largest value.
const LARGEST_FIRST: [&str; 5] = ["CPU", "Memory", "Pods", "Restarts", "Count"];

/// Whether each word of the filter is in one of the texts.
pub(crate) fn has_words(filter: &str, texts: &[&str]) -> bool {
    let text = texts.join(" ").to_lowercase();
    filter.split_whitespace().all(|word| text.contains(word))
}

/// Whether each word of the filter is in the object's name, namespace or other columns, or is a label as `key=value`.
pub(crate) fn matches(route: &Route, stored: &Stored, columns: impl FnOnce() -> String) -> bool {
    let columns = std::cell::LazyCell::new(|| columns().to_lowercase());
    let has_label = |(key, value): (&str, &str)| {
        stored.meta().labels.iter().any(|own| own.0.eq_ignore_ascii_case(key) && own.1.eq_ignore_ascii_case(value))
    };
    route.search.split_whitespace().all(|word| {
        has_words(word, &[&stored.key.name, &stored.key.namespace])
            || word.split_once('=').is_some_and(has_label)
            || columns.contains(word)
    })
}

/// Sorts in the route's direction. Equal rows keep their order, and those without a key come last.
pub(crate) fn sort<T: Copy, K: Ord>(route: &Route, rows: &mut [T], mut key: impl FnMut(T) -> Option<K>) {
    let mut keyed: Vec<(Option<K>, T)> = rows.iter().map(|row| (key(*row), *row)).collect();
    keyed.compact_sort_by(|(left, _), (right, _)| {
        left.is_none()
            .cmp(&right.is_none())
            .then_with(|| if route.descending { right.cmp(left) } else { left.cmp(right) })
    });
    for (row, (_, sorted)) in rows.iter_mut().zip(keyed) {
        *row = sorted;
    }
}

/// Sorts by a column of texts, as durations, quantities or fractions if all of them are such. One cell cannot decide
/// that: `5m` is five minutes beside `2h`, and five thousandths beside `2`.
pub(crate) fn sort_by_text<T: Copy>(route: &Route, rows: &mut [T], text: impl Fn(T) -> String) {
    let is_present = |text: &String| !(text.is_empty() || text.starts_with('<') && text.ends_with('>'));
    let texts: Vec<Option<String>> = rows.iter().map(|row| Some(text(*row)).filter(is_present)).collect();
    let parsers: [fn(&str) -> Option<Quantity>; 3] = [duration, quantity, fraction];
    let parser = parsers.into_iter().find(|parse| texts.iter().flatten().all(|text| parse(text).is_some()));
    let mut texts = texts.into_iter();
    sort(route, rows, |_| texts.next()?.map(|text| (parser.and_then(|parse| parse(&text)), natural(&text))));
}

/// Sorts by the route's column if it is one that all objects have, and returns whether it is.
pub(crate) fn sort_by_metadata(route: &Route, rows: &mut [&Stored]) -> bool {
    match route.sort.as_str() {
        "Name" => sort(route, rows, |one| Some(natural(&one.key.name))),
        "Namespace" => sort(route, rows, |one| Some(natural(&one.key.namespace))),
        "Age" => sort(route, rows, |one| Some(std::cmp::Reverse(one.created))),
        _ => return false,
    }
    true
}

/// The seconds of `3m20s`.
fn duration(text: &str) -> Option<Quantity> {
    const UNITS: [(char, i64); 5] = [('s', 1), ('m', 60), ('h', 3600), ('d', 86_400), ('y', 365 * 86_400)];
    let add = |sum: i64, part: &str| {
        let (number, seconds) = UNITS.iter().find_map(|(unit, seconds)| Some((part.strip_suffix(*unit)?, *seconds)))?;
        sum.checked_add(number.parse::<i64>().ok()?.checked_mul(seconds)?)
    };
    text.split_inclusive(char::is_alphabetic).try_fold(0, add).map(Quantity::from_units)
}

fn quantity(text: &str) -> Option<Quantity> {
    text.parse().ok()
}

/// The ratio of `2/3`. Nothing is missing from `0/0`.
fn fraction(text: &str) -> Option<Quantity> {
    let (part, whole) = text.split_once('/')?;
    let (part, whole) = (i64::from(part.parse::<u32>().ok()?), i64::from(whole.parse::<u32>().ok()?));
    Some(Quantity::from_milli((part * 1000).checked_div(whole).unwrap_or(1000)))
}

/// A key that ignores case and puts `node-2` before `node-10`: each number is preceded by its length.
fn natural(text: &str) -> Vec<u8> {
    let mut key = Vec::with_capacity(text.len() * 2);
    for run in text.as_bytes().chunk_by(|left, right| left.is_ascii_digit() == right.is_ascii_digit()) {
        if run[0].is_ascii_digit() {
            key.extend([b'0', u8::try_from(run.len()).unwrap_or(u8::MAX)]);
        }
        key.extend(run.iter().map(u8::to_ascii_lowercase));
    }
    key
}

fn direction(route: &Route, title: &str) -> Option<&'static str> {
    (route.sort == title).then_some(if route.descending { "descending" } else { "ascending" })
}

/// A column's title, as a link that sorts by it or reverses the order.
pub(crate) fn sort_link(route: &Route, title: &str) -> Html {
    let descending = if route.sort == title { !route.descending } else { LARGEST_FIRST.contains(&title) };
    let sorted = Route { sort: title.to_owned(), descending, from: 0, ..route.clone() };
    html! {
        @if route.has_current_client() { a.sort href=(sorted.href()) data-order=[direction(route, title)] { (title) } }
        @else { (title) }
    }
}

/// The head of a table that sorts.
pub(crate) fn head(route: &Route, titles: &[&str]) -> Html {
    html! { thead.sorts { tr { @for title in titles { th aria-sort=[direction(route, title)] { (sort_link(route, title)) } } } } }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_sort_by_value_with_missing_cells_last() {
        for [low, middle, high] in [
            ["119s", "5m", "2d4h"],
            ["5m", "1500m", "2"],
            ["900Mi", "2Gi", "10Gi"],
            ["0/1", "9/10", "1/1"],
            ["0", "9 (2h ago)", "10 (5s ago)"],
            ["node-2", "Node-10", "node-a"],
            ["10.0.0.9", "10.0.0.10", "None"],
            ["1y", "9223372036854775807y", "ü"],
        ] {
            let mut rows = [middle, "<none>", high, "", low];
            sort_by_text(&Route::default(), &mut rows, str::to_owned);
            assert_eq!(rows, [low, middle, high, "<none>", ""]);
            sort_by_text(&Route { descending: true, ..Route::default() }, &mut rows, str::to_owned);
            assert_eq!(rows, [high, middle, low, "<none>", ""]);
        }
    }
}
