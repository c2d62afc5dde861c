//! Owners of fields after creations and updates.

use serde_json::{Value, json};

use super::*;
use crate::kind;
use crate::patch::apply;

const NOW: &str = "2026-07-24T08:00:00Z";
const LATER: &str = "2026-07-24T09:00:00Z";

fn config_map() -> &'static Kind {
    kind::by_kind("v1", "ConfigMap").expect("served")
}

fn deployment() -> &'static Kind {
    kind::by_kind("apps/v1", "Deployment").expect("served")
}

fn map(data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c", "uid": "u"}, "data": data})
}

fn created(data: Value, manager: &str) -> Value {
    let mut object = map(data);
    update(config_map(), None, &mut object, manager, NOW, None).expect("recorded");
    object
}

fn changed(old: &Value, data: Value, manager: &str) -> Value {
    let mut new = old.clone();
    new["data"] = data;
    update(config_map(), Some(old), &mut new, manager, LATER, None).expect("recorded");
    new
}

fn owners(object: &Value) -> Vec<(String, Value)> {
    let entries = object["metadata"]["managedFields"].as_array().cloned().unwrap_or_default();
    entries.iter().map(|entry| (entry["manager"].as_str().unwrap().to_owned(), entry["fieldsV1"].clone())).collect()
}

#[test]
fn unreadable_entries_of_a_request_are_ignored_and_invalid_names_are_rejected() {
    let old = created(json!({"a": "1"}), "m");
    let sent = |key: &str, value: Value| {
        let mut new = old.clone();
        new["metadata"]["managedFields"][0]["manager"] = json!("other");
        new["metadata"]["managedFields"][0][key] = value;
        update(config_map(), Some(&old), &mut new, "m", LATER, None).map(|()| new)
    };
    for (key, value) in [
        ("operation", json!("Delete")),
        ("operation", Value::Null),
        ("apiVersion", json!("")),
        ("fieldsType", Value::Null),
        ("fieldsType", json!("FieldsV2")),
        ("fieldsV1", json!({"data": {}})),
        ("fieldsV1", json!("x")),
    ] {
        assert_eq!(sent(key, value).unwrap(), old, "{key}");
    }
    for (key, value) in [("manager", "x".repeat(129)), ("manager", "\n".into()), ("subresource", "x".repeat(257))] {
        let status = sent(key, json!(value)).unwrap_err();
        assert_eq!((status.code, &status.details.causes[0].field), (422, &format!("metadata.managedFields[0].{key}")));
    }
}

#[test]
fn create_owns_the_fields_it_sets() {
    let object = created(json!({"a": "1"}), "m");
    assert_eq!(
        object["metadata"]["managedFields"],
        json!([{"manager": "m", "operation": "Update", "apiVersion": "v1", "time": NOW, "fieldsType": "FieldsV1",
            "fieldsV1": {"f:data": {".": {}, "f:a": {}}}}])
    );
    // As kubectl create deployment looks upstream: fields of structs that are always there have no dot.
    let mut object = json!({"apiVersion": "apps/v1", "kind": "Deployment",
        "metadata": {"name": "d", "labels": {"app": "d"}, "creationTimestamp": NOW},
        "spec": {"replicas": 1, "selector": {"matchLabels": {"app": "d"}},
            "strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%"}},
            "template": {"metadata": {"labels": {"app": "d"}}, "spec": {"containers": [
                {"name": "n", "image": "i", "resources": {}, "ports": [{"containerPort": 80, "protocol": "TCP"}]}],
                "restartPolicy": "Always", "securityContext": {}}}},
        "status": {"replicas": 9}});
    update(deployment(), None, &mut object, "kubectl-create", NOW, None).unwrap();
    assert_eq!(
        owners(&object),
        [(
            "kubectl-create".to_owned(),
            json!({
                "f:metadata": {"f:labels": {".": {}, "f:app": {}}},
                "f:spec": {"f:replicas": {}, "f:selector": {},
                    "f:strategy": {"f:type": {}, "f:rollingUpdate": {".": {}, "f:maxSurge": {}}},
                    "f:template": {"f:metadata": {"f:labels": {".": {}, "f:app": {}}}, "f:spec": {
                        "f:containers": {"k:{\"name\":\"n\"}": {".": {}, "f:name": {}, "f:image": {}, "f:resources": {},
                            "f:ports": {".": {}, "k:{\"containerPort\":80,\"protocol\":\"TCP\"}": {
                                ".": {}, "f:containerPort": {}, "f:protocol": {}}}}},
                        "f:restartPolicy": {}, "f:securityContext": {}}}},
            })
        )]
    );
}

#[test]
fn update_takes_ownership_of_changed_fields() {
    let object = created(json!({"a": "1", "b": "1", "c": "1"}), "first");
    let object = changed(&object, json!({"a": "2", "b": "1", "d": "1"}), "second");
    assert_eq!(
        owners(&object),
        [
            ("first".to_owned(), json!({"f:data": {".": {}, "f:b": {}}})),
            ("second".to_owned(), json!({"f:data": {"f:a": {}, "f:d": {}}})),
        ]
    );
    assert_eq!(object["metadata"]["managedFields"][0]["time"], NOW);
    assert_eq!(object["metadata"]["managedFields"][1]["time"], LATER);
    // Its own entry grows.
    let object = changed(&object, json!({"a": "2", "b": "2", "d": "1"}), "second");
    assert_eq!(owners(&object)[1].1, json!({"f:data": {"f:a": {}, "f:b": {}, "f:d": {}}}));
    assert_eq!(owners(&object)[0].1, json!({"f:data": {}}));
}

