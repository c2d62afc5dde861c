//! What a compromised node can do: nothing beyond the permissions of its agent.

use super::hooks::{Hook, Reply, VALIDATING, configuration, verdict};
use super::*;

const NODES: &str = "/api/v1/nodes";
const OWN: &str = "/api/v1/nodes/n1";
const PODS: &str = "/api/v1/namespaces/d/pods";

impl World {
    /// What the agent of `n1` is answered; a patch is a merge patch.
    async fn agent(&self, method: &str, path: &str, body: &Value) -> Answer {
        let media = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        self.send(node("n1"), method, path, &[("content-type", media)], body.to_string().as_bytes()).await
    }
}

/// CVE-2025-5187 (a node rids itself of what administrators have set by letting itself be collected) and its kin.
#[tokio::test]
async fn node_cannot_set_restricted_labels_or_owners_on_itself() {
    let world = World::new().await;
    let owners = json!([{"apiVersion": "v1", "kind": "Node", "name": "none", "uid": "u"}]);
    let with = |metadata: Value| {
        let mut node = json!({ "metadata": metadata });
        node["metadata"]["name"] = json!("n1");
        node
    };
    for (metadata, words) in [
        (
            json!({"labels": {"node-role.kubernetes.io/gpu": "", "a.k8s.io/b": ""}}),
            "a.k8s.io/b, node-role.kubernetes.io/gpu",
        ),
        (json!({"labels": {"node-restriction.kubernetes.io/team": "a"}}), "not allowed to set the following labels"),
        (json!({ "ownerReferences": owners }), "not allowed to modify ownerReferences"),
    ] {
        let refused = world.agent("POST", NODES, &with(metadata.clone())).await.expect(403);
        assert!(refused["message"].as_str().unwrap().contains(words), "{metadata}: {refused}");
    }
    let labels = json!({"zone": "a", "kubernetes.io/hostname": "n1"});
    world.agent("POST", NODES, &with(json!({ "labels": labels }))).await.expect(201);
    let fenced = json!({"metadata": {"labels": {"node-role.kubernetes.io/spare": ""}},
        "spec": {"taints": [{"key": "fenced", "effect": "NoSchedule"}]}});
    let before = world.patch(OWN, "merge-patch", &fenced).await.expect(200);

    for door in [OWN.to_owned(), format!("{OWN}/status")] {
        for (metadata, words) in [
            (json!({ "ownerReferences": owners }), "not allowed to modify ownerReferences"),
            (json!({"labels": {"node-role.kubernetes.io/control-plane": ""}}), "not allowed to modify labels"),
            (json!({"labels": {"node-role.kubernetes.io/spare": null}}), "not allowed to modify labels"),
            (json!({"labels": {"node-role.kubernetes.io/spare": "x"}}), "not allowed to modify labels"),
        ] {
            let refused = world.agent("PATCH", &door, &json!({ "metadata": metadata })).await.expect(403);
            assert!(refused["message"].as_str().unwrap().contains(words), "{door} {metadata}: {refused}");
        }
    }
    world.agent("PATCH", OWN, &json!({"spec": {"taints": null}})).await.expect(403);
    world.agent("DELETE", OWN, &Value::Null).await.expect(403);
    assert_eq!(world.get(OWN).await.expect(200), before, "nothing is stored");
    let moved = world.agent("PATCH", OWN, &json!({"metadata": {"labels": {"zone": "b"}}})).await.expect(200);
    assert_eq!(moved["metadata"]["labels"]["zone"], "b");
}

/// A pending deletion would later take an administrator's taints with it.
#[tokio::test]
async fn node_cannot_leave_its_node_object_pending_deletion() {
    let world = World::new().await;
    let held = json!({"metadata": {"name": "n1", "finalizers": ["example.com/hold"]}});
    world.agent("POST", NODES, &held).await.expect(403);
    world.agent("POST", NODES, &json!({"metadata": {"name": "n1"}})).await.expect(201);
    world.agent("PATCH", OWN, &held).await.expect(403);
    for options in [
        json!({"propagationPolicy": "Foreground"}),
        json!({"propagationPolicy": "Orphan"}),
        json!({"orphanDependents": true}),
    ] {
        world.agent("DELETE", OWN, &options).await.expect(403);
    }
    world.agent("DELETE", OWN, &json!({})).await.expect(200);
    world.get(OWN).await.expect(404);
}

