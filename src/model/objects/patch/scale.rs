//! Ownership of the number of replicas, converted between an object and its Scale.
//!
//! A client applies a Scale as an object of its own; its managed fields stand for one field of the scaled object.
//! Follows upstream's `apimachinery/pkg/util/managedfields/scalehandler.go`.

use std::collections::{HashMap, HashSet};

use serde_json::{Value, json};

use crate::fields_v1::{FieldSet, Step, field_step};
use crate::managed_fields::{self, Entry, ManagedFields, Manager};
use crate::{Kind, kind};

/// Path of the replicas in a Scale.
const IN_SCALE: [&str; 2] = ["spec", "replicas"];

/// Sets the managed fields of `scale`: the owners of the field `path` of `object`.
pub fn owners_to_scale(object: &Value, path: &[&str], scale: &mut Value) {
    let (path, shown) = (steps(path), FieldSet::of(&steps(&IN_SCALE)));
    let owners = ManagedFields::of(object).entries.into_iter();
    let owners = owners.filter(|entry| entry.fields.has(&path)).map(|entry| Entry {
        api_version: kind::scale().api_version(),
        fields: shown.clone(),
        ..entry
    });
    ManagedFields { entries: owners.collect() }.put(scale);
}

/// Makes the owners of the replicas in `scale` the only owners of the field `path` of `object`, which is of `kind`.
pub fn owners_from_scale(scale: &Value, kind: &Kind, path: &[&str], object: &mut Value) {
    let (path, shown) = (steps(path), steps(&IN_SCALE));
    let number = FieldSet::of(&path);
    let mut owners = ManagedFields::of(scale).entries;
    owners.retain(|owner| owner.fields.has(&shown));
    let mut entries = ManagedFields::take(object).entries;
    let positions: HashMap<_, usize> =
        owners.iter().enumerate().rev().map(|(at, owner)| (manager_of(owner), at)).collect();
    let mut known = HashSet::new();
    for entry in entries.iter_mut().filter(|entry| entry.fields.has(&path)) {
        match positions.get(&manager_of(entry)) {
            Some(at) => known.extend([*at]),
            None => entry.fields.subtract(&number),
        }
    }
    let new = owners.into_iter().enumerate().filter(|(at, _)| !known.contains(at));
    entries.extend(new.map(|(_, owner)| Entry {
        api_version: kind.api_version(),
        fields: number.clone(),
        time: String::new(),
        ..owner
    }));
    ManagedFields { entries }.put(object);
}

/// Records in `new`, a scaled copy of `old`, an update of its Scale by `manager`. Replicas that had no owner get none, and
/// neither do zero replicas, which a Scale omits.
pub fn track_scale(kind: &Kind, old: &Value, new: &mut Value, manager: &str) {
    let path = replicas_path(kind);
    let [before, mut after] =
        [old, &*new].map(|object| match path.iter().fold(object, |value, name| &value[*name]).as_i64() {
            None | Some(0) => json!({"spec": {}}),
            Some(replicas) => json!({"spec": {"replicas": replicas}}),
        });
    owners_to_scale(old, &path, &mut after);
    managed_fields::track(kind::scale(), Some(&before), &mut after, Manager::updating(manager).through("scale"), "");
    owners_from_scale(&after, kind, &path, new);
}

/// The path of the number of replicas in the objects of a kind.
pub fn replicas_path(kind: &Kind) -> Vec<&str> {
    kind.custom.as_ref().map_or_else(|| IN_SCALE.to_vec(), |custom| custom.replicas_path())
}

/// What identifies the manager of an entry. The API version does not count: a Scale has another than its object.
fn manager_of(entry: &Entry) -> (String, bool, String) {
    (entry.manager.clone(), entry.applied, entry.subresource.clone())
}

