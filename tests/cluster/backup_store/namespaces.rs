//! `barque restore namespace`: what returns is what was there, and a copy cannot touch its original.

use std::process::Command;

use harness::s3;
use serde_json::json;
use testkit::{require, until};

use super::{CLAIM, NEEDS, Shop, chart, past_second};
use crate::deployed::BARQUE;

/// The output of a command that succeeds, on one line.
#[track_caller]
fn output(shop: &Shop, line: &str) -> String {
    shop.ok(line).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The text between `before` and the next `end`.
#[track_caller]
fn after<'a>(text: &'a str, before: &str, end: char) -> &'a str {
    text.split_once(before).and_then(|(_, rest)| rest.split(end).next()).expect(text)
}

#[test]
fn helm_in_a_copy_changes_only_the_copy() {
    require!(s3::is_installed(), "{NEEDS}");
    require!(chart::is_installed(), "helm, which `make test` fetches");
    let shop = Shop::protected(1, 1);
    shop.release("shop", "one");
    shop.release("shop", "two");
    shop.ok("backup now pvc/files -n shop");
    let original = || {
        let objects = "deployment/app pvc/files configmap/app clusterrole/app-shop";
        shop.kubectl(&format!(
            "get {objects} -o jsonpath={{..metadata.uid}}{{..deletionTimestamp}}{{..args}}{{..setting}}"
        ))
    };
    let before = original();
    let plan = output(&shop, "restore namespace/shop --as test");
    assert!(plan.contains("ClusterRole app-shop"), "{plan}");

    shop.helm("rollback app 1 -n test");
    assert_eq!(shop.setting("test"), "one");
    shop.release("test", "three");
    assert_eq!(shop.setting("test"), "three");
    shop.helm("uninstall app -n test");
    until("the end of the copy's objects", || {
        shop.kubectl("get deployment/app pvc/files configmap/app -n test --ignore-not-found -o name").is_empty()
    });
    assert_eq!(original(), before);
}

#[test]
fn what_points_to_the_original_starts_only_by_the_printed_commands() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    for line in [
        "create service clusterip db --tcp=5432",
        "create secret generic login --from-literal=url=pg://app:hunter2@db.shop:5432",
        "create deployment worker --image=any --replicas=2",
        "set env deployment/worker --from=secret/login",
        "run tool --image=any --env=DB_HOST=db.shop.svc.cluster.local",
        "rollout status deployment/worker --timeout=60s",
    ] {
        shop.kubectl(line);
    }
    shop.back_up();
    let plan = output(&shop, "restore namespace/shop --as test");
    assert!(plan.contains("key url of Secret login") && plan.contains("variable DB_HOST"), "{plan}");
    assert!(!plan.contains("hunter2"), "{plan}");
    shop.await_pod("test", "db-0");
    shop.cluster.settle().unwrap();
    assert_eq!(shop.kubectl("get pods -n test -o name"), "pod/db-0\n");

    shop.kubectl(after(&plan, "then run `kubectl ", '`'));
    shop.kubectl("wait deployment/worker -n test --for=jsonpath={.status.readyReplicas}=2 --timeout=60s");
    let command: Vec<&str> = after(&plan, "anyway, run `barque ", '`').split(' ').collect();
    harness::fixture::run(Command::new(BARQUE).args(command)).unwrap();
    shop.await_pod("test", "tool");
}

