//! All verbs on all built-in kinds: each is written, read, changed and deleted in every way that there is.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use identity::KeyRequest;
use objects::{Kind, kind};
use serde_json::{Value, json};

use crate::behaviours::masters::{Answer, Door, Masters, until};
use crate::behaviours::{protobuf, samples};

/// What is tried with each kind, in this order.
pub const VERBS: [&str; 16] = [
    "dry run",
    "create",
    "get",
    "list",
    "table",
    "watch",
    "update",
    "JSON patch",
    "merge patch",
    "strategic patch",
    "apply",
    "`/status`",
    "`/scale`",
    "delete",
    "protobuf",
    "delete many",
];

/// How it went: nothing to say where it works, what was answered instead where not; `None` where the kind has no such thing.
pub type Outcome = Option<Result<(), String>>;

/// Tries each kind, and gives its name with an outcome for each of [`VERBS`].
pub async fn tried(masters: &Masters) -> Vec<(String, Vec<Outcome>)> {
    let mut rows = Vec::new();
    for (number, kind) in kind::all().iter().enumerate() {
        // Controllers derive objects with the same name and labels from a sample, and delete them only after it.
        let namespace = format!("kind-{number}");
        let (at, sample) = (masters.follower().within(&namespace), sample(kind, &namespace));
        if kind.namespaced {
            at.post("/api/v1/namespaces", &json!({"metadata": {"name": namespace}})).await.expect(201);
            at.until("the account", &at.of("v1", "serviceaccounts/default"), |_| true).await;
        }
        let collection = if kind.namespaced {
            at.of(&kind.api_version(), &kind.plural)
        } else {
            format!("/{}/{}/{}", if kind.group.is_empty() { "api" } else { "apis" }, kind.api_version(), kind.plural)
        };
        rows.push((format!("{} {}", kind.api_version(), kind.kind), all_verbs(&at, kind, &collection, &sample).await));
    }
    rows
}

/// The sample of a kind in the requested version and namespace, without finalizers.
fn sample(kind: &Kind, namespace: &str) -> Value {
    let stored = kind.stored();
    let named = |sample: &Value| sample["apiVersion"] == stored.api_version() && sample["kind"] == *stored.kind;
    let mut sample = samples::samples().into_iter().find(named).unwrap_or_else(|| panic!("no sample of {kind:?}"));
    sample["metadata"].as_object_mut().expect("metadata").remove("finalizers");
    for path in ["/metadata/namespace", "/involvedObject/namespace"] {
        if let Some(field) = sample.pointer_mut(path) {
            *field = json!(namespace);
        }
    }
    kind.from_stored(&mut sample);
    let more = match (&*kind.group, &*kind.kind) {
        // Nothing runs on the node that the sample names.
        ("", "Pod") => json!({"spec": {"nodeName": null}}),
        // The newer group wants to know who reports.
        ("events.k8s.io", "Event") => json!({"eventTime": "2026-07-24T08:00:00.000000Z", "action": "a",
            "reportingController": "example.com/c", "reportingInstance": "i"}),
        // The sample CRD registers the sample's group, and its APIService is removed only a moment after it.
        (_, "APIService") => json!({"metadata": {"name": "v1.example.org"}, "spec": {"group": "example.org"}}),
        // That of the sample is a request in name only.
        (_, "CertificateSigningRequest") => {
            let key = KeyRequest::generate("a").expect("a key");
            json!({"spec": {"request": STANDARD.encode(key.request_pem())}})
        }
        _ => json!({}),
    };
    json_patch::merge(&mut sample, &more);
    sample
}

