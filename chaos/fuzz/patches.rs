//! Fuzz targets for patches of every type, as `[object, patch]` in JSON, and for the sets of fields in `managedFields`.

use objects::fields_v1::FieldSet;
use objects::{Kind, canonical, kind, lifecycle, patch};
use serde_json::Value;

pub const JSON: &[&[u8]] = &[
    br#"[{"a":{"b":[1,2]}},[{"op":"test","path":"/a/b/0","value":1},{"op":"add","path":"/a/b/-","value":3},{"op":"copy","from":"/a","path":"/c"},
{"op":"move","from":"/c/b","path":"/d"},{"op":"remove","path":"/a"},{"op":"replace","path":"/d/0","value":null}]]"#,
    br#"[{"a~b":1},[{"op":"add","path":"/a~0b","value":{}},{"op":"add","path":"/a~1c","value":2}]]"#,
];

pub const MERGE: &[&[u8]] = &[br#"[{"a":{"b":1,"c":2},"d":[1]},{"a":{"b":null,"e":{"f":null}},"d":{"g":1}}]"#];

pub const STRATEGIC: &[&[u8]] = &[
    br#"[{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"finalizers":["a","b"]},"spec":{"strategy":{"type":"RollingUpdate","rollingUpdate":{"maxSurge":1}},"template":{"spec":{"containers":[{"name":"a","image":"x","ports":[{"containerPort":1}]},{"name":"b"}]}}}},
{"metadata":{"$deleteFromPrimitiveList/finalizers":["a"]},"spec":{"strategy":{"$retainKeys":["type"],"type":"Recreate"},"template":{"spec":{"$setElementOrder/containers":[{"name":"b"},{"name":"a"}],"containers":[{"name":"a","$patch":"delete"},{"name":"b","image":"y"}]}}}}]"#,
    br#"[{"apiVersion":"v1","kind":"Service","spec":{"ports":[{"port":1}]}},{"spec":{"ports":[{"$patch":"replace"},{"port":2}]}}]"#,
];

pub const APPLY: &[&[u8]] = &[
    br#"[{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a","managedFields":[{"manager":"x","operation":"Apply","apiVersion":"v1","fieldsType":"FieldsV1","fieldsV1":{"f:data":{"f:a":{}}}}]},"data":{"a":"1"}},
{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a"},"data":{"b":"2"}}]"#,
    br#"[{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":"a"},"spec":{"template":{"spec":{"containers":[{"name":"a","ports":[{"containerPort":1,"protocol":"TCP"}]}]}}}},
{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":"a"},"spec":{"replicas":2,"template":{"spec":{"containers":[{"name":"a","ports":[{"containerPort":1,"protocol":"UDP"}]},{"name":"b"}]}}}}]"#,
];

pub const FIELD_SET: &[&[u8]] =
    &[br#"{"f:metadata":{"f:labels":{".":{},"f:a":{}}},"f:spec":{"f:ports":{"k:{\"port\":80,\"protocol\":\"TCP\"}":{"f:port":{}},"v:\"x\"":{},"i:3":{}}}}"#];

fn pair(data: &[u8]) -> Option<(Value, Value)> {
    match serde_json::from_slice(data).ok()? {
        Value::Array(mut parts) if parts.len() == 2 => {
            let patch = parts.pop()?;
            Some((parts.pop()?, patch))
        }
        _ => None,
    }
}

fn kind_of(object: &Value) -> Option<&'static Kind> {
    kind::by_kind(object["apiVersion"].as_str()?, object["kind"].as_str()?).map(|kind| &**kind)
}

/// RFC 6902.
pub fn json(data: &[u8]) {
    let Some((object, patch)) = pair(data) else { return };
    if let Ok(changed) = patch::json(&object, patch.to_string().as_bytes()) {
        assert!(changed.to_string().len() <= object.to_string().len() + patch::JSON_COPIED_BYTES_MAX + 2 * data.len());
    }
}

/// RFC 7396: what is merged twice is merged once.
pub fn merge(data: &[u8]) {
    let Some((object, patch)) = pair(data) else { return };
    let Ok(once) = patch::merge(&object, &patch) else { return };
    assert_eq!(patch::merge(&once, &patch).expect("as it went before"), once);
}

/// Upstream's own way of merging.
pub fn strategic(data: &[u8]) {
    let Some((object, patch)) = pair(data) else { return };
    if let Some(kind) = kind_of(&object) {
        let _ = patch::strategic(kind, &object, &patch);
    }
}

/// Server-side apply: applying the same configuration again changes nothing.
pub fn apply(data: &[u8]) {
    let Some((mut live, configuration)) = pair(data) else { return };
    let Some(kind) = kind_of(&live) else { return };
    if canonical::check_message(&kind.message, &live).is_err() || canonical::canonicalize(kind, &mut live).is_err() {
        return;
    }
    let apply = |live: &Value| patch::apply(kind, Some(live), &configuration, "m", true, "2026-01-01T00:00:00Z", None);
    let again = |live: &Value| apply(live).expect("what was applied can be applied again");
    let Ok(mut once) = apply(&live) else { return };
    if once["metadata"]["managedFields"].is_null() {
        // The last owner gave up what was left to own. As upstream, the next apply writes down that it was there before.
        once = again(&once);
    }
    let twice = again(&once);
    assert!(!lifecycle::differs(&once, &twice), "{once} became {twice}");
}

/// `fieldsV1`: what was read is written so that it reads the same.
pub fn field_set(data: &[u8]) {
    let Ok(value) = serde_json::from_slice(data) else { return };
    let Ok(set) = FieldSet::decode(&value) else { return };
    assert_eq!(FieldSet::decode(&set.clone().into_value()).expect("its own form"), set);
}
