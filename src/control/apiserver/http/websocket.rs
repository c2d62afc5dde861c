//! Watches and logs over a WebSocket, as consoles in a browser ask for them.
//!
//! Upstream: `endpoints/handlers/watch.go` sends each event as a message, whatever subprotocol was offered; a log
//! follows `streaming/pkg/httpstream/wsstream/stream.go`.

use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::{SinkExt, StreamExt};
use http::{HeaderMap, Method, Request};
use http_body_util::BodyExt;
use hyper::upgrade::OnUpgrade;
use objects::Status;
use spdy::upgrade::{self, RequestedUpgrade};

use super::reply::{self, Body, Response};
use crate::memory::Account;

/// How often a client gets a ping; after three without an answer the connection is closed.
const PING_EVERY: Duration = Duration::from_secs(20);
/// How long a client may take to read a message.
const SEND_DEADLINE: Duration = Duration::from_secs(60);
/// How long a client may take to answer a close frame.
const CLOSE_DEADLINE: Duration = Duration::from_secs(5);
/// Largest message from a client; what it sends has no meaning.
const MESSAGE_BYTES_MAX: usize = 4096;
/// The size of a chunk from which the buffers of a socket count against the memory budget.
const LARGE_CHUNK_BYTES: usize = 16 << 10;

const BINARY: &str = "binary.k8s.io";
const BASE64: &str = "base64.binary.k8s.io";

/// How a stream is cut into messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    /// Each line is a watch event, sent as a text message.
    Events,
    /// Bytes as they come.
    Bytes,
}

/// Sends the body of `response` over a WebSocket if the client asks for one (`method` and `headers` are those of its
/// request); else returns the response unchanged.
///
/// # Errors
/// 400 when the handshake makes no sense, or no subprotocol is common.
pub async fn upgrade_if_asked(
    method: &Method,
    headers: &HeaderMap,
    end: impl FnOnce() -> BoxFuture<'static, ()>,
    response: Response,
    upgrade: OnUpgrade,
    framing: Framing,
    memory: &Account,
) -> Result<Response, Status> {
    let RequestedUpgrade::WebSocket(offered) = upgrade::requested_upgrade(headers) else { return Ok(response) };
    let protocol = protocol(&offered, framing)?;
    let mut request = Request::new(());
    *request.method_mut() = method.clone();
    *request.headers_mut() = headers.clone();
    request.extensions_mut().insert(upgrade);
    let (mut parts, ()) = request.into_parts();
    let socket = WebSocketUpgrade::from_request_parts(&mut parts, &()).await;
    let mut socket = socket.map_err(|rejection| Status::bad_request(format!("unable to upgrade: {rejection}")))?;
    let encoded = protocol.as_deref() == Some(BASE64) && framing == Framing::Bytes;
    if let Some(protocol) = protocol {
        socket = socket.protocols([protocol]);
    }
    let (body, end) = (response.into_body(), end());
    let body = charge_buffers(body, memory);
    let socket = socket.read_buffer_size(MESSAGE_BYTES_MAX);
    let answer = socket.max_message_size(MESSAGE_BYTES_MAX).on_upgrade(move |socket| async move {
        tokio::select! {
            () = end => {}
            () = send(socket, body, framing, encoded) => {}
        }
    });
    Ok(Response::from_parts(answer.into_parts().0, reply::full(Bytes::new())))
}

/// Charges the two buffers that chunks are copied into. They keep the size of the largest chunk until the socket closes.
fn charge_buffers(body: Body, memory: &Account) -> Body {
    let mut buffers = memory.charge(0);
    let charged = body.map_frame(move |frame| {
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        if bytes >= LARGE_CHUNK_BYTES {
            buffers.resize(buffers.bytes().max(2 * bytes));
        }
        frame
    });
    charged.boxed_unsync()
}

/// The subprotocol to speak; `None` where the client offers none.
fn protocol(offered: &[String], framing: Framing) -> Result<Option<String>, Status> {
    let chosen = match framing {
        Framing::Events => offered.first().cloned(),
        Framing::Bytes => upgrade::choose(offered, &[BINARY, BASE64]).map(str::to_owned),
    };
    if chosen.is_none() && !offered.is_empty() {
        let message = format!("unable to upgrade: the subprotocol must be one of [{BINARY:?}, {BASE64:?}]");
        return Err(Status::bad_request(message));
    }
    Ok(chosen)
}