/// A cloned disk brings the certificate along; its agent, of whichever release, does not get the Node of a machine that is alive.
#[tokio::test]
async fn second_machine_with_the_same_name_cannot_take_over_the_node() {
    let world = World::new().await;
    let said = |boot: &str, address: &str, ready: &str| {
        json!({"status": {
            "nodeInfo": {"bootID": boot}, "addresses": [{"type": "InternalIP", "address": address}],
            "conditions": [{"type": "Ready", "status": ready}],
        }})
    };
    world.agent("POST", NODES, &json!({"metadata": {"name": "n1"}})).await.expect(201);
    let status = format!("{OWN}/status");
    // (boot, address, Ready) in turn, and whether it is taken.
    for (boot, address, ready, code) in [
        ("a", "10.0.0.1", "True", 200),
        ("b", "10.0.0.2", "True", 403),
        ("a", "10.0.0.3", "False", 200),
        ("b", "10.0.0.2", "True", 403),
        ("c", "10.0.0.3", "True", 200),
    ] {
        let answer = world.agent("PATCH", &status, &said(boot, address, ready)).await;
        assert_eq!(answer.code, code, "{boot} {address} {ready}: {}", answer.text);
    }
    // After a reboot, a node of a local cluster reports only its loopback address at first.
    let mut routed = said("c", "10.130.0.254", "True");
    routed["status"]["addresses"].as_array_mut().unwrap().push(json!({"type": "ExternalIP", "address": "127.0.0.11"}));
    world.agent("PATCH", &status, &routed).await.expect(200);
    world.agent("PATCH", &status, &said("d", "127.0.0.11", "True")).await.expect(200);
    world.patch(&status, "merge-patch", &said("c", "10.0.0.3", "Unknown")).await.expect(200);
    world.agent("PATCH", &status, &said("b", "10.0.0.2", "True")).await.expect(200);
    // The machine with the senior claim takes the Node back at once.
    let claims = json!({"agents": [{"id": "x", "location": {"hardware": "", "dir": "/d", "address": "10.0.0.3"}}]});
    let claimed = json!({"metadata": {"annotations": {objects::node_claims::CLAIMS: claims.to_string()}}});
    world.agent("PATCH", OWN, &claimed).await.expect(200);
    world.agent("PATCH", &status, &said("c", "10.0.0.3", "True")).await.expect(200);
    world.agent("PATCH", &status, &said("b", "10.0.0.2", "True")).await.expect(403);
    // Until it has the Node, its heartbeats do not speak over those of the machine that has it.
    let beat = |uid: &str| json!({"node": "n1", "uid": uid});
    world.agent("POST", "/barque/v1/heartbeat", &beat("u")).await.expect(200);
    world.agent("POST", "/barque/v1/heartbeat", &beat("")).await.expect(200);
    assert!(world.direct.liveness.has_heartbeat("n1", "u"));
}

