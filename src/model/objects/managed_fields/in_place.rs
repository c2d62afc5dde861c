//! Updates of stored entries without decoding and encoding them: most writes change few of their fields.

use serde_json::{Map, Value};

use super::{Entry, Identity, MANAGER_BYTES_MAX, UPDATE_ENTRIES_MAX, encode, identity};
use crate::fields_v1::encoded;
use crate::patch::Diff;
use crate::values::{ensure_map, text};

const FIELDS: &str = "fieldsV1";

/// Whether there are entries, decoding and encoding would not change them, and one more would not exceed the limit.
pub(super) fn is_possible(list: &[Value]) -> bool {
    let is_first = |(at, entry): (usize, &Value)| list[..at].iter().all(|it| identity_of(it) != identity_of(entry));
    (1..UPDATE_ENTRIES_MAX).contains(&list.len())
        && list.iter().all(is_normalized)
        && list.iter().enumerate().all(is_first)
}

fn is_normalized(entry: &Value) -> bool {
    let is_kept = |(key, value): (&String, &Value)| match key.as_str() {
        "apiVersion" | "fieldsType" | "manager" | "operation" | "subresource" | "time" => !text(value).is_empty(),
        other => other == FIELDS,
    };
    entry.as_object().is_some_and(|entry| entry.iter().all(is_kept))
        && matches!(text(&entry["operation"]), "Apply" | "Update")
        && entry["fieldsType"] == "FieldsV1"
        && entry["apiVersion"].is_string()
        && text(&entry["manager"]).len() <= MANAGER_BYTES_MAX
        && entry[FIELDS].as_object().is_some_and(|fields| !fields.is_empty() && encoded::is_normalized(fields))
}

fn identity_of(entry: &Value) -> Identity<'_> {
    let applied = entry["operation"] == "Apply";
    identity(text(&entry["manager"]), applied, text(&entry["subresource"]), text(&entry["apiVersion"]))
}

fn fields_of(entry: &mut Value) -> &mut Map<String, Value> {
    ensure_map(entry, FIELDS)
}

/// Removes changed and deleted fields from all entries.
pub(super) fn release(list: &mut Vec<Value>, diff: &Diff) {
    list.retain_mut(|entry| {
        let fields = fields_of(entry);
        for lost in [&diff.added, &diff.modified, &diff.removed] {
            encoded::subtract(fields, lost);
        }
        !fields.is_empty()
    });
}

/// Adds fields to the entry of a manager, or the entry itself.
pub(super) fn take_over(list: &mut Vec<Value>, mine: Entry) {
    let Some(at) = list.iter().position(|entry| identity_of(entry) == mine.identity()) else {
        return list.push(encode(mine));
    };
    encoded::extend(fields_of(&mut list[at]), mine.fields);
    list[at]["time"] = Value::String(mine.time.unwrap_or_default());
}

/// Writes the entries in the order of [`super::put`].
pub(super) fn put(object: &mut Value, mut list: Vec<Value>) {
    fn order(entry: &Value) -> (bool, [&str; 4]) {
        (entry["operation"] != "Apply", ["time", "manager", "apiVersion", "subresource"].map(|key| text(&entry[key])))
    }
    if !list.is_empty() {
        list.sort_by(|a, b| order(a).cmp(&order(b)));
        ensure_map(object, "metadata").insert("managedFields".into(), Value::Array(list));
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};
    use serde_json::json;

    use super::super::{take, update, update_decoded};
    use crate::kind;
    use crate::property_tests::pick;

    #[test]
    fn fast_path_records_the_same_managed_fields_as_the_general_path() {
        let (kind, mut random) = (kind::by_kind("v1", "Pod").unwrap(), StdRng::seed_from_u64(1));
        let mut old = json!({"metadata": {"name": "p"}, "spec": {"containers": [], "nodeName": "n"}, "status": {}});
        update(kind, None, &mut old, "creator", "2026-07-24T08:00:00Z", None).unwrap();
        for round in 0..500 {
            let mut new = old.clone();
            let (key, word) = (pick(&mut random, &["a", "b", "c"]), pick(&mut random, &["x", "y"]));
            match random.random_range(0..4) {
                0 => new["metadata"]["labels"][key] = json!(word),
                1 => new["metadata"]["labels"] = json!({}),
                2 => new["status"]["conditions"] = json!([{"type": key, "status": word}]),
                _ => new["status"]["phase"] = json!(word),
            }
            let (manager, subresource) = (pick(&mut random, &["m", "n"]), (round % 3 > 0).then_some("status"));
            let now = format!("2026-07-24T09:{:02}:00Z", round / 10);
            let mut expected = new.clone();
            let given = take(&mut expected);
            update_decoded(kind, Some(&old), &mut expected, given, manager, &now, subresource).unwrap();
            assert!(super::is_possible(old["metadata"]["managedFields"].as_array().unwrap()));
            update(kind, Some(&old), &mut new, manager, &now, subresource).unwrap();
            assert_eq!(new, expected);
            old = new;
        }
    }
}
