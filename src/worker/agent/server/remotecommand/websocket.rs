//! Exec and attach over WebSocket.

use super::channels::{self, ClientMessage, Subprotocol};
use super::session::SessionOptions;
use crate::limits::{SESSION_IDLE_MAX, SESSION_PING, STDIN_PIECES_MAX};
use crate::server::upgrade::close_websocket;
use axum::extract::ws::{Message, WebSocket};
use bytes::Bytes;
use futures::stream::SplitSink;
use futures::{SinkExt, StreamExt};
use runtime::{Session, Stdin};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Copies input and output until the program or the client ends, or the session is idle for too long.
pub(super) async fn serve(socket: WebSocket, session: Session, options: SessionOptions, protocol: Subprotocol) {
    let (mut sink, mut incoming) = socket.split();
    let Session { stdin, mut output, control } = session;
    let (input, pieces) = mpsc::channel(STDIN_PIECES_MAX);
    // Aborted at the end of the session.
    let writing = stdin.map(|stdin| tokio::spawn(write_stdin(stdin, pieces)));
    let mut input = writing.as_ref().map(|_| input);
    // Input for which the queue has no room. The client is not read meanwhile, but the output is: a program may read on
    // only when it has written.
    let mut waiting: Option<Bytes> = None;
    let mut ping = tokio::time::interval(SESSION_PING);
    ping.reset();
    let (mut active, mut received) = (Instant::now(), Instant::now());
    let ended = loop {
        tokio::select! {
            piece = output.next() => match piece {
                Some(Ok(piece)) => {
                    active = Instant::now();
                    let wanted = match piece.source {
                        runtime::Source::Stdout => options.streams.stdout,
                        runtime::Source::Stderr => options.streams.stderr,
                    };
                    if wanted && send(&mut sink, protocol.encode(channels::output_message(&piece))).await.is_err() {
                        break None;
                    }
                }
                Some(Err(error)) => break Some(Err(error.to_string())),
                None => break Some(options.exit_code(&control).await),
            },
            room = reserve(input.clone()), if waiting.is_some() => {
                received = Instant::now();
                if let (Some(bytes), Some(room)) = (waiting.take(), room) {
                    room.send(bytes);
                }
            }
            message = incoming.next(), if waiting.is_none() => {
                received = Instant::now();
                let bytes = match message {
                    Some(Ok(Message::Binary(bytes))) => bytes,
                    Some(Ok(Message::Text(text))) => Bytes::from(text),
                    Some(Ok(Message::Ping(_) | Message::Pong(_))) => continue,
                    Some(Ok(Message::Close(_)) | Err(_)) | None => break None,
                };
                active = received;
                let Some(bytes) = protocol.decode(bytes) else { continue };
                match channels::parse(&bytes, protocol.closes_channels) {
                    ClientMessage::Stdin(bytes) => waiting = Some(Bytes::copy_from_slice(bytes)),
                    ClientMessage::StdinClosed => input = None,
                    ClientMessage::Resize(size) => {
                        let _ = control.resize(size).await;
                    }
                    ClientMessage::Ignored => {}
                }
            }
            _ = ping.tick() => {
                let is_silent = waiting.is_none() && received.elapsed() > SESSION_PING * 3;
                if is_silent || active.elapsed() > SESSION_IDLE_MAX {
                    break None;
                }
                let sent = tokio::time::timeout(SESSION_PING, sink.send(Message::Ping(Bytes::new()))).await;
                if !matches!(sent, Ok(Ok(()))) {
                    break None;
                }
            }
        }
    };
    if let Some(code) = ended {
        let sent = match protocol.exit_message(code) {
            Some(message) => send(&mut sink, protocol.encode(message)).await,
            None => Ok(()),
        };
        if sent.is_ok() {
            close_websocket(sink, incoming).await;
        }
    }
    if let Some(writing) = writing {
        writing.abort();
    }
}

/// Waits for room in the queue of input; `None` where the program takes no input.
async fn reserve(input: Option<mpsc::Sender<Bytes>>) -> Option<mpsc::OwnedPermit<Bytes>> {
    input?.reserve_owned().await.ok()
}

/// Writes the pieces to the program's standard input, and closes it after the last one.
async fn write_stdin(mut stdin: Stdin, mut pieces: mpsc::Receiver<Bytes>) {
    while let Some(bytes) = pieces.recv().await {
        if stdin.write_all(&bytes).await.is_err() || stdin.flush().await.is_err() {
            return;
        }
    }
    let _ = stdin.shutdown().await;
}

async fn send(sink: &mut SplitSink<WebSocket, Message>, message: Message) -> Result<(), ()> {
    match tokio::time::timeout(SESSION_IDLE_MAX, sink.send(message)).await {
        Ok(Ok(())) => Ok(()),
        _ => Err(()),
    }
}
