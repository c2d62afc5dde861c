//! ConfigMaps and Secrets.
//!
//! Follows `pkg/apis/core/validation/validation.go` and `pkg/registry/core/{configmap,secret}/strategy.go`.

use base64::Engine as _;
use serde_json::{Map, Value, json};

use super::declaration::Declaration;
use super::declaration::DefaultValue::Text;
use crate::columns::{AGE, Column, NAME};
use crate::validation::{Faults, names, text};
use crate::values::{count, ensure_struct};

pub(super) static CONFIG_MAP: Declaration = Declaration {
    short_names: &["cm"],
    validate: Some(config_map),
    validate_update: Some(|faults, old, new| {
        immutable(faults, old, new, &["data", "binaryData"]);
        config_map(faults, new);
    }),
    columns: &[
        NAME,
        Column::text("Data", "How many entries the object holds.")
            .made(|object, _| json!(count(&object["data"]) + count(&object["binaryData"]))),
        AGE,
    ],
    ..Declaration::plain("", "v1", "ConfigMap", "configmaps")
};

pub(super) static SECRET: Declaration = Declaration {
    selectable_fields: &["type"],
    defaults: &[("type", Text("Opaque"))],
    set_defaults: Some(fold),
    validate: Some(secret),
    validate_update: Some(|faults, old, new| {
        faults.immutable("type", &old["type"], &new["type"]);
        immutable(faults, old, new, &["data"]);
        secret(faults, new);
    }),
    columns: &[
        NAME,
        Column::text("Type", "What the data is for.").showing("type"),
        Column::text("Data", "How many entries the object holds.").counting("data"),
        AGE,
    ],
    ..Declaration::plain("", "v1", "Secret", "secrets")
};

/// Moves `stringData`, which is write-only, into `data`.
fn fold(map: &mut Map<String, Value>) {
    let Some(Value::Object(plain)) = map.remove("stringData") else { return };
    if plain.is_empty() {
        return;
    }
    if let Some(data) = ensure_struct(map, "data") {
        for (key, text) in plain {
            let text = text.as_str().unwrap_or("");
            data.insert(key, json!(base64::engine::general_purpose::STANDARD.encode(text)));
        }
    }
}

/// Most bytes of data in a ConfigMap or a Secret.
const DATA_MAX: usize = 1024 * 1024;

fn config_map(faults: &mut Faults, value: &Value) {
    let mut size = 0;
    for (key, data) in value["data"].as_object().into_iter().flatten() {
        faults.named(&format_args!("data[{key}]"), key, names::config_key(key));
        if value["binaryData"].get(key).is_some() {
            faults.invalid(&format!("data[{key}]"), &json!(key), "duplicate of key present in binaryData");
        }
        size += data.as_str().map_or(0, str::len);
    }
    for (key, data) in value["binaryData"].as_object().into_iter().flatten() {
        faults.named(&format_args!("binaryData[{key}]"), key, names::config_key(key));
        size += decoded_length(data);
    }
    if size > DATA_MAX {
        // Upstream names no field here.
        faults.too_long("", DATA_MAX);
    }
}

fn secret(faults: &mut Faults, value: &Value) {
    let mut size = 0;
    for (key, data) in value["data"].as_object().into_iter().flatten() {
        faults.named(&format_args!("data[{key}]"), key, names::config_key(key));
        size += decoded_length(data);
    }
    if size > DATA_MAX {
        faults.too_long("data", DATA_MAX);
    }
    let annotations = &value["metadata"]["annotations"];
    let needed: &[&str] = match text(value, "type") {
        "kubernetes.io/service-account-token" => {
            if text(annotations, "kubernetes.io/service-account.name").is_empty() {
                faults.required("metadata.annotations[kubernetes.io/service-account.name]", "");
            }
            &[]
        }
        "kubernetes.io/dockercfg" => &[".dockercfg"],
        "kubernetes.io/dockerconfigjson" => &[".dockerconfigjson"],
        "kubernetes.io/ssh-auth" => &["ssh-privatekey"],
        "kubernetes.io/tls" => &["tls.crt", "tls.key"],
        "kubernetes.io/basic-auth" => {
            if value["data"].get("username").is_none() && value["data"].get("password").is_none() {
                faults.required("data[username]", "");
                faults.required("data[password]", "");
            }
            &[]
        }
        _ => &[],
    };
    for key in needed {
        let data = &value["data"][*key];
        if data.is_null() || (*key == "ssh-privatekey" && data == "") {
            faults.required(&format!("data[{key}]"), "");
        } else if key.starts_with(".docker")
            && let Some(why) = no_registries(data)
        {
            faults.invalid(&format!("data[{key}]"), &json!("<secret contents redacted>"), why);
        }
    }
}

/// Why the credentials of registries are no JSON object, without quoting them.
fn no_registries(data: &Value) -> Option<String> {
    let bytes = base64::engine::general_purpose::STANDARD.decode(data.as_str().unwrap_or("")).unwrap_or_default();
    match serde_json::from_slice::<Value>(&bytes) {
        Ok(Value::Object(_) | Value::Null) => None,
        Ok(other) => {
            let found = match other {
                Value::Array(_) => "array",
                Value::String(_) => "string",
                Value::Bool(_) => "bool",
                _ => "number",
            };
            Some(format!("json: cannot unmarshal {found} into Go value of type map[string]interface {{}}"))
        }
        Err(error) if error.is_eof() => Some("unexpected end of JSON input".into()),
        Err(error) => Some(format!("invalid character in line {}, column {}", error.line(), error.column())),
    }
}

/// The data of an immutable object cannot be changed, nor the field that makes it immutable.
fn immutable(faults: &mut Faults, old: &Value, new: &Value, data: &[&str]) {
    if old["immutable"] != true {
        return;
    }
    if new["immutable"] != true {
        faults.forbidden("immutable", "field is immutable when `immutable` is set");
    }
    for key in data {
        if old[*key] != new[*key] {
            faults.forbidden(key, "field is immutable when `immutable` is set");
        }
    }
}

/// Length of the bytes that a base64 text encodes.
fn decoded_length(data: &Value) -> usize {
    let text = data.as_str().unwrap_or("");
    let padding = text.bytes().rev().take_while(|byte| *byte == b'=').count();
    (text.len() / 4 * 3).saturating_sub(padding)
}
