//! Watches and logs over a WebSocket.

use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncReadExt;

use super::network::{DEADLINE, Served, agent_answer, served, text};
use super::*;

/// Opens a WebSocket, with the subprotocol that was agreed on.
async fn open(served: &Served, path: &str, offered: &str) -> (String, TokioIo<Upgraded>) {
    let mut response = served.over_http1(true, request(path, offered)).await;
    assert_eq!(response.status(), 101, "{path}");
    let agreed = response.headers().get("sec-websocket-protocol").map(|value| value.to_str().unwrap().to_owned());
    (agreed.unwrap_or_default(), TokioIo::new(hyper::upgrade::on(&mut response).await.unwrap()))
}

fn request(path: &str, offered: &str) -> Request<Full<Bytes>> {
    let request =
        Request::get(path).header("host", "test").header("connection", "Upgrade").header("upgrade", "websocket");
    let request = request.header("sec-websocket-version", "13").header("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ==");
    let request = if offered.is_empty() { request } else { request.header("sec-websocket-protocol", offered) };
    request.body(Full::default()).unwrap()
}

/// The next message that is no ping: its kind (1 text, 2 binary, 8 the end) and what it says.
async fn message(stream: &mut TokioIo<Upgraded>) -> (u8, String) {
    let reading = async {
        loop {
            let kind = stream.read_u8().await.unwrap() & 0x0f;
            let length = match stream.read_u8().await.unwrap() {
                126 => stream.read_u16().await.unwrap().into(),
                short => usize::from(short),
            };
            let mut bytes = vec![0; length];
            stream.read_exact(&mut bytes).await.unwrap();
            if kind != 9 {
                return (kind, String::from_utf8_lossy(&bytes).into_owned());
            }
        }
    };
    tokio::time::timeout(DEADLINE, reading).await.expect("a message in time")
}

#[tokio::test]
async fn websocket_watch_sends_each_event_as_one_text_message() {
    let served = served().await;
    let path = "/api/v1/namespaces/d/configmaps";
    for offered in ["", "base64.binary.k8s.io"] {
        let (agreed, mut events) = open(&served, &format!("{path}?watch=true"), offered).await;
        assert_eq!(agreed, offered);
        let name = format!("seen-{}", offered.len());
        served.world.post(path, &config_map(&name)).await.expect(201);
        loop {
            let (kind, event) = message(&mut events).await;
            let event: Value = serde_json::from_str(&event).unwrap();
            assert_eq!((kind, &event["type"]), (1, &json!("ADDED")));
            if event["object"]["metadata"]["name"] == name {
                break;
            }
        }
    }
}

#[tokio::test]
async fn log_stream_follows_the_websocket_subprotocol() {
    let served = served().await;
    let address = agents::start(&served.authority, "n1", |stream| agents::answer(stream, agent_answer)).await;
    agents::register(&served.world, "n1", address).await;
    let mut body = pod("p");
    body["spec"]["nodeName"] = json!("n1");
    served.world.post("/api/v1/namespaces/d/pods", &body).await.expect(201);
    let running = json!({"status": {"containerStatuses": [
        {"name": "main", "image": "i", "imageID": "", "ready": true, "restartCount": 0, "state": {"running": {}}}]}});
    served.world.patch("/api/v1/namespaces/d/pods/p/status", "merge-patch", &running).await.expect(200);
    let path = "/api/v1/namespaces/d/pods/p/log?tailLines=5";
    let said = "asked /containerLogs/d/p/main?tailLines=5\n";
    let encoded = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, said);
    for (offered, kind, wanted) in [("", 2, said), ("binary.k8s.io", 2, said), ("base64.binary.k8s.io", 1, &encoded)] {
        let (agreed, mut output) = open(&served, path, offered).await;
        assert_eq!(agreed, offered);
        assert_eq!(message(&mut output).await, (kind, wanted.to_owned()), "{offered}");
        assert_eq!(message(&mut output).await.0, 8, "the log has ended");
    }
    let (code, refusal) = text(served.over_http1(true, request(path, "v9.k8s.io")).await).await;
    assert!(code == 400 && refusal.contains("binary.k8s.io"), "{refusal}");
}
