//! The audit log: what it contains about requests, and what it must never contain.

use std::fs;
use std::panic::AssertUnwindSafe;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures::FutureExt;
use http_body_util::StreamBody;
use hyper::body::Frame;
use tempfile::TempDir;
use tokio::time::Instant;

use super::*;
use crate::audit::{Log, Mode};

const CM: &str = "/api/v1/namespaces/d/configmaps";
const PODS: &str = "/api/v1/namespaces/d/pods";
const SECRETS: &str = "/api/v1/namespaces/d/secrets";

/// An API server beside another one, and what it writes down.
struct Audited {
    world: World,
    log: Arc<Log>,
    folder: TempDir,
}

/// Of everything this much; whether before anything is done, too.
fn kept(folder: &Path, level: &str, early: bool) -> crate::audit::Options {
    let omitted = if early { json!([]) } else { json!(["RequestReceived"]) };
    let policy =
        json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": omitted, "rules": [{"level": level}]});
    crate::audit::Options {
        policy: serde_json::from_value(policy).unwrap(),
        ..crate::audit::Options::in_folder(folder)
    }
}

impl Audited {
    fn beside(world: &World, level: &str, limits: Options) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let log = Log::open(kept(folder.path(), level, false)).unwrap();
        let world = world.beside(Options { audit: Some(Arc::clone(&log)), ..limits });
        Self { world, log, folder }
    }

    /// Everything that has been written down so far.
    async fn text(&self) -> String {
        // Lines are written in their order, so that this one comes after all of them.
        self.log.write(Vec::new(), Instant::now() + Duration::from_secs(60)).await.unwrap();
        fs::read_to_string(self.folder.path().join("audit.log")).unwrap()
    }

    async fn events(&self) -> Vec<Value> {
        self.text().await.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

#[tokio::test]
async fn every_response_is_audited_once() {
    let world = World::governed().await;
    let audited = Audited::beside(&world, "Metadata", Options::default());
    let (ann, nobody) = (Caller::authenticated("ann", []), Caller::anonymous());
    let map = config_map("a").to_string();
    let rows = [
        (admin(), "POST", CM.to_owned(), map.as_str(), "create", 201, "allow", ""),
        (admin(), "POST", CM.to_owned(), &map, "create", 409, "allow", ""),
        (admin(), "POST", CM.to_owned(), "{", "create", 400, "allow", ""),
        (admin(), "GET", format!("{CM}/none"), "", "get", 404, "allow", ""),
        (admin(), "DELETE", format!("{CM}/a"), "", "delete", 200, "allow", ""),
        (ann.clone(), "GET", SECRETS.to_owned(), "", "list", 403, "forbid", ""),
        (ann.clone(), "GET", PODS.to_owned(), "", "list", 403, "forbid", "pods is forbidden"),
        (ann.clone(), "GET", "/nonsense".to_owned(), "", "get", 403, "forbid", "forbidden"),
        (admin(), "GET", "/nonsense".to_owned(), "", "get", 404, "allow", "the server could not find"),
        (admin(), "GET", "/readyz".to_owned(), "", "get", 200, "", ""),
        (nobody.clone(), "GET", PODS.to_owned(), "", "list", 401, "", "Unauthorized"),
        (nobody, "POST", "/barque/v1/join".to_owned(), r#"{"token": "bad"}"#, "post", 401, "", "Unauthorized"),
    ];
    let mut before = 0;
    for (caller, method, path, body, verb, code, decision, message) in rows {
        let user = caller.user.clone();
        let answer = audited.world.send(caller, method, &path, &[("user-agent", "t/1")], body.as_bytes()).await;
        assert_eq!(answer.code, code, "{method} {path}: {}", answer.text);
        let events = audited.events().await;
        assert_eq!(events.len(), before + 1, "{method} {path}");
        before = events.len();
        let event = &events[before - 1];
        assert_eq!((&event["stage"], &event["verb"]), (&json!("ResponseComplete"), &json!(verb)), "{event}");
        assert_eq!((&event["responseStatus"]["code"], &event["user"]["username"]), (&json!(code), &json!(user)));
        assert_eq!((&event["userAgent"], &event["sourceIPs"]), (&json!("t/1"), &json!(["127.0.0.1"])));
        assert_eq!(event["annotations"]["authorization.k8s.io/decision"].as_str().unwrap_or(""), decision, "{event}");
        assert_eq!(answer.headers["audit-id"], *event["auditID"].as_str().unwrap());
        let said = event["responseStatus"]["message"].as_str().unwrap_or("");
        assert!(said.contains(message), "{event}");
    }
    let created = &audited.events().await[0];
    let object = json!({"resource": "configmaps", "apiVersion": "v1", "namespace": "d", "name": "a"});
    assert_eq!(created["objectRef"], object, "the name is that of the body");
    let busy = Audited::beside(&world, "Metadata", Options { reads_max: 0, ..Options::default() });
    busy.world.get(PODS).await.expect(429);
    let events = busy.events().await;
    assert_eq!((events.len(), &events[0]["responseStatus"]["code"]), (1, &json!(429)));
}

#[tokio::test]
async fn impersonation_is_audited_with_both_users() {
    let audited = Audited::beside(&World::governed().await, "Metadata", Options::default());
    let headers =
        [("impersonate-user", "bob"), ("impersonate-group", "dev"), ("x-forwarded-for", "10.1.1.1, 10.2.2.2")];
    audited.world.send(admin(), "GET", PODS, &headers, b"").await.expect(403);
    let event = &audited.events().await[0];
    assert_eq!((&event["user"]["username"], &event["impersonatedUser"]["username"]), (&json!("admin"), &json!("bob")));
    assert_eq!(event["sourceIPs"], json!(["10.1.1.1", "10.2.2.2", "127.0.0.1"]));
}

#[tokio::test]
async fn bodies_are_audited_when_the_policy_requires_it() {
    let world = World::new().await;
    for (level, sent, answered) in
        [("Metadata", false, false), ("Request", true, false), ("RequestResponse", true, true)]
    {
        let audited = Audited::beside(&world, level, Options::default());
        audited.world.post(&format!("{PODS}?dryRun=All"), &pod("p")).await.expect(201);
        let event = &audited.events().await[0];
        assert_eq!(event["level"], level);
        assert_eq!(event["requestObject"] == pod("p"), sent, "{event}");
        assert_eq!(event["responseObject"]["metadata"]["uid"].is_string(), answered, "{event}");
    }
}

#[tokio::test]
async fn admission_policy_denials_are_audited() {
    let world = World::new().await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]});
    let validation = json!({"expression": "false", "reason": "RequestEntityTooLarge"});
    world.forbid("p", json!({"resourceRules": [rule]}), validation).await;
    let audited = Audited::beside(&world, "Request", Options::default());
    audited.world.post(PODS, &pod("p")).await.expect(413);
    assert_eq!(audited.events().await[0]["requestObject"], pod("p"));
}

