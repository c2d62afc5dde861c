//! Requests to other servers over TLS and through an agent: good, broken and malicious servers.

use std::net::SocketAddr;

use http::Method;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use identity::{CaBundle, handshake, tls};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;

use super::network::{DEADLINE, own};
use super::*;
use crate::outbound::{Backend, Fault, call};

/// What the engine says to be the address of the test pods.
const POD_ADDRESS: &str = "10.1.0.5";

/// The heads of the requests that reached a server.
pub(super) type Heads = Arc<Mutex<Vec<String>>>;

/// A server of a user's, with an authority of its own.
pub(super) struct Outside {
    pub(super) address: SocketAddr,
    pub(super) ca_bundle: String,
    pub(super) heads: Heads,
}

/// Starts a server that has a certificate for `name` and believes callers of `clients`, where there are any. For what it does see [`converse`].
pub(super) async fn outside(name: &str, clients: Option<&CaBundle>, answer: fn(&str) -> String) -> Outside {
    let authority = Authority::generate("elsewhere").unwrap();
    let credential = own(authority.api_serving(1, &[name.to_owned()]).unwrap());
    let config = tls::api_server(clients.unwrap_or(&authority.clients().unwrap()), credential).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, heads) = (listener.local_addr().unwrap(), Heads::default());
    let seen = Arc::clone(&heads);
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let (config, seen) = (Arc::clone(&config), Arc::clone(&seen));
            tokio::spawn(async move {
                let Ok((stream, caller)) = handshake::accept(config, stream).await else { return };
                converse(stream, &caller.user, seen, answer).await;
            });
        }
    });
    Outside { address, ca_bundle: authority.serving().unwrap().pem().to_owned(), heads }
}

/// Starts a server without TLS.
pub(super) async fn plain(answer: fn(&str) -> String) -> (SocketAddr, Heads) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, heads) = (listener.local_addr().unwrap(), Heads::default());
    let seen = Arc::clone(&heads);
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            tokio::spawn(converse(stream, "", Arc::clone(&seen), answer));
        }
    });
    (address, heads)
}

/// Says what `answer` makes of a request's head, then goes on as the path asks: `hang` for ever, `endless` with more and more, a watch by
/// staying open, an upgrade by sending back what it gets. Heads are noted in lower case, after the name in the caller's certificate.
async fn converse<S: AsyncRead + AsyncWrite + Unpin>(
    mut stream: S,
    caller: &str,
    seen: Heads,
    answer: fn(&str) -> String,
) {
    let (mut head, mut piece) = (String::new(), [0; 1024]);
    while !head.contains("\r\n\r\n") {
        let Ok(count @ 1..) = stream.read(&mut piece).await else { return };
        head.push_str(&String::from_utf8_lossy(&piece[..count]));
    }
    let (first, began) = head.split_once("\r\n\r\n").unwrap();
    let length =
        first.to_ascii_lowercase().lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut read = began.len();
    while read < length.unwrap_or(0) {
        let Ok(count @ 1..) = stream.read(&mut piece).await else { return };
        read += count;
    }
    seen.lock().unwrap().push(format!("{caller} {}", head.to_ascii_lowercase()));
    let path = head.split(' ').nth(1).unwrap_or("").to_owned();
    if path.contains("/hang") {
        std::future::pending::<()>().await;
    }
    if stream.write_all(answer(&head).as_bytes()).await.is_err() {
        return;
    }
    if path.contains("watch=1") {
        std::future::pending::<()>().await;
    }
    while path.contains("/endless") && stream.write_all(&[b'x'; 1 << 16]).await.is_ok() {}
    if head.to_ascii_lowercase().contains("\r\nupgrade:") {
        let (mut reader, mut writer) = tokio::io::split(&mut stream);
        let _ = tokio::io::copy(&mut reader, &mut writer).await;
    }
    let _ = stream.shutdown().await;
}

/// The agent of the node `n1`: it connects to whatever port it is asked for, on loopback, where the tests' servers are.
pub(super) async fn relay(world: &World, authority: &Authority) {
    let address = agents::start(authority, "n1", |stream| agents::answer(stream, relayed)).await;
    agents::register(world, "n1", address).await;
}

