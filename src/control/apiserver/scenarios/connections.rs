//! Malicious connections, sent byte by byte because no client behaves like this.

use futures::future::join_all;
use identity::KeyRequest;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::client::TlsStream;

use super::network::{DEADLINE, served_with};
use super::refusal_table::CM;
use super::*;

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

// Types of HTTP/2's frames (RFC 9113, section 6).
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
/// In a GOAWAY: the other side does too much.
const ENHANCE_YOUR_CALM: u32 = 11;

fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// A request to watch; it ends its half of the stream.
fn watch(stream: u32) -> Vec<u8> {
    let path = format!("{CM}?watch=1");
    // GET and https are in HPACK's table (RFC 7541, appendix A), and the name of the path.
    let block = [&[0x82, 0x87, 0x04, u8::try_from(path.len()).unwrap()], path.as_bytes()].concat();
    frame(HEADERS, 0x5, stream, &block)
}

/// What every connection begins with.
fn hello() -> Vec<u8> {
    [PREFACE, &frame(SETTINGS, 0, 0, &[])].concat()
}

/// The type and payload of the next frame; `None` at the connection's end. Pings are answered.
async fn next(stream: &mut TlsStream<TcpStream>) -> Option<(u8, Vec<u8>)> {
    let reading = async {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.ok()?;
        let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
        stream.read_exact(&mut payload).await.ok()?;
        if (head[3], head[4]) == (PING, 0) {
            // The other side may have closed meanwhile.
            let _ = stream.write_all(&frame(PING, 1, 0, &payload)).await;
        }
        Some((head[3], payload))
    };
    tokio::time::timeout(DEADLINE, reading).await.expect("a frame or the end in time")
}

/// Reads to the connection's end, and gives the reason in the last GOAWAY.
async fn farewell(stream: &mut TlsStream<TcpStream>) -> Option<u32> {
    let mut reason = None;
    while let Some((kind, payload)) = next(stream).await {
        if kind == GOAWAY {
            reason = Some(u32::from_be_bytes(payload[4..8].try_into().unwrap()));
        }
    }
    reason
}

#[tokio::test]
async fn stopping_master_sends_goaway() {
    let served = served_with(Options::default()).await;
    let mut stream = served.dial(true, true).await;
    stream.write_all(&[hello(), watch(1)].concat()).await.unwrap();
    while next(&mut stream).await.expect("an answer").0 != HEADERS {}
    served.stop.trigger();
    assert_eq!(farewell(&mut stream).await, Some(0));
}

#[tokio::test]
async fn stream_reset_flood_closes_the_connection() {
    let served = served_with(Options::default()).await;
    let mut stream = served.dial(true, true).await;
    let mut flood = hello();
    for number in (1..4_000).step_by(2) {
        flood.extend(watch(number));
        flood.extend(frame(RST_STREAM, 0, number, &8_u32.to_be_bytes()));
    }
    // It may be cut off before everything is said.
    let _ = stream.write_all(&flood).await;
    assert_eq!(farewell(&mut stream).await, Some(ENHANCE_YOUR_CALM));
    let mut other = served.dial(true, true).await;
    other.write_all(&[hello(), watch(1)].concat()).await.unwrap();
    while next(&mut other).await.expect("an answer").0 != HEADERS {}
}

#[tokio::test]
async fn connection_without_a_request_times_out() {
    let options = Options { head_deadline: Duration::from_millis(500), ..Options::default() };
    let served = served_with(options).await;
    let mut watching = served.dial(true, true).await;
    watching.write_all(&[hello(), watch(1)].concat()).await.unwrap();
    while next(&mut watching).await.expect("an answer").0 != HEADERS {}
    let half = [hello(), watch(1)[..20].to_vec()].concat();
    let silent: [(bool, &[u8]); 5] = [
        (true, b""),
        (true, &PREFACE[..10]),
        (true, &half),
        (false, b""),
        (false, b"GET /livez HTTP/1.1\r\nhost: a\r\n"),
    ];
    join_all(silent.map(|(http2, said)| {
        let served = &served;
        async move {
            let mut stream = served.dial(false, http2).await;
            stream.write_all(said).await.unwrap();
            // Whether it ends in order does not matter.
            let _ = tokio::time::timeout(DEADLINE, stream.read_to_end(&mut Vec::new())).await.expect("its end");
        }
    }))
    .await;
    // Who has asked may wait for as long as it likes.
    served.world.post(CM, &config_map("a")).await.expect(201);
    while !String::from_utf8_lossy(&next(&mut watching).await.expect("an event").1).contains("ADDED") {}
}

