//! Exec, attach and port-forward: the requests that agents get, and agents with wrong responses.

use http::HeaderValue;
use hyper_util::rt::TokioIo;
use identity::handshake::Accepted;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::network::{DEADLINE, Served, served, text};
use super::outbound::Heads;
use super::*;

/// Writes what [`answer`] makes of a request's head, then sends back what comes in capitals.
async fn converse(mut stream: Accepted<TcpStream>, heads: Heads) {
    let (mut head, mut piece) = (String::new(), [0; 1024]);
    while !head.ends_with("\r\n\r\n") {
        let Ok(count @ 1..) = stream.read(&mut piece).await else { return };
        head.push_str(std::str::from_utf8(&piece[..count]).unwrap());
    }
    heads.lock().unwrap().push(head.clone());
    stream.write_all(answer(&head).as_bytes()).await.unwrap();
    while let Ok(count @ 1..) = stream.read(&mut piece).await {
        let capitals = piece[..count].to_ascii_uppercase();
        stream.write_all(&capitals).await.unwrap();
    }
    let _ = stream.shutdown().await;
}

/// What this agent says depends on the name of the pod.
fn answer(head: &str) -> String {
    let line = |name: &str| {
        let found = head.lines().find(|line| line.to_ascii_lowercase().starts_with(name));
        found.map(str::to_owned).unwrap_or_default()
    };
    let upgrade = line("upgrade:");
    let sized = |code: &str, body: &str| format!("HTTP/1.1 {code}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let status = json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 500, "reason": "InternalError",
        "message": "unable to upgrade connection: it is not running"});
    match head.split('/').nth(3).and_then(|rest| rest.split([' ', '?', '/']).next()) {
        Some("good") => {
            format!("HTTP/1.1 101 Switching Protocols\r\nconnection: Upgrade\r\nset-cookie: a=b\r\n{upgrade}\r\n\r\n")
        }
        Some("other") => "HTTP/1.1 101 Switching Protocols\r\nconnection: Upgrade\r\nupgrade: h2c\r\n\r\n".into(),
        Some("silent") => "HTTP/1.1 101 Switching Protocols\r\n\r\n".into(),
        Some("plain") => sized("200 OK", "here you are"),
        Some("moved") => {
            "HTTP/1.1 307 Temporary Redirect\r\nlocation: https://127.0.0.1:1/secrets\r\ncontent-length: 0\r\n\r\n"
                .into()
        }
        // A second answer hides behind the first.
        Some("twice") => format!("{}{}", sized("500 No", &status.to_string()), sized("200 OK", "smuggled")),
        _ => "HTTP/1.1 500 No\r\ncontent-length: 9\r\n\r\nwhich pod".into(),
    }
}

async fn with_agent() -> (Served, Heads) {
    let (served, heads) = (served().await, Heads::default());
    let seen = Arc::clone(&heads);
    let address = agents::start(&served.authority, "n1", move |stream| converse(stream, Arc::clone(&seen))).await;
    agents::register(&served.world, "n1", address).await;
    for name in ["good", "other", "silent", "plain", "moved", "twice"] {
        let mut pod = pod(name);
        pod["spec"]["nodeName"] = json!("n1");
        served.world.post("/api/v1/namespaces/d/pods", &pod).await.expect(201);
    }
    (served, heads)
}

/// As kubectl asks at first, and as it asks again.
const WAYS: [(&str, &str, &str); 2] =
    [("GET", "websocket", "sec-websocket-protocol"), ("POST", "SPDY/3.1", "x-stream-protocol-version")];

fn ask(way: (&str, &str, &str), path: &str) -> Request<Full<Bytes>> {
    let (method, upgrade, protocol) = way;
    let path = format!("/api/v1/namespaces/d/pods/{path}");
    let request = Request::builder().method(method).uri(path).header("host", "test");
    let request = request.header("connection", "Upgrade").header("upgrade", upgrade).header(protocol, "some.k8s.io");
    request.body(Full::default()).unwrap()
}

