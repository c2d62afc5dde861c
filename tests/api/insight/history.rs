//! `barque history` and `barque undelete`.

use client::{Call, PatchKind};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testkit::require;

use crate::insight::site::{Site, barque, merged, object, script, service, with, workload};

fn history(site: &Site, line: &str) -> String {
    let answer = barque(&site.admin, &format!("history {line}"), b"");
    assert_eq!(answer.code, 0, "{answer:?}");
    answer.text
}

#[track_caller]
fn assert_has(text: &str, wanted: &[&str]) {
    assert!(wanted.iter().all(|words| text.contains(words)), "{wanted:?} in\n{text}");
}

#[test]
fn journal_attributes_changes_and_restores_a_namespace() {
    let site = Site::start(3, 1, "sim");
    let password = |value: &str| object("Secret", "shop/database", &json!({"stringData": {"password": value}}));
    site.apply(&[
        object("Namespace", "shop", &json!({})),
        password("first-horse"),
        workload("Deployment", "shop/web", &json!({}), &json!({"envFrom": [{"secretRef": {"name": "database"}}]})),
        service("shop/web", "web", &json!(8080)),
        workload("Job", "shop/migrate", &json!({}), &script("exit 0")),
        object("ConfigMap", "shop/parent", &json!({})),
    ]);
    let uid = |name: &str| site.kubectl(&format!("-n shop get {name} -o jsonpath={{.metadata.uid}}"));
    let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": "parent", "uid": uid("configmap/parent")});
    site.apply(&[
        password("second-horse"),
        object("Secret", "shop/child", &json!({"metadata": {"ownerReferences": [owner]}})),
    ]);
    let ann = site.user("ann", "--role admin -n shop");
    site.kubectl("-n shop --as ann scale deployment/web --replicas=2");
    site.kubectl("-n shop annotate deployment/web note=\u{1b}[31mred");
    site.kubectl("-n shop rollout status deployment/web --timeout=60s");
    site.kubectl("-n shop wait --for=condition=Complete job/migrate --timeout=60s");

    let web = history(&site, "deployment/web");
    println!("{web}");
    assert_has(
        &web,
        &["created by", "changed by ann impersonated by ", "-   replicas: 1", "+   replicas: 2", "3 changes"],
    );
    let all = history(&site, "--since 1h") + &history(&site, "-o json");
    assert_has(&all, &["Secret shop/database changed", "(hidden, changed)"]);
    assert!(
        ["horse", "aG9yc2", "hvcnNl", "ob3Jz", "\u{1b}", "Lease", "Pod shop"].iter().all(|word| !all.contains(word)),
        "{all}"
    );
    let own = barque(&ann, "history", b"").text;
    assert!(own.contains("Deployment shop/web") && !own.contains("CertificateSigningRequest"), "{own}");
    assert_has(&barque(&site.admin, "history deployment/wbe", b"").text, &["Did you mean: -n shop deployment/web"]);

    site.kubectl("delete namespace shop");
    assert_has(&history(&site, "service/web"), &["deleted with its namespace or owner by "]);
    for line in ["undelete namespace/shpo", "history -n shpo"] {
        assert_has(&barque(&site.admin, line, b"").text, &["Did you mean: namespace/shop?"]);
    }
    all_masters_have_one_journal_after_a_restart(&site);

    // The next tenant of this name.
    site.apply(&[object("Namespace", "shop", &json!({}))]);
    let bob = site.user("bob", "--role admin -n shop");
    for line in [
        "history",
        "history service/wbe",
        "history secret/database -n shop",
        "undelete secret/database -n shop",
        "undelete namespace/shop",
    ] {
        let text = barque(&bob, line, b"").text;
        assert!(
            ["web", "ann", "deleted by", "restored"].iter().all(|word| !text.replace("cannot", "").contains(word)),
            "{line}: {text}"
        );
    }
    site.apply(&[object("ConfigMap", "shop/parent", &json!({"data": {"new": "kept"}}))]);

    assert_has(&barque(&site.admin, "undelete namespace/shop --dry-run", b"").text, &["planned   Deployment shop/web"]);
    assert_eq!(site.kubectl("-n shop get deployments -o name"), "");
    let restored = barque(&site.admin, "undelete namespace/shop", b"");
    println!("{}", restored.text);
    assert_eq!((restored.code, restored.first_line()), (0, "Cannot be restored"), "{}", restored.text);
    assert_has(
        &restored.text,
        &["Job shop/migrate: it had finished", "exists    ConfigMap shop/parent", "restored  Service shop/web"],
    );
    site.kubectl("-n shop wait --for=jsonpath={.status.readyReplicas}=2 deployment/web --timeout=60s");
    assert_eq!(site.kubectl("-n shop get secret/database -o jsonpath={.data.password}"), "c2Vjb25kLWhvcnNl");
    assert_eq!(site.kubectl("-n shop get configmap/parent -o jsonpath={.data.new}"), "kept");
    assert_eq!(
        site.kubectl("-n shop get secret/child -o jsonpath={..ownerReferences[0].uid}"),
        uid("configmap/parent")
    );

    assert_has(&barque(&bob, "undelete deployment/web -n shop", b"").text, &["the journal has no deletion of it"]);
    site.kubectl("-n shop delete deployment/web");
    assert_has(&barque(&bob, "undelete deployment/web", b"").text, &["restored  Deployment shop/web"]);
    assert_has(&barque(&bob, "undelete deployment/web", b"").text, &["exists again, and is not overwritten"]);

    // Its owner still exists.
    site.kubectl("-n shop delete secret/child");
    assert_eq!(barque(&bob, "undelete secret/child", b"").code, 0);
    assert_eq!(
        site.kubectl("-n shop get secret/child -o jsonpath={..ownerReferences[0].uid}"),
        uid("configmap/parent")
    );
    a_definition_is_restored_with_its_objects(&site);
}

