//! Upstream's formats of the annotations in which an autoscaler of version 1 has its metrics and behavior.
//!
//! Barque writes these annotations in the format of version 2, which passes through unchanged.

use serde_json::{Map, Value, json};

use crate::values::{ensure_struct, objects};

/// The fields of a target in version 1, each with its name and its type of target in version 2. The last one that is
/// set decides the type.
const TARGETS: [(&str, &str, &str); 4] = [
    ("targetAverageValue", "averageValue", "AverageValue"),
    ("targetAverageUtilization", "averageUtilization", "Utilization"),
    ("targetValue", "value", "Value"),
    ("averageValue", "averageValue", "AverageValue"),
];

pub(super) fn metrics_to_v2(mut metrics: Value) -> Value {
    for metric in objects(Some(&mut metrics)) {
        metric.values_mut().filter_map(Value::as_object_mut).for_each(source_to_v2);
    }
    metrics
}

fn source_to_v2(source: &mut Map<String, Value>) {
    // In version 1, the `target` of an Object metric is the object.
    if source.get("target").is_some_and(|target| target["kind"].is_string())
        && let Some(object) = source.remove("target")
    {
        source.insert("describedObject".into(), object);
    }
    for (old_key, key) in [("metricName", "name"), ("selector", "selector"), ("metricSelector", "selector")] {
        if let Some(value) = source.remove(old_key)
            && let Some(metric) = ensure_struct(source, "metric")
        {
            metric.insert(key.into(), value);
        }
    }
    for (old_key, key, target_type) in TARGETS {
        if let Some(value) = source.remove(old_key).filter(|value| !value.is_null())
            && let Some(target) = ensure_struct(source, "target")
        {
            target.insert(key.into(), value);
            target.insert("type".into(), json!(target_type));
        }
    }
}

/// Upstream writes the keys of the behavior with a capital first letter.
pub(super) fn behavior_to_v2(behavior: Value) -> Value {
    match behavior {
        Value::Array(items) => items.into_iter().map(behavior_to_v2).collect(),
        Value::Object(map) => map.into_iter().map(|(key, value)| (uncapitalized(key), behavior_to_v2(value))).collect(),
        scalar => scalar,
    }
}

fn uncapitalized(mut key: String) -> String {
    if let Some(first) = key.get_mut(..1) {
        first.make_ascii_lowercase();
    }
    key
}
