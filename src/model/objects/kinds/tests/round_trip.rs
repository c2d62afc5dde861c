//! An accepted object of any kind can be read, written back, patched and deleted, whatever free-form JSON it contains.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Map, Value, json};

use super::places::places;
use super::{NOW, created, of};
use crate::canonical::{self, DEPTH_MAX};
use crate::fields::{Label, Type};
use crate::lifecycle::{self, DeleteOptions};
use crate::{Kind, Object, columns, defaulting, kind, managed_fields, patch, typed};

#[derive(serde::Deserialize)]
struct Head {
    metadata: ObjectMeta,
}

impl views::View for Head {}

/// An object of so many levels, with values at its end that parsers tend to treat specially.
fn awkward(random: &mut StdRng, levels: usize) -> Value {
    let ends = [
        json!({"$serde_json::private::RawValue": 1}),
        json!({"$serde_json::private::RawValue": "[]"}),
        json!({"$serde_json::private::Number": "x"}),
        json!({"f:\u{0}\"\\\u{2028}": u64::MAX, "f:": i64::MIN}),
        json!({"f:a": {}}),
    ];
    let end = ends[random.random_range(0..ends.len())].clone();
    (1..levels).fold(end, |below, _| Value::Object(Map::from_iter([("f:a".to_owned(), below)])))
}

/// The object as it is stored; `None` if it is refused.
fn store(kind: &Kind, body: &Value) -> Option<Value> {
    let (mut value, _) = canonical::decode(kind, body.to_string().as_bytes()).ok()?;
    defaulting::apply(kind, &mut value);
    canonical::canonicalize(kind, &mut value).ok()?;
    managed_fields::update(kind, None, &mut value, "creator", NOW, None).ok()?;
    lifecycle::prepare_create(kind, &mut value, "u", NOW, "abcde").ok()?;
    Some(value)
}

fn assert_usable(kind: &Kind, mut value: Value, about: &str) {
    let object = Object::new(kind, &value).unwrap();
    let read = object.to_value(7).unwrap_or_else(|error| panic!("{about}: {error}"));
    value["metadata"]["resourceVersion"] = json!("7");
    assert!(read == value, "{about}: it has changed");
    assert!(typed::typed::<Head>(&object).expect(about).metadata.name.is_some());
    typed::typed::<Value>(&object).expect(about);
    columns::cells(kind, &read, jiff::Timestamp::UNIX_EPOCH);
    let label = json!({"metadata": {"labels": {"a": "b"}}});
    for changed in [
        canonical::decode(kind, &object.to_json(7)).map(|(value, _)| value),
        patch::merge(&read, &label),
        patch::strategic(kind, &read, &label),
        patch::json(&read, br#"[{"op": "add", "path": "/metadata/finalizers", "value": []}]"#),
    ] {
        let (mut changed, _) = changed.and_then(|changed| canonical::decode_value(kind, changed)).expect(about);
        managed_fields::update(kind, Some(&read), &mut changed, "updater", NOW, None).expect(about);
    }
    lifecycle::prepare_delete(kind, &read, &DeleteOptions::default(), NOW).expect(about);
}

#[test]
fn free_form_json_in_any_kind_survives_storage() {
    let run = || {
        let (mut random, mut accepted) = (StdRng::seed_from_u64(25), 0);
        for place in places(|field| matches!(field.ty, Type::FieldsV1 | Type::RawExtension), true) {
            // Objects near the limit take long, so only some places get one.
            let near_limit = random.random_ratio(1, 8).then(|| random.random_range(DEPTH_MAX - 8..DEPTH_MAX + 2));
            for levels in [1, random.random_range(125..135)].into_iter().chain(near_limit) {
                let value = awkward(&mut random, levels);
                let mut body =
                    place.filled(if place.field.label == Label::Single { value } else { Value::Array(vec![value]) });
                if let Some(entry) = body.pointer_mut("/metadata/managedFields/0") {
                    entry["operation"] = json!("Apply");
                    entry["fieldsType"] = json!("FieldsV1");
                    // Only field sets are accepted here.
                    entry["fieldsV1"] = (0..levels)
                        .fold(json!({}), |below, _| Value::Object(Map::from_iter([("f:a".to_owned(), below)])));
                }
                if let Some(stored) = store(place.kind, &body) {
                    assert_usable(place.kind, stored, &format!("{} with {levels} levels", place.name()));
                    accepted += 1;
                }
            }
        }
        assert!(accepted > 2 * kind::stored().count(), "{accepted}");
    };
    // The stack of a thread of the server.
    std::thread::Builder::new().stack_size(8 << 20).spawn(run).unwrap().join().unwrap();
}

#[test]
fn managed_fields_are_exempt_from_the_limit_on_nested_json_objects() {
    let data: Value = (0..100_001).map(|at| (at.to_string(), json!({}))).collect();
    let object = json!({"metadata": {"managedFields": [{"fieldsV1": data}]}});
    assert!(canonical::check_extent(&object).is_ok());
    assert_eq!(canonical::check_extent(&json!({ "spec": object })).unwrap_err().code, 413);
}

#[test]
fn json_patch_cannot_nest_an_object_by_copying_it_into_itself() {
    let copies = (0..18).map(|at| json!({"op": "copy", "from": "/a", "path": "/a".repeat((1 << at) + 1)}));
    let operations = copies.collect::<Value>().to_string();
    let refused = patch::json(&json!({"a": {}}), operations.as_bytes()).unwrap_err();
    assert!(refused.message.contains("nests deeper"), "{refused}");
}

#[test]
fn autoscaler_annotations_of_the_wrong_type_are_not_stored_as_fields() {
    let v1 = kind::by_kind("autoscaling/v1", "HorizontalPodAutoscaler").unwrap();
    let mut value = created("HorizontalPodAutoscaler", json!({}));
    v1.from_stored(&mut value);
    for (name, text) in [
        ("metrics", "[1]"),
        ("current-metrics", "[[]]"),
        ("conditions", r#"[{"type":1}]"#),
        ("behavior", r#"{"scaleUp":1}"#),
    ] {
        value["metadata"]["annotations"][format!("autoscaling.alpha.kubernetes.io/{name}")] = json!(text);
    }
    v1.to_stored(&mut value);
    canonical::decode_value(of("HorizontalPodAutoscaler"), value).unwrap();
}

#[test]
fn pod_with_a_huge_grace_period_stays_decodable_after_a_forced_delete() {
    let pod = created("Pod", json!({"spec": {"terminationGracePeriodSeconds": 300_000_000_000_i64}}));
    let delete = |pod: &Value, grace| match lifecycle::prepare_delete(
        of("Pod"),
        pod,
        &DeleteOptions { grace, ..DeleteOptions::default() },
        NOW,
    ) {
        Ok(lifecycle::Deletion::Update(marked)) => marked,
        other => panic!("{other:?}"),
    };
    canonical::decode_value(of("Pod"), delete(&delete(&pod, None), Some(0))).unwrap();
}