fn steps(path: &[&str]) -> Vec<Step> {
    path.iter().map(|name| field_step(name)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::patch::apply;

    const PATH: [&str; 2] = ["spec", "replicas"];
    const NOW: &str = "2026-01-01T00:00:00Z";

    fn entry(manager: &str, operation: &str, subresource: &str, fields: Value) -> Value {
        let mut entry = json!({"manager": manager, "operation": operation, "apiVersion": "apps/v1", "time": NOW,
            "fieldsType": "FieldsV1", "fieldsV1": fields});
        if !subresource.is_empty() {
            entry["subresource"] = json!(subresource);
        }
        entry
    }

    fn replicas() -> Value {
        json!({"f:spec": {"f:replicas": {}}})
    }

    fn deployment(entries: Value) -> Value {
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web", "managedFields": entries},
            "spec": {"replicas": 2}})
    }

    /// The owners of a deployment after an apply to its Scale, or the error.
    fn applied(object: &Value, manager: &str, wanted: i64, force: bool) -> Result<Vec<String>, String> {
        let mut live = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "web"},
            "spec": {"replicas": object["spec"]["replicas"]}});
        owners_to_scale(object, &PATH, &mut live);
        let configuration = json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "spec": {"replicas": wanted}});
        let scale = apply(kind::scale(), Some(&live), &configuration, manager, force, NOW, Some("scale"))
            .map_err(|status| status.message)?;
        assert_eq!(scale["spec"]["replicas"].as_i64().unwrap_or(0), wanted);
        let mut object = object.clone();
        owners_from_scale(&scale, kind::by_kind("apps/v1", "Deployment").unwrap(), &PATH, &mut object);
        let short = |entry: &Value| {
            let text = |key: &str| entry[key].as_str().unwrap_or("-").to_owned();
            let fields = entry["fieldsV1"].to_string().replace(['"', ' '], "");
            format!("{} {} {} {} {fields}", text("manager"), text("operation"), text("subresource"), text("apiVersion"))
        };
        Ok(object["metadata"]["managedFields"].as_array().into_iter().flatten().map(short).collect())
    }

    #[test]
    fn applied_scale_owns_the_replicas_field() {
        let helm = json!({"f:spec": {"f:replicas": {}, "f:paused": {}}});
        let object = deployment(json!([entry("helm", "Apply", "", helm), entry("hpa", "Update", "scale", replicas())]));
        let refused = applied(&object, "ann", 5, false).unwrap_err();
        assert!(refused.starts_with("Apply failed with 2 conflicts"), "{refused}");
        assert!(refused.contains("\"hpa\" with subresource \"scale\" using autoscaling/v1"), "{refused}");
        let ann = "ann Apply scale apps/v1 {f:spec:{f:replicas:{}}}";
        assert_eq!(
            applied(&object, "ann", 5, true).unwrap(),
            [ann, "helm Apply - apps/v1 {f:spec:{f:paused:{}}}"],
            "what others own besides stays theirs, and who owned nothing else is gone"
        );
        // An apply of the present value shares the field.
        let shared = applied(&object, "ann", 2, false).unwrap();
        assert_eq!(shared.len(), 3, "{shared:?}");
        assert!(
            shared.contains(&ann.to_owned()) && shared.iter().any(|one| one.starts_with("hpa Update scale apps/v1"))
        );
    }

    #[test]
    fn updated_scale_owns_replicas_unless_they_had_no_owner_or_become_zero() {
        let paused = json!({"f:spec": {"f:paused": {}}});
        for (owned, wanted, expected) in
            [(replicas(), 3, Some("hpa")), (replicas(), 0, None), (paused, 3, Some("helm"))]
        {
            let old = deployment(json!([entry("helm", "Apply", "", owned)]));
            let mut new = old.clone();
            new["spec"]["replicas"] = json!(wanted);
            track_scale(kind::by_kind("apps/v1", "Deployment").unwrap(), &old, &mut new, "hpa");
            let managers: Vec<String> = ManagedFields::of(&new).entries.into_iter().map(|it| it.manager).collect();
            assert_eq!(managers, expected.as_slice());
        }
    }

    #[test]
    fn reapplying_a_scale_keeps_ownership() {
        let object = deployment(json!([entry("ann", "Apply", "scale", replicas())]));
        for wanted in [2, 7, 0] {
            let owners = applied(&object, "ann", wanted, false).unwrap();
            assert_eq!(owners, ["ann Apply scale apps/v1 {f:spec:{f:replicas:{}}}"], "{wanted}");
        }
    }
}
