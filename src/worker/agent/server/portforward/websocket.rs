//! Port-forward over the channels of a WebSocket, without SPDY, as the Python client uses it. Each port has two
//! channels: one for data and one for an error. The first message of both is the port's number.
//!
//! Upstream: `websocket.go` in kubelet's cri/streaming/portforward.

use crate::Decoders;
use crate::limits::{FORWARD_PIECES_MAX, FORWARD_PORTS_MAX, SESSION_PING};
use crate::server::pod_ports::PodPorts;
use crate::server::query::Query;
use crate::server::upgrade::close_websocket;
use axum::extract::ws::{Message, WebSocket};
use bytes::Bytes;
use futures::stream::SplitStream;
use futures::{SinkExt, StreamExt};
use objects::Status;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc::{self, Receiver, Sender};

/// The subprotocol.
pub(super) const PROTOCOL: &str = "v4.channel.k8s.io";

/// The most bytes of data in one message to the client.
const PIECE_BYTES: usize = 32 * 1024;

/// The ports that a query names. Its parameters may be repeated, and each may list several.
///
/// # Errors
/// 400 without a port, with an invalid one, or with more than [`FORWARD_PORTS_MAX`].
pub(super) fn requested_ports(query: &Query) -> Result<Vec<u16>, Status> {
    // The parameter of the API, and that of upstream's kubelet.
    let named = query.all("ports").chain(query.all("port"));
    let mut ports = Vec::new();
    for text in named.flat_map(|list| list.split(',')).filter(|text| !text.is_empty()) {
        let port = text.parse::<u16>().ok().filter(|port| *port > 0);
        ports
            .push(port.ok_or_else(|| Status::bad_request(format!("query parameter \"port\": invalid port {text:?}")))?);
    }
    match ports.len() {
        0 => Err(Status::bad_request("query parameter \"port\" is required")),
        1..=FORWARD_PORTS_MAX => Ok(ports),
        _ => Err(Status::bad_request(format!("query parameter \"port\": at most {FORWARD_PORTS_MAX} ports"))),
    }
}

impl Decoders {
    /// Parses the ports in the query of a port-forward; `None` when it is refused.
    pub fn ports(query: &str) -> Option<Vec<u16>> {
        requested_ports(&Query::parse(query)).ok()
    }
}

/// Forwards until the connections to all ports have ended, the client ends, or no byte was carried for `idle`.
pub(super) async fn serve(socket: WebSocket, target: String, numbers: Vec<u16>, ports: PodPorts, idle: Duration) {
    let (mut sink, mut incoming) = socket.split();
    let (outgoing, mut messages) = mpsc::channel(FORWARD_PIECES_MAX);
    let mut inputs = Vec::new();
    let mut connections = Vec::new();
    for (channel, number) in (0..=u8::MAX).step_by(2).zip(numbers) {
        let (input, pieces) = mpsc::channel(FORWARD_PIECES_MAX);
        inputs.push(input);
        let forward = PortChannels { channel, number, outgoing: outgoing.clone() };
        connections.push(forward.serve(&target, &ports, pieces));
    }
    drop(outgoing);
    let sending = async {
        let mut ping = tokio::time::interval(SESSION_PING);
        ping.reset();
        loop {
            let message = tokio::select! {
                message = messages.recv() => match message {
                    Some(message) => Message::Binary(message),
                    None => return,
                },
                _ = ping.tick() => Message::Ping(Bytes::new()),
            };
            if !matches!(tokio::time::timeout(idle, sink.send(message)).await, Ok(Ok(()))) {
                return;
            }
        }
    };
    let idling = async { while tokio::time::timeout(idle, ports.activity().notified()).await.is_ok() {} };
    tokio::select! {
        // `sending` ends when every connection has ended, which drops its sender, and its last message is sent.
        ((), _) = async { tokio::join!(sending, futures::future::join_all(connections)) } => {}
        () = receive(&mut incoming, inputs) => {}
        () = idling => {}
    }
    close_websocket(sink, incoming).await;
}

