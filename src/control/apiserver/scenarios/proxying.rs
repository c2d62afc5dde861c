//! `/proxy` of pods, services and nodes: every method and path is forwarded, and no credentials.

use http::HeaderValue;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::network::{DEADLINE, Served, served, text};
use super::outbound::{Heads, in_pod, outside, place_pod, plain, relay, service, sized};
use super::*;

const LINK: &str = r#"<a href="/rewriteme">test</a>"#;

fn answer(head: &str) -> String {
    let path = head.split(' ').nth(1).unwrap_or("");
    match path.split('?').next().unwrap_or("") {
        "/moved" => "HTTP/1.1 302 Found\r\nlocation: /there\r\ncontent-length: 0\r\n\r\n".into(),
        "/away" => "HTTP/1.1 302 Found\r\nlocation: https://127.0.0.1:1/secrets\r\ncontent-length: 0\r\n\r\n".into(),
        "/unasked" => "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n".into(),
        "/socket" => "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n".into(),
        "/other" => "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: h2c\r\n\r\n".into(),
        "/page" => sized("200 OK\r\ncontent-type: text/html; charset=utf-8", LINK),
        "/text" => sized("200 OK\r\ncontent-type: text/plain", LINK),
        // A second answer hides behind the first.
        "/twice" => format!("{}{}", sized("200 OK", "once"), sized("200 OK", "smuggled")),
        _ => "HTTP/1.1 200 OK\r\nx-own: yes\r\nconnection: x-private\r\nx-private: 1\r\naccess-control-allow-origin: *\r\n\
              content-length: 4\r\n\r\nhere"
            .into(),
    }
}

/// A cluster with the pod `p` and, in it, a plain server behind the Service `plain` and one with TLS behind `secure`.
async fn with_servers() -> (Served, u16, Heads) {
    let served = served().await;
    relay(&served.world, &served.authority).await;
    place_pod(&served.world).await;
    let (address, heads) = plain(answer).await;
    service(&served.world, "plain", address.port(), in_pod()).await;
    let secure = outside("whoever.it.is", None, answer).await;
    service(&served.world, "secure", secure.address.port(), in_pod()).await;
    (served, address.port(), heads)
}

fn ask(method: &str, path: &str) -> Request<Full<Bytes>> {
    let path = format!("/api/v1/{path}");
    Request::builder().method(method).uri(path).header("host", "test").body(Full::default()).unwrap()
}

#[tokio::test]
async fn proxy_forwards_all_methods_and_paths_without_caller_credentials() {
    let (served, port, heads) = with_servers().await;
    let pod = format!("namespaces/d/pods/p:{port}/proxy");
    for (place, host) in [
        (pod.as_str(), format!("10.1.0.5:{port}")),
        ("namespaces/d/services/plain:https/proxy", "plain.d.svc".into()),
        ("namespaces/d/services/http:plain:443/proxy", "plain.d.svc".into()),
    ] {
        for method in ["GET", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"] {
            let mut request = ask(method, &format!("{place}/a//b%20c?timeout=no&x=%2e&y"));
            for (name, value) in [
                ("authorization", "Bearer secret"),
                ("impersonate-user", "root"),
                ("impersonate-group", "system:masters"),
                ("x-remote-user", "root"),
                ("connection", "x-private"),
                ("x-private", "root"),
            ] {
                request.headers_mut().append(name, HeaderValue::from_static(value));
            }
            let response = served.over_http1(true, request).await;
            assert_eq!(response.headers()["x-own"], "yes");
            for name in ["x-private", "access-control-allow-origin"] {
                assert!(!response.headers().contains_key(name), "{name}");
            }
            assert_eq!(text(response).await, (200, "here".to_owned()));
            let head = heads.lock().unwrap().pop().unwrap();
            let line = format!(" {} /a//b%20c?timeout=no&x=%2e&y http/1.1\r\n", method.to_lowercase());
            assert!(head.starts_with(&line) && head.contains(&format!("host: {host}\r\n")), "{head}");
            assert!(!head.contains("secret") && !head.contains("root"), "{head}");
        }
    }
    let (code, _) = text(served.over_http1(true, ask("HEAD", &format!("{pod}/a"))).await).await;
    assert_eq!(code, 200);
    // Who it is that has a certificate is not asked, as upstream does not.
    let secure = ask("GET", "namespaces/d/services/https:secure:https/proxy/a");
    assert_eq!(text(served.over_http1(true, secure).await).await, (200, "here".to_owned()));
    let (_, twice) = text(served.over_http1(true, ask("GET", &format!("{pod}/twice"))).await).await;
    assert_eq!(twice, "once");
    // A body of any length passes through, as it comes.
    let (mut parts, _) = ask("POST", &format!("{pod}/large")).into_parts();
    parts.headers.insert("content-type", HeaderValue::from_static("text/plain"));
    let large = Request::from_parts(parts, Full::new(vec![b'x'; 4 << 20].into()));
    assert_eq!(text(served.over_http1(true, large).await).await.0, 200);
}

