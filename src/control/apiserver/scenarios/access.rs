//! Authorization: what callers may do, and the errors that they get.

use identity::names;
use network_model::pod_encryption;
use objects::records::{level, removed_masters};

use super::*;

const PODS: &str = "/api/v1/namespaces/d/pods";

#[tokio::test]
async fn anonymous_requests_get_401_except_for_health_and_version() {
    let world = World::new().await;
    for path in ["/livez", "/readyz", "/healthz", "/version", "/livez?verbose"] {
        assert_eq!(world.send(Caller::anonymous(), "GET", path, &[], b"").await.code, 200, "{path}");
    }
    for path in [
        "/api",
        "/apis",
        "/openapi/v3",
        "/metrics",
        "/api/v1/pods",
        "/nonsense",
        "/barque/v1/status",
        "/a/../b",
        "/api/v1/pods?a=%zz",
    ] {
        let status = world.send(Caller::anonymous(), "GET", path, &[], b"").await.expect(401);
        assert_eq!(status["message"], "Unauthorized", "{path}");
    }
    *world.cluster.ready.lock().unwrap() = false;
    let ready = world.send(Caller::anonymous(), "GET", "/readyz?verbose", &[], b"").await;
    assert!(ready.code == 503 && ready.text.contains("no leader is known here"), "{ready:?}");
    assert_eq!(world.send(Caller::anonymous(), "GET", "/livez", &[], b"").await.text, "ok");
}