async fn all_verbs(at: &Door, kind: &Kind, collection: &str, sample: &Value) -> Vec<Outcome> {
    let name = sample["metadata"]["name"].as_str().expect("a name");
    let path = format!("{collection}/{name}");
    let label = |value: &str| json!({"metadata": {"labels": {"by": value}}});
    // A write that works is there afterwards.
    let written = |answer: Answer, by: &str| {
        said(&answer, 200).and_then(|()| {
            if answer.value()["metadata"]["labels"]["by"] == by { Ok(()) } else { Err("changed nothing".into()) }
        })
    };
    let mut outcomes: Vec<Outcome> = Vec::new();

    let tried = at.post(&format!("{collection}?dryRun=All"), sample).await;
    outcomes.push(Some(said(&tried, 201).and(said(&at.get(&path).await, 404))));
    let created = at.post(&format!("{collection}?fieldValidation=Strict"), sample).await;
    outcomes.push(Some(said(&created, 201)));
    outcomes.push(Some(said(&at.get(&path).await, 200)));
    let list = at.get(&format!("{collection}?labelSelector=x%3Dy")).await;
    outcomes.push(Some(said(&list, 200).and_then(|()| one(&list.value()["items"]))));
    let table = at
        .accepting(&format!("{collection}?labelSelector=x%3Dy"), "application/json;as=Table;v=v1;g=meta.k8s.io")
        .await;
    outcomes.push(Some(said(&table, 200).and_then(|()| one(&table.value()["rows"]))));
    let event = at.watch(&format!("{collection}?labelSelector=x%3Dy&timeoutSeconds=5")).await.event().await;
    outcomes.push(Some(if event.is_some_and(|event| event["type"] == "ADDED") {
        Ok(())
    } else {
        Err("no event".into())
    }));

    // A controller may write between the read and the update.
    let updated = until(&format!("an update of {path} without a conflict"), async || {
        let mut whole = at.get(&path).await.value();
        whole["metadata"]["labels"]["by"] = json!("update");
        if let Some(metadata) = whole["metadata"].as_object_mut().filter(|_| !kind.requires_resource_version()) {
            metadata.remove("resourceVersion");
        }
        Some(at.put(&path, &whole).await).filter(|answer| answer.code != 409 || !kind.requires_resource_version())
    })
    .await;
    outcomes.push(Some(written(updated, "update")));
    let operation = json!([{"op": "add", "path": "/metadata/labels/by", "value": "json"}]);
    outcomes.push(Some(written(at.patch("json", &path, &operation).await, "json")));
    outcomes.push(Some(written(at.patch("merge", &path, &label("merge")).await, "merge")));
    outcomes.push(Some(written(at.patch("strategic-merge", &path, &label("strategic")).await, "strategic")));
    let mut applied = label("apply");
    (applied["apiVersion"], applied["kind"], applied["metadata"]["name"]) =
        (json!(kind.api_version()), json!(kind.kind), json!(name));
    outcomes
        .push(Some(written(at.patch("apply", &format!("{path}?fieldManager=me&force=true"), &applied).await, "apply")));

    outcomes.push(if kind.has_status {
        let read = at.get(&format!("{path}/status")).await;
        let patched = at.patch("merge", &format!("{path}/status"), &json!({"status": {}})).await;
        Some(said(&read, 200).and(said(&patched, 200)))
    } else {
        None
    });
    outcomes.push(if kind.has_scale {
        let scaled = at.patch("merge", &format!("{path}/scale"), &json!({"spec": {"replicas": 0}})).await;
        Some(
            said(&scaled, 200)
                .and_then(|()| if scaled.value()["kind"] == "Scale" { Ok(()) } else { Err("no Scale".into()) }),
        )
    } else {
        None
    });
    outcomes.push(Some(gone(at, &path, at.delete(&path, &Value::Null).await).await));
    let typed = [
        ("content-type", "application/vnd.kubernetes.protobuf"),
        ("accept", "application/vnd.kubernetes.protobuf,application/json"),
    ];
    let encoded =
        at.send("POST", &format!("{collection}?fieldValidation=Strict"), &typed, protobuf::body(kind, sample)).await;
    outcomes.push(Some(said(&encoded, 201).and_then(|()| same(&created.value(), &encoded.value()))));
    let many = at.delete(&format!("{collection}?labelSelector=x%3Dy"), &Value::Null).await;
    outcomes.push(match kind.deletes_collection() {
        true => Some(gone(at, &path, many).await),
        false => said(&many, 405).err().map(Err),
    });
    for (verb, outcome) in VERBS.iter().zip(&outcomes) {
        if let Some(Err(reason)) = outcome {
            eprintln!("{kind:?}: {verb}: {reason}");
        }
    }
    outcomes
}

/// What was answered instead of this code.
fn said(answer: &Answer, wanted: u16) -> Result<(), String> {
    if answer.code == wanted {
        return Ok(());
    }
    eprintln!("{}", answer.text());
    let status = answer.value();
    Err(format!("{} {}", answer.code, status["reason"].as_str().unwrap_or("")).trim_end().to_owned())
}

fn one(list: &Value) -> Result<(), String> {
    match list.as_array().map_or(0, Vec::len) {
        1 => Ok(()),
        other => Err(format!("{other} instead of one")),
    }
}

/// Whether a deletion was accepted, and the object ends: some wait for a controller.
async fn gone(at: &Door, path: &str, answer: Answer) -> Result<(), String> {
    said(&answer, 200)?;
    until(&format!("the end of {path}"), async || (at.get(path).await.code == 404).then_some(())).await;
    Ok(())
}

/// Both encodings of a body mean the same object.
fn same(first: &Value, second: &Value) -> Result<(), String> {
    let plain = |value: &Value| {
        let mut value = value.clone();
        drop(value["metadata"].take());
        // What the server draws or counts is new each time.
        for key in ["status", "clusterIP", "clusterIPs", "podCIDR", "podCIDRs"] {
            for part in ["", "/spec"] {
                if let Some(map) = value.pointer_mut(part).and_then(Value::as_object_mut) {
                    map.remove(key);
                }
            }
        }
        for port in value["spec"]["ports"].as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
            port.remove("nodePort");
        }
        value
    };
    let (first, second) = (plain(first), plain(second));
    if without_draws(&first) == without_draws(&second) {
        return Ok(());
    }
    eprintln!("{first}\n{second}");
    Err("means something else".into())
}

/// An object as text, without the random ends of generated names and without uids.
fn without_draws(value: &Value) -> String {
    let text = value.to_string();
    text.split('"')
        .map(|word| if word.starts_with("kube-api-access-") || is_uid(word) { "*" } else { word })
        .collect::<Vec<_>>()
        .join("\"")
}

fn is_uid(word: &str) -> bool {
    word.len() == 36
        && word
            .bytes()
            .enumerate()
            .all(|(at, byte)| if matches!(at, 8 | 13 | 18 | 23) { byte == b'-' } else { byte.is_ascii_hexdigit() })
}
