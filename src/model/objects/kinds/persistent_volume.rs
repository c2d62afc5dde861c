//! PersistentVolumes and PersistentVolumeClaims.
//!
//! Follows `pkg/apis/core/v1/defaults.go`, `pkg/apis/core/validation/validation.go` and
//! `pkg/registry/core/{persistentvolume,persistentvolumeclaim}/strategy.go`.

use serde_json::{Map, Value, json};

use super::declaration::Declaration;
use super::declaration::DefaultValue::Text;
use super::pod::{affinity, volumes, warnings};
use super::tolerated;
use super::{equality, label_selector};
use crate::columns::{self, AGE, Column, NAME};
use crate::quantity::Quantity;
use crate::validation::{Faults, is_empty, list, names, present, text};
use crate::values::{self, ensure_map, ensure_object, ensure_struct, objects, set_default, set_or_remove};

const MODE: Column = Column::wide("VolumeMode", "Whether the volume is a file system or a block device.")
    .showing_or("spec.volumeMode", "<unset>");
const ATTRIBUTES: Column = Column::text("VolumeAttributesClass", "Class of the volume's attributes.")
    .showing_or("spec.volumeAttributesClassName", "<unset>");

pub(super) static PERSISTENT_VOLUME: Declaration = Declaration {
    short_names: &["pv"],
    status: true,
    defaults: &[
        ("spec.persistentVolumeReclaimPolicy", Text("Retain")),
        ("spec.volumeMode", Text("Filesystem")),
        ("spec.hostPath.type", Text("")),
    ],
    set_defaults: Some(pending),
    validate: Some(volume),
    validate_update: Some(volume_changed),
    warn: Some(|warnings, _, volume| {
        old_class(warnings, volume);
        let (spec, mounting) = (&volume["spec"], "volume.beta.kubernetes.io/mount-options");
        if !volume["metadata"]["annotations"][mounting].is_null() {
            let words = "deprecated since v1.31; use \"mountOptions\" attribute instead";
            warnings.push(format!("metadata.annotations[{mounting}]: {words}"));
        }
        if spec["persistentVolumeReclaimPolicy"] == "Recycle" {
            let words = "The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic \
                         provisioning.";
            warnings.push(format!("spec.persistentVolumeReclaimPolicy: {words}"));
        }
        let path = "spec.nodeAffinity.required.nodeSelectorTerms";
        for (path, term) in list(path, &spec["nodeAffinity"]["required"]["nodeSelectorTerms"]) {
            warnings::node_term(warnings, &path, term);
        }
    }),
    prepare_create: Some(|value| {
        let born = value["metadata"]["creationTimestamp"].clone();
        value["status"] = json!({"phase": "Pending", "lastPhaseTransitionTime": born});
    }),
    tolerated: Some(tolerated::storage::volume),
    columns: &[
        NAME,
        Column::text("Capacity", "Size of the volume.")
            .made(|object, _| json!(columns::plain(&object["spec"]["capacity"]["storage"]))),
        Column::text("Access Modes", "How the volume can be mounted.")
            .made(|object, _| json!(access_modes(&object["spec"]["accessModes"]))),
        Column::text("Reclaim Policy", "What happens to the volume when its claim goes.")
            .showing("spec.persistentVolumeReclaimPolicy"),
        Column::text("Status", "Whether the volume is bound.").made(|object, _| json!(phase(object))),
        Column::text("Claim", "The claim that the volume is bound to.").made(|object, _| {
            let claim = &object["spec"]["claimRef"];
            let name = |key: &str| values::text(&claim[key]).to_owned();
            json!(if claim.is_object() { format!("{}/{}", name("namespace"), name("name")) } else { String::new() })
        }),
        Column::text("StorageClass", "StorageClass of the pv").showing("spec.storageClassName"),
        ATTRIBUTES,
        Column::text("Reason", "Why the volume is in its state.").showing("status.reason"),
        AGE,
        MODE,
    ],
    returns_deleted: true,
    ..Declaration::cluster("", "v1", "PersistentVolume", "persistentvolumes")
};

