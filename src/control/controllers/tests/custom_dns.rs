//! Tests of the copy of the administrator's DNS rules, with all controllers running.

use super::*;

fn config_map(name: &str, data: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "kube-system"}, "data": data})
}

fn copy() -> Key {
    Key::new("configmaps", "kube-system", "cluster-dns-last-valid")
}

impl World {
    async fn reported(&self, name: &str, reason: &str, text: &str) {
        let fits = |event: &Value| {
            event["involvedObject"]["name"] == name
                && event["reason"] == reason
                && event["message"].as_str().unwrap().contains(text)
        };
        self.until(text, |world| world.list("events", "kube-system").iter().any(fits)).await;
    }

    async fn copied(&self, data: &Value) {
        self.until("the copy", |world| world.value(&copy()).is_some_and(|copy| copy["data"] == *data)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn valid_dns_config_is_copied_and_invalid_config_is_reported_in_events() {
    let world = World::start(&[]).await;
    let kube_dns = Key::new("services", "kube-system", "kube-dns");
    world.until("kube-dns", |world| world.value(&kube_dns).is_some()).await;
    let source = world.create(config_map("cluster-dns", json!({"forward": "\n. 10.96.0.10"})));
    let expected = "no rules are in effect: key \"forward\", line 2: 10.96.0.10 is the cluster's own DNS address";
    world.reported("cluster-dns", "InvalidDNSConfig", expected).await;
    assert!(world.value(&copy()).is_none());

    let good = json!({"hosts": "192.0.2.1 a.test", "rewrite": "b.test a.test"});
    world.edit(&source, |map| map["data"] = good.clone());
    world.copied(&good).await;
    world.reported("cluster-dns", "DNSConfigApplied", "host names: 1, forwarded zones: 0, rewrites: 1").await;
    // A copy that somebody changes or deletes is restored.
    world.edit(&copy(), |map| map["data"] = json!({"hosts": "192.0.2.9 a.test"}));
    world.copied(&good).await;
    world.put(vec![Change::Delete { key: copy() }]);
    world.copied(&good).await;

    world.edit(&source, |map| map["data"] = json!({"hosts": "192.0.2.2 a.test\nb.test"}));
    world
        .reported("cluster-dns", "InvalidDNSConfig", "last valid content stays in effect: key \"hosts\", line 2")
        .await;
    let world = world.succeed(Network::DEFAULT).await;
    world.edit(&source, |map| {
        map["data"] = json!({});
        map["binaryData"] = json!({"hosts": STANDARD.encode(b"\xff\xfe1\0")});
    });
    world.reported("cluster-dns", "InvalidDNSConfig", "save the file as UTF-8").await;
    assert_eq!(world.value(&copy()).unwrap()["data"], good);

    world.edit(&source, |map| map["binaryData"] = json!({}));
    world.copied(&Value::Null).await;
    world.put(vec![Change::Delete { key: source }]);
    world.until("the copy is deleted", |world| world.value(&copy()).is_none()).await;

    world.create(config_map("coredns-custom", json!({"a.server": "a.test { forward . 192.0.2.1 }"})));
    world.reported("coredns-custom", "IgnoredDNSConfig", "kube-system/cluster-dns").await;
    world.stop().await;
}