#[test]
fn no_op_update_leaves_managed_fields_unchanged() {
    let object = created(json!({"a": "1"}), "m");
    assert_eq!(changed(&object, json!({"a": "1"}), "other"), object);
    // A client that does not know the entries cannot delete them.
    let mut forgetful = object.clone();
    remove(&mut forgetful);
    update(config_map(), Some(&object), &mut forgetful, "other", LATER, None).unwrap();
    assert_eq!(forgetful, object);
}

#[test]
fn reset_clears_managed_fields() {
    let object = created(json!({"a": "1"}), "m");
    for reset in [json!([]), json!([{}]), json!([{"manager": null}])] {
        let mut new = object.clone();
        new["metadata"]["managedFields"] = reset;
        update(config_map(), Some(&object), &mut new, "m", LATER, None).unwrap();
        assert!(new["metadata"].get("managedFields").is_none());
        // It stays ended for updates …
        let after = changed(&new, json!({"a": "2"}), "m");
        assert!(after["metadata"].get("managedFields").is_none());
        // … until something is applied.
        let after = apply(config_map(), Some(&after), &map(json!({"b": "1"})), "m", false, LATER, None).unwrap();
        assert_eq!(after["metadata"]["managedFields"].as_array().unwrap().len(), 2);
    }
    // Not through a subresource.
    let mut new = object.clone();
    new["metadata"]["managedFields"] = json!([]);
    update(config_map(), Some(&object), &mut new, "m", LATER, Some("status")).unwrap();
    assert_eq!(new, object);
}

#[test]
fn client_can_rewrite_managed_fields_to_transfer_ownership() {
    // kubectl's migration: the entry of client-side apply becomes one of server-side apply.
    let object = created(json!({"a": "1"}), "kubectl-client-side-apply");
    let mut new = object.clone();
    new["metadata"]["managedFields"][0]["manager"] = json!("kubectl");
    new["metadata"]["managedFields"][0]["operation"] = json!("Apply");
    update(config_map(), Some(&object), &mut new, "kubectl", LATER, None).unwrap();
    assert_eq!(
        new["metadata"]["managedFields"],
        json!([{"manager": "kubectl", "operation": "Apply", "apiVersion": "v1", "time": NOW, "fieldsType": "FieldsV1",
            "fieldsV1": {"f:data": {".": {}, "f:a": {}}}}])
    );
}

#[test]
fn status_and_spec_ownership_are_separate() {
    let mut object = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d"}, "spec": {"replicas": 1}, "status": {}});
    update(deployment(), None, &mut object, "m", NOW, None).unwrap();
    let mut new = object.clone();
    new["status"] = json!({"replicas": 1});
    update(deployment(), Some(&object), &mut new, "controller", LATER, Some("status")).unwrap();
    let entries = new["metadata"]["managedFields"].as_array().unwrap();
    assert_eq!(entries[1]["subresource"], "status");
    assert_eq!(entries[1]["fieldsV1"], json!({"f:status": {"f:replicas": {}}}));
}

#[test]
fn oldest_update_entries_are_merged_beyond_the_limit() {
    let mut object = created(json!({"k": "0"}), "m");
    for at in 0..15 {
        let mut data = object["data"].clone();
        data[format!("k{at:02}")] = json!("1");
        let mut new = object.clone();
        new["data"] = data;
        let now = format!("2026-07-24T10:00:{at:02}Z");
        update(config_map(), Some(&object), &mut new, &format!("m{at:02}"), &now, None).unwrap();
        object = new;
    }
    let owners = owners(&object);
    assert_eq!(owners.len(), UPDATE_ENTRIES_MAX);
    assert_eq!(owners[0].0, ANCIENT_CHANGES);
    assert_eq!(
        owners[0].1,
        json!({"f:data": {".": {}, "f:k": {}, "f:k00": {}, "f:k01": {}, "f:k02": {}, "f:k03": {}, "f:k04": {}, "f:k05": {}}})
    );
}

#[test]
fn field_manager_name_is_derived_from_the_user_agent() {
    let long = "ü".repeat(200);
    for (agent, manager) in [
        ("", ""),
        ("kubectl/v1.32.4 (linux/amd64) kubernetes/abc", "kubectl"),
        ("curl", "curl"),
        ("a\u{7}b/1", "ab"),
        ("/x", ""),
        (long.as_str(), "ü".repeat(64).as_str()),
    ] {
        assert_eq!(manager_from_user_agent(agent), manager);
    }
}

#[test]
fn owner_of_a_part_of_a_value_that_became_atomic_owns_all_of_it() {
    use crate::merge_schema::MergeSchema;
    let fields = [("atomic".to_owned(), MergeSchema::Leaf), ("free".to_owned(), MergeSchema::Free)].into();
    let schema = MergeSchema::Struct { fields, meta: true, open: false };
    let mut set = FieldSet::decode(&json!({"f:atomic": {"f:a": {}}, "f:free": {"f:a": {}}})).unwrap();
    collapse_atomic(Schema::Custom(&schema), &mut set);
    assert_eq!(set.into_value(), json!({"f:atomic": {}, "f:free": {"f:a": {}}}));
}

#[test]
fn granular_paths_in_an_atomic_struct_of_a_policy_still_conflict() {
    let (version, name) = ("admissionregistration.k8s.io/v1", "ValidatingAdmissionPolicy");
    let policy = |param: &str| json!({"apiVersion": version, "kind": name, "spec": {"paramKind": {"kind": param}}});
    let kind = kind::by_kind(version, name).unwrap();
    let mut live = apply(kind, None, &policy("A"), "m", false, NOW, None).unwrap();
    live["metadata"]["managedFields"][0]["fieldsV1"] = json!({"f:spec": {"f:paramKind": {"f:kind": {}}}});
    assert_eq!(apply(kind, Some(&live), &policy("B"), "other", false, LATER, None).unwrap_err().code, 409);
}
