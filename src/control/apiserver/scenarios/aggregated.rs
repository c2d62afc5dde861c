//! Aggregated API servers: discovery, requests in the name of the caller, and servers that are not reachable.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::network::{DEADLINE, Served, served, text};
use super::outbound::{Outside, in_pod, outside, place_pod, relay, service, sized, with_pod};
use super::*;

const SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const AGGREGATED: &str = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";

/// A small API server with one kind of things.
fn wardle(head: &str) -> String {
    let path = head.split(' ').nth(1).unwrap_or("");
    let verbs = json!(["get", "list"]);
    let resources = json!([
        {"name": "flunders", "singularName": "flunder", "namespaced": true, "kind": "Flunder", "verbs": verbs},
        {"name": "flunders/status", "singularName": "", "namespaced": true, "kind": "Flunder", "verbs": verbs}]);
    match path {
        "/apis/wardle.example.com/v1" => sized(
            "200 OK",
            &json!({"kind": "APIResourceList", "apiVersion": "v1", "groupVersion": "wardle.example.com/v1",
                "resources": resources})
            .to_string(),
        ),
        "/openapi/v3" => sized(
            "200 OK",
            &json!({"paths": {
                "apis/wardle.example.com/v1": {"serverRelativeURL": "/openapi/v3/apis/wardle.example.com/v1?hash=AB"},
                // What is not its own it cannot take over.
                "api/v1": {"serverRelativeURL": "/openapi/v3/api/v1?hash=CD"}}})
            .to_string(),
        ),
        "/openapi/v3/apis/wardle.example.com/v1?hash=AB" => sized("200 OK", "{\"openapi\":\"3.0.0\"}"),
        path if path.contains("watch=1") => {
            // Two pieces, the second of which never ends.
            "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n12\r\n{\"type\":\"ADDED\"}\n\n\r\n".into()
        }
        path if path.ends_with("/moved") => {
            "HTTP/1.1 307 Moved\r\nlocation: https://127.0.0.1:1/\r\ncontent-length: 0\r\n\r\n".into()
        }
        path if path.ends_with("/held") => {
            let status = json!({"kind": "Status", "code": 403, "reason": "Forbidden", "message": "somebody needs it"});
            sized("403 Forbidden", &status.to_string())
        }
        path if path.ends_with("/exec") => {
            "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n".into()
        }
        path => sized("200 OK", &json!({"asked": path}).to_string()),
    }
}

/// An APIService for the wardle.
fn registered(name: &str, ca_bundle: &str) -> Value {
    let (version, group) = name.split_once('.').unwrap();
    json!({"metadata": {"name": name}, "spec": {
        "group": group, "version": version, "groupPriorityMinimum": 1000, "versionPriority": 15,
        "caBundle": STANDARD.encode(ca_bundle), "service": {"namespace": "d", "name": "wardle"}}})
}

/// Writes what the leader would, once it has asked.
async fn settle(world: &World, name: &str) -> String {
    let path = format!("{SERVICES}/{name}");
    let api_service = world.get(&path).await.expect(200);
    let answer = world.api.registry.extensions.probe(&api_service).await;
    let (status, reason, message) = match answer {
        Ok(()) => ("True", "Passed", String::new()),
        Err((reason, message)) => ("False", reason, message),
    };
    let condition = json!({"type": "Available", "status": status, "reason": reason, "message": message,
        "lastTransitionTime": "2026-01-01T00:00:00Z"});
    world
        .patch(&format!("{path}/status"), "merge-patch", &json!({"status": {"conditions": [condition]}}))
        .await
        .expect(200);
    format!("{reason}: {message}")
}

async fn with_wardle() -> (Served, Outside) {
    let served = served().await;
    relay(&served.world, &served.authority).await;
    place_pod(&served.world).await;
    let wardle = outside("wardle.d.svc", Some(&AUTHORITY.front_proxy().unwrap()), wardle).await;
    service(&served.world, "wardle", wardle.address.port(), in_pod()).await;
    served.world.post(SERVICES, &registered("v1.wardle.example.com", &wardle.ca_bundle)).await.expect(201);
    assert_eq!(settle(&served.world, "v1.wardle.example.com").await, "Passed: ");
    wardle.heads.lock().unwrap().clear();
    (served, wardle)
}

