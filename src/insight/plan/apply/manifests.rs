//! Reads the objects of the files.

use std::sync::Arc;

use explain::ObjectRef;
use explain::text::{printable, shortened};
use objects::{Kind, Status, kind};
use plan_model::File;
use serde_json::Value;

pub(super) const MESSAGE_MAX: usize = 2000;
pub(super) const CRD: &str = "CustomResourceDefinition";

/// The part of a chart that an object is from, by the comment with which `helm template` begins each file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChartFolder {
    Templates,
    Crds,
}

impl ChartFolder {
    fn of_comment(line: &str) -> Option<Self> {
        let path = line.strip_prefix("# Source: ").filter(|path| !path.contains("://"))?;
        let has = |folder: &str| path.split('/').any(|part| part == folder);
        // Subcharts and folders of templates can have the name "crds" too.
        if has("templates") { Some(Self::Templates) } else { has("crds").then_some(Self::Crds) }
    }
}

/// One object of the files.
pub(super) struct Manifest {
    /// Its file and line.
    pub source: String,
    pub folder: Option<ChartFolder>,
    pub value: Value,
}

impl Manifest {
    /// The string at a JSON pointer; empty if there is none.
    pub fn text(&self, pointer: &str) -> &str {
        self.value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
    }

    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.value["metadata"]["annotations"][key].as_str()
    }

    pub fn is(&self, kind: &str) -> bool {
        self.text("/kind") == kind
    }

    pub fn group(&self) -> &str {
        self.text("/apiVersion").split_once('/').map_or("", |(group, _)| group)
    }

    /// Its kind, if that is built in or one of `custom`.
    pub fn kind(&self, custom: &[Arc<Kind>]) -> Option<Arc<Kind>> {
        let (version, name) = (self.text("/apiVersion"), self.text("/kind"));
        let custom = || custom.iter().find(|one| one.kind == name && one.api_version() == version);
        kind::by_kind(version, name).or_else(custom).cloned()
    }

    /// Its name, in `namespace` unless it names its own.
    pub fn name(&self, kind: Option<&Kind>, namespace: &str) -> ObjectRef {
        let or = |pointer: &str, other: &str| {
            Some(self.text(pointer)).filter(|it| !it.is_empty()).unwrap_or(other).to_owned()
        };
        ObjectRef {
            kind: self.text("/kind").to_owned(),
            resource: kind.map(|kind| kind.resource().to_string()).unwrap_or_default(),
            namespace: if kind.is_some_and(|kind| kind.namespaced) {
                or("/metadata/namespace", namespace)
            } else {
                String::new()
            },
            name: or("/metadata/name", self.text("/metadata/generateName")),
        }
    }

    /// Whether it is the CRD of another object.
    pub fn defines(&self, other: &Self) -> bool {
        self.is(CRD) && self.text("/spec/group") == other.group() && other.is(self.text("/spec/names/kind"))
    }
}

/// Sets a label or an annotation. A `field` that is no map is left for the API to refuse.
pub(super) fn set_metadata(object: &mut Value, field: &str, key: &str, value: &str) {
    let map = &mut object["metadata"][field];
    if map.is_object() || map.is_null() {
        map[key] = value.into();
    }
}

/// The objects of all files, in their order.
pub(super) fn read(files: &[File]) -> Result<Vec<Manifest>, Status> {
    let mut manifests = Vec::new();
    for File { name, text } in files {
        let invalid = |why: String| Status::bad_request(printable(&shortened(&format!("{name}: {why}"), MESSAGE_MAX)));
        let comments: Vec<(usize, ChartFolder)> = text
            .lines()
            .enumerate()
            .filter_map(|(index, line)| Some((index, ChartFolder::of_comment(line)?)))
            .collect();
        for (line, mut document) in objects::yaml::documents(text).map_err(invalid)? {
            use_integers(&mut document);
            let folder =
                comments[..comments.partition_point(|(index, _)| *index < line)].last().map(|(_, folder)| *folder);
            let is_list =
                document["kind"].as_str().is_some_and(|kind| kind.ends_with("List")) && document.get("items").is_some();
            for value in
                if is_list { document["items"].as_array().cloned().unwrap_or_default() } else { vec![document] }
            {
                let manifest = Manifest { source: printable(&format!("{name}:{line}")), folder, value };
                let object = manifest.name(None, "");
                let fields = [
                    ("apiVersion", manifest.text("/apiVersion")),
                    ("kind", &*object.kind),
                    ("metadata.name", &*object.name),
                ];
                if let Some((field, _)) = fields.iter().find(|(_, value)| value.is_empty()) {
                    return Err(invalid(format!(
                        "line {line}: not a Kubernetes object: its {field} is missing or not a string"
                    )));
                }
                manifests.push(manifest);
            }
        }
    }
    if manifests.is_empty() { Err(Status::bad_request("the files contain no objects")) } else { Ok(manifests) }
}

/// kubectl sends `3.0` as `3`.
fn use_integers(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(use_integers),
        Value::Object(fields) => fields.values_mut().for_each(use_integers),
        Value::Number(number) if number.is_f64() => {
            if let Some(whole) = number.to_string().strip_suffix(".0").and_then(|digits| digits.parse::<i64>().ok()) {
                *number = whole.into();
            }
        }
        _ => {}
    }
}