/// Sends the body until it ends or the client goes.
async fn send(socket: WebSocket, mut body: Body, framing: Framing, encoded: bool) {
    let (mut sink, mut incoming) = socket.split();
    let mut unread = BytesMut::new();
    let mut ping = tokio::time::interval(PING_EVERY);
    // After a long wait for a slow reader its pongs are read before the next ping.
    ping.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut unanswered = 0;
    loop {
        let messages = tokio::select! {
            frame = body.frame() => match frame {
                Some(Ok(frame)) => messages(&mut unread, &frame.into_data().unwrap_or_default(), framing, encoded),
                // A stream that breaks off is closed like one that is complete: the client resumes it.
                Some(Err(_)) | None => break,
            },
            message = incoming.next() => match message {
                Some(Ok(Message::Close(_)) | Err(_)) | None => return,
                Some(Ok(_)) => {
                    unanswered = 0;
                    continue;
                }
            },
            _ = ping.tick() => {
                unanswered += 1;
                if unanswered > 3 {
                    return;
                }
                vec![Message::Ping(Bytes::new())]
            }
        };
        for message in messages {
            if !matches!(tokio::time::timeout(SEND_DEADLINE, sink.send(message)).await, Ok(Ok(()))) {
                return;
            }
        }
    }
    // Reads until the client has closed too: a connection that is closed with unread bytes is reset, and the client may
    // lose the last messages.
    let close = Message::Close(Some(CloseFrame { code: close_code::NORMAL, reason: "".into() }));
    let closing = async {
        if sink.send(close).await.is_ok() {
            while let Some(Ok(_)) = incoming.next().await {}
        }
    };
    let _ = tokio::time::timeout(CLOSE_DEADLINE, closing).await;
}

/// The messages that these bytes complete; the beginning of an unfinished line stays in `unread`.
fn messages(unread: &mut BytesMut, bytes: &[u8], framing: Framing, encoded: bool) -> Vec<Message> {
    match framing {
        _ if bytes.is_empty() => Vec::new(),
        Framing::Bytes if encoded => vec![Message::Text(STANDARD.encode(bytes).into())],
        Framing::Bytes => vec![Message::Binary(Bytes::copy_from_slice(bytes))],
        Framing::Events => {
            unread.extend_from_slice(bytes);
            let mut events = Vec::new();
            while let Some(end) = unread.iter().position(|byte| *byte == b'\n') {
                let line = unread.split_to(end);
                unread.advance(1);
                events.push(Message::Text(String::from_utf8_lossy(&line).into_owned().into()));
            }
            events
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn websocket_subprotocol_is_negotiated_like_upstream() {
        let choose = |offered: &[&str], framing| {
            let offered: Vec<String> = offered.iter().map(|one| (*one).to_owned()).collect();
            protocol(&offered, framing).map_err(|status| status.code)
        };
        assert_eq!(choose(&[], Framing::Events), Ok(None));
        assert_eq!(choose(&["base64.binary.k8s.io"], Framing::Events), Ok(Some("base64.binary.k8s.io".into())));
        assert_eq!(choose(&[], Framing::Bytes), Ok(None));
        assert_eq!(choose(&["x", "binary.k8s.io"], Framing::Bytes), Ok(Some("binary.k8s.io".into())));
        assert_eq!(choose(&["x"], Framing::Bytes), Err(400));
    }

    #[test]
    fn events_are_reassembled_from_any_chunking() {
        let mut unread = BytesMut::new();
        let mut found = Vec::new();
        for bytes in ["{\"a\":", "1}\n{\"b\"", ":2}\n{\"c\":3}\n", "{"] {
            found.extend(messages(&mut unread, bytes.as_bytes(), Framing::Events, false));
        }
        let wanted = ["{\"a\":1}", "{\"b\":2}", "{\"c\":3}"].map(|text| Message::Text(text.into()));
        assert_eq!((found.as_slice(), &unread[..]), (&wanted[..], &b"{"[..]));
        assert_eq!(messages(&mut unread, b"hi", Framing::Bytes, true), [Message::Text("aGk=".into())]);
    }
}