fn ask(method: &str, path: &str) -> Request<Full<Bytes>> {
    Request::builder().method(method).uri(path).header("host", "test").body(Full::default()).unwrap()
}

#[tokio::test]
async fn autoscaler_client_sends_json_gets_and_puts_to_an_aggregated_server() {
    let (served, wardle) = with_wardle().await;
    let api_service = served.world.get(&format!("{SERVICES}/v1.wardle.example.com")).await.expect(200);
    let path = "/apis/wardle.example.com/v1/namespaces/d/pods/*/load?labelSelector=app%3Dweb";
    for (body, line) in [(None, "client get /apis/"), (Some(json!({})), "content-type: application/json\r\n")] {
        let response = served.world.api.registry.extensions.get_or_put(&api_service, path, body.as_ref()).await;
        assert_eq!(response.unwrap(), json!({"asked": path}));
        let head = wardle.heads.lock().unwrap().pop().unwrap();
        assert!(head.contains(line) && head.contains("accept: application/json\r\n"), "{head}");
    }
}

#[tokio::test]
async fn requests_are_proxied_with_only_the_callers_identity() {
    let (served, wardle) = with_wardle().await;
    let below = "/apis/wardle.example.com/v1/namespaces/d/flunders";
    let mut request = ask("PUT", &format!("{below}/a?fieldManager=x%20y"));
    for (name, value) in [
        ("authorization", "Bearer secret"),
        ("x-remote-user", "root"),
        ("x-remote-group", "system:root"),
        ("x-remote-extra-scope", "root"),
        ("accept", "application/json"),
    ] {
        request.headers_mut().append(name, HeaderValue::from_static(value));
    }
    let (code, body) = text(served.over_http1(true, request).await).await;
    assert_eq!((code, body), (200, json!({"asked": format!("{below}/a?fieldManager=x%20y")}).to_string()));
    let head = wardle.heads.lock().unwrap().pop().unwrap();
    assert!(head.starts_with("front-proxy-client put /apis/"), "{head}");
    for line in
        ["x-remote-user: admin\r\n", "x-remote-group: system:masters\r\n", "x-remote-group: system:authenticated\r\n"]
    {
        assert!(head.contains(line), "{head}");
    }
    assert!(!head.contains("root") && !head.contains("secret") && head.matches("x-remote-user").count() == 1, "{head}");

    // Those whom the caller impersonates ask themselves.
    let mut request = ask("GET", below);
    request.headers_mut().insert("impersonate-user", HeaderValue::from_static("jo"));
    let (code, body) = text(served.over_http1(true, request).await).await;
    let words =
        "cannot list resource \\\"flunders\\\" in API group \\\"wardle.example.com\\\" in the namespace \\\"d\\\"";
    assert!(code == 403 && body.contains(words), "{code} {body}");
    assert!(wardle.heads.lock().unwrap().is_empty());
    let rules = json!([{"verbs": ["list"], "apiGroups": ["wardle.example.com"], "resources": ["flunders"]}]);
    served.world.grant("jo", "d", "flunders", rules).await;
    let mut request = ask("GET", below);
    request.headers_mut().insert("impersonate-user", HeaderValue::from_static("jo"));
    assert_eq!(text(served.over_http1(true, request).await).await.0, 200);
    assert!(wardle.heads.lock().unwrap()[0].contains("x-remote-user: jo\r\n"));

    for (path, expected, words) in [
        (format!("{below}/moved"), 502, "attempted to redirect this request"),
        (format!("{below}/../../secrets"), 404, "could not find"),
        (format!("{below}/a%2fb"), 404, "could not find"),
    ] {
        let (code, body) = text(served.over_http1(true, ask("GET", &path)).await).await;
        assert!(code == expected && body.contains(words), "{path}: {code} {body}");
    }
}