pub(super) static PERSISTENT_VOLUME_CLAIM: Declaration = Declaration {
    short_names: &["pvc"],
    status: true,
    defaults: &[("spec.volumeMode", Text("Filesystem"))],
    set_defaults: Some(|map| {
        data_sources(map);
        pending(map);
    }),
    validate: Some(claim),
    validate_update: Some(claim_changed),
    warn: Some(|warnings, _, claim| {
        old_class(warnings, claim);
        warnings::claim(warnings, "spec", &claim["spec"]);
    }),
    prepare_create: Some(|value| value["status"] = json!({"phase": "Pending"})),
    tolerated: Some(tolerated::storage::claim),
    columns: &[
        NAME,
        Column::text("Status", "Whether the claim is bound.").made(|object, _| json!(phase(object))),
        Column::text("Volume", "The volume that the claim is bound to.").showing("spec.volumeName"),
        Column::text("Capacity", "Size of the bound volume.")
            .made(|object, _| json!(columns::plain(&if_bound(object)["capacity"]["storage"]))),
        Column::text("Access Modes", "How the bound volume can be mounted.")
            .made(|object, _| json!(access_modes(&if_bound(object)["accessModes"]))),
        Column::text("StorageClass", "StorageClass of the pvc").made(|object, _| {
            let old = values::text(&object["metadata"]["annotations"][CLASS]);
            json!(if old.is_empty() { values::text(&object["spec"]["storageClassName"]) } else { old })
        }),
        ATTRIBUTES,
        AGE,
        MODE,
    ],
    returns_deleted: true,
    ..Declaration::plain("", "v1", "PersistentVolumeClaim", "persistentvolumeclaims")
};

