//! Typed views: JSON decoded into `k8s-openapi` types, or into a caller's struct with the few fields that it needs. Pure.
//!
//! A deserializer is generic, so it is compiled again in each crate that calls it, and for each source of JSON. That of
//! `PodSpec` alone has megabytes of code. So Kubernetes types are decoded only here, through non-generic functions and
//! from one source, a byte slice. To decode another type, add it to the list in `kinds.rs`.
//!
//! A view is read-only. Free-form values in it may lack the key that `serde_json` reserves, so what is written back has to
//! come from [`json::parse`].

pub mod json;
mod kinds;
mod slim_pod;

use std::borrow::Borrow;

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use serde_json::value::RawValue;

pub use crate::slim_pod::SlimPod;

/// The one deserializer type of all views.
pub type Parser<'a> = serde_json::Deserializer<serde_json::de::SliceRead<'a>>;

/// A type that JSON is decoded into. For a struct of your own, write `impl View for Mine {}`, and decode its
/// Kubernetes fields with [`field`], except for scalars such as `Time`.
pub trait View: DeserializeOwned {
    /// Reads one value. Callers use [`from_bytes`] or [`from_value`].
    ///
    /// # Errors
    /// When the value does not fit the type.
    fn read(parser: &mut Parser<'_>) -> serde_json::Result<Self> {
        Self::deserialize(parser)
    }
}

/// Decodes JSON text, which may nest as deeply as [`json::parse`] allows.
///
/// # Errors
/// As [`json::parse`], and when the value does not fit `T`.
pub fn from_bytes<T: View>(bytes: &[u8]) -> serde_json::Result<T> {
    read_all(Parser::from_slice(bytes)).or_else(|error| {
        let Some(plain) = without_reserved_key(bytes) else { return Err(error) };
        // `json::parse` has checked the depth.
        let mut parser = Parser::from_slice(&plain);
        parser.disable_recursion_limit();
        read_all(parser).map_err(|_| error)
    })
}

/// Decodes a JSON value.
///
/// # Errors
/// As [`from_bytes`]. The message has no line and column.
pub fn from_value<T: View>(value: impl Borrow<Value>) -> serde_json::Result<T> {
    from_bytes(&encode(value.borrow())?).map_err(without_position)
}

/// Decodes the `items` of a list; `null` is an empty list.
///
/// # Errors
/// As [`from_value`], and when the list has items that are not an array.
pub fn items<T: View>(list: &Value) -> serde_json::Result<Vec<T>> {
    match &list["items"] {
        Value::Null => Ok(Vec::new()),
        Value::Array(items) => items.iter().map(from_value).collect(),
        _ => Err(Error::custom("the items of the list are not an array")),
    }
}

/// For `#[serde(deserialize_with = "views::field")]` on a field of a Kubernetes type. An optional field also needs
/// `default`. It does not work below `flatten` or in an untagged or internally tagged enum.
///
/// # Errors
/// As [`from_value`].
pub fn field<'de, T: View, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    // Not through a `Value`, which would interpret the key that `serde_json` reserves.
    let text = Box::<RawValue>::deserialize(deserializer)?;
    from_bytes(text.get().as_bytes()).map_err(without_position).map_err(Error::custom)
}

fn read_all<T: View>(mut parser: Parser<'_>) -> serde_json::Result<T> {
    let view = T::read(&mut parser)?;
    parser.end()?;
    Ok(view)
}

fn encode(value: &Value) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(value)
}

fn without_reserved_key(bytes: &[u8]) -> Option<Vec<u8>> {
    let mut value = json::parse(bytes).ok()?;
    json::remove_reserved_key(&mut value);
    encode(&value).ok()
}

/// The position would refer to text that the caller never had.
fn without_position(error: serde_json::Error) -> serde_json::Error {
    let position = format!(" at line {} column {}", error.line(), error.column());
    Error::custom(error.to_string().trim_end_matches(&position))
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
    use serde_json::json;

    use super::*;

    #[test]
    fn deeply_nested_managed_fields_are_decoded() {
        let fields = (0..300).fold(json!({}), |inner, _| json!({"f:a": inner}));
        let pod = json!({"metadata": {"name": "a", "managedFields": [{"fieldsV1": fields}]}});
        for view in [from_bytes::<Pod>(pod.to_string().as_bytes()), from_value(&pod)] {
            assert_eq!(view.unwrap().metadata.managed_fields.unwrap()[0].fields_v1.as_ref().unwrap().0, fields);
        }
    }

    #[test]
    fn text_after_the_value_is_refused() {
        assert!(from_bytes::<Pod>(b"{} ").is_ok());
        assert!(from_bytes::<Pod>(b"{} {}").is_err());
    }

    #[test]
    fn error_from_decoding_a_parsed_value_has_no_line_or_column() {
        let error = from_value::<Pod>(json!({"spec": 7})).unwrap_err();
        assert_eq!(error.to_string(), "invalid type: integer `7`, expected PodSpec");
    }

    #[test]
    fn field_keeps_the_reserved_key_in_a_map_of_strings() {
        #[derive(Deserialize)]
        struct Record {
            #[serde(deserialize_with = "field")]
            volume: PersistentVolume,
        }

        impl View for Record {}

        let csi =
            json!({"driver": "d", "volumeHandle": "h", "volumeAttributes": {"$serde_json::private::RawValue": "x"}});
        let record: Record = from_value(json!({"volume": {"spec": {"csi": csi}}})).unwrap();
        assert_eq!(json!(record.volume.spec.unwrap().csi), csi);
    }

    #[test]
    fn list_without_items_is_empty() {
        assert!(items::<Pod>(&json!({"items": null})).unwrap().is_empty());
        assert_eq!(items::<Pod>(&json!({"items": [{}, {}]})).unwrap().len(), 2);
        assert!(items::<Pod>(&json!({"items": {}})).is_err());
    }
}
