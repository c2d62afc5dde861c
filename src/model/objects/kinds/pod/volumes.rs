//! Validation of a pod's volumes.
//!
//! Follows `pkg/apis/core/validation/validation.go`.

use std::collections::{BTreeMap, HashSet};
use std::fmt::Display;

use serde_json::{Value, json};

use super::{downward_api, security};
use crate::kinds::certificates::signer_name;
use crate::kinds::label_selector;
use crate::kinds::persistent_volume::claim_spec;
use crate::quantity::Quantity;
use crate::validation::{Faults, is_empty, list, names, text};

/// Volumes by name.
pub(super) type Volumes<'a> = BTreeMap<&'a str, &'a Value>;

/// Validates the volumes of a pod spec, and returns them.
pub(super) fn volumes<'a>(faults: &mut Faults, path: &str, volumes: &'a Value, is_pod: bool) -> Volumes<'a> {
    let mut seen = Volumes::new();
    for (path, volume) in list(path, volumes) {
        let name = text(volume, "name");
        if name.is_empty() {
            faults.required(&format!("{path}.name"), "");
        } else {
            faults.named(&format_args!("{path}.name"), name, names::dns_label(name));
            if seen.insert(name, volume).is_some() {
                faults.duplicate(&format!("{path}.name"), &volume["name"]);
            }
        }
        // Admission may still give the pods of a template their image.
        if is_pod && volume["image"].is_object() {
            faults.needs(&format_args!("{path}.image.reference"), &volume["image"]["reference"]);
        }
        let sources: Vec<(&String, &Value)> = volume
            .as_object()
            .into_iter()
            .flatten()
            .filter(|(key, source)| *key != "name" && !source.is_null())
            .collect();
        match sources.as_slice() {
            [] => faults.required(&path, "must specify a volume type"),
            [(kind, source_value)] => source(faults, &format!("{path}.{kind}"), kind, source_value),
            [(kind, source_value), others @ ..] => {
                source(faults, &format!("{path}.{kind}"), kind, source_value);
                for (kind, _) in others {
                    faults.forbidden(&format!("{path}.{kind}"), "may not specify more than 1 volume type");
                }
            }
        }
    }
    seen
}

/// Required fields of volume sources.
const NEEDED: [(&str, &[&str]); 21] = [
    ("awsElasticBlockStore", &["volumeID"]),
    ("azureDisk", &["diskName", "diskURI"]),
    ("azureFile", &["secretName", "shareName"]),
    ("cinder", &["volumeID"]),
    ("configMap", &["name"]),
    ("csi", &["driver"]),
    ("flexVolume", &["driver"]),
    ("gcePersistentDisk", &["pdName"]),
    ("gitRepo", &["repository"]),
    ("glusterfs", &["endpoints", "path"]),
    ("hostPath", &["path"]),
    ("iscsi", &["targetPortal", "iqn"]),
    ("nfs", &["server", "path"]),
    ("persistentVolumeClaim", &["claimName"]),
    ("photonPersistentDisk", &["pdID"]),
    ("portworxVolume", &["volumeID"]),
    ("quobyte", &["registry", "volume"]),
    ("rbd", &["image"]),
    ("scaleIO", &["gateway", "system", "volumeName"]),
    ("secret", &["secretName"]),
    ("vsphereVolume", &["volumePath"]),
];

/// Validates a volume source.
pub(in crate::kinds) fn source(faults: &mut Faults, path: &str, kind: &str, source: &Value) {
    for field in NEEDED.iter().filter(|(of, _)| *of == kind).flat_map(|(_, fields)| *fields) {
        faults.needs(&format_args!("{path}.{field}"), &source[*field]);
    }
    security::id(faults, &format_args!("{path}.defaultUser"), &source["defaultUser"]);
    if kind == "emptyDir" {
        faults.between(&format_args!("{path}.mode"), &source["mode"], 0, 0o1777);
    }
    match kind {
        "emptyDir" if Quantity::from_value(&source["sizeLimit"]).is_ok_and(|size| size.sign() < 0) => {
            faults.forbidden(&format!("{path}.sizeLimit"), "SizeLimit field must be a valid resource quantity");
        }
        "hostPath" => {
            no_parents(faults, &format_args!("{path}.path"), text(source, "path"));
            if source["type"] != "" {
                let supported = [
                    "",
                    "BlockDevice",
                    "CharDevice",
                    "Directory",
                    "DirectoryOrCreate",
                    "File",
                    "FileOrCreate",
                    "Socket",
                ];
                faults.one_of(&format_args!("{path}.type"), &source["type"], &supported);
            }
        }
        "secret" | "configMap" => files(faults, path, source),
        "downwardAPI" => {
            mode(faults, &format_args!("{path}.defaultMode"), &source["defaultMode"]);
            downward(faults, &format!("{path}.items"), &source["items"]);
        }
        "projected" => projected(faults, path, source),
        "ephemeral" => {
            let (path, template) = (format!("{path}.volumeClaimTemplate"), &source["volumeClaimTemplate"]);
            if template.is_null() {
                return faults.required(&path, "");
            }
            claim_spec(faults, &format!("{path}.spec"), &template["spec"]);
        }
        "rbd" | "cephfs" if is_empty(&source["monitors"]) => faults.required(&format!("{path}.monitors"), ""),
        "nfs" => {
            let nfs_path = text(source, "path");
            if !nfs_path.is_empty() && !nfs_path.starts_with('/') {
                faults.invalid(&format!("{path}.path"), &source["path"], "must be an absolute path");
            }
        }
        _ => {}
    }
}