#[test]
fn busy_object_keeps_its_creation_entry_but_not_a_predecessors() {
    let site = Site::start(1, 0, "sim");
    let flood = || {
        site.kubectl("create configmap busy");
        tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
            let client = site.cluster.masters_client().expect("a client");
            for count in 0..state::journal::ENTRIES_PER_OBJECT_MAX + 5 {
                let patch = json!({"data": {"count": count.to_string()}});
                let path = "/api/v1/namespaces/default/configmaps/busy";
                client.patch(path, PatchKind::Merge, &patch).await.expect("a change");
            }
        });
        history(&site, "configmap/busy --no-diff --limit 500")
    };
    assert_has(&flood(), &["created by", "101 changes"]);
    site.kubectl("delete configmap/busy");
    let second = flood();
    assert!(second.contains("100 changes") && !second.contains("created by"), "{second}");
}

fn a_definition_is_restored_with_its_objects(site: &Site) {
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let spec = json!({"group": "example.com", "scope": "Namespaced", "names": {"plural": "ships", "kind": "Ship"}, "versions": [version]});
    site.apply(&[object(
        "CustomResourceDefinition",
        "ships.example.com",
        &json!({"apiVersion": "apiextensions.k8s.io/v1", "spec": spec}),
    )]);
    site.kubectl("wait --for=condition=Established crd/ships.example.com --timeout=60s");
    site.apply(&[object("Ship", "shop/one", &json!({"apiVersion": "example.com/v1"}))]);
    site.kubectl("delete crd/ships.example.com");
    let restored = barque(&site.admin, "undelete crd/ships.example.com", b"");
    assert!(restored.code == 0 && restored.text.contains("restored  Ship shop/one"), "{restored:?}");
    assert_has(&history(site, "ship/one -n shop"), &["deleted with its namespace or owner by admin"]);
}