#[tokio::test]
async fn redirects_are_left_to_the_client_and_upgrades_happen_only_when_asked() {
    let (served, port, _) = with_servers().await;
    let pod = format!("namespaces/d/pods/p:{port}/proxy");
    for (path, code, location) in [
        (pod.clone(), 301, format!("/api/v1/{pod}/")),
        (format!("{pod}/moved"), 302, format!("/api/v1/{pod}/there")),
        (format!("{pod}/away"), 302, "https://127.0.0.1:1/secrets".to_owned()),
    ] {
        let response = served.over_http1(true, ask("GET", &path)).await;
        let found = response.headers()["location"].to_str().unwrap();
        assert_eq!((response.status().as_u16(), found), (code, location.as_str()), "{path}");
    }
    let (code, body) = text(served.over_http1(true, ask("GET", &format!("{pod}/unasked"))).await).await;
    assert!(code == 503 && body.contains("without an upgrade request"), "{code} {body}");
    let upgrading = |path: &str| {
        let mut request = ask("GET", &format!("{pod}/{path}"));
        request.headers_mut().insert("connection", HeaderValue::from_static("Upgrade"));
        request.headers_mut().insert("upgrade", HeaderValue::from_static("websocket"));
        request
    };
    let (code, body) = text(served.over_http1(true, upgrading("other")).await).await;
    assert!(code == 500 && body.contains("switched to Some(\\\"h2c\\\")"), "{code} {body}");
    // CVE-2018-1002105: what is refused is an answer, and the connection to the pod is not the client's to use. The pod would send
    // back whatever else reached it; instead the API answers the next request itself.
    let mut stream = served.dial(true, false).await;
    let requests = format!(
        "GET /api/v1/{pod}/plain HTTP/1.1\r\nhost: test\r\nconnection: Upgrade\r\nupgrade: websocket\r\n\r\n\
         GET /version HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n"
    );
    stream.write_all(requests.as_bytes()).await.unwrap();
    let mut answers = Vec::new();
    // The end may be abrupt.
    let _ = tokio::time::timeout(DEADLINE, stream.read_to_end(&mut answers)).await.expect("in time");
    let answers = String::from_utf8_lossy(&answers);
    assert!(answers.starts_with("HTTP/1.1 200 ") && answers.contains("here"), "{answers}");
    assert!(answers.contains("\"gitVersion\"") && !answers.contains("GET /version"), "{answers}");
    let mut response = served.over_http1(true, upgrading("socket")).await;
    assert_eq!(
        (response.status().as_u16(), &response.headers()["upgrade"]),
        (101, &HeaderValue::from_static("websocket"))
    );
    let mut stream = TokioIo::new(hyper::upgrade::on(&mut response).await.unwrap());
    stream.write_all(b"hello").await.unwrap();
    let mut answer = [0; 5];
    tokio::time::timeout(DEADLINE, stream.read_exact(&mut answer)).await.expect("in time").unwrap();
    assert_eq!(&answer, b"hello");
}