fn projected(faults: &mut Faults, path: &str, source: &Value) {
    mode(faults, &format_args!("{path}.defaultMode"), &source["defaultMode"]);
    let (whole, mut taken) = (path, HashSet::new());
    for (path, part) in list(&format_args!("{path}.sources"), &source["sources"]) {
        let kinds: Vec<&String> =
            part.as_object().into_iter().flatten().filter(|(_, part)| !part.is_null()).map(|(kind, _)| kind).collect();
        for kind in kinds.iter().skip(1) {
            faults.forbidden(&format!("{path}.{kind}"), "may not specify more than 1 volume type per source");
        }
        let Some(kind) = kinds.first() else { continue };
        let path = format!("{path}.{kind}");
        let part = &part[kind.as_str()];
        // Tokens are written last, over whatever has their path.
        let own = (*kind == "clusterTrustBundle").then(|| &part["path"]);
        for file in list("", &part["items"]).map(|(_, item)| &item["path"]).chain(own) {
            if !taken.insert(file) && !is_empty(file) {
                faults.invalid(whole, file, "conflicting duplicate paths");
            }
        }
        match kind.as_str() {
            "secret" | "configMap" => {
                if text(part, "name").is_empty() {
                    faults.required(&format!("{path}.name"), "");
                }
                files(faults, &path, part);
            }
            "downwardAPI" => downward(faults, &format!("{path}.items"), &part["items"]),
            "serviceAccountToken" => {
                security::id(faults, &format_args!("{path}.user"), &part["user"]);
                if part["expirationSeconds"].as_i64().is_some_and(|seconds| seconds < 600) {
                    let detail = "may not specify a duration less than 10 minutes";
                    faults.invalid(&format!("{path}.expirationSeconds"), &part["expirationSeconds"], detail);
                }
                local_path(faults, &format_args!("{path}.path"), text(part, "path"));
            }
            "clusterTrustBundle" => {
                match (part["name"].is_null(), part["signerName"].is_null()) {
                    (false, false) => faults.invalid(&path, part, "only one of name and signerName may be used"),
                    (true, true) => faults.required(&path, "either name or signerName must be specified"),
                    (true, false) => {
                        signer_name(faults, &format!("{path}.signerName"), &part["signerName"]);
                        label_selector::validate(faults, &format!("{path}.labelSelector"), &part["labelSelector"]);
                    }
                    (false, true) => drop(faults.needs(&format_args!("{path}.name"), &part["name"])),
                }
                local_path(faults, &format_args!("{path}.path"), text(part, "path"));
            }
            _ => {}
        }
    }
}

fn files(faults: &mut Faults, path: &str, source: &Value) {
    mode(faults, &format_args!("{path}.defaultMode"), &source["defaultMode"]);
    for (path, item) in list(&format_args!("{path}.items"), &source["items"]) {
        if text(item, "key").is_empty() {
            faults.required(&format!("{path}.key"), "");
        }
        local_path(faults, &format_args!("{path}.path"), text(item, "path"));
        mode(faults, &format_args!("{path}.mode"), &item["mode"]);
        security::id(faults, &format_args!("{path}.user"), &item["user"]);
    }
}

fn downward(faults: &mut Faults, path: &str, items: &Value) {
    for (path, item) in list(path, items) {
        local_path(faults, &format_args!("{path}.path"), text(item, "path"));
        mode(faults, &format_args!("{path}.mode"), &item["mode"]);
        security::id(faults, &format_args!("{path}.user"), &item["user"]);
        if item["fieldRef"].is_object() {
            downward_api::field(faults, &format!("{path}.fieldRef"), &item["fieldRef"], &downward_api::IN_VOLUMES);
        } else if item["resourceFieldRef"].is_object() {
            downward_api::resource(faults, &format!("{path}.resourceFieldRef"), &item["resourceFieldRef"], true);
        }
        match (item["fieldRef"].is_object(), item["resourceFieldRef"].is_object()) {
            (true, true) => faults.invalid(
                &path,
                &json!("resource"),
                "fieldRef and resourceFieldRef can not be specified simultaneously",
            ),
            (false, false) => faults.required(&path, "one of fieldRef and resourceFieldRef is required"),
            _ => {}
        }
    }
}

fn mode(faults: &mut Faults, path: &(impl Display + ?Sized), mode: &Value) {
    if mode.as_i64().is_some_and(|mode| !(0..=0o777).contains(&mode)) {
        faults.invalid(path, mode, "must be a number between 0 and 0777 (octal), both inclusive");
    }
}

/// Validates a path inside a volume: relative, and without `..`.
pub(in crate::kinds) fn local_path(faults: &mut Faults, path: &(impl Display + ?Sized), value: &str) {
    if value.is_empty() {
        faults.required(path, "");
        return;
    }
    relative(faults, path, value);
    if value.starts_with("..") && !value.starts_with("../") && value != ".." {
        faults.invalid(path, &json!(value), "must not start with '..'");
    }
}

/// Validates a path that may be empty, but neither absolute nor with `..`.
pub(in crate::kinds) fn relative(faults: &mut Faults, path: &(impl Display + ?Sized), value: &str) {
    if value.starts_with('/') {
        faults.invalid(path, &json!(value), "must be a relative path");
    }
    no_parents(faults, path, value);
}

pub(super) fn no_parents(faults: &mut Faults, path: &(impl Display + ?Sized), value: &str) {
    if value.split('/').any(|part| part == "..") {
        faults.invalid(path, &json!(value), "must not contain '..'");
    }
}
