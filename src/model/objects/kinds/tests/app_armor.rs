//! The AppArmor annotations of pods and templates.

use serde_json::{Value, json};

use super::{created, of, refusals, update_refusals};
use crate::validation;

const KEY: &str = "container.apparmor.security.beta.kubernetes.io/c";

fn annotated(value: Value) -> Value {
    json!({"metadata": {"annotations": {KEY: value}}})
}

#[test]
fn app_armor_annotation_is_copied_to_the_security_context_on_pod_creation() {
    for (annotation, expected) in [
        ("unconfined", json!({"type": "Unconfined"})),
        ("runtime/default", json!({"type": "RuntimeDefault"})),
        ("localhost/strict", json!({"type": "Localhost", "localhostProfile": "strict"})),
        ("", Value::Null),
    ] {
        let pod = created("Pod", annotated(json!(annotation)));
        assert_eq!(pod["spec"]["containers"][0]["securityContext"]["appArmorProfile"], expected);
        assert_eq!(validation::create(of("Pod"), &pod).len(), 0, "{annotation}");
        let warning =
            format!("metadata.annotations[{KEY}]: deprecated since v1.30; use the \"appArmorProfile\" field instead");
        assert_eq!(validation::warnings(of("Pod"), None, &pod), [warning]);
    }
}

#[test]
fn invalid_and_changed_annotations_are_refused() {
    let with_container = |container: Value| {
        let mut pod = annotated(json!("unconfined"));
        pod["spec"] = json!({"containers": [container]});
        pod
    };
    let confined =
        json!({"name": "c", "image": "i", "securityContext": {"appArmorProfile": {"type": "RuntimeDefault"}}});
    let unconfined = || annotated(json!("unconfined"));
    for (found, expected) in [
        (refusals("Pod", annotated(json!("strict"))), "invalid AppArmor profile name: \"strict\""),
        (refusals("Deployment", json!({"spec": {"template": annotated(json!("x"))}})), "invalid AppArmor profile name"),
        (refusals("Pod", with_container(json!({"name": "d", "image": "i"}))), "container not found"),
        (refusals("Pod", with_container(confined)), "apparmor type in annotation and field must match"),
        (update_refusals("Pod", json!({}), unconfined()), "may not add AppArmor annotations"),
        (update_refusals("Pod", unconfined(), annotated(Value::Null)), "may not remove or update AppArmor"),
    ] {
        assert!(found.len() == 1 && found[0].contains(expected), "{expected}: {found:?}");
    }
}