const ACCESS_MODES: [&str; 4] = ["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

/// The annotation that named the class before there was a field for it.
const CLASS: &str = "volume.beta.kubernetes.io/storage-class";

fn old_class(warnings: &mut Vec<String>, object: &Value) {
    if !object["metadata"]["annotations"][CLASS].is_null() {
        let words = "deprecated since v1.8; use \"storageClassName\" attribute instead";
        warnings.push(format!("metadata.annotations[{CLASS}]: {words}"));
    }
}

fn pending(map: &mut Map<String, Value>) {
    if let Some(status) = ensure_struct(map, "status") {
        set_default(status, "phase", "Pending");
    }
}

/// Defaults of a claim within another object, as in a StatefulSet.
pub(super) fn fill_claim(map: &mut Map<String, Value>) {
    if let Some(spec) = map.get_mut("spec").and_then(Value::as_object_mut) {
        set_default(spec, "volumeMode", "Filesystem");
    }
    pending(map);
}

/// Copies `dataSource` and `dataSourceRef` to each other: the older field and the newer one are to agree.
fn data_sources(map: &mut Map<String, Value>) {
    let Some(spec) = map.get_mut("spec").and_then(Value::as_object_mut) else { return };
    let of = |spec: &Map<String, Value>, key: &str| spec.get(key).filter(|source| source.is_object()).cloned();
    match (of(spec, "dataSource"), of(spec, "dataSourceRef")) {
        (Some(old), None) if is_placeholder(&old) => drop(spec.remove("dataSource")),
        (Some(old), None) => drop(spec.insert("dataSourceRef".into(), old)),
        (None, Some(new)) if is_empty(&new["namespace"]) => drop(spec.insert("dataSource".into(), new)),
        _ => {}
    }
}

/// Whether a `dataSource` names nothing, as `{}`. Upstream drops every source that is no claim or snapshot. Barque keeps
/// one with a name, because the claim would silently get an empty volume.
fn is_placeholder(source: &Value) -> bool {
    let kind = (text(source, "apiGroup"), text(source, "kind"));
    is_empty(&source["name"])
        && !matches!(kind, ("", "PersistentVolumeClaim") | ("snapshot.storage.k8s.io", "VolumeSnapshot"))
}

fn access(faults: &mut Faults, path: &str, modes: &Value) {
    if is_empty(modes) {
        faults.required(path, "at least 1 access mode is required");
    }
    let all = values::list(modes);
    for (path, mode) in list(path, modes) {
        faults.one_of(&path, mode, &ACCESS_MODES);
    }
    if all.len() > 1 && all.iter().any(|mode| mode == "ReadWriteOncePod") {
        let detail = "may not use ReadWriteOncePod with other access modes";
        faults.forbidden(path, detail);
    }
}

/// Validates a size, which must be set and above zero.
fn size(faults: &mut Faults, path: &str, amount: &Value) {
    if amount.is_null() {
        faults.required(path, "");
    } else if Quantity::from_value(amount).is_ok_and(|quantity| quantity.sign() <= 0) {
        faults.invalid(path, amount, "must be greater than zero");
    }
}

fn volume(faults: &mut Faults, value: &Value) {
    let spec = &value["spec"];
    access(faults, "spec.accessModes", &spec["accessModes"]);
    if is_empty(&spec["capacity"]) {
        faults.required("spec.capacity", "");
    } else {
        for other in present(&spec["capacity"], &["storage"]) {
            faults.one_of("spec.capacity", &json!(other), &["storage"]);
        }
        size(faults, "spec.capacity[storage]", &spec["capacity"]["storage"]);
    }
    let policies = ["Delete", "Recycle", "Retain"];
    faults.one_of("spec.persistentVolumeReclaimPolicy", &spec["persistentVolumeReclaimPolicy"], &policies);
    faults.may_be_named("spec.storageClassName", &spec["storageClassName"], names::dns_subdomain);
    faults.may_be_named("spec.volumeAttributesClassName", &spec["volumeAttributesClassName"], names::dns_subdomain);
    faults.one_of("spec.volumeMode", &spec["volumeMode"], &["Block", "Filesystem"]);
    if !spec["nodeAffinity"].is_null() {
        let path = "spec.nodeAffinity.required";
        if spec["nodeAffinity"]["required"].is_null() {
            faults.required(path, "must specify required node constraints");
        } else {
            affinity::node_selector(faults, path, &spec["nodeAffinity"]["required"]);
        }
    }
    match sources(spec).as_slice() {
        [] => faults.required("spec", "must specify a volume type"),
        [first, others @ ..] => {
            for other in others {
                faults.forbidden(&format!("spec.{other}"), "may not specify more than 1 volume type");
            }
            source(faults, &format!("spec.{first}"), first, spec);
        }
    }
}

/// The volume sources that are set.
fn sources(spec: &Value) -> Vec<&str> {
    present(
        spec,
        &[
            "accessModes",
            "capacity",
            "claimRef",
            "mountOptions",
            "nodeAffinity",
            "persistentVolumeReclaimPolicy",
            "storageClassName",
            "volumeAttributesClassName",
            "volumeMode",
        ],
    )
}

fn source(faults: &mut Faults, path: &str, kind: &str, spec: &Value) {
    let value = &spec[kind];
    match kind {
        "local" => {
            faults.needs(&format!("{path}.path"), &value["path"]);
            if spec["nodeAffinity"].is_null() {
                faults.required("spec.nodeAffinity", "Local volume requires node affinity");
            }
        }
        "csi" => {
            for key in ["driver", "volumeHandle"] {
                faults.needs(&format!("{path}.{key}"), &value[key]);
            }
        }
        _ => volumes::source(faults, path, kind, value),
    }
    if kind == "hostPath" && value["path"] == "/" && spec["persistentVolumeReclaimPolicy"] == "Recycle" {
        let detail = "may not be 'recycle' for a hostPath mount of '/'";
        faults.forbidden("spec.persistentVolumeReclaimPolicy", detail);
    }
}

fn volume_changed(faults: &mut Faults, old: &Value, new: &Value) {
    volume(faults, new);
    let after = &new["spec"];
    let before = &with_allowed_changes(&old["spec"], after);
    let own =
        |spec: &Value| sources(spec).into_iter().map(|key| (key.to_owned(), spec[key].clone())).collect::<Map<_, _>>();
    if own(before) != own(after) {
        let detail = "spec.persistentvolumesource is immutable after creation";
        faults.forbidden("spec.persistentvolumesource", detail);
    }
    faults.immutable("spec.volumeMode", &before["volumeMode"], &after["volumeMode"]);
    if !before["nodeAffinity"].is_null() && before["nodeAffinity"] != after["nodeAffinity"] {
        faults.invalid("spec.nodeAffinity", &after["nodeAffinity"], "field is immutable");
    }
}

/// Deprecated labels of nodes, and their successors.
const RENAMED_LABELS: [(&str, &str); 5] = [
    ("beta.kubernetes.io/arch", "kubernetes.io/arch"),
    ("beta.kubernetes.io/instance-type", "node.kubernetes.io/instance-type"),
    ("beta.kubernetes.io/os", "kubernetes.io/os"),
    ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
    ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
];

/// The old spec of a volume with the changes that its immutable fields allow: a first secret for expansion, and the
/// successors of deprecated labels.
fn with_allowed_changes(before: &Value, after: &Value) -> Value {
    const SECRET: &str = "controllerExpandSecretRef";
    let mut spec = before.clone();
    if before["csi"].is_object() && before["csi"][SECRET].is_null() {
        set_or_remove(ensure_map(&mut spec, "csi"), SECRET, after["csi"][SECRET].clone());
    }
    let new_terms = values::list(&after["nodeAffinity"]["required"]["nodeSelectorTerms"]);
    for (term, new_term) in objects(spec.pointer_mut("/nodeAffinity/required/nodeSelectorTerms")).zip(new_terms) {
        let new_expressions = values::list(&new_term["matchExpressions"]);
        for (expression, new_expression) in objects(term.get_mut("matchExpressions")).zip(new_expressions) {
            let new_key = text(new_expression, "key");
            if expression.get("key").is_some_and(|key| RENAMED_LABELS.contains(&(values::text(key), new_key))) {
                expression.insert("key".into(), json!(new_key));
            }
        }
    }
    spec
}

fn claim(faults: &mut Faults, value: &Value) {
    claim_spec(faults, "spec", &value["spec"]);
}

/// Validates the spec of a claim, also within another object.
pub(super) fn claim_spec(faults: &mut Faults, path: &str, spec: &Value) {
    let at = |field: &str| format!("{path}.{field}");
    access(faults, &at("accessModes"), &spec["accessModes"]);
    label_selector::validate(faults, &at("selector"), &spec["selector"]);
    size(faults, &at("resources[storage]"), &spec["resources"]["requests"]["storage"]);
    for field in ["storageClassName", "volumeAttributesClassName"] {
        faults.may_be_named(&at(field), &spec[field], names::dns_subdomain);
    }
    faults.one_of(&at("volumeMode"), &spec["volumeMode"], &["Block", "Filesystem"]);
    for key in ["dataSource", "dataSourceRef"] {
        let source = &spec[key];
        if source.is_null() {
            continue;
        }
        for part in ["kind", "name"] {
            faults.needs(&at(&format!("{key}.{part}")), &source[part]);
        }
        if is_empty(&source["apiGroup"]) && source["kind"] != "PersistentVolumeClaim" {
            let detail = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
            faults.invalid(&at(key), &source["kind"], detail);
        }
    }
}

fn claim_changed(faults: &mut Faults, old: &Value, new: &Value) {
    claim(faults, new);
    let (before, after) = (&old["spec"], &new["spec"]);
    let old_annotation = &old["metadata"]["annotations"][CLASS];
    let class = &after["storageClassName"];
    let gains_class = before["storageClassName"].is_null() && (old_annotation.is_null() || old_annotation == class);
    let has_volume = !is_empty(&before["volumeName"]);
    let is_bound = old["status"]["phase"] == "Bound";
    let mut allowed = before.clone();
    for (key, may_change) in [
        ("volumeName", !has_volume),
        ("storageClassName", gains_class || (!has_volume && is_empty(&before["storageClassName"]))),
        ("resources", is_bound),
        ("volumeAttributesClassName", is_bound),
    ] {
        if may_change {
            set_or_remove(ensure_object(&mut allowed), key, after[key].clone());
        }
    }
    if !equality::is_equal("k8s.io.api.core.v1.PersistentVolumeClaimSpec", &allowed, after) {
        let detail = "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims\n";
        faults.forbidden("spec", detail);
    }
    faults.tolerate(|faults| {
        faults.immutable("spec.resources.limits", &before["resources"]["limits"], &after["resources"]["limits"]);
        if !gains_class {
            faults.immutable("spec.storageClassName", &before["storageClassName"], class);
        }
        // The annotation may be replaced by the field.
        let annotation = &new["metadata"]["annotations"][CLASS];
        if !(gains_class && annotation.is_null()) {
            faults.immutable(&format!("metadata.annotations[{CLASS}]"), old_annotation, annotation);
        }
    });
    let amount = |spec: &Value| Quantity::from_value(&spec["resources"]["requests"]["storage"]).ok();
    if let (Some(had), Some(wants)) = (amount(before), amount(after))
        && wants < had
    {
        let least = Quantity::from_value(&old["status"]["capacity"]["storage"]).ok();
        if least.is_some_and(|least| wants <= least) {
            let detail = "field can not be less than status.capacity";
            faults.forbidden("spec.resources.requests.storage", detail);
        }
    }
}

/// The access modes as printed columns abbreviate them.
fn access_modes(modes: &Value) -> String {
    let letters =
        [("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")];
    let has = |mode: &str| values::list(modes).iter().any(|one| one == mode);
    letters.into_iter().filter(|(mode, _)| has(mode)).map(|(_, short)| short).collect::<Vec<_>>().join(",")
}

fn phase(object: &Value) -> &str {
    if object["metadata"]["deletionTimestamp"].is_string() { "Terminating" } else { text(&object["status"], "phase") }
}

/// The status of a claim that names its volume; null for others.
fn if_bound(claim: &Value) -> &Value {
    if is_empty(&claim["spec"]["volumeName"]) { &Value::Null } else { &claim["status"] }
}
