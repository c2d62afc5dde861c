//! The warning about Ingresses that no IngressClass matches.

use super::*;

fn class(name: &str, is_default: bool) -> Value {
    let mut class = object("networking.k8s.io/v1", "IngressClass", name, json!({"spec": {"controller": "a.b/c"}}));
    class["metadata"]["annotations"] = json!({"ingressclass.kubernetes.io/is-default-class": is_default.to_string()});
    class
}

/// The warnings for an update, which does not get the default class.
fn warnings(classes: &[Value], value: &Value) -> String {
    validate(&request(&state(classes), value, Some(value)), value).unwrap().join("; ")
}

#[test]
fn ingress_warning_appears_only_without_a_matching_class() {
    let ingress = |spec: Value| object("networking.k8s.io/v1", "Ingress", "i", json!({"spec": spec}));
    let (plain, named) = (ingress(json!({})), ingress(json!({"ingressClassName": "a"})));
    let mut annotated = plain.clone();
    annotated["metadata"]["annotations"] = json!({"kubernetes.io/ingress.class": "a"});

    for value in [&plain, &named, &annotated] {
        assert!(warnings(&[], value).contains("run `barque ingress enable`"), "{value}");
        assert_eq!(warnings(&[class("a", true)], value), "");
    }
    for value in [&named, &annotated] {
        assert_eq!(warnings(&[class("a", false)], value), "");
        let warning = warnings(&[class("b", true), class("c", false)], value);
        assert!(warning.contains("\"a\" does not exist") && warning.ends_with("class (b, c)"), "{warning}");
    }
    assert!(warnings(&[class("a", false)], &plain).contains("none is the default"));
    assert_eq!(warnings(&[], &class("a", false)), "");
}