#[tokio::test]
async fn watches_and_upgrades_are_proxied() {
    let (served, _wardle) = with_wardle().await;
    let below = "/apis/wardle.example.com/v1/namespaces/d/flunders";
    let response = served.over_http1(true, ask("GET", &format!("{below}?watch=1"))).await;
    let frame = tokio::time::timeout(DEADLINE, response.into_body().frame()).await.expect("in time").unwrap().unwrap();
    assert!(frame.into_data().unwrap().starts_with(b"{\"type\":\"ADDED\"}"));
    let mut request = ask("GET", &format!("{below}/a/exec"));
    request.headers_mut().insert("connection", HeaderValue::from_static("Upgrade"));
    request.headers_mut().insert("upgrade", HeaderValue::from_static("websocket"));
    let mut response = served.over_http1(true, request).await;
    assert_eq!(response.status(), 101);
    let mut stream = TokioIo::new(hyper::upgrade::on(&mut response).await.unwrap());
    stream.write_all(b"hello").await.unwrap();
    let mut answer = [0; 5];
    tokio::time::timeout(DEADLINE, stream.read_exact(&mut answer)).await.expect("in time").unwrap();
    assert_eq!(&answer, b"hello");
}

/// The group in the aggregated list.
async fn discovered(world: &World, group: &str) -> Value {
    let list = world.accepting("/apis", AGGREGATED).await.expect(200);
    let mut items = list["items"].as_array().unwrap().iter();
    items.find(|item| item["metadata"]["name"] == group).cloned().unwrap_or_default()
}

#[tokio::test]
async fn aggregated_groups_appear_in_discovery_beside_built_in_ones() {
    let (served, _wardle) = with_wardle().await;
    let world = &served.world;
    let version = discovered(world, "wardle.example.com").await["versions"][0].clone();
    assert_eq!((&version["version"], &version["freshness"]), (&json!("v1"), &json!("Current")));
    let resource = &version["resources"][0];
    assert_eq!((&resource["resource"], &resource["scope"]), (&json!("flunders"), &json!("Namespaced")));
    assert_eq!(resource["subresources"][0]["subresource"], "status");
    let groups = world.get("/apis").await.expect(200);
    let names: Vec<&Value> = groups["groups"].as_array().unwrap().iter().map(|group| &group["name"]).collect();
    assert!(names.contains(&&json!("wardle.example.com")) && names.contains(&&json!("apps")), "{names:?}");
    let group = world.get("/apis/wardle.example.com").await.expect(200);
    assert_eq!(group["preferredVersion"]["groupVersion"], "wardle.example.com/v1");
    let list = world.get("/apis/wardle.example.com/v1").await.expect(200);
    assert_eq!(list["resources"][0]["name"], "flunders");
    let index = world.get("/openapi/v3").await.expect(200);
    let url = index["paths"]["apis/wardle.example.com/v1"]["serverRelativeURL"].as_str().unwrap();
    assert_eq!(world.get(url).await.expect(200)["openapi"], "3.0.0");
    assert!(!index["paths"]["api/v1"]["serverRelativeURL"].as_str().unwrap().ends_with("=CD"));
}

#[tokio::test]
async fn unavailable_group_is_stale_in_discovery_and_does_not_affect_others() {
    let (served, _wardle) = with_wardle().await;
    let world = &served.world;
    discovered(world, "wardle.example.com").await;
    world.delete("/apis/discovery.k8s.io/v1/namespaces/d/endpointslices/wardle").await.expect(200);
    let said = settle(world, "v1.wardle.example.com").await;
    assert_eq!(said, "EndpointsNotFound: cannot find endpointslices for service/wardle in \"d\"");
    let version = discovered(world, "wardle.example.com").await["versions"][0].clone();
    assert_eq!((&version["freshness"], &version["resources"][0]["resource"]), (&json!("Stale"), &json!("flunders")));
    assert_eq!(discovered(world, "apps").await["versions"][0]["freshness"], "Current");
    for path in ["/apis/wardle.example.com/v1", "/apis/wardle.example.com/v1/flunders"] {
        let status = world.get(path).await.expect(503);
        assert_eq!(status["message"], "the server is currently unable to handle the request");
    }
    world.get("/apis/wardle.example.com").await.expect(200);
    world.delete(&format!("{SERVICES}/v1.wardle.example.com")).await.expect(200);
    assert_eq!(discovered(world, "wardle.example.com").await, Value::Null);
    world.get("/apis/wardle.example.com/v1/flunders").await.expect(404);
}

