//! The WebSocket of a port-forward as the binary messages of a SPDY tunnel.

use axum::extract::ws::{CloseFrame, Message, WebSocket, close_code};
use bytes::Bytes;
use futures::{Sink, Stream};
use std::pin::Pin;
use std::task::{self, Poll, ready};

/// A stream and a sink of binary messages over a WebSocket.
pub(super) struct TunnelMessages {
    socket: WebSocket,
    closing: bool,
}

impl TunnelMessages {
    pub fn new(socket: WebSocket) -> Self {
        Self { socket, closing: false }
    }
}

impl Stream for TunnelMessages {
    type Item = Result<Bytes, axum::Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut task::Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            return Poll::Ready(match ready!(Pin::new(&mut self.socket).poll_next(context)) {
                Some(Ok(Message::Binary(bytes))) => Some(Ok(bytes)),
                Some(Ok(Message::Ping(_) | Message::Pong(_))) => continue,
                Some(Ok(Message::Text(_))) => Some(Err(axum::Error::new("unexpected text message in SPDY tunnel"))),
                Some(Err(error)) => Some(Err(error)),
                Some(Ok(Message::Close(_))) | None => None,
            });
        }
    }
}

impl Sink<Bytes> for TunnelMessages {
    type Error = axum::Error;

    fn poll_ready(mut self: Pin<&mut Self>, context: &mut task::Context<'_>) -> Poll<Result<(), axum::Error>> {
        Pin::new(&mut self.socket).poll_ready(context)
    }

    fn start_send(mut self: Pin<&mut Self>, bytes: Bytes) -> Result<(), axum::Error> {
        Pin::new(&mut self.socket).start_send(Message::Binary(bytes))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut task::Context<'_>) -> Poll<Result<(), axum::Error>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    /// Sends a close frame with a code: client-go takes one without a code for an error.
    fn poll_close(mut self: Pin<&mut Self>, context: &mut task::Context<'_>) -> Poll<Result<(), axum::Error>> {
        if !self.closing {
            ready!(Pin::new(&mut self.socket).poll_ready(context))?;
            self.closing = true;
            let normal = CloseFrame { code: close_code::NORMAL, reason: "".into() };
            Pin::new(&mut self.socket).start_send(Message::Close(Some(normal)))?;
        }
        Pin::new(&mut self.socket).poll_flush(context)
    }
}
