//! Events in both of their APIs: core, which is stored, and `events.k8s.io`.
//!
//! Follows `pkg/apis/core/validation/events.go` and `pkg/registry/core/event/strategy.go`.

use jiff::Timestamp;
use serde_json::{Map, Value, json};

use super::declaration::{Conversion, Declaration};
use crate::columns::{Column, NAME, since};
use crate::validation::{Faults, is_empty, list, names, text};
use crate::values::{self, number, text_or};

pub(super) static EVENT: Declaration = Declaration {
    short_names: &["ev"],
    selectable_fields: &[
        "involvedObject.kind",
        "involvedObject.namespace",
        "involvedObject.name",
        "involvedObject.uid",
        "involvedObject.apiVersion",
        "involvedObject.resourceVersion",
        "involvedObject.fieldPath",
        "reason",
        "reportingComponent",
        "source",
        "type",
    ],
    validate_name: names::path_segment,
    validate: Some(validate),
    columns: COLUMNS,
    cells: Some(cells),
    creates_on_update: true,
    ..Declaration::plain("", "v1", "Event", "events")
};

/// The same objects in `events.k8s.io`, where some fields have other names.
pub(super) static EVENTS_V1: Declaration = Declaration {
    short_names: &["ev"],
    stored_as: Some(("", "events")),
    conversion: Some(Conversion { stored: ("v1", "Event"), to_stored: to_core, from_stored: from_core }),
    selectable_aliases: &[
        ("regarding.kind", "involvedObject.kind"),
        ("regarding.namespace", "involvedObject.namespace"),
        ("regarding.name", "involvedObject.name"),
        ("regarding.uid", "involvedObject.uid"),
        ("regarding.apiVersion", "involvedObject.apiVersion"),
        ("regarding.resourceVersion", "involvedObject.resourceVersion"),
        ("regarding.fieldPath", "involvedObject.fieldPath"),
        ("reportingController", "reportingComponent"),
        ("reason", "reason"),
        ("type", "type"),
    ],
    validate_version: Some(|faults, old, new| match old {
        None => strict_create(faults, new),
        Some(old) => strict_update(faults, old, new),
    }),
    columns: COLUMNS,
    cells: Some(cells),
    creates_on_update: true,
    ..Declaration::plain("events.k8s.io", "v1", "Event", "events")
};

/// Fields by their names in core and in `events.k8s.io`.
const RENAMED: [(&str, &str); 7] = [
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
    ("reportingComponent", "reportingController"),
];

fn to_core(map: &mut Map<String, Value>) {
    for (core, newer) in RENAMED {
        rename(map, newer, core);
    }
}

fn from_core(map: &mut Map<String, Value>) {
    for (core, newer) in RENAMED {
        rename(map, core, newer);
    }
}

fn rename(map: &mut Map<String, Value>, from: &str, to: &str) {
    if let Some(value) = map.remove(from) {
        map.insert(to.into(), value);
    }
}

/// The rules of both APIs. An event without `eventTime` is in the namespace of the object that it is about; events about
/// cluster-scoped objects are in `default`.
fn validate(faults: &mut Faults, value: &Value) {
    let own = text(&value["metadata"], "namespace");
    let about = &value["involvedObject"];
    match text(about, "namespace") {
        "" if !matches!(own, "" | "default" | "kube-system") => {
            faults.invalid("involvedObject.namespace", &json!(""), "does not match event.namespace");
        }
        "" if own == "kube-system" && value["eventTime"].is_null() => {
            faults.tolerate(|faults| faults.required("involvedObject.namespace", "must match event.namespace"));
        }
        "" => {}
        namespace if namespace != own && value["eventTime"].is_null() => {
            faults.invalid("involvedObject.namespace", &about["namespace"], "does not match event.namespace");
        }
        _ => {}
    }
    if !value["eventTime"].is_null() {
        // Newer events must have a reporter, an action and a reason.
        for (field, most) in [("reportingComponent", 0), ("reportingInstance", 128), ("action", 128), ("reason", 128)] {
            match text(value, field) {
                "" => faults.required(field, ""),
                text if most > 0 && text.len() > most => {
                    faults.invalid(field, &value[field], format!("can have at most {most} characters"));
                }
                _ => {}
            }
        }
        if text(value, "message").len() > 1024 {
            faults.invalid("message", &json!(""), "can have at most 1024 characters");
        }
        let reporter = &value["reportingComponent"];
        faults.tolerate(|faults| faults.may_be_named("reportingComponent", reporter, names::label_key));
    }
}

