//! Apply configurations of mutating admission policies: merged as in server-side apply, but without field ownership.
//!
//! Follows upstream's `apiserver/pkg/admission/plugin/policy/mutating/patch/smd.go`.

use serde_json::Value;

use super::schema::Schema;
use super::structured_merge::{check, listed, merge};
use crate::{Kind, fields};

/// The object with the configuration merged into it; not yet defaulted, nor in canonical form.
///
/// # Errors
/// Upstream's message for a configuration that does not fit the kind, or sets an atomic list, map or struct: fields
/// that the configuration leaves out of it would be lost.
pub fn apply_configuration(kind: &Kind, live: &Value, configuration: &Value) -> Result<Value, String> {
    let schema = Schema::of_kind(kind).ok_or_else(|| unknown(&kind.message))?;
    let mut merged = lay(schema, live, configuration)?;
    // A schema may allow nulls.
    if kind.custom.is_none() {
        drop_nulls(&mut merged);
    }
    Ok(merged)
}

/// As [`apply_configuration`], for a value of any message of the field table, as subresources have them.
///
/// # Errors
/// As [`apply_configuration`].
pub fn apply_configuration_to_message(message: &str, live: &Value, configuration: &Value) -> Result<Value, String> {
    let schema = fields::message(message).map(Schema::Struct).ok_or_else(|| unknown(message))?;
    let mut merged = lay(schema, live, configuration)?;
    drop_nulls(&mut merged);
    Ok(merged)
}

/// Takes out every null.
fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, below| !below.is_null());
            map.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

fn unknown(message: &str) -> String {
    format!("{message} is not in the field table")
}

fn lay(schema: Schema<'_>, live: &Value, configuration: &Value) -> Result<Value, String> {
    let faults = check(schema, configuration);
    if !faults.is_empty() {
        return Err(format!("failed to convert patch object to typed object: {}", listed(&faults)));
    }
    let mut found = Vec::new();
    atomics(schema, configuration, "", &mut found);
    if !found.is_empty() {
        let list = found.join(", ");
        return Err(format!("invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {list}"));
    }
    Ok(merge(schema, live, configuration))
}

/// The paths of atomic lists, maps and structs.
fn atomics(schema: Schema<'_>, value: &Value, path: &str, found: &mut Vec<String>) {
    match value {
        Value::Array(_) | Value::Object(_) if schema.is_leaf(value) => found.push(path.to_owned()),
        Value::Object(map) => {
            for (key, below) in map {
                if let Some((child, _)) = schema.child(key) {
                    atomics(child, below, &format!("{path}.{key}"), found);
                }
            }
        }
        Value::Array(items) => {
            for (at, item) in items.iter().enumerate() {
                atomics(schema.element(), item, &format!("{path}[{at}]"), found);
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kind;

    #[test]
    fn apply_configuration_merges_and_rejects_atomic_fields() {
        let kind = kind::by_kind("v1", "Pod").unwrap();
        let live = json!({"metadata": {"labels": {"a": "1"}}, "spec": {"containers": [{"name": "a", "image": "i"}], "priority": 3}});
        let rows = [
            (json!({}), Ok(live.clone())),
            (
                json!({"metadata": {"labels": {"b": "2"}}, "spec": {"containers": [{"name": "b", "image": "j"}, {"name": "a", "tty": true}]}}),
                Ok(json!({"metadata": {"labels": {"a": "1", "b": "2"}}, "spec": {"priority": 3,
                    "containers": [{"name": "b", "image": "j"}, {"name": "a", "image": "i", "tty": true}]}})),
            ),
            (
                json!({"spec": {"priority": null}}),
                Ok(json!({"metadata": live["metadata"], "spec": {"containers": live["spec"]["containers"]}})),
            ),
            (
                json!({"spec": {"containers": [{"name": "a", "args": ["x"]}], "nodeSelector": {"a": "b"}}}),
                Err(
                    "invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: .spec.containers[0].args, .spec.nodeSelector",
                ),
            ),
            (
                json!({"spec": {"none": 1}}),
                Err("failed to convert patch object to typed object: .spec.none: field not declared in schema"),
            ),
            (
                json!({"spec": {"containers": [{"image": "i"}]}}),
                Err(
                    "failed to convert patch object to typed object: .spec.containers: element 0: associative list with keys",
                ),
            ),
        ];
        for (configuration, wanted) in rows {
            match (apply_configuration(kind, &live, &configuration), wanted) {
                (Ok(found), Ok(wanted)) => assert_eq!(found, wanted, "{configuration}"),
                (Err(found), Err(wanted)) => assert!(found.starts_with(wanted), "{configuration}: {found}"),
                (found, wanted) => panic!("{configuration}: {found:?}, wanted {wanted:?}"),
            }
        }
        let scale = |replicas: i64| json!({"metadata": {"name": "a"}, "spec": {"replicas": replicas}});
        let message = "k8s.io.api.autoscaling.v1.Scale";
        assert_eq!(apply_configuration_to_message(message, &scale(1), &json!({"spec": {"replicas": 2}})), Ok(scale(2)));
        assert!(apply_configuration_to_message("none", &scale(1), &json!({})).is_err());
    }
}