#[tokio::test]
async fn hanging_group_delays_discovery_only_once() {
    let (served, wardle) = with_wardle().await;
    let world = &served.world;
    // Its server takes every request with this in its path, and never answers.
    let name = "v1.hang.example.com";
    world.post(SERVICES, &registered(name, &wardle.ca_bundle)).await.expect(201);
    let condition = json!({"type": "Available", "status": "True", "reason": "Passed", "message": "",
        "lastTransitionTime": "2026-01-01T00:00:00Z"});
    let status = json!({"status": {"conditions": [condition]}});
    world.patch(&format!("{SERVICES}/{name}/status"), "merge-patch", &status).await.expect(200);
    for most in [DEADLINE, Duration::from_secs(1)] {
        let asking = tokio::time::timeout(most, world.accepting("/apis", AGGREGATED)).await;
        let list = asking.expect("discovery goes on").expect(200);
        let found = |group: &str| {
            let mut items = list["items"].as_array().unwrap().iter();
            items.find(|item| item["metadata"]["name"] == group).unwrap()["versions"][0]["freshness"].clone()
        };
        assert_eq!(["hang.example.com", "wardle.example.com", "apps"].map(found), ["Stale", "Current", "Current"]);
    }
}

#[tokio::test]
async fn leader_reports_why_an_aggregated_server_is_unavailable() {
    let world = with_pod().await;
    world.post(SERVICES, &registered("v1.wardle.example.com", "nobody")).await.expect(201);
    let missing = settle(&world, "v1.wardle.example.com").await;
    assert_eq!(missing, "ServiceNotFound: service/wardle in \"d\" is not present");
    let silent = outside("wardle.d.svc", Some(&AUTHORITY.front_proxy().unwrap()), |_| sized("500 No", "no")).await;
    let unready = json!({"addresses": ["10.1.0.5"], "conditions": {"ready": false}});
    service(&world, "wardle", silent.address.port(), unready).await;
    let words = "endpointslices for service/wardle in \"d\" have no addresses with port name \"https\"";
    assert_eq!(settle(&world, "v1.wardle.example.com").await, format!("MissingEndpoints: {words}"));
    let slice = "/apis/discovery.k8s.io/v1/namespaces/d/endpointslices/wardle";
    world.patch(slice, "merge-patch", &json!({"endpoints": [in_pod()]})).await.expect(200);
    let begins =
        "FailedDiscoveryCheck: failing or missing response from https://wardle.d.svc:443/apis/wardle.example.com/v1: ";
    let said = settle(&world, "v1.wardle.example.com").await;
    assert!(said.starts_with(begins) && said.contains("caBundle"), "{said}");
    let ca = json!({"spec": {"caBundle": STANDARD.encode(&silent.ca_bundle)}});
    world.patch(&format!("{SERVICES}/v1.wardle.example.com"), "merge-patch", &ca).await.expect(200);
    let said = settle(&world, "v1.wardle.example.com").await;
    // With the right caBundle the request reaches the server.
    assert_eq!(said, format!("{begins}bad status from https://wardle.d.svc:443/apis/wardle.example.com/v1: 500"));
    let port = json!({"spec": {"service": {"port": 8443}}});
    world.patch(&format!("{SERVICES}/v1.wardle.example.com"), "merge-patch", &port).await.expect(200);
    let said = settle(&world, "v1.wardle.example.com").await;
    assert_eq!(said, "ServicePortError: service/wardle in \"d\" is not listening on port 8443");
}