#[test]
fn stuck_rollout_quota_and_claim_of_an_operator_return_as_they_were() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    let version = json!({"name": "v1", "served": true, "storage": true, "subresources": {"status": {}},
        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}});
    shop.apply(&json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "ships.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
        "names": {"plural": "ships", "kind": "Ship"}, "versions": [version]}}));
    shop.kubectl("wait crd/ships.example.com --for=condition=Established --timeout=60s");
    shop.apply(&json!({"apiVersion": "example.com/v1", "kind": "Ship", "metadata": {"name": "one"}}));
    let operate = || {
        let uid = shop.kubectl("get ship/one -o jsonpath={.metadata.uid}");
        let owner =
            json!({"apiVersion": "example.com/v1", "kind": "Ship", "name": "one", "uid": uid, "controller": true});
        shop.kubectl(r#"patch ship/one --subresource status --type merge -p {"status":{"primary":"one-1"}}"#);
        shop.kubectl(&format!("patch pvc/{CLAIM} -p {}", json!({"metadata": {"ownerReferences": [owner]}})));
    };
    let owner = || shop.kubectl(&format!("get pvc/{CLAIM} -o jsonpath={{.metadata.ownerReferences}}"));
    operate();
    shop.kubectl("create deployment web --image=any");
    shop.kubectl("rollout status deployment/web --timeout=60s");
    shop.kubectl(r#"patch deployment/web -p {"spec":{"template":{"spec":{"nodeSelector":{"no":"node"}}}}}"#);
    shop.kubectl("wait deployment/web --for=jsonpath={.status.replicas}=2 --timeout=60s");
    // The quota counts only the pods of the next Deployment, and holds it back.
    shop.kubectl("create priorityclass batch --value=1");
    let scope = json!({"scopeName": "PriorityClass", "operator": "In", "values": ["batch"]});
    shop.apply(&json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "batch"},
        "spec": {"hard": {"pods": "2"}, "scopeSelector": {"matchExpressions": [scope]}}}));
    shop.kubectl("wait quota/batch --for=jsonpath={.status.hard.pods}=2 --timeout=60s");
    let pod = json!({"priorityClassName": "batch", "containers": [{"name": "main", "image": "any"}]});
    shop.apply(&json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "many"}, "spec": {"replicas": 5,
        "selector": {"matchLabels": {"app": "many"}}, "template": {"metadata": {"labels": {"app": "many"}}, "spec": pod}}}));
    shop.kubectl("set image statefulset/db main=other");
    shop.kubectl("rollout status statefulset/db --timeout=60s");
    shop.back_up();
    let history = || shop.kubectl("get replicasets,controllerrevisions -o name");
    let before = history();

    shop.kubectl("delete namespace shop");
    let plan = output(&shop, "restore namespace/shop");
    assert!(plan.contains("for the operator of Ship one to adopt"), "{plan}");
    assert_eq!(owner(), "");
    shop.kubectl("wait deployment/web --for=jsonpath={.status.readyReplicas}=1 --timeout=60s");
    shop.kubectl("wait deployment/many --for=condition=ReplicaFailure --timeout=60s");
    assert_eq!(shop.kubectl("get pods -l app=many -o name").lines().count(), 2);
    assert_eq!(history(), before);
    shop.kubectl("rollout undo deployment/web");
    shop.kubectl("rollout status deployment/web --timeout=60s");
    shop.kubectl("rollout undo statefulset/db");
    assert_eq!(shop.kubectl("get statefulset/db -o jsonpath={..containers[0].image}"), "any");

    operate();
    shop.kubectl("delete namespace shop");
    let volume =
        after(&output(&shop, "undelete namespace/shop --without-data"), "restored PersistentVolume ", ' ').to_owned();
    assert_eq!(shop.kubectl(&format!("get pvc/{CLAIM} -o jsonpath={{.spec.volumeName}}")), volume);
    assert_eq!(owner(), "");
    shop.kubectl("wait deployment/many --for=condition=ReplicaFailure --timeout=60s");
    assert_eq!(shop.kubectl("get pods -l app=many -o name").lines().count(), 2);
}

#[test]
fn plan_names_the_undelete_and_the_earlier_backup_that_have_more() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    shop.kubectl("create quota full --hard=requests.storage=16Mi");
    shop.kubectl("wait quota/full --for=jsonpath={.status.used.requests\\.storage}=16Mi --timeout=60s");
    shop.back_up();
    shop.kubectl("delete statefulset/db");
    let plan = output(&shop, "restore namespace/shop");
    assert!(plan.contains("1 StatefulSet") && !plan.contains("undelete"), "{plan}");
    shop.await_pod("shop", "db-0");

    past_second();
    shop.kubectl("delete statefulset/db pvc/data-db-0 quota/full");
    shop.ok("backup now state");
    let plan = output(&shop, "restore namespace/shop");
    assert!(plan.contains("Claim shop/data-db-0 is not in this backup"), "{plan}");
    assert!(plan.find("`barque undelete pvc/data-db-0 -n shop`").expect(&plan) < plan.find("Namespace shop").unwrap());
    let at = after(&plan, "with that claim, pass --at ", '.');
    shop.ok(&format!("restore namespace/shop --at {at}"));
    shop.await_pod("shop", "db-0");
    assert_eq!(shop.read("shop", CLAIM), "first");

    shop.kubectl("delete namespace shop");
    let plan = output(&shop, "restore namespace/shop --dry-run");
    assert!(plan.find("`barque undelete namespace/shop`").expect(&plan) < plan.find("Namespace shop gets").unwrap());

    shop.kubectl("create namespace young");
    shop.kubectl("delete namespace young");
    shop.refused("restore namespace/young --at 2020-01-01", "`barque undelete namespace/young`");
}

#[test]
fn restore_and_undelete_fail_if_an_object_does_not_come_back() {
    require!(s3::is_installed(), "{NEEDS}");
    let shop = Shop::protected(1, 1);
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    shop.apply(&json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "ships.example.com"}, "spec": {"group": "example.com", "scope": "Namespaced",
        "names": {"plural": "ships", "kind": "Ship"}, "versions": [version]}}));
    shop.kubectl("wait crd/ships.example.com --for=condition=Established --timeout=60s");
    shop.apply(&json!({"apiVersion": "example.com/v1", "kind": "Ship", "metadata": {"name": "one"}}));
    shop.apply(&json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "held", "finalizers": ["example.com/hold"]}}));
    shop.back_up();

    shop.kubectl("delete configmap/held --wait=false");
    shop.refused("restore namespace/shop", "still being deleted");
    shop.kubectl("delete namespace shop --wait=false");
    shop.refused("restore namespace/shop", "namespace shop is still being deleted");
    shop.kubectl(r#"patch configmap/held --type merge -p {"metadata":{"finalizers":null}}"#);
    until("the end of the namespace", || shop.kubectl("get namespace/shop --ignore-not-found").is_empty());

    shop.kubectl("delete crd/ships.example.com");
    shop.refused("undelete namespace/shop", "failed to restore all that was deleted");
    shop.await_pod("shop", "db-0");
    shop.refused("restore namespace/shop", "lacks the kind Ship");
}
