//! Typed views: a stored object as a `k8s-openapi` type.
//!
//! Decoding costs a parse, so callers keep the view beside the object's revision and decode once.

use views::View;

use crate::{Error, Object, json};

/// The stored bytes as `T`, without a resource version.
///
/// # Errors
/// [`Error::Untyped`] when the bytes do not decode as `T`. For Secrets it contains only the position, because the
/// decoder's message may quote a value.
pub fn typed<T: View>(object: &Object) -> Result<T, Error> {
    views::from_bytes(&object.bytes()).map_err(|error| untyped(object, std::any::type_name::<T>(), &error))
}

fn untyped(object: &Object, view: &'static str, error: &serde_json::Error) -> Error {
    let head = json::parse(&object.bytes()).unwrap_or_default();
    let text = |value: &serde_json::Value| value.as_str().unwrap_or("").to_owned();
    let (namespace, name) = (text(&head["metadata"]["namespace"]), text(&head["metadata"]["name"]));
    Error::Untyped {
        resource: text(&head["kind"]),
        name: if namespace.is_empty() { name } else { format!("{namespace}/{name}") },
        view,
        reason: if head["kind"] == "Secret" {
            format!("at line {} column {}", error.line(), error.column())
        } else {
            error.to_string()
        },
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::core::v1::Pod;
    use serde_json::json;

    use super::*;
    use crate::kind;

    #[test]
    fn decode_error_names_the_object() {
        let pod = kind::by_kind("v1", "Pod").unwrap();
        let value = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "namespace": "b", "uid": "u"}, "spec": 7});
        let error = typed::<Pod>(&Object::new(pod, &value).unwrap()).unwrap_err();
        assert!(error.to_string().contains("failed to decode the stored Pod b/a as"), "{error}");
    }

    #[test]
    fn decode_error_does_not_leak_secret_data() {
        let secret = kind::by_kind("v1", "Secret").unwrap();
        let value =
            json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a", "uid": "u"}, "data": "hunter2"});
        let error = typed::<k8s_openapi::api::core::v1::Secret>(&Object::new(secret, &value).unwrap()).unwrap_err();
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }

    #[test]
    fn stored_pod_decodes_into_its_typed_form() {
        let pod = kind::by_kind("v1", "Pod").unwrap();
        let value = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "uid": "u"},
            "spec": {"containers": [{"name": "c", "resources": {"limits": {"cpu": "1"}}}]},
        });
        let view: Pod = typed(&Object::new(pod, &value).unwrap()).unwrap();
        assert_eq!(view.spec.unwrap().containers[0].name, "c");
    }
}