#[tokio::test]
async fn invalid_proxy_requests_reach_no_backend() {
    let (served, port, heads) = with_servers().await;
    let by_hand = json!({"addresses": ["10.9.8.7"]});
    service(&served.world, "by-hand", port, by_hand).await;
    let good = format!("namespaces/d/pods/p:{port}/proxy");
    for (path, expected, words) in [
        ("namespaces/d/pods/none/proxy/", 404, "pods \"none\" not found"),
        ("namespaces/d/pods/p:0/proxy/", 400, "invalid port \"0\""),
        ("namespaces/d/pods/ftp:p:1/proxy/", 400, "invalid pod request \"ftp:p:1\""),
        ("namespaces/d/services/none/proxy/", 404, "services \"none\" not found"),
        ("namespaces/d/services/a:b:c:d/proxy/", 400, "invalid service request \"a:b:c:d\""),
        ("namespaces/d/services/plain/proxy/", 503, "no endpoints available for service \"plain\""),
        ("namespaces/d/services/plain:1/proxy/", 503, "no service port 1 found for service \"plain\""),
        ("namespaces/d/services/by-hand:https/proxy/", 503, "no endpoints available for service \"by-hand\""),
        (&format!("{good}/../../../../nodes"), 400, "must not contain '.' or '..'"),
        (&format!("{good}/%2e%2e/x"), 400, "must not contain '.' or '..'"),
        (&format!("{good}/a%00"), 400, "must not contain '.' or '..'"),
        (&format!("namespaces/d/pods/p%2f..%2fq:{port}/proxy/"), 404, "could not find"),
        (&format!("namespaces/d/pods/p:{port}//proxy/"), 404, "could not find"),
        ("nodes/none/proxy/healthz", 404, "nodes \"none\" not found"),
        ("nodes/n1/proxy/exec/d/p/main?command=ls", 404, "could not find"),
        ("nodes/n1/proxy/dial/d/p/80", 404, "could not find"),
        ("nodes/n1/proxy/", 404, "could not find"),
        // The test's node is at 127.0.0.1, where masters have what is theirs alone.
        ("nodes/n1:22/proxy/", 503, "address not allowed"),
    ] {
        let (code, body) = text(served.over_http1(true, ask("GET", path)).await).await;
        let status: Value = serde_json::from_str(&body).unwrap_or_else(|_| panic!("{path}: {code} {body}"));
        assert!(code == expected && status["message"].as_str().unwrap().contains(words), "{path}: {code} {body}");
    }
    assert!(heads.lock().unwrap().is_empty());
    for path in ["nodes/n1/proxy/healthz", "nodes/n1/proxy/containerLogs/d/p/main"] {
        let (code, body) = text(served.over_http1(true, ask("GET", path)).await).await;
        assert_eq!((code, body), (200, format!("asked {}", path.trim_start_matches("nodes/n1/proxy"))));
    }
    assert_eq!(text(served.over_http1(true, ask("POST", "nodes/n1/proxy/healthz")).await).await.0, 405);
}