#[tokio::test]
async fn failed_connection_upgrade_at_the_agent_gives_the_same_error_for_each_protocol() {
    let (served, _) = with_agent().await;
    let rows = [
        ("other", 500, "the other server switched to Some(\"h2c\")"),
        ("silent", 500, "the other server switched to None"),
        ("plain", 500, "the agent returned 200: here you are"),
        ("moved", 500, "the agent returned 307"),
        ("twice", 500, "unable to upgrade connection: it is not running"),
        ("none", 404, "pods \"none\" not found"),
    ];
    for action in ["portforward", "exec?command=ls", "attach?stdout=true"] {
        for (pod, code, words) in rows {
            let mut said = Vec::new();
            for way in WAYS {
                let (found, body) = text(served.over_http1(true, ask(way, &format!("{pod}/{action}"))).await).await;
                assert!(found == code && body.contains("\"Status\""), "{pod} {action}: {found} {body}");
                let status: Value = serde_json::from_str(&body).unwrap();
                said.push((status["reason"].clone(), status["message"].as_str().unwrap().replace(way.1, "it")));
            }
            assert!(said[0].1.contains(words), "{said:?}");
            assert_eq!(said[0], said[1], "both attempts are told the same");
        }
    }
}

#[tokio::test]
async fn only_upgrade_headers_are_forwarded_to_and_from_the_agent() {
    let (served, heads) = with_agent().await;
    for (way, action) in
        [(WAYS[0], "portforward?ports=80"), (WAYS[1], "portforward"), (WAYS[1], "exec?command=a%20b&stdin=1&x=y")]
    {
        let mut request = ask(way, &format!("good/{action}"));
        for (name, value) in [
            ("authorization", "Bearer secret"),
            ("impersonate-user", "root"),
            ("impersonate-group", "system:masters"),
            ("x-remote-user", "root"),
            ("x-forwarded-for", "10.0.0.1"),
            ("cookie", "secret"),
        ] {
            request.headers_mut().insert(name, HeaderValue::from_static(value));
        }
        // The names of headers that only this connection is about may not smuggle any away.
        request.headers_mut().insert("connection", HeaderValue::from_static("upgrade, x-stream-protocol-version"));
        let mut response = served.over_http1(true, request).await;
        assert_eq!(response.status(), 101);
        assert_eq!(response.headers()["upgrade"], way.1);
        assert!(!response.headers().contains_key("set-cookie"));
        let mut stream = TokioIo::new(hyper::upgrade::on(&mut response).await.unwrap());
        stream.write_all(b"hello").await.unwrap();
        stream.shutdown().await.unwrap();
        let mut answer = String::new();
        tokio::time::timeout(DEADLINE, stream.read_to_string(&mut answer)).await.expect("in time").unwrap();
        assert_eq!(answer, "HELLO");
    }
    let heads = heads.lock().unwrap();
    let lines: Vec<&str> = heads.iter().filter_map(|head| head.lines().next()).collect();
    let expected = [
        "GET /portForward/d/good?ports=80 HTTP/1.1",
        "POST /portForward/d/good HTTP/1.1",
        "POST /exec/d/good/main?command=a%20b&stdin=1 HTTP/1.1",
    ];
    assert_eq!(lines, expected);
    for head in heads.iter() {
        assert!(!head.contains("secret") && !head.contains("root") && !head.contains("10.0.0.1"), "{head}");
    }
}

#[tokio::test]
async fn upgrade_with_a_body_is_not_forwarded() {
    let (served, heads) = with_agent().await;
    for way in WAYS {
        let (mut parts, _) = ask(way, "good/portforward").into_parts();
        parts.method = http::Method::POST;
        let request = Request::from_parts(parts, Full::from("POST /exec/d/good/main HTTP/1.1\r\n\r\n"));
        let (code, body) = text(served.over_http1(true, request).await).await;
        assert!(code == 400 && body.contains("must not have a body"), "{code} {body}");
    }
    assert!(heads.lock().unwrap().is_empty());
}

#[tokio::test]
async fn streaming_subresources_need_create_permission() {
    let world = World::new().await;
    for action in ["exec", "attach", "portforward"] {
        for method in ["GET", "POST"] {
            let eve = Caller::authenticated("eve", Vec::<String>::new());
            let path = format!("/api/v1/namespaces/d/pods/p/{action}");
            let status = world.send(eve, method, &path, &[], b"").await.expect(403);
            let expected = format!("cannot create resource \"pods/{action}\"");
            assert!(status["message"].as_str().unwrap().contains(&expected), "{status}");
        }
    }
}