#[tokio::test]
async fn watches_and_aborted_requests_get_a_final_audit_event() {
    let world = World::new().await;
    let audited = Audited::beside(&world, "Metadata", Options::default());
    let stages = async || -> Vec<String> {
        audited.events().await.iter().map(|event| event["stage"].as_str().unwrap().to_owned()).collect()
    };
    let watching = audited.world.open(admin(), "GET", &format!("{CM}?watch=1"), &[], b"").await;
    assert_eq!(stages().await, ["ResponseStarted"]);
    drop(watching);
    assert_eq!(stages().await, ["ResponseStarted", "ResponseComplete"]);

    // A client that goes away in the middle of its request.
    let never = StreamBody::new(futures::stream::pending::<Result<Frame<Bytes>, std::io::Error>>()).boxed_unsync();
    let request = Request::builder().method("POST").uri(CM).body(never).unwrap();
    let from = ([127, 0, 0, 1], 50_000).into();
    assert!(router::answer(Arc::clone(&audited.world.api), from, admin(), request).now_or_never().is_none());
    let events = audited.events().await;
    assert_eq!((events.len(), &events[2]["responseStatus"]["message"]), (3, &json!("Connection closed early")));

    let fatal = audited.world.send(Caller::anonymous(), "POST", "/barque/v1/join", &[], br#"{"token": "fatal"}"#);
    assert!(AssertUnwindSafe(fatal).catch_unwind().await.is_err());
    let events = audited.events().await;
    let last = (events.len(), &events[3]["stage"], &events[3]["responseStatus"]["code"]);
    assert_eq!(last, (4, &json!("Panic"), &json!(500)));
}

#[tokio::test]
async fn strict_audit_mode_rejects_writes_when_the_log_fails() {
    let world = World::new().await;
    let full = |mode: Mode| {
        // Writes to this device fail as on a full disk.
        let options =
            crate::audit::Options { path: "/dev/full".into(), mode, ..kept(Path::new("/"), "Metadata", true) };
        world.beside(Options { audit: Some(Log::open(options).unwrap()), ..Options::default() })
    };
    let strict = full(Mode::Blocking);
    let refused = strict.post(CM, &config_map("a")).await.expect(500);
    assert_eq!(refused["message"], "Internal error occurred: failed to store audit event");
    world.get(&format!("{CM}/a")).await.expect(404);
    strict.get(CM).await.expect(200);
    let lenient = full(Mode::BestEffort);
    lenient.post(CM, &config_map("a")).await.expect(201);
    let metrics = lenient.get("/metrics").await.text;
    assert!(metrics.contains("apiserver_audit_error_total"), "{metrics}");
}

#[tokio::test]
async fn secret_data_is_never_audited() {
    let (world, _) = tokens::keyed().await;
    let audited = Audited::beside(&world, "RequestResponse", Options::default());
    let logged = tokens::Log::default();
    // While there is only one, what other tests log first decides which places in the code are listened to.
    let _second = tracing::Dispatch::new(tokens::Log::default());
    let _guard = tracing::subscriber::set_default(logged.clone());
    let world = &audited.world;
    let canary = "planted-canary";
    let encoded = STANDARD.encode(canary);
    let last =
        json!({"kubectl.kubernetes.io/last-applied-configuration": format!("{{\"data\":{{\"k\":\"{encoded}\"}}}}")});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s", "annotations": last},
        "data": {"k": encoded}, "stringData": {"l": canary}});
    let path = format!("{SECRETS}/s");
    world.post(SECRETS, &secret).await.expect(201);
    for elsewhere in [PODS, CM] {
        world.post(elsewhere, &secret).await.expect(400);
    }
    world.put(&path, &secret).await.expect(200);
    world.get(&path).await.expect(200);
    world.get(SECRETS).await.expect(200);
    world.patch(&format!("{path}?fieldManager=x&force=true"), "apply-patch", &secret).await.expect(200);
    // Refusals quote what was sent.
    for (kind, patch) in [
        ("merge-patch", json!({ "data": canary })),
        ("merge-patch", json!({"data": {canary: "no base64!"}})),
        ("merge-patch", json!({"type": canary})),
        ("json-patch", json!([{"op": "test", "path": "/data/k", "value": canary}])),
        ("json-patch", json!([{"op": canary}])),
        ("strategic-merge-patch", json!({"metadata": {"labels": {canary: {}}}})),
    ] {
        let answer = world.patch(&path, kind, &patch).await;
        assert!((400..500).contains(&answer.code), "{patch}: {answer:?}");
    }
    world.post(CM, &json!({"metadata": {"name": "m"}, "data": {"a": canary}})).await.expect(201);
    world.get(&format!("{CM}/m")).await.expect(200);
    world.delete(&path).await.expect(200);
    let token =
        world.post("/api/v1/namespaces/d/serviceaccounts/default/token", &json!({"spec": {}})).await.expect(201);
    let token = token["status"]["token"].as_str().unwrap();
    let reviews = "/apis/authentication.k8s.io/v1/tokenreviews";
    for given in [token, canary] {
        world.post(reviews, &json!({"spec": {"token": given}})).await.expect(201);
        let header = format!("Bearer {given}");
        world.send(Caller::anonymous(), "GET", PODS, &[("authorization", &header)], b"").await;
        let join = json!({ "token": given }).to_string();
        world.send(Caller::anonymous(), "POST", "/barque/v1/join", &[], join.as_bytes()).await.expect(401);
    }
    world.send(Caller::anonymous(), "POST", "/barque/v1/join", &[], br#"{"token": "good"}"#).await.expect(200);
    world.post(PODS, &pod("p")).await.expect(201);
    let (text, logged) = (audited.text().await, logged.0.lock().unwrap().clone());
    assert!(text.contains("\"requestObject\"") && text.contains("\"responseObject\""), "of others there are bodies");
    assert!(text.lines().count() > 18 && !logged.is_empty());
    let told = |line: &&str| line.contains("/barque/v1/join") && line.contains("Object\"");
    assert_eq!(text.lines().find(told), None, "who joins is told the cluster's keys");
    let signature = token.rsplit('.').next().unwrap();
    for secret in [canary, &encoded, signature] {
        let found = text.lines().chain(logged.lines()).find(|line| line.contains(secret));
        assert_eq!(found, None, "{secret}");
    }
}