/// By labels pods are found for traffic, network policies and budgets; by claims (CVE-2025-4563) they get devices.
#[tokio::test]
async fn node_may_update_pod_status_but_not_labels_or_claims() {
    let world = World::new().await;
    let mut body = pod("p");
    body["spec"]["nodeName"] = json!("n1");
    body["metadata"]["labels"] = json!({"app": "web"});
    world.post(PODS, &body).await.expect(201);
    let status = format!("{PODS}/p/status");
    for (patch, words) in [
        (json!({"metadata": {"labels": {"app": "bank"}}}), "cannot update labels through pod status"),
        (json!({"metadata": {"labels": {"more": ""}}}), "cannot update labels through pod status"),
        (json!({"metadata": {"labels": null}}), "cannot update labels through pod status"),
        (
            json!({"status": {"resourceClaimStatuses": [{"name": "gpu", "resourceClaimName": "theirs"}]}}),
            "cannot update resource claim statuses",
        ),
    ] {
        let refused = world.agent("PATCH", &status, &patch).await.expect(403);
        assert!(refused["message"].as_str().unwrap().contains(words), "{patch}: {refused}");
    }
    world.agent("PATCH", &status, &json!({"status": {"phase": "Running"}})).await.expect(200);
    // There are no mirror pods, through which a node could name what it likes.
    let mut mirror = pod("m");
    mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
    mirror["spec"]["nodeName"] = json!("n1");
    mirror["spec"]["resourceClaims"] = json!([{"name": "gpu", "resourceClaimName": "theirs"}]);
    world.agent("POST", PODS, &mirror).await.expect(403);
}

/// CVE-2021-25735: webhooks compared the new Node with an old one that had been altered already.
#[tokio::test]
async fn webhook_receives_the_unmodified_old_node() {
    let world = World::new().await;
    let made = json!({"metadata": {"name": "n1", "labels": {"fixed": "a"}}, "status": {"capacity": {"cpu": "1"}}});
    world.agent("POST", NODES, &made).await.expect(201);
    let hook = Hook::start(|review| {
        let fixed = |which: &str| review["request"][which]["metadata"]["labels"]["fixed"].clone();
        Reply::Say(verdict(review, fixed("oldObject") == fixed("object")))
    })
    .await;
    let wanted = configuration("no", &hook.client, &["nodes", "nodes/*"], json!({}));
    world.post(VALIDATING, &wanted).await.expect(201);
    let before = world.get(OWN).await.expect(200);
    let change = json!({"metadata": {"labels": {"fixed": "b"}}, "status": {"capacity": {"cpu": "2"}}});
    for door in [OWN.to_owned(), format!("{OWN}/status")] {
        let mut whole = before.clone();
        whole["metadata"]["labels"]["fixed"] = json!("b");
        whole["status"]["capacity"]["cpu"] = json!("2");
        world.agent("PUT", &door, &whole).await.expect(403);
        world.agent("PATCH", &door, &change).await.expect(403);
        world.patch(&door, "strategic-merge-patch", &change).await.expect(403);
    }
    let asked = hook.asked();
    assert_eq!(asked.len(), 6);
    for review in asked {
        assert_eq!(review["oldObject"], before);
    }
    assert_eq!(world.get(OWN).await.expect(200), before, "nothing is stored");
    world.agent("PATCH", OWN, &json!({"metadata": {"labels": {"zone": "a"}}})).await.expect(200);
}

