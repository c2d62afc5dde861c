//! Patches, selectors and quantities with random input, compared with simple models.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value, json};

use crate::patch;
use crate::quantity::Quantity;
use crate::selector::Labels;

const KEYS: [&str; 3] = ["a", "b", "c"];

/// One of them.
pub fn pick<T: Copy>(random: &mut StdRng, from: &[T]) -> T {
    *from.choose(random).expect("something to choose from")
}

fn some_object(random: &mut StdRng, depth: u32) -> Value {
    let mut object = Map::new();
    for key in KEYS {
        if random.random() {
            let value = match random.random_range(0..if depth == 0 { 4 } else { 8 }) {
                0 => Value::Null,
                1 => json!(random.random_range(0..3)),
                2 => json!([1, {"a": null}]),
                3 => json!({}),
                _ => some_object(random, depth - 1),
            };
            object.insert(key.into(), value);
        }
    }
    Value::Object(object)
}

/// An object as what stands at the end of each path; an object without fields is such an end, too.
type Leaves = BTreeMap<Vec<String>, Value>;

fn leaves(value: &Value, path: &[String], into: &mut Leaves) {
    match value.as_object() {
        Some(fields) if !fields.is_empty() => {
            for (key, value) in fields {
                leaves(value, &[path, std::slice::from_ref(key)].concat(), into);
            }
        }
        _ if path.is_empty() => {}
        _ => drop(into.insert(path.to_vec(), value.clone())),
    }
}

/// One leaf of a merge patch, written into an object's leaves.
fn write_leaf(object: &mut Leaves, path: &[String], value: &Value) {
    // Whatever stood on the way is an object now.
    for end in 1..path.len() {
        object.remove(&path[..end]);
    }
    let has_fields = object.keys().any(|other| other.len() > path.len() && other.starts_with(path));
    if has_fields && *value == json!({}) {
        return;
    }
    object.retain(|other, _| !other.starts_with(path));
    if !value.is_null() {
        object.insert(path.to_vec(), value.clone());
        return;
    }
    let around = &path[..path.len() - 1];
    if !around.is_empty() && !object.keys().any(|other| other.starts_with(around)) {
        object.insert(around.to_vec(), json!({}));
    }
}

#[test]
fn random_merge_patches_match_a_leaf_by_leaf_reference_model() {
    for seed in 0..3000 {
        let mut random = StdRng::seed_from_u64(seed);
        let (object, change) = (some_object(&mut random, 3), some_object(&mut random, 3));
        let (mut expected, mut written, mut result) = (Leaves::new(), Leaves::new(), Leaves::new());
        leaves(&object, &[], &mut expected);
        leaves(&change, &[], &mut written);
        for (path, value) in &written {
            // The only list loses its null field.
            let value = if value.is_array() { &json!([1, {}]) } else { value };
            write_leaf(&mut expected, path, value);
        }
        leaves(&patch::merge(&object, &change).expect("merges"), &[], &mut result);
        assert_eq!(result, expected, "seed {seed}: {object} + {change}");
    }
}

/// What a JSON patch changes here: a list and a map of numbers.
#[derive(Debug, Clone, PartialEq, serde::Serialize)]
struct Document {
    list: Vec<u32>,
    map: BTreeMap<&'static str, u32>,
}

#[derive(Debug, Clone, Copy)]
enum Place {
    At(usize),
    End,
    Key(&'static str),
}

impl Place {
    fn some(random: &mut StdRng) -> Self {
        match random.random_range(0..8) {
            0 => Self::End,
            1..4 => Self::At(random.random_range(0..5)),
            _ => Self::Key(pick(random, &KEYS)),
        }
    }

    fn path(self) -> String {
        match self {
            Self::At(index) => format!("/list/{index}"),
            Self::End => "/list/-".into(),
            Self::Key(key) => format!("/map/{key}"),
        }
    }
}

impl Document {
    fn get(&self, place: Place) -> Option<u32> {
        match place {
            Place::At(index) => self.list.get(index).copied(),
            Place::End => None,
            Place::Key(key) => self.map.get(key).copied(),
        }
    }

    fn add(&mut self, place: Place, number: u32) -> Option<()> {
        match place {
            Place::At(index) if index > self.list.len() => return None,
            Place::At(index) => self.list.insert(index, number),
            Place::End => self.list.push(number),
            Place::Key(key) => drop(self.map.insert(key, number)),
        }
        Some(())
    }

    fn remove(&mut self, place: Place) -> Option<u32> {
        let number = self.get(place)?;
        match place {
            Place::At(index) => drop(self.list.remove(index)),
            Place::Key(key) => drop(self.map.remove(key)),
            Place::End => return None,
        }
        Some(number)
    }