async fn relayed(mut request: Request<Incoming>) -> Result<http::Response<Full<Bytes>>, !> {
    let path = request.uri().path().to_owned();
    let said = |code: u16, text: &str| {
        http::Response::builder().status(code).body(Full::new(Bytes::copy_from_slice(text.as_bytes()))).unwrap()
    };
    let port = path.strip_prefix("/dial/d/p/").and_then(|port| port.parse::<u16>().ok());
    let Some(port) = port else { return Ok(said(200, &format!("asked {path}"))) };
    let Ok(mut server) = TcpStream::connect(("127.0.0.1", port)).await else {
        return Ok(said(503, "dial tcp 10.1.0.5: connect: connection refused"));
    };
    let upgrade = hyper::upgrade::on(&mut request);
    tokio::spawn(async move {
        let mut master = TokioIo::new(upgrade.await.unwrap());
        let _ = tokio::io::copy_bidirectional(&mut master, &mut server).await;
    });
    let answer = http::Response::builder().status(101).header("connection", "Upgrade").header("upgrade", "tcp");
    Ok(answer.body(Full::default()).unwrap())
}

/// A cluster with a node, and a pod `p` on it in the namespace `d`.
pub(super) async fn with_pod() -> World {
    let authority = Authority::generate("test").unwrap();
    let agent_tls = tls::agent_client(&authority.serving().unwrap(), own(authority.master_client(1).unwrap())).unwrap();
    let world = World::build(Options::default(), Stopping::never(), agent_tls).await;
    relay(&world, &authority).await;
    place_pod(&world).await;
    world
}

/// Puts the pod `p` on the node.
pub(super) async fn place_pod(world: &World) {
    let mut pod = pod("p");
    pod["spec"]["nodeName"] = json!("n1");
    world.post("/api/v1/namespaces/d/pods", &pod).await.expect(201);
    let status = json!({"status": {"podIP": POD_ADDRESS, "podIPs": [{"ip": POD_ADDRESS}]}});
    world.patch("/api/v1/namespaces/d/pods/p/status", "merge-patch", &status).await.expect(200);
}

/// Makes a Service with a port 443 named `https`, and a slice with this endpoint for it.
pub(super) async fn service(world: &World, name: &str, port: u16, endpoint: Value) {
    let ports = json!([{"name": "https", "port": 443, "targetPort": port}, {"name": "other", "port": 80}]);
    let service = json!({"metadata": {"name": name}, "spec": {"ports": ports}});
    world.post("/api/v1/namespaces/d/services", &service).await.expect(201);
    let slice = json!({
        "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}}, "addressType": "IPv4",
        "ports": [{"name": "https", "port": port}], "endpoints": [endpoint]});
    world.post("/apis/discovery.k8s.io/v1/namespaces/d/endpointslices", &slice).await.expect(201);
}

/// The pod `p` as an endpoint.
pub(super) fn in_pod() -> Value {
    json!({"addresses": [POD_ADDRESS], "targetRef": {"kind": "Pod", "namespace": "d", "name": "p"}})
}

pub(super) fn sized(code: &str, body: &str) -> String {
    format!("HTTP/1.1 {code}\r\ncontent-length: {}\r\n\r\n{body}", body.len())
}

fn answer(head: &str) -> String {
    match head.split(' ').nth(1).unwrap_or("") {
        "/ok?timeout=10s" => sized("200 OK", "fine"),
        "/moved" => "HTTP/1.1 307 Moved\r\nlocation: https://127.0.0.1:1/secrets\r\ncontent-length: 0\r\n\r\n".into(),
        "/endless" => "HTTP/1.1 200 OK\r\ncontent-length: 10000000000\r\n\r\n".into(),
        "/short" => "HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nthat is all".into(),
        "/switch" => "HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: h2c\r\n\r\n".into(),
        "/garbage" => "SSH-2.0-OpenSSH_9.9\r\n".into(),
        _ => sized("404 Not Found", "no"),
    }
}

fn at(name: &str, port: u16) -> Backend {
    Backend::Service { namespace: "d".into(), name: name.into(), port }
}

async fn ask(
    world: &World,
    backend: &Backend,
    path: &str,
    ca_bundle: &str,
    patience: Duration,
) -> Result<(u16, String), Fault> {
    let request = Request::builder().method(Method::POST).uri(path).body(Bytes::from_static(b"{}")).unwrap();
    let answer =
        call(&world.api.outbound, backend, ca_bundle.as_bytes(), request, 1000, Instant::now() + patience).await?;
    Ok((answer.status().as_u16(), String::from_utf8_lossy(answer.body()).into_owned()))
}

