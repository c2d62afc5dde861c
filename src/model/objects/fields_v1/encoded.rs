//! Set operations on a FieldsV1 object itself, which visit only the paths that change.
//!
//! The object must be [normalized](is_normalized), and stays so. An empty object under a step is a member without
//! paths below it; a member with paths below it has the key `.`.

use serde_json::{Map, Value};

use super::{DEPTH_MAX, FieldSet, is_plain_key, step};

type Object = Map<String, Value>;

const MEMBER: &str = ".";

/// Whether decoding and encoding would yield the same object.
pub(crate) fn is_normalized(map: &Object) -> bool {
    is_normalized_at(map, 0)
}

fn is_normalized_at(map: &Object, depth: usize) -> bool {
    depth <= DEPTH_MAX
        && map.iter().all(|(text, below)| match below {
            Value::Object(below) if text == MEMBER => depth > 0 && map.len() > 1 && below.is_empty(),
            Value::Object(below) => is_normalized_step(text) && is_normalized_at(below, depth + 1),
            _ => false,
        })
}

fn is_normalized_step(text: &str) -> bool {
    text.starts_with("f:")
        || text.strip_prefix("k:").is_some_and(is_plain_key)
        || step(text).is_ok_and(|normalized| normalized.as_deref() == Some(text))
}

/// Removes the paths of a set, as [`FieldSet::difference`] does.
pub(crate) fn subtract(map: &mut Object, set: &FieldSet) {
    for step in &set.members {
        let Some(Value::Object(below)) = map.get_mut(step) else { continue };
        below.remove(MEMBER);
        if below.is_empty() {
            map.remove(step);
        }
    }
    for (step, child) in &set.children {
        let Some(below) = map.get_mut(step).and_then(Value::as_object_mut).filter(|below| !below.is_empty()) else {
            continue;
        };
        subtract(below, child);
        if below.is_empty() {
            map.remove(step);
        } else if below.len() == 1 {
            below.remove(MEMBER);
        }
    }
}

/// Adds the paths of a set, as [`FieldSet::union`] does.
pub(crate) fn extend(map: &mut Object, set: FieldSet) {
    let empty = || Value::Object(Map::new());
    for step in set.members {
        if let Value::Object(below) = map.entry(step).or_insert_with(empty)
            && !below.is_empty()
        {
            below.insert(MEMBER.into(), empty());
        }
    }
    for (step, child) in set.children.into_iter().filter(|(_, child)| !child.is_empty()) {
        let is_present = map.contains_key(&step);
        if let Value::Object(below) = map.entry(step).or_insert_with(empty) {
            if is_present && below.is_empty() {
                below.insert(MEMBER.into(), empty());
            }
            extend(below, child);
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};
    use serde_json::json;

    use super::*;
    use crate::fields_v1::field_step;
    use crate::property_tests::pick;

    #[test]
    fn union_and_difference_on_encoded_sets_equal_those_on_decoded_sets() {
        let mut random = StdRng::seed_from_u64(3);
        let mut some = || {
            let mut set = FieldSet::default();
            for _ in 0..random.random_range(0..10) {
                let length = random.random_range(1..4);
                set.insert(&(0..length).map(|_| field_step(pick(&mut random, &["a", "b"]))).collect::<Vec<_>>());
            }
            set
        };
        for _ in 0..2_000 {
            let (set, other) = (some(), some());
            let encoded = set.encode().as_object().cloned().unwrap();
            assert!(is_normalized(&encoded));
            let (mut less, mut more) = (encoded.clone(), encoded);
            subtract(&mut less, &other);
            assert_eq!(Value::Object(less), set.difference(&other).encode());
            extend(&mut more, other.clone());
            assert_eq!(Value::Object(more), set.union(&other).encode());
        }
    }

    #[test]
    fn non_canonical_encodings_are_detected_as_not_normalized() {
        for value in [
            json!({".": {}, "f:a": {}}),
            json!({"f:a": {".": {}}}),
            json!({"f:a": {".": {"f:b": {}}, "f:c": {}}}),
            json!({"f:a": 1}),
            json!({"z:new": {}}),
            json!({"k:{\"b\":1,\"a\":2}": {}}),
            json!({"spec": {}}),
        ] {
            assert!(!is_normalized(value.as_object().unwrap()), "{value}");
        }
    }
}