#[tokio::test]
async fn conflicting_content_lengths_cannot_smuggle_a_request() {
    let (served, port, heads) = with_servers().await;
    for (lengths, code) in [
        ("content-length: 5", 200),
        ("transfer-encoding: chunked", 200),
        ("content-length: 5\r\ntransfer-encoding: chunked", 200),
        ("transfer-encoding: chunked\r\ncontent-length: 5", 200),
        ("content-length: 5\r\nconnection: content-length", 200),
        ("content-length: 5\r\ncontent-length: 50", 400),
        ("content-length: 5, 50", 400),
        ("content-length: +5", 400),
        ("transfer-encoding: xchunked", 400),
        ("transfer-encoding: chunked, identity", 400),
        ("transfer-encoding : chunked", 400),
    ] {
        let mut stream = served.dial(true, false).await;
        // Five bytes, or one chunk that is the last: either way the second request is not a part of the first.
        let request = format!(
            "POST /api/v1/namespaces/d/pods/p:{port}/proxy/a HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\
             {lengths}\r\n\r\n0\r\n\r\nGET /hidden HTTP/1.1\r\nhost: a\r\n\r\n"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        // The end may be abrupt: not everything was read.
        let _ = tokio::time::timeout(DEADLINE, stream.read_to_end(&mut answer)).await.expect("in time");
        let answer = String::from_utf8_lossy(&answer);
        assert!(answer.starts_with(&format!("HTTP/1.1 {code} ")), "{lengths}: {answer}");
        let reached: Vec<String> = heads.lock().unwrap().drain(..).collect();
        assert_eq!(reached.len(), usize::from(code == 200), "{lengths}");
        for head in reached {
            let said = ["\r\ncontent-length: ", "\r\ntransfer-encoding: "].map(|name| head.matches(name).count());
            assert!(said[0] + said[1] == 1 && !head.contains("hidden"), "{lengths}: {head}");
        }
    }
}

#[tokio::test]
async fn proxy_needs_subresource_permission_for_the_verb_of_the_method() {
    let world = World::new().await;
    for (place, resource) in [
        ("namespaces/d/pods/p", "pods/proxy"),
        ("namespaces/d/services/s:80", "services/proxy"),
        ("nodes/n1", "nodes/proxy"),
    ] {
        for (method, verb) in [
            ("GET", "get"),
            ("HEAD", "get"),
            ("POST", "create"),
            ("PUT", "update"),
            ("DELETE", "delete"),
            ("OPTIONS", ""),
        ] {
            let eve = Caller::authenticated("eve", Vec::<String>::new());
            let status = world.send(eve, method, &format!("/api/v1/{place}/proxy/a"), &[], b"").await.expect(403);
            let words = format!("cannot {verb} resource \"{resource}\"");
            assert!(status["message"].as_str().unwrap().contains(&words), "{status}");
        }
    }
}

#[tokio::test]
async fn admission_policies_apply_to_proxy_requests() {
    let world = World::new().await;
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CONNECT"],
        "resources": ["pods/proxy", "services/proxy", "nodes/proxy"]});
    let validation = json!({"expression": "!object.path.startsWith('/admin')", "message": "not there"});
    world.forbid("no-admin", json!({"resourceRules": [rule]}), validation).await;
    for place in ["namespaces/d/pods/p", "namespaces/d/services/s", "nodes/n"] {
        let status = world.get(&format!("/api/v1/{place}/proxy/admin/users")).await.expect(422);
        assert!(status["message"].as_str().unwrap().contains("not there"), "{status}");
        world.get(&format!("/api/v1/{place}/proxy/others")).await.expect(404);
    }
}

#[tokio::test]
async fn cluster_services_are_found_by_their_label() {
    let world = World::new().await;
    let labels = json!({"kubernetes.io/cluster-service": "true", "kubernetes.io/name": "CoreDNS"});
    let dns =
        json!({"metadata": {"name": "kube-dns", "labels": labels}, "spec": {"ports": [{"name": "dns", "port": 53}]}});
    world.post("/api/v1/namespaces/kube-system/services", &dns).await.expect(201);
    world
        .post(
            "/api/v1/namespaces/kube-system/services",
            &json!({"metadata": {"name": "x"}, "spec": {"ports": [{"port": 1}]}}),
        )
        .await
        .expect(201);
    let path = "/api/v1/namespaces/kube-system/services?labelSelector=kubernetes.io%2Fcluster-service%3Dtrue";
    let list = world.get(path).await.expect(200);
    let names: Vec<&Value> = list["items"].as_array().unwrap().iter().map(|one| &one["metadata"]["name"]).collect();
    assert_eq!(names, ["kube-dns"]);
}

#[tokio::test]
async fn links_in_proxied_html_are_rewritten() {
    let (served, port, heads) = with_servers().await;
    for place in [format!("namespaces/d/pods/p:{port}/proxy"), "namespaces/d/services/plain:https/proxy".into()] {
        let page = text(served.over_http1(true, ask("GET", &format!("{place}/page"))).await).await;
        assert_eq!(page, (200, format!(r#"<a href="/api/v1/{place}/rewriteme">test</a>"#)));
        let head = heads.lock().unwrap().pop().unwrap();
        assert!(head.contains(&format!("x-forwarded-uri: /api/v1/{place}/page\r\n")), "{head}");
        let plain = text(served.over_http1(true, ask("GET", &format!("{place}/text"))).await).await;
        assert_eq!(plain, (200, LINK.to_owned()));
    }
}