#[tokio::test]
async fn users_without_roles_may_only_use_discovery_and_self_reviews() {
    let world = World::governed().await;
    let user = || Caller::authenticated("u", vec!["g".to_owned()]);
    let refused = world.send(user(), "GET", PODS, &[], b"").await.expect(403);
    assert_eq!(
        refused["message"],
        "pods is forbidden: User \"u\" cannot list resource \"pods\" in API group \"\" in the namespace \"d\""
    );
    world.send(user(), "GET", "/metrics", &[], b"").await.expect(403);
    assert_eq!(world.send(user(), "GET", "/apis", &[], b"").await.code, 200);
    world.send(user(), "GET", "/barque/v1/status", &[], b"").await.expect(403);
    let body = br#"{"apiVersion":"authentication.k8s.io/v1","kind":"SelfSubjectReview"}"#;
    let who =
        world.send(user(), "POST", "/apis/authentication.k8s.io/v1/selfsubjectreviews", &[], body).await.expect(201);
    assert_eq!(who["status"]["userInfo"], json!({"username": "u", "groups": ["g", "system:authenticated"]}));
    let may = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
    let asked = json!({"spec": {"resourceAttributes": {"verb": "list", "resource": "pods", "namespace": "d"}}});
    for (caller, allowed) in [(user(), false), (admin(), true)] {
        let answer = world.send(caller, "POST", may, &[], asked.to_string().as_bytes()).await.expect(201);
        assert_eq!(answer["status"]["allowed"], allowed);
        assert_eq!(answer["spec"], asked["spec"]);
    }
    world.send(user(), "POST", may, &[], br#"{"spec":{}}"#).await.expect(422);
    world.send(user(), "POST", may, &[], br#"{"kind":"Pod"}"#).await.expect(400);
    world.send(user(), "GET", may, &[], b"").await.expect(405);
    let others = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
    let body = json!({"spec": {"user": "root", "groups": ["system:masters"], "nonResourceAttributes": {"verb": "get", "path": "/metrics"}}});
    world.send(user(), "POST", others, &[], body.to_string().as_bytes()).await.expect(403);
    assert_eq!(world.post(others, &body).await.expect(201)["status"]["allowed"], true);
    let rules =
        world.post("/apis/authorization.k8s.io/v1/selfsubjectrulesreviews", &json!({"spec": {"namespace": "d"}})).await;
    assert_eq!(rules.expect(201)["status"]["resourceRules"][0]["verbs"], json!(["*"]));
}

#[tokio::test]
async fn node_is_denied_the_status_pods_and_secrets_of_other_nodes() {
    let world = World::new().await;
    let register =
        |name: &str| json!({"metadata": {"name": name}, "status": {"capacity": {"cpu": "1", "memory": "1Gi"}}});
    let own =
        world.send(node("n1"), "POST", "/api/v1/nodes", &[], register("n1").to_string().as_bytes()).await.expect(201);
    assert_eq!(own["status"]["allocatable"]["cpu"], "1");
    world.send(node("n1"), "POST", "/api/v1/nodes", &[], register("n2").to_string().as_bytes()).await.expect(403);
    let mut fenced = register("n3");
    fenced["metadata"]["labels"] = json!({"node-restriction.kubernetes.io/team": "a"});
    world.send(node("n3"), "POST", "/api/v1/nodes", &[], fenced.to_string().as_bytes()).await.expect(403);
    let merge = [("content-type", "application/merge-patch+json")];
    let status = br#"{"status":{"conditions":[{"type":"Ready","status":"True"}]}}"#;
    world.send(node("n1"), "PATCH", "/api/v1/nodes/n1/status", &merge, status).await.expect(200);
    world.send(node("n2"), "PATCH", "/api/v1/nodes/n1/status", &merge, status).await.expect(403);
    let taint = br#"{"spec":{"taints":[{"key":"a","effect":"NoSchedule"}]}}"#;
    world.send(node("n1"), "PATCH", "/api/v1/nodes/n1", &merge, taint).await.expect(403);

    for (name, on) in [("mine", "n1"), ("theirs", "n2")] {
        let mut body = pod(name);
        body["spec"]["nodeName"] = json!(on);
        body["spec"]["volumes"] = json!([{"name": "v", "secret": {"secretName": format!("{name}-secret")}}]);
        world.post(PODS, &body).await.expect(201);
        world
            .post("/api/v1/namespaces/d/secrets", &json!({"metadata": {"name": format!("{name}-secret")}}))
            .await
            .expect(201);
    }
    let rows = [
        ("GET", format!("{PODS}/mine"), 200),
        ("GET", format!("{PODS}/theirs"), 403),
        ("GET", format!("{PODS}/none"), 404),
        ("GET", "/api/v1/pods?fieldSelector=spec.nodeName%3Dn1".into(), 200),
        ("GET", "/api/v1/pods?fieldSelector=spec.nodeName%3Dn2".into(), 403),
        ("GET", "/api/v1/pods?fieldSelector=spec.nodeName!%3Dn1".into(), 403),
        ("GET", "/api/v1/pods".into(), 403),
        ("GET", "/api/v1/nodes".into(), 200),
        ("GET", "/api/v1/services".into(), 200),
        ("GET", "/apis/discovery.k8s.io/v1/endpointslices".into(), 200),
        ("GET", "/api/v1/endpoints".into(), 403),
        ("DELETE", "/api/v1/namespaces/d/services".into(), 403),
        ("GET", "/api/v1/namespaces/d/secrets/mine-secret".into(), 200),
        ("GET", "/api/v1/namespaces/d/secrets/theirs-secret".into(), 403),
        ("GET", "/api/v1/namespaces/d/secrets".into(), 403),
        ("DELETE", format!("{PODS}/theirs?gracePeriodSeconds=0"), 403),
        ("DELETE", format!("{PODS}/mine?gracePeriodSeconds=0"), 200),
        ("GET", "/api/v1/namespaces/d/secrets/mine-secret".into(), 403),
    ];
    for (method, path, code) in rows {
        let answer = world.send(node("n1"), method, &path, &[], b"").await;
        assert_eq!(answer.code, code, "{method} {path}: {}", answer.text);
    }
}

#[tokio::test]
async fn heartbeat_announces_the_refusal_of_missing_runtime_handlers_from_level_3() {
    let world = World::new().await;
    for (number, expected) in [(2, Value::Null), (3, json!(true))] {
        let record = level::record(number, "u", base::clock::now()).unwrap();
        world.direct.write(vec![Change::Put { key: level::record_key(), object: Arc::new(record) }]);
        let answer = world.send(node("n1"), "POST", "/barque/v1/heartbeat", &[], br#"{"node":"n1","uid":"u"}"#).await;
        assert_eq!(answer.expect(200)["enforcesRuntimeHandlers"], expected, "level {number}");
    }
}

#[tokio::test]
async fn heartbeat_needs_the_nodes_own_identity_and_join_needs_a_valid_token() {
    let world = World::new().await;
    let beat = |caller, body: &'static [u8]| world.send(caller, "POST", "/barque/v1/heartbeat", &[], body);
    let own = br#"{"node":"n1","uid":"u"}"#;
    let expected =
        json!({"masters": ["https://m1:6443"], "acceptsUsage": true, "servesPolicies": true, "checksConfigs": true});
    assert_eq!(beat(node("n1"), own).await.expect(200), expected);
    assert!(world.direct.liveness.has_heartbeat("n1", "u"));
    world.found("10.130.0.0/16");
    let network = json!({"pods": "10.130.0.0/16", "services": "10.96.0.0/16"});
    assert_eq!(beat(node("n1"), own).await.expect(200)["network"], network);
    beat(node("n2"), own).await.expect(403);
    beat(admin(), own).await.expect(403);
    beat(node("n1"), b"{}").await.expect(400);
    beat(Caller::anonymous(), own).await.expect(401);
    world.direct.fail(Some(Error::Unavailable("no leader".into())));
    beat(node("n1"), own).await.expect(503);

    let join = |body: Vec<u8>| {
        let world = &world;
        async move { world.send(Caller::anonymous(), "POST", "/barque/v1/join", &[], &body).await }
    };
    assert_eq!(join(br#"{"token":"good"}"#.to_vec()).await.expect(200)["cluster"], "c");
    join(br#"{"token":"bad"}"#.to_vec()).await.expect(401);
    join(vec![b'x'; 70_000]).await.expect(413);
    let secret = join(b"my-secret-token".to_vec()).await;
    assert!(secret.code == 400 && !secret.text.contains("my-secret-token"), "{secret:?}");
    world.send(Caller::anonymous(), "GET", "/barque/v1/join", &[], b"").await.expect(405);
    let mut refused = 0;
    for _ in 0..80 {
        refused += u32::from(join(br#"{"token":"bad"}"#.to_vec()).await.code == 429);
    }
    assert!(refused > 0, "guessing is slowed down");
    assert_eq!(world.send(node("n1"), "GET", "/barque/v1/status", &[], b"").await.expect(200)["leader"], "m1");
}

#[tokio::test]
async fn discovery_and_openapi_index_return_304_for_a_matching_etag() {
    let world = World::new().await;
    for path in ["/api", "/apis", "/api/v1", "/apis/apps/v1", "/openapi/v3"] {
        let first = world.get(path).await;
        assert_eq!(first.code, 200, "{path}");
        let tag = first.headers["etag"].to_str().unwrap();
        let again = world.send(admin(), "GET", path, &[("if-none-match", tag)], b"").await;
        assert_eq!((again.code, again.text.len()), (304, 0), "{path}");
    }
    assert_eq!(world.get("/openapi/v2").await.expect(200)["swagger"], "2.0");
    let version = world.get("/version").await.expect(200);
    assert_eq!((&version["major"], &version["minor"]), (&json!("1"), &json!("37")));
    let metrics = world.get("/metrics").await;
    assert!(metrics.code == 200 && metrics.text.contains("raft_term 3"), "{}", metrics.text);
}

#[tokio::test]
async fn requests_to_unreachable_pods_return_the_reason() {
    let world = World::new().await;
    world.post(PODS, &pod("free")).await.expect(201);
    let mut two = pod("two");
    two["spec"]["containers"] = json!([{"name": "a", "image": "i"}, {"name": "b", "image": "i"}]);
    two["spec"]["nodeName"] = json!("n1");
    world.post(PODS, &two).await.expect(201);
    let upgrade = [("connection", "Upgrade"), ("upgrade", "websocket")];
    let rows = [
        ("none/log", 404, "pods \"none\" not found"),
        ("free/log", 400, "pod free does not have a host assigned"),
        ("two/log", 400, "a container name must be specified for pod two, choose one of: [a b]"),
        ("two/log?container=x", 400, "container x is not valid for pod two"),
        ("two/log?container=a", 404, "nodes \"n1\" not found"),
        ("two/log?container=a&tailLines=-1", 422, "tailLines"),
        ("two/log?container=a&sinceTime=now", 400, "RFC 3339"),
        ("free/exec?command=ls", 400, "does not have a host assigned"),
        ("two/exec?command=ls", 400, "choose one of: [a b]"),
        ("two/attach", 400, "choose one of: [a b]"),
        ("none/exec?command=ls", 404, "pods \"none\" not found"),
    ];
    for (suffix, code, fragment) in rows {
        let methods: &[&str] = if suffix.contains("log") { &["GET"] } else { &["GET", "POST"] };
        for method in methods {
            let answer = world.send(admin(), method, &format!("{PODS}/{suffix}"), &upgrade, b"").await;
            let status = answer.expect(code);
            assert!(status["message"].as_str().unwrap().contains(fragment), "{method} {suffix}: {status}");
        }
    }
    let node = json!({"metadata": {"name": "n1"}, "status": {
        "addresses": [{"type": "InternalIP", "address": "example.com"}], "daemonEndpoints": {"kubeletEndpoint": {"Port": 1}}}});
    world.post("/api/v1/nodes", &node).await.expect(201);
    let answer = world.get(&format!("{PODS}/two/log?container=a")).await;
    assert!(answer.text.contains("has not reported its agent's address yet"), "names are not dialed: {}", answer.text);
}

#[tokio::test]
async fn cluster_management_endpoints_reject_non_administrators() {
    let world = World::governed().await;
    let (level, removal) = ("/barque/v1/level", "/barque/v1/masters/remove");
    let replacement = ("/barque/v1/keys/replace", r#"{"finish": true}"#);
    let address = ("/barque/v1/api-address", r#"{"action": "set", "address": "192.0.2.100"}"#);
    for (path, body) in [(level, r#"{"level": 2}"#), (removal, r#"{"name": "m2"}"#), replacement, address] {
        let send = |caller, body: &'static str| world.send(caller, "POST", path, &[], body.as_bytes());
        send(Caller::anonymous(), body).await.expect(401);
        send(Caller::authenticated("u", Vec::new()), body).await.expect(403);
        send(node("n1"), body).await.expect(403);
        let refused = send(admin(), "{}").await.expect(400);
        assert!(
            refused["message"].as_str().is_some_and(|message| message.contains("invalid request body")),
            "{refused}"
        );
        send(admin(), body).await.expect(200);
        world.send(admin(), "GET", path, &[], b"").await.expect(405);
    }
    let tried = world.send(admin(), "POST", removal, &[], br#"{"name": "m2", "dryRun": true}"#).await.expect(200);
    assert_eq!(tried, json!({"name": "m2", "dryRun": true}));
}

#[tokio::test]
async fn only_administrators_toggle_encryption_and_agents_are_notified() {
    let (world, path) = (World::governed().await, pod_encryption::PATH);
    let turn = |caller, body: &'static str| world.send(caller, "POST", path, &[], body.as_bytes());
    let heard = async || {
        let beat = world.send(node("n1"), "POST", "/barque/v1/heartbeat", &[], br#"{"node": "n1", "uid": ""}"#);
        beat.await.expect(200)["encryption"].clone()
    };
    let (on, off) = (r#"{"enabled": true}"#, r#"{"enabled": false}"#);
    let refused = turn(admin(), on).await.expect(409);
    assert!(refused["message"].as_str().unwrap().contains("barque upgrade finish"), "{refused}");
    turn(admin(), off).await.expect(200);
    assert_eq!(heard().await, Value::Null);

    let level = objects::records::level::record(state::level::POD_ENCRYPTION, "u", base::clock::now()).unwrap();
    world.direct.write(vec![Change::Put { key: objects::records::level::record_key(), object: Arc::new(level) }]);
    for body in ["{}", r#"{"enabled": "on"}"#, r#"{"enabled": true, "phase": "Required"}"#] {
        turn(admin(), body).await.expect(400);
    }
    let step = turn(admin(), on).await.expect(200)["step"].clone();
    assert_eq!(turn(admin(), on).await.expect(200)["step"], step, "a repeated request changes nothing");
    turn(Caller::anonymous(), off).await.expect(401);
    turn(Caller::authenticated("u", Vec::new()), off).await.expect(403);
    turn(node("n1"), off).await.expect(403);
    world.delete(path).await.expect(405);
    world.delete("/apis/barque/v1/networkencryptions/cluster").await.expect(404);
    assert_eq!(heard().await, json!({"enabled": true, "phase": "Off", "step": step}));

    let report = json!({"metadata": {"annotations": {pod_encryption::ANNOTATION: "{}"}}}).to_string();
    for (name, code) in [("n1", 200), ("n2", 403)] {
        world.post("/api/v1/nodes", &json!({"metadata": {"name": name}})).await.expect(201);
        let (path, headers) = (format!("/api/v1/nodes/{name}"), [("content-type", "application/merge-patch+json")]);
        world.send(node("n1"), "PATCH", &path, &headers, report.as_bytes()).await.expect(code);
    }
}

#[tokio::test]
async fn removed_master_is_no_longer_authenticated() {
    let world = World::governed().await;
    let master = || Caller::authenticated(names::master_user(7), vec![names::GROUP_MASTERS.to_owned()]);
    world.send(master(), "GET", "/api/v1/pods", &[], b"").await.expect(200);
    let record = removed_masters::record(7, "m", "u", base::clock::now()).unwrap();
    world.direct.write(vec![Change::Put { key: removed_masters::record_key(7), object: Arc::new(record) }]);
    world.send(master(), "GET", "/api/v1/pods", &[], b"").await.expect(401);
}