/// CVE-2023-2728 and CVE-2024-3177: each had left out some of the places in which a pod can name a Secret.
#[tokio::test]
async fn service_account_can_restrict_the_secrets_of_its_pods() {
    let world = World::new().await;
    let accounts = "/api/v1/namespaces/d/serviceaccounts";
    let enforced = json!({"kubernetes.io/enforce-mountable-secrets": "true"});
    let strict = json!({"metadata": {"name": "strict", "annotations": enforced},
        "secrets": [{"name": "own"}], "imagePullSecrets": [{"name": "own"}]});
    world.post(accounts, &strict).await.expect(201);
    let single = |secret: &str| json!([{"name": "V", "valueFrom": {"secretKeyRef": {"name": secret, "key": "k"}}}]);
    let whole = |secret: &str| json!([{"secretRef": {"name": secret}}]);
    let container = |key: &str, value: Value| json!([{"name": "x", "image": "i", key: value}]);
    let specs = |secret: &str| {
        [
            ("volumes", json!([{"name": "v", "secret": {"secretName": secret}}])),
            ("volumes", json!([{"name": "v", "projected": {"sources": [{"secret": {"name": secret}}]}}])),
            ("imagePullSecrets", json!([{"name": secret}])),
            ("containers", container("env", single(secret))),
            ("containers", container("envFrom", whole(secret))),
            ("initContainers", container("env", single(secret))),
            ("initContainers", container("envFrom", whole(secret))),
        ]
    };
    let asking = |account: &str, key: &str, value: &Value| {
        let mut body = pod("p");
        body["spec"]["serviceAccountName"] = json!(account);
        body["spec"][key] = value.clone();
        body
    };
    let path = format!("{PODS}?dryRun=All");
    for (key, value) in specs("other") {
        let refused = world.post(&path, &asking("strict", key, &value)).await.expect(403);
        let message = refused["message"].as_str().unwrap();
        assert!(message.contains("is not allowed because service account strict does not reference that"), "{message}");
        world.post(&path, &asking("default", key, &value)).await.expect(201);
    }
    for (key, value) in specs("own") {
        world.post(&path, &asking("strict", key, &value)).await.expect(201);
    }
    let words = "pods \"p\" is forbidden: init container x with envVar V referencing secret.secretName=\"other\" \
                 is not allowed because service account strict does not reference that secret";
    let refused = world.post(&path, &asking("strict", "initContainers", &container("env", single("other")))).await;
    assert_eq!(refused.expect(403)["message"], words);

    world.post(PODS, &asking("strict", "initContainers", &container("env", single("own")))).await.expect(201);
    let door = format!("{PODS}/p/ephemeralcontainers");
    let debug = |key: &str, value: Value| {
        let mut one = container(key, value);
        one[0]["name"] = json!("debug");
        json!({"spec": {"ephemeralContainers": one}})
    };
    for (key, value) in [("env", single("other")), ("envFrom", whole("other"))] {
        let refused = world.patch(&door, "strategic-merge-patch", &debug(key, value)).await.expect(403);
        assert!(refused["message"].as_str().unwrap().contains("ephemeral container debug with env"), "{refused}");
    }
    world.patch(&door, "strategic-merge-patch", &debug("env", single("own"))).await.expect(200);
}

#[tokio::test]
async fn node_evicts_only_its_own_pods_and_cannot_delete_itself_to_drop_taints_or_roles() {
    let world = World::new().await;
    for (name, node, code) in [("own", "n1", 201), ("other", "n2", 403)] {
        world.post(NODES, &json!({"metadata": {"name": node}})).await.expect(201);
        let mut bound = pod(name);
        bound["spec"]["nodeName"] = json!(node);
        world.post(PODS, &bound).await.expect(201);
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}});
        world.agent("POST", &format!("{PODS}/{name}/eviction"), &eviction).await.expect(code);
    }
    world.agent("DELETE", &format!("{NODES}/n2"), &json!({})).await.expect(403);
    for (taint, role, code) in [
        ("fenced", Value::Null, 403),
        ("node.kubernetes.io/out-of-service", Value::Null, 403),
        ("node.kubernetes.io/unschedulable", json!(""), 403),
        ("node.kubernetes.io/unschedulable", Value::Null, 200),
    ] {
        let patch = json!({"metadata": {"labels": {"node-role.kubernetes.io/spare": role}},
            "spec": {"taints": [{"key": taint, "effect": "NoSchedule"}]}});
        world.patch(OWN, "merge-patch", &patch).await.expect(200);
        world.agent("DELETE", OWN, &json!({})).await.expect(code);
    }
    world.get(OWN).await.expect(404);
}

#[tokio::test]
async fn heartbeat_response_raises_the_interval_in_a_large_cluster() {
    let world = World::new().await;
    let node = |number: usize| {
        let name = format!("agent-{number}");
        let value = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "uid": name},
            "status": {"nodeInfo": {"kubeletVersion": "v1.37.0+barque.0.3.0"}}});
        let object = objects::Object::new(objects::kind::by_kind("v1", "Node").unwrap(), &value).unwrap();
        Change::Put { key: objects::Key::new("nodes", "", &name), object: object.into() }
    };
    world.direct.write((0..750).map(node).collect());
    let answer = world.agent("POST", "/barque/v1/heartbeat", &json!({"node": "n1", "uid": "u"})).await.expect(200);
    assert_eq!(answer["intervalMs"], 2_000);
}
