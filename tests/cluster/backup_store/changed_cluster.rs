//! A namespace returns to a cluster that has changed since the backup.

use harness::s3;
use serde_json::{Value, json};
use testkit::{require, until};

use super::{NEEDS, Shop};

/// Defines the kind Ship with one version, which has one field.
fn define_ships(shop: &Shop, version: &str, field: &str) {
    let schema = json!({"type": "object", "properties": {field: {"type": "string"}}});
    let version = json!({"name": version, "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
    shop.apply(&json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "ships.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
        "names": {"plural": "ships", "kind": "Ship"}, "versions": [version]}}));
    shop.kubectl("wait crd/ships.example.com --for=condition=Established --timeout=60s");
}

/// Creates the Secret `owned`.
fn create_dependent(shop: &Shop, owner: &str) {
    let owner: Value = serde_json::from_str(&shop.kubectl(&format!("get {owner} -o json"))).unwrap();
    let reference = json!({"apiVersion": owner["apiVersion"], "kind": owner["kind"],
        "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"]});
    shop.apply(
        &json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "owned", "ownerReferences": [reference]}}),
    );
}

fn owner_field(shop: &Shop, field: &str) -> String {
    shop.kubectl(&format!("get secret/owned -o jsonpath={{.metadata.ownerReferences[*].{field}}}"))
}

fn await_object(shop: &Shop, object: &str) {
    until(object, || !shop.kubectl(&format!("get {object} --ignore-not-found -o name")).is_empty());
}

#[test]
fn objects_return_despite_taken_ports_changed_rules_and_a_new_namespace() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    shop.kubectl("label namespace shop team=a");
    shop.kubectl(r#"patch serviceaccount/default -p {"imagePullSecrets":[{"name":"pull"}]}"#);
    shop.kubectl("create priorityclass high --value=1");
    shop.kubectl(r#"run urgent --image=any --overrides={"spec":{"priorityClassName":"high"}}"#);
    shop.apply(&json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "small"},
        "spec": {"limits": [{"type": "PersistentVolumeClaim", "max": {"storage": "1Mi"}}]}}));
    shop.apply(&json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "web"},
        "spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": [{"port": 80}]}}));
    let ports = shop.kubectl("get service/web -o jsonpath={.spec.ports[0].nodePort},{.spec.healthCheckNodePort}");
    create_dependent(&shop, "clusterrole/view");
    shop.back_up();

    shop.kubectl("delete namespace/shop priorityclass/high");
    shop.kubectl("create priorityclass high --value=2");
    shop.kubectl("create namespace shop");
    await_object(&shop, "serviceaccount/default");
    for port in ports.split(',') {
        shop.kubectl(&format!("create service nodeport other-{port} --tcp=80 --node-port={port}"));
    }
    let output = shop.ok("restore namespace/shop");
    assert_eq!(output.matches("has a new node port").count(), 2, "{output}");
    assert!(output.contains("team=a`"), "{output}");
    assert!(output.contains("ServiceAccount default exists"), "{output}");
    shop.await_pod("shop", "db-0");
    assert_eq!(shop.kubectl("get pod/db-0 -o jsonpath={.spec.imagePullSecrets[0].name}"), "pull");
    assert_eq!(shop.kubectl("get pod/urgent -o jsonpath={.spec.priority}"), "2");
    assert_eq!(owner_field(&shop, "name"), "view");
}

#[test]
fn custom_resource_gets_the_served_version_if_that_has_its_fields() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    define_ships(&shop, "v1", "cargo");
    shop.apply(&json!({"apiVersion": "example.com/v1", "kind": "Ship", "metadata": {"name": "one"}, "cargo": "tea"}));
    create_dependent(&shop, "ship/one");
    shop.back_up();
    shop.kubectl("delete namespace/shop");
    shop.kubectl("delete crd/ships.example.com");

    define_ships(&shop, "v2", "load");
    shop.refused("undelete namespace/shop", "cargo");
    define_ships(&shop, "v2", "cargo");
    shop.ok("restore namespace/shop");
    assert!(shop.kubectl("get --raw /apis/example.com/v2/namespaces/shop/ships/one").contains(r#""cargo":"tea""#));
    assert_eq!(owner_field(&shop, "apiVersion"), "example.com/v2");
}

#[test]
fn object_whose_webhook_fails_until_the_workloads_run_returns_with_the_same_command() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    shop.kubectl("create configmap checked");
    create_dependent(&shop, "configmap/checked");
    shop.back_up();
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]});
    let webhook = json!({"name": "db.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
        "clientConfig": {"service": {"namespace": "shop", "name": "absent"}}, "rules": [rule]});
    for command in ["undelete namespace/shop", "restore namespace/shop"] {
        shop.apply(&json!({"apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": "db"}, "webhooks": [webhook]}));
        shop.kubectl("delete namespace/shop");
        let output = std::thread::scope(|scope| {
            scope.spawn(|| {
                await_object(&shop, "pod/db-0");
                shop.await_pod("shop", "db-0");
                shop.kubectl("delete validatingwebhookconfiguration/db");
            });
            shop.ok(command)
        });
        assert!(output.contains("db.example.com"), "{output}");
        assert_eq!(owner_field(&shop, "name"), "checked");
    }
}
