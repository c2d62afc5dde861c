//! Fuzz targets for the answers of webhooks: admission reviews and conversion reviews.

use std::sync::LazyLock;

use apiserver::decoders::webhooks::Configuration;
use crd::conversion::{converted, review};
use serde_json::{Value, json};

/// What both kinds of webhooks are asked with.
const UID: &str = "u";

pub const ADMISSION: &[&[u8]] = &[
    br#"{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview","response":{"uid":"u","allowed":true,"warnings":["w"],"auditAnnotations":{"a":"b"},
"patchType":"JSONPatch","patch":"W10="}}"#,
    br#"{"apiVersion":"admission.k8s.io/v1","kind":"AdmissionReview","response":{"uid":"u","allowed":false,"status":{"code":403,"reason":"Forbidden","message":"no",
"details":{"kind":"k","name":"n","retryAfterSeconds":3,"causes":[{"reason":"r","message":"m","field":"f"}]}}}}"#,
];

pub const CONVERSION: &[&[u8]] = &[
    br#"{"apiVersion":"apiextensions.k8s.io/v1","kind":"ConversionReview","response":{"uid":"u","result":{"status":"Success"},
"convertedObjects":[{"apiVersion":"a.b/v2","kind":"K","metadata":{"name":"n","uid":"i","labels":{"x":"z"}},"spec":{}}]}}"#,
    br#"{"apiVersion":"apiextensions.k8s.io/v1","kind":"ConversionReview","response":{"uid":"u","result":{"status":"Failure","message":"no"}}}"#,
];

/// Webhooks that change objects, and such that only judge them; one for each version of the review.
static HOOKS: LazyLock<[Configuration; 2]> = LazyLock::new(|| {
    let hook = |version: &str| json!({"name": "a.b.c", "admissionReviewVersions": [version]});
    ["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"]
        .map(|kind| Configuration::of(&json!({"kind": kind, "webhooks": [hook("v1"), hook("v1beta1")]})))
});

static OBJECT: LazyLock<Value> = LazyLock::new(
    || json!({"apiVersion": "a.b/v1", "kind": "K", "metadata": {"name": "n", "uid": "i", "labels": {"x": "y"}}}),
);

/// An admission review: a refusal has the code of an error, and only mutating webhooks change the object.
pub fn admission(data: &[u8]) {
    let Ok(answer) = serde_json::from_slice::<Value>(data) else { return };
    let [mutating, validating] = &*HOOKS;
    for (configuration, changes) in [(mutating, true), (validating, false)] {
        for verdict in configuration.webhooks.iter().filter_map(|hook| hook.read_response(UID, &answer).ok()) {
            assert!(changes || verdict.patch.is_empty(), "{verdict:?}");
            assert!(verdict.denied.as_ref().is_none_or(|status| (400..600).contains(&status.code)), "{verdict:?}");
        }
    }
}

/// Converted objects: what is believed is the same object in the version that was asked for.
pub fn conversion(data: &[u8]) {
    let Ok(answer) = serde_json::from_slice::<Value>(data) else { return };
    let asked = review("v1", UID, "a.b/v2", std::slice::from_ref(&*OBJECT));
    let Ok(objects) = converted(&asked, &answer, "a.b/v1, Kind=K") else { return };
    let [object] = objects.as_slice() else { panic!("{} objects instead of one", objects.len()) };
    assert_eq!((&object["apiVersion"], &object["kind"]), (&json!("a.b/v2"), &OBJECT["kind"]));
    for key in ["name", "uid"] {
        assert_eq!(object["metadata"][key], OBJECT["metadata"][key]);
    }
}