/// Passes the client's data to the connections until the client ends, or answers no pings.
async fn receive(incoming: &mut SplitStream<WebSocket>, inputs: Vec<Sender<Bytes>>) {
    loop {
        let Ok(message) = tokio::time::timeout(SESSION_PING * 3, incoming.next()).await else { return };
        let bytes = match message {
            Some(Ok(Message::Binary(bytes))) => bytes,
            Some(Ok(Message::Text(text))) => Bytes::from(text),
            Some(Ok(Message::Ping(_) | Message::Pong(_))) => continue,
            Some(Ok(Message::Close(_)) | Err(_)) | None => return,
        };
        // Clients write to data channels only. Messages for channels of no port are ignored as well.
        let Some((channel, _)) = bytes.split_first().filter(|(channel, _)| *channel % 2 == 0) else { continue };
        if let Some(input) = inputs.get(usize::from(channel / 2)) {
            // Fails for a connection that has ended. One that is slow delays the others, as upstream.
            let _ = input.send(bytes.slice(1..)).await;
        }
    }
}

/// The two channels of one port.
struct PortChannels {
    /// The number of the data channel; the next one is that for errors.
    channel: u8,
    number: u16,
    outgoing: Sender<Bytes>,
}

impl PortChannels {
    async fn serve(self, target: &str, ports: &PodPorts, pieces: Receiver<Bytes>) {
        for channel in [self.channel, self.channel + 1] {
            self.send(channel, &self.number.to_le_bytes()).await;
        }
        if let Err(reason) = self.copy(ports, pieces).await {
            let text = format!("error forwarding port {} to {target}: {reason}", self.number);
            self.send(self.channel + 1, text.as_bytes()).await;
        }
    }

    /// Copies bytes both ways until the pod closes its direction. A client cannot close its own direction alone.
    async fn copy(&self, ports: &PodPorts, mut pieces: Receiver<Bytes>) -> Result<(), String> {
        let (mut reader, mut writer) = tokio::io::split(ports.dial_from_inside(self.number).await?);
        let up = async {
            while let Some(bytes) = pieces.recv().await {
                writer.write_all(&bytes).await?;
            }
            std::future::pending::<std::io::Result<()>>().await
        };
        let down = async {
            let mut piece = vec![0; PIECE_BYTES];
            loop {
                let count = reader.read(&mut piece).await?;
                match piece.get(..count) {
                    Some(bytes) if !bytes.is_empty() => self.send(self.channel, bytes).await,
                    _ => return Ok(()),
                }
            }
        };
        let ended: std::io::Result<()> = tokio::select! {
            ended = up => ended,
            ended = down => ended,
        };
        ended.map_err(|error| error.to_string())
    }

    async fn send(&self, channel: u8, bytes: &[u8]) {
        let mut message = Vec::with_capacity(bytes.len() + 1);
        message.push(channel);
        message.extend_from_slice(bytes);
        // Fails only when the client is gone, and then this session is about to end.
        let _ = self.outgoing.send(message.into()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_list_is_parsed_and_missing_invalid_or_too_many_ports_get_400() {
        let read = |text: &str| requested_ports(&Query::parse(text)).map_err(|status| (status.code, status.message));
        assert_eq!(read("port=80&port=443,8080"), Ok(vec![80, 443, 8080]));
        let many = vec!["7"; FORWARD_PORTS_MAX + 1].join(",");
        let rows = [
            ("", "is required"),
            ("port=", "is required"),
            ("port=0", "invalid port \"0\""),
            ("port=80,-1", "invalid port \"-1\""),
            ("port=70000", "invalid port \"70000\""),
            (&format!("port={many}"), "at most"),
        ];
        for (query, words) in rows {
            let (code, message) = read(query).expect_err(query);
            assert!(code == 400 && message.contains(words), "{query}: {message}");
        }
    }
}