#[tokio::test]
async fn leader_calls_aggregated_servers_with_the_master_identity() {
    let (served, wardle) = with_wardle().await;
    let world = &served.world;
    let servers = &world.api.registry.extensions;
    let api_service = world.get(&format!("{SERVICES}/v1.wardle.example.com")).await.expect(200);
    let below = "/apis/wardle.example.com/v1/namespaces/d/flunders";
    for (method, accepts) in [("DELETE", "accept: application/json\r\n"), ("GET", "as=partialobjectmetadatalist;")] {
        let path = format!("{below}?limit=5");
        assert_eq!(servers.request(&api_service, method, &path).await, Ok(json!({"asked": path})));
        let head = wardle.heads.lock().unwrap().pop().unwrap();
        let first = format!("front-proxy-client {} {path} ", method.to_ascii_lowercase());
        assert!(head.starts_with(&first) && head.contains(accepts), "{head}");
        assert!(head.contains("x-remote-group: system:masters\r\n"), "{head}");
    }
    let refused = servers.request(&api_service, "DELETE", &format!("{below}/held")).await.unwrap_err();
    assert_eq!((refused.code, &*refused.reason, &*refused.message), (403, "Forbidden", "somebody needs it"));
    assert_eq!(servers.request(&api_service, "GET", &format!("{below}/moved")).await.unwrap_err().code, 307);
    let ours = registered("v1.apps", &wardle.ca_bundle);
    wardle.heads.lock().unwrap().clear();
    assert_eq!(servers.request(&ours, "GET", "/apis/apps/v1").await.unwrap_err().code, 404);
    assert!(wardle.heads.lock().unwrap().is_empty(), "what masters serve nobody else is asked about");
    world.delete("/apis/discovery.k8s.io/v1/namespaces/d/endpointslices/wardle").await.expect(200);
    let away = servers.request(&api_service, "GET", below).await.unwrap_err();
    assert!(away.code == 503 && away.message.contains("no endpoints available for service \"wardle\""), "{away}");
}

#[tokio::test]
async fn api_service_cannot_take_over_a_built_in_group() {
    let (served, wardle) = with_wardle().await;
    for name in ["v1.apps", "v1.authorization.k8s.io"] {
        served.world.post(SERVICES, &registered(name, &wardle.ca_bundle)).await.expect(201);
    }
    wardle.heads.lock().unwrap().clear();
    assert_eq!(served.world.get("/apis/apps/v1/deployments").await.expect(200)["kind"], "DeploymentList");
    let review = json!({"spec": {"nonResourceAttributes": {"path": "/", "verb": "get"}}});
    let review = served.world.post("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", &review).await.expect(201);
    assert_eq!(review["status"]["allowed"], true);
    assert!(wardle.heads.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_metrics_server_takes_over_its_group_until_it_is_removed() {
    let (served, wardle) = with_wardle().await;
    let world = &served.world;
    let assert_built_in = async || {
        let group = discovered(world, "metrics.k8s.io").await;
        for (position, version) in ["v1", "v1beta1"].into_iter().enumerate() {
            let found = &group["versions"][position];
            assert_eq!((&found["version"], &found["resources"][1]["resource"]), (&json!(version), &json!("pods")));
            let below = format!("/apis/metrics.k8s.io/{version}");
            let nodes = world.get(&below).await.expect(200)["resources"][0].clone();
            assert_eq!((&nodes["kind"], &nodes["verbs"]), (&json!("NodeMetrics"), &json!(["get", "list"])));
            assert_eq!(world.get(&format!("{below}/pods")).await.expect(200)["items"], json!([]));
        }
    };
    assert_built_in().await;
    world.post(SERVICES, &registered("v1beta1.metrics.k8s.io", &wardle.ca_bundle)).await.expect(201);
    settle(world, "v1beta1.metrics.k8s.io").await;
    let nodes = "/apis/metrics.k8s.io/v1beta1/nodes";
    assert_eq!(world.get(nodes).await.expect(200)["asked"], nodes);
    let versions = json!([{"groupVersion": "metrics.k8s.io/v1beta1", "version": "v1beta1"}]);
    assert_eq!(world.get("/apis/metrics.k8s.io").await.expect(200)["versions"], versions);
    world.get("/apis/metrics.k8s.io/v1/nodes").await.expect(404);
    world.delete(&format!("{SERVICES}/v1beta1.metrics.k8s.io")).await.expect(200);
    assert_built_in().await;
}