#[tokio::test]
async fn service_backend_is_called_through_its_agent_with_response_limits() {
    let world = with_pod().await;
    let server = outside("s.d.svc", None, answer).await;
    service(&world, "s", server.address.port(), in_pod()).await;
    let (here, ca) = (at("s", 443), &server.ca_bundle);
    assert_eq!(ask(&world, &here, "/ok?timeout=10s", ca, DEADLINE).await, Ok((200, "fine".into())));
    let head = server.heads.lock().unwrap().pop().unwrap();
    assert!(
        head.starts_with("system:anonymous post /ok?timeout=10s http/1.1\r\n")
            && head.contains("host: s.d.svc:443\r\n"),
        "{head}"
    );
    // Where it points is not asked.
    assert_eq!(ask(&world, &here, "/moved", ca, DEADLINE).await, Ok((307, String::new())));
    for (path, words) in [
        ("/endless", "the response exceeds 1000 bytes"),
        ("/short", "Post \"https://s.d.svc:443/short\": "),
        ("/switch", "switched protocols without an upgrade request"),
        ("/garbage", "Post \"https://s.d.svc:443/garbage\": "),
    ] {
        let fault = ask(&world, &here, path, ca, DEADLINE).await.unwrap_err();
        assert!(fault.to_string().contains(words) && !fault.is_timeout(), "{fault}");
    }
    let fault = ask(&world, &here, "/hang", ca, Duration::from_millis(500)).await.unwrap_err();
    assert_eq!(fault.to_string(), "Post \"https://s.d.svc:443/hang\": context deadline exceeded");
    assert!(fault.is_timeout());

    // The same one by its URL, which an administrator may point anywhere.
    let url = Backend::Url(format!("https://{}/ignored", server.address).parse().unwrap());
    assert_eq!(ask(&world, &url, "/ok?timeout=10s", ca, DEADLINE).await, Ok((200, "fine".into())));
    let plain = Backend::Url(format!("http://{}", server.address).parse().unwrap());
    assert!(ask(&world, &plain, "/", ca, DEADLINE).await.unwrap_err().to_string().contains("https://"));
}

#[tokio::test]
async fn untrusted_servers_and_internal_addresses_are_not_called() {
    let world = with_pod().await;
    let (server, stranger) = (outside("s.d.svc", None, answer).await, Authority::generate("other").unwrap());
    let port = server.address.port();
    service(&world, "s", port, in_pod()).await;
    service(&world, "named-otherwise", port, in_pod()).await;
    service(&world, "closed", 1, in_pod()).await;
    let unready = json!({"addresses": [POD_ADDRESS], "conditions": {"ready": false}});
    service(&world, "unready", port, unready).await;
    // Written by hand: where a cloud tells machines their secrets, at everybody, and with the names of pods that are others.
    // Loopback and link-local addresses cannot be written at all.
    service(&world, "metadata", 80, json!({"addresses": ["100.100.100.200"]})).await;
    service(&world, "everybody", port, json!({"addresses": ["255.255.255.255"]})).await;
    for (name, key, value) in [("foreign", "namespace", "kube-system"), ("gone", "name", "q")] {
        let mut endpoint = in_pod();
        endpoint["targetRef"][key] = json!(value);
        service(&world, name, port, endpoint).await;
    }
    let mut endpoint = in_pod();
    endpoint["addresses"] = json!(["10.1.0.6"]);
    service(&world, "elsewhere", port, endpoint).await;

    let (good, other) = (server.ca_bundle.as_str(), stranger.serving().unwrap().pem().to_owned());
    for (name, port, ca, words) in [
        ("s", 443, "", "certificate signed by unknown authority"),
        ("s", 443, "nothing", "the caBundle cannot be used"),
        ("s", 443, &other, "TLS handshake failed"),
        ("named-otherwise", 443, good, "TLS handshake failed"),
        ("none", 443, good, "service \"none\" not found"),
        ("s", 444, good, "no service port 444 found for service \"s\""),
        ("s", 80, good, "no endpoints available for service \"s\""),
        ("closed", 443, good, "connection refused"),
        ("unready", 443, good, "no endpoints available"),
        ("metadata", 443, good, "address not allowed"),
        ("everybody", 443, good, "address not allowed"),
        ("foreign", 443, good, "no endpoints available"),
        ("gone", 443, good, "no endpoints available"),
        ("elsewhere", 443, good, "no endpoints available"),
    ] {
        let fault = ask(&world, &at(name, port), "/ok?timeout=10s", ca, DEADLINE).await.unwrap_err();
        assert!(fault.to_string().contains(words) && !fault.is_timeout(), "{name} {port}: {fault}");
    }
    assert!(server.heads.lock().unwrap().is_empty());
}