/// All that the server sends in response to HTTP/1 requests, until it closes the connection.
async fn exchange(mut stream: TlsStream<TcpStream>, requests: String) -> String {
    let mut received = Vec::new();
    stream.write_all(requests.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    let _ = tokio::time::timeout(DEADLINE, stream.read_to_end(&mut received)).await.expect("its end");
    String::from_utf8(received).unwrap()
}

#[tokio::test]
async fn connection_serves_the_next_request_after_a_refusal_with_an_unread_body() {
    let served = served_with(Options::default()).await;
    // More than the server receives together with the head.
    let body = " ".repeat(200_000);
    let fixed = format!("content-length: {}\r\n\r\n{body}", body.len());
    let chunked = format!("transfer-encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n", body.len());
    let next = "GET /livez HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n";
    for body in [fixed, chunked] {
        let requests = format!("POST /api/v1/none HTTP/1.1\r\nhost: a\r\n{body}{next}");
        let received = exchange(served.dial(true, false).await, requests).await;
        assert!(received.starts_with("HTTP/1.1 404") && received.contains("HTTP/1.1 200"), "{received}");
    }
}

#[tokio::test]
async fn refusal_announces_the_end_of_the_connection_if_the_body_is_large_or_missing() {
    let served = served_with(Options::default()).await;
    for headers in ["content-length: 300000", "content-length: 9", "content-length: 9\r\nexpect: 100-continue"] {
        let request = format!("POST /api/v1/none HTTP/1.1\r\nhost: a\r\n{headers}\r\n\r\n");
        let received = exchange(served.dial(true, false).await, request).await;
        assert!(received.starts_with("HTTP/1.1 404") && received.contains("connection: close"), "{received}");
    }
}

#[tokio::test]
async fn refusal_reaches_a_client_that_sends_a_large_body_before_it_reads() {
    let served = served_with(Options::default()).await;
    let body = " ".repeat(3_000_000);
    let fixed = format!("content-length: {}\r\n\r\n{body}", body.len());
    let chunked = format!("transfer-encoding: chunked\r\n\r\n{:x}\r\n{body}\r\n0\r\n\r\n", body.len());
    for body in [fixed, chunked] {
        // The body must not fit into the kernel's buffers.
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_send_buffer_size(128 << 10).unwrap();
        let stream = served.secure(socket.connect(served.address).await.unwrap(), true, false).await;
        let received = exchange(stream, format!("POST /api/v1/none HTTP/1.1\r\nhost: a\r\n{body}")).await;
        assert!(received.starts_with("HTTP/1.1 404") && received.contains("connection: close"), "{received}");
    }
}

#[tokio::test]
async fn unfinished_body_gets_504_after_the_request_timeout() {
    let served = served_with(Options { request_deadline: Duration::from_millis(500), ..Options::default() }).await;
    let mut stream = served.dial(true, false).await;
    let head = format!("POST {CM} HTTP/1.1\r\nhost: a\r\ncontent-length: 99\r\n\r\n{{");
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut answer = [0; 12];
    tokio::time::timeout(DEADLINE, stream.read_exact(&mut answer)).await.expect("an answer in time").unwrap();
    assert_eq!(&answer, b"HTTP/1.1 504");
}

#[tokio::test]
async fn connections_per_client_address_are_limited() {
    const QUESTION: &[u8] = b"GET /livez HTTP/1.1\r\nhost: a\r\n\r\n";
    let served = served_with(Options { connections_max: 4, ..Options::default() }).await;
    let ask = async |mut stream: TlsStream<TcpStream>| {
        let mut answer = [0; 12];
        let asked = async {
            stream.write_all(QUESTION).await?;
            stream.read_exact(&mut answer).await
        };
        let answered = tokio::time::timeout(DEADLINE, asked).await.expect("an answer or the end in time");
        answered.is_ok().then_some(stream)
    };
    let held = [ask(served.dial(false, false).await).await, ask(served.dial(false, false).await).await];
    assert!(held.iter().all(Option::is_some));
    assert!(ask(served.dial(false, false).await).await.is_none());
    assert!(ask(served.dial(true, false).await).await.is_some(), "administrators get in from everywhere");
    // Pods call from the address of their node, too. Some of them connect and say nothing.
    let silent = join_all((0..20).map(|_| TcpStream::connect(served.address))).await;
    let key = KeyRequest::generate("whatever").unwrap();
    let certificate = served.authority.node_client(key.request_pem(), "n1").unwrap();
    let agent = TcpStream::connect(served.address).await.unwrap();
    assert!(ask(served.secure_as(Some(key.complete(certificate).unwrap()), agent, false).await).await.is_some());
    let elsewhere = TcpSocket::new_v4().unwrap();
    elsewhere.bind(([127, 0, 0, 2], 0).into()).unwrap();
    let other = served.secure(elsewhere.connect(served.address).await.unwrap(), false, false).await;
    assert!(ask(other).await.is_some());
    drop(silent);
}
