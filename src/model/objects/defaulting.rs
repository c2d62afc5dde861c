//! Defaulting: the values of fields that a client leaves out.
//!
//! Defaults come from the declaration of each kind (`kinds`), after upstream's `pkg/apis/*/v1/defaults.go`, and from
//! the field table. [`apply`] runs on every write, [`admission_defaults`] only on creation. Both are idempotent.

use std::sync::LazyLock;

use serde_json::{Map, Value, json};

pub use crate::kinds::pod::admission::TOLERATION_SECONDS;
pub use crate::kinds::pod::service_account::{
    DEFAULT_SERVICE_ACCOUNT, TOKEN_VOLUME_PREFIX, add_service_account, missing_service_account, service_account_of,
};

use crate::Kind;
use crate::fields::{self, Field, Label, Message, NameMap, Type};
use crate::kinds::declaration::DefaultValue;
use crate::values::{object, objects, set_default};

/// Sets the defaults of `kind` in a decoded value.
///
/// In Secrets it also moves `stringData`, which is write-only, into `data`. Values of the wrong type are left alone:
/// decoding refuses them.
pub fn apply(kind: &Kind, value: &mut Value) {
    if let Some(custom) = &kind.custom {
        return custom.set_defaults(value);
    }
    let Some(map) = value.as_object_mut() else { return };
    for (path, default) in kind.declared.defaults {
        constant(map, path, *default);
    }
    if let Some(set_defaults) = kind.declared.set_defaults {
        set_defaults(map);
    }
    if let Some(defaults) = TABLE_DEFAULTS.get(kind.message.as_str()) {
        defaults.set(map);
    }
}

/// As [`apply`], for a write to `/status`. Skips the spec of a pod: the write discards it, and no other default depends
/// on it.
pub fn apply_for_status(kind: &Kind, value: &mut Value) {
    let is_pod = kind.group.is_empty() && kind.kind == "Pod";
    let spec = value.get_mut("spec").filter(|_| is_pod).map(Value::take);
    apply(kind, value);
    if let Some(spec) = spec {
        value["spec"] = spec;
    }
}

/// Sets what upstream's admission plug-ins write into a new object of `kind`, as far as they need nothing but the
/// object.
pub fn admission_defaults(kind: &Kind, value: &mut Value) {
    if let (Some(set_defaults), Some(map)) = (kind.declared.admission_defaults, value.as_object_mut()) {
        set_defaults(map);
    }
}

/// Sets the field at a path (`spec.ports[].protocol`), where its parent exists.
fn constant(map: &mut Map<String, Value>, path: &str, default: DefaultValue) {
    let Some((step, rest)) = path.split_once('.') else {
        if matches!(default, DefaultValue::NonZero(_)) && map.get(path).and_then(Value::as_i64) == Some(0) {
            map.remove(path);
        }
        return set_default(map, path, default.value());
    };
    match step.strip_suffix("[]") {
        Some(step) => objects(map.get_mut(step)).for_each(|map| constant(map, rest, default)),
        None => {
            if let Some(map) = object(map.get_mut(step)) {
                constant(map, rest, default);
            }
        }
    }
}

/// The defaults that the field table declares in one message and below it.
struct TableDefaults {
    /// Fields with their defaults.
    values: Vec<(&'static str, Value)>,
    /// Fields that lead to more defaults, with the name of their message.
    nested: Vec<(&'static Field, &'static str)>,
}

/// By message; most messages lead to no default and are absent, so that their values are not visited.
static TABLE_DEFAULTS: LazyLock<NameMap<TableDefaults>> = LazyLock::new(|| {
    let mut table = NameMap::default();
    // Messages can contain themselves, so repeat until no further one is found.
    loop {
        let all = fields::messages().map(|message| (message.name, TableDefaults::of(message, &table)));
        let next: NameMap<_> = all.filter(|(_, found)| !found.values.is_empty() || !found.nested.is_empty()).collect();
        if next.len() == table.len() {
            return next;
        }
        table = next;
    }
});

impl TableDefaults {
    fn of(message: &'static Message, known: &NameMap<Self>) -> Self {
        let values = message.json_fields().filter_map(|field| Some((field.json, default_of(field)?))).collect();
        let nested = message.json_fields().filter_map(|field| match field.ty {
            Type::Message(name) if known.contains_key(name) => Some((field, name)),
            _ => None,
        });
        Self { values, nested: nested.collect() }
    }

    fn set(&self, map: &mut Map<String, Value>) {
        for &(field, message) in &self.nested {
            let Some(value) = map.get_mut(field.json) else { continue };
            let Some(inner) = TABLE_DEFAULTS.get(message) else { continue };
            match (field.label, value) {
                (Label::Single, Value::Object(map)) => inner.set(map),
                (Label::Repeated, Value::Array(list)) => {
                    list.iter_mut().filter_map(Value::as_object_mut).for_each(|map| inner.set(map));
                }
                (Label::Map, Value::Object(map)) => {
                    map.values_mut().filter_map(Value::as_object_mut).for_each(|map| inner.set(map));
                }
                _ => {}
            }
        }
        for (key, default) in &self.values {
            set_default(map, key, default.clone());
        }
    }
}

fn default_of(field: &Field) -> Option<Value> {
    let default: Value = match field.default? {
        "ref(AzureDataDiskCachingReadWrite)" => json!("ReadWrite"),
        "ref(AzureSharedBlobDisk)" => json!("Shared"),
        other => serde_json::from_str(other).ok()?,
    };
    // The zero value of a plain field is the same as its absence.
    let zero = default == json!("") || default == json!(0) || default == json!(false);
    (field.pointer || !zero).then_some(default)
}

#[cfg(test)]
mod tests;