    /// Carries out a random operation; its JSON, and whether it fits.
    fn step(&mut self, random: &mut StdRng) -> (Value, Option<()>) {
        let (path, from, value) = (Place::some(random), Place::some(random), random.random_range(0..3));
        let name = pick(random, &["add", "remove", "replace", "move", "copy", "test"]);
        let fits = match name {
            "add" => self.add(path, value),
            "remove" => self.remove(path).map(drop),
            "move" => self.remove(from).and_then(|number| self.add(path, number)),
            "copy" => self.get(from).and_then(|number| self.add(path, number)),
            "test" => (self.get(path) == Some(value)).then_some(()),
            // A key that is not there is set, as upstream does.
            _ if matches!(path, Place::Key(_)) => self.add(path, value),
            _ => self.remove(path).and_then(|_| self.add(path, value)),
        };
        (json!({"op": name, "path": path.path(), "from": from.path(), "value": value}), fits)
    }
}

#[test]
fn json_patch_matches_the_reference_model_or_changes_nothing() {
    let (mut fitting, mut refused) = (0, 0);
    for seed in 0..3000 {
        let mut random = StdRng::seed_from_u64(seed);
        let before = Document { list: vec![0, 1, 2], map: BTreeMap::from([("a", 1), ("b", 2)]) };
        let object = json!(before);
        let mut after = before;
        let steps: Vec<_> = (0..random.random_range(1..5)).map(|_| after.step(&mut random)).collect();
        let fits = steps.iter().all(|(_, fits)| fits.is_some());
        let operations: Value = steps.into_iter().map(|(operation, _)| operation).collect();
        match patch::json(&object, operations.to_string().as_bytes()) {
            Ok(result) => {
                assert!(fits, "seed {seed}: {operations} does not fit");
                assert_eq!(result, json!(after), "seed {seed}: {operations}");
                fitting += 1;
            }
            Err(status) => {
                assert!(!fits && status.code == 422, "seed {seed}: {operations}: {status}");
                refused += 1;
            }
        }
    }
    assert!(fitting > 500 && refused > 500, "{fitting} fit, {refused} do not");
}

#[test]
fn a_selector_selects_what_each_of_its_requirements_allows() {
    const VALUES: [&str; 3] = ["", "x", "y"];
    let mut selected = 0;
    for seed in 0..3000 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut labels = Map::new();
        for key in KEYS {
            if random.random() {
                labels.insert(key.to_owned(), json!(pick(&mut random, &VALUES)));
            }
        }
        let (mut texts, mut expressions, mut expected) = (Vec::new(), Vec::new(), true);
        for _ in 0..random.random_range(0..4) {
            let (key, value, other) =
                (pick(&mut random, &KEYS), pick(&mut random, &VALUES), pick(&mut random, &VALUES));
            let label = labels.get(key).and_then(Value::as_str);
            let either = json!([value, other]);
            let (text, operator, values, holds) = match random.random_range(0..6) {
                0 => (format!("{key}={value}"), "In", json!([value]), label == Some(value)),
                1 => (format!("{key} != {value}"), "NotIn", json!([value]), label != Some(value)),
                2 => {
                    (format!("{key} in ({value}, {other})"), "In", either, label == Some(value) || label == Some(other))
                }
                3 => (
                    format!("{key} notin ({value},{other})"),
                    "NotIn",
                    either,
                    label != Some(value) && label != Some(other),
                ),
                4 => (key.to_owned(), "Exists", json!([]), label.is_some()),
                _ => (format!("!{key}"), "DoesNotExist", json!([]), label.is_none()),
            };
            texts.push(text);
            expressions.push(json!({"key": key, "operator": operator, "values": values}));
            expected &= holds;
        }
        let text = texts.join(",");
        let parsed = Labels::parse(&text).unwrap_or_else(|status| panic!("{text}: {status}"));
        let read = Labels::from_value(&json!({ "matchExpressions": expressions })).expect("a selector");
        let again = Labels::parse(&parsed.to_text()).expect("its own text");
        for selector in [parsed, read, again] {
            assert_eq!(selector.matches_value(&Value::Object(labels.clone())), expected, "{text} of {labels:?}");
        }
        selected += usize::from(expected);
    }
    assert!((500..2500).contains(&selected), "{selected} of 3000 are selected");
}

#[test]
fn quantities_behave_as_integer_nano_units() {
    const SUFFIXES: [(&str, i128); 13] = [
        ("n", 1),
        ("u", 1000),
        ("m", 1_000_000),
        ("", 1_000_000_000),
        ("k", 1_000_000_000_000),
        ("G", 1_000_000_000_000_000_000),
        ("E", 1_000_000_000_000_000_000_000_000_000),
        ("e3", 1_000_000_000_000),
        ("e-3", 1_000_000),
        ("Ki", 1_000_000_000 << 10),
        ("Mi", 1_000_000_000 << 20),
        ("Gi", 1_000_000_000 << 30),
        ("Ei", 1_000_000_000 << 60),
    ];
    let most = i128::from(i64::MAX) * 1_000_000_000;
    let mut random = StdRng::seed_from_u64(1);
    let mut some = || -> (String, Quantity, i128) {
        let (whole, digits) = (random.random_range(0..5000_i128), random.random_range(0..4_u32));
        let fraction = random.random_range(0..10_i128.pow(digits));
        let (suffix, unit) = pick(&mut random, &SUFFIXES);
        let text = match digits {
            0 => format!("{whole}{suffix}"),
            _ => format!("{whole}.{fraction:0width$}{suffix}", width = digits as usize),
        };
        let scale = 10_i128.pow(digits);
        // What is finer than a billionth is rounded up.
        let billionths = ((whole * scale + fraction) * unit + scale - 1) / scale;
        let quantity = text.parse().unwrap_or_else(|error| panic!("{text}: {error}"));
        (text, quantity, billionths.min(most))
    };
    for _ in 0..5000 {
        let ((text, one, billionths), (other_text, other, other_billionths)) = (some(), some());
        assert_eq!(one.cmp(&other), billionths.cmp(&other_billionths), "{text} and {other_text}");
        assert_eq!(i128::from(one.to_bytes()), (billionths + 999_999_999) / 1_000_000_000, "{text}");
        assert_eq!(
            one.plus(other).cmp(&one),
            (billionths + other_billionths).min(most).cmp(&billionths),
            "{text} + {other_text}"
        );
        let written = one.to_string();
        assert_eq!(written.parse::<Quantity>().expect("its own text"), one, "{text} is written {written}");
    }
}