fn all_masters_have_one_journal_after_a_restart(site: &Site) {
    let (before, leader) = (history(site, "-o json"), site.cluster.leader().expect("a leader"));
    site.cluster.signal(leader.pid, Signal::SIGKILL).expect("a signal");
    site.cluster.ended(leader.pid).expect("its end");
    site.cluster.up().expect("a restart");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    for master in site.cluster.masters().expect("masters") {
        let call = Call::new(http::Method::POST, "/barque/v1/history").json(&json!({"limit": 100, "diffs": true}));
        let own =
            runtime.block_on(async { site.cluster.master_client(&master.name).expect("a client").json(call).await });
        assert_eq!(own.expect("a history"), serde_json::from_str::<Value>(&before).expect("JSON"), "{}", master.name);
    }
}

#[test]
fn on_docker_a_namespace_is_restored_with_its_volume_data() {
    let is_possible = testkit::precondition::is_root() && harness::engine_answers();
    require!(is_possible, "root and a Docker engine");
    harness::ensure_image().expect("the test image");
    let site = Site::start(1, 1, "docker");
    let claim = |name: &str, class: &str| {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": class, "resources": {"requests": {"storage": "32Mi"}}});
        json!({"metadata": {"name": name}, "spec": spec})
    };
    let mounts =
        json!({"volumeMounts": [{"name": "deleted", "mountPath": "/a"}, {"name": "retained", "mountPath": "/b"}]});
    let class = json!({"apiVersion": "storage.k8s.io/v1", "provisioner": "volumes.barque", "reclaimPolicy": "Retain",
        "volumeBindingMode": "WaitForFirstConsumer"});
    let database = workload("StatefulSet", "shop/db", &json!({}), &merged(script("sleep 1000000"), &mounts));
    site.apply(&[
        object("Namespace", "shop", &json!({})),
        object("StorageClass", "kept", &class),
        with(
            database,
            &json!({"volumeClaimTemplates": [claim("deleted", "local"), claim("retained", "kept")],
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Delete"}}),
        ),
    ]);
    testkit::until("the account", || {
        site.cluster.kubectl(&["-n", "shop", "label", "serviceaccount/default", "team=a"]).is_ok()
    });
    let exec = |script: &str| {
        site.kubectl("-n shop rollout status statefulset/db --timeout=60s");
        site.cluster.kubectl(&["-n", "shop", "exec", "db-0", "--", "sh", "-c", script]).expect("an exec")
    };
    let delete = || {
        site.kubectl("delete namespace shop");
        testkit::until("one released volume", || site.kubectl("get pv -o jsonpath={..status.phase}") == "Released");
    };
    exec("echo one > /a/file; echo two > /b/file");
    delete();
    let restored = barque(&site.admin, "undelete namespace/shop", b"");
    assert!(restored.code == 0 && !restored.text.contains("Cannot"), "{}", restored.text);
    assert_eq!(exec("cat /a/file /b/file"), "one\ntwo\n");
    assert_eq!(site.kubectl("-n shop get pvc -o jsonpath={..ownerReferences[0].name}"), "db db");
    assert_eq!(site.kubectl("-n shop get serviceaccount/default -o jsonpath={.metadata.labels.team}"), "a");
    let lost = barque(&site.admin, "plan --lose node-1", b"").text;
    assert_has(&lost, &["No other node has the data of 2 claims"]);

    // Another claim takes the retained volume.
    delete();
    let volume = site.kubectl("get pv -o name");
    site.kubectl(&format!(
        "patch {} -p {}",
        volume.trim(),
        json!({"spec": {"claimRef": {"name": "other", "uid": null}}})
    ));
    let refused = barque(&site.admin, "undelete namespace/shop", b"");
    assert_has(&refused.text, &["shop/retained-db-0: its data cannot be restored", "nothing was restored"]);
    assert_eq!((refused.code, site.kubectl("get namespace shop --ignore-not-found").as_str()), (1, ""));
    assert_eq!(barque(&site.admin, "undelete namespace/shop --without-data", b"").code, 0);
    assert_eq!(exec("cat /a/file; test -e /b/file || echo empty"), "one\nempty\n");
}