/// The further rules of `events.k8s.io` for a new event.
fn strict_create(faults: &mut Faults, event: &Value) {
    faults.may_be_named("metadata.name", &event["metadata"]["name"], names::dns_subdomain);
    if !event["eventTime"].is_null() || !is_empty(&event["type"]) {
        faults.one_of("type", &json!(text(event, "type")), &["Normal", "Warning"]);
    }
    qualified_finalizers(faults, event);
    faults.tolerate(|faults| {
        faults.needs("eventTime", &event["eventTime"]);
        series(faults, &event["series"]);
        for (core, newer) in RENAMED {
            if newer.starts_with("deprecated") && !is_empty(&event[core]) {
                faults.forbidden(newer, "needs to be unset");
            }
        }
    });
}

/// Through `events.k8s.io`, only the metadata and the series of an event may change.
fn strict_update(faults: &mut Faults, old: &Value, new: &Value) {
    const CONTENT: [&str; 9] =
        ["involvedObject", "reason", "message", "source", "firstTimestamp", "type", "eventTime", "action", "related"];
    let unchanged = |faults: &mut Faults, fields: &[&str]| {
        for &field in fields {
            faults.immutable(field, &old[field], &new[field]);
        }
    };
    if old["eventTime"].is_null() {
        faults.tolerate(|faults| unchanged(faults, &CONTENT));
    } else {
        unchanged(faults, &CONTENT);
    }
    faults.brought_in(old, new, qualified_finalizers);
    faults.tolerate(|faults| {
        unchanged(faults, &["count", "lastTimestamp", "reportingComponent", "reportingInstance"]);
        if old["series"] != new["series"] {
            series(faults, &new["series"]);
        }
    });
}

fn qualified_finalizers(faults: &mut Faults, event: &Value) {
    for (path, finalizer) in list("metadata.finalizers", &event["metadata"]["finalizers"]) {
        faults.may_be_named(&path, finalizer, names::qualified_finalizer);
    }
}

fn series(faults: &mut Faults, series: &Value) {
    if series.is_null() {
        return;
    }
    if number(&series["count"]) < 2 {
        faults.invalid("series.count", &series["count"], "should be at least 2");
    }
    faults.needs("series.lastObservedTime", &series["lastObservedTime"]);
}

const COLUMNS: &[Column] = &[
    Column::text("Last Seen", "Time since the event was last seen."),
    Column::text("Type", "Normal or Warning."),
    Column::text("Reason", "Why the event was sent, in one word."),
    Column::text("Object", "What the event is about."),
    Column::wide("Subobject", "Which part of the object the event is about."),
    Column::wide("Source", "Who reported the event."),
    Column::text("Message", "Human-readable description of the event."),
    Column::wide("First Seen", "Time since the event was first seen."),
    Column::wide("Count", "How often the event was seen."),
    NAME.widened(),
];

fn cells(event: &Value, now: Timestamp) -> Vec<Value> {
    // Events of `events.k8s.io` have the older fields under other names.
    let either = |old: &str, new: &str| if event[old].is_null() { &event[new] } else { &event[old] };
    let object = either("involvedObject", "regarding");
    let source = either("source", "deprecatedSource");

    let ago = |at: &Value| (!values::text(at).is_empty()).then(|| since(at, now));
    let first =
        ago(either("firstTimestamp", "deprecatedFirstTimestamp")).unwrap_or_else(|| since(&event["eventTime"], now));
    let mut last = ago(either("lastTimestamp", "deprecatedLastTimestamp")).unwrap_or_else(|| first.clone());
    let mut count = number(either("count", "deprecatedCount")).max(0);
    if event["series"].is_object() {
        last = since(&event["series"]["lastObservedTime"], now);
        count = number(&event["series"]["count"]);
    } else if count == 0 {
        count = 1;
    }
    let mut target = values::text(&object["kind"]).to_lowercase();
    let name = values::text(&object["name"]);
    if !name.is_empty() {
        target = format!("{target}/{name}");
    }
    let component = text_or(&source["component"], values::text(either("reportingComponent", "reportingController")));
    let instance = text_or(&source["host"], values::text(&event["reportingInstance"]));
    let reporter = if instance.is_empty() { component.to_owned() } else { format!("{component}, {instance}") };
    vec![
        json!(last),
        json!(values::text(&event["type"])),
        json!(values::text(&event["reason"])),
        json!(target),
        json!(values::text(&object["fieldPath"])),
        json!(reporter),
        json!(values::text(either("message", "note")).trim()),
        json!(first),
        json!(count),
        json!(values::text(&event["metadata"]["name"])),
    ]
}
