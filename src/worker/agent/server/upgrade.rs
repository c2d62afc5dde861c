//! Upgrades of HTTP connections to WebSocket or SPDY: negotiation of the protocol, the 101 response, and an orderly
//! end.

use super::state::error_response;
use crate::limits::{FRAME_BYTES_MAX, SESSION_LINGER};
use axum::body::Body;
use axum::extract::ws::{CloseFrame, Message, WebSocket, WebSocketUpgrade, close_code};
use axum::extract::{FromRequestParts, Request};
use axum::response::Response;
use futures::stream::{SplitSink, SplitStream};
use futures::{SinkExt, StreamExt};
use http::header::{CONNECTION, UPGRADE};
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use objects::Status;
use spdy::upgrade::{self, RequestedUpgrade};
use spdy::{Incoming, Limits};
use std::pin::pin;
use tokio::io::{AsyncRead, AsyncWrite};

/// The protocols of one endpoint, the preferred ones first; an empty one is for clients that name none.
pub(super) struct Protocols {
    pub websocket: &'static [&'static str],
    pub spdy: &'static [&'static str],
}

/// A negotiated upgrade that has not been answered yet, and its protocol.
pub(super) enum Upgrade {
    WebSocket(WebSocketUpgrade, &'static str),
    Spdy(OnUpgrade, &'static str),
}

impl Upgrade {
    /// Chooses among `protocols` one that the client offers.
    ///
    /// # Errors
    /// 400 for a request without an upgrade or without a common subprotocol of WebSocket, 403 without a common protocol
    /// of SPDY, as upstream's handshake has it.
    pub async fn negotiate(request: Request, protocols: &Protocols) -> Result<Self, Status> {
        match upgrade::requested_upgrade(request.headers()) {
            RequestedUpgrade::Nothing => {
                Err(Status::bad_request("unable to upgrade: a WebSocket or a SPDY/3.1 request is expected"))
            }
            RequestedUpgrade::WebSocket(offered) => {
                let unnamed = protocols.websocket.last().copied().filter(|last| last.is_empty() && offered.is_empty());
                let protocol = unnamed.or_else(|| upgrade::choose(&offered, protocols.websocket)).ok_or_else(|| {
                    let named: Vec<&&str> = protocols.websocket.iter().filter(|name| !name.is_empty()).collect();
                    Status::bad_request(format!("unable to upgrade: the subprotocol must be one of {named:?}"))
                })?;
                let (mut parts, _) = request.into_parts();
                let upgrade = WebSocketUpgrade::from_request_parts(&mut parts, &())
                    .await
                    .map_err(|rejection| Status::bad_request(format!("unable to upgrade: {rejection}")))?;
                let upgrade = upgrade.max_message_size(FRAME_BYTES_MAX);
                let upgrade = if protocol.is_empty() { upgrade } else { upgrade.protocols([protocol]) };
                Ok(Self::WebSocket(upgrade, protocol))
            }
            RequestedUpgrade::Spdy(offered) => {
                // A client that offers nothing is older than the negotiation: it uses the oldest protocol.
                let oldest = protocols.spdy.last().copied().filter(|_| offered.is_empty());
                let protocol = oldest.or_else(|| upgrade::choose(&offered, protocols.spdy)).ok_or_else(|| {
                    let message = format!(
                        "unable to upgrade: unable to negotiate protocol: client supports {offered:?}, server accepts {:?}",
                        protocols.spdy
                    );
                    Status::new(403, "Forbidden", message)
                })?;
                Ok(Self::Spdy(hyper::upgrade::on(request), protocol))
            }
        }
    }
}

/// Answers 101 to a SPDY request and passes the upgraded connection to `serve`.
pub(super) fn upgrade_to_spdy<F>(
    upgrading: OnUpgrade,
    protocol: &'static str,
    serve: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static,
) -> Response
where
    F: Future<Output = ()> + Send + 'static,
{
    switch_protocols(upgrading, upgrade::SPDY, Some((upgrade::PROTOCOL_VERSION, protocol)), serve)
}

/// Answers 101 to a request for an upgrade to `to`, with at most one more header, and passes the upgraded connection to
/// `serve`.
pub(super) fn switch_protocols<F>(
    upgrading: OnUpgrade,
    to: &'static str,
    header: Option<(&'static str, &'static str)>,
    serve: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static,
) -> Response
where
    F: Future<Output = ()> + Send + 'static,
{
    let answer = Response::builder()
        .status(http::StatusCode::SWITCHING_PROTOCOLS)
        .header(CONNECTION, "Upgrade")
        .header(UPGRADE, to);
    let answer =
        header.into_iter().fold(answer, |answer, (name, value)| answer.header(name, value)).body(Body::empty());
    let answer = match answer {
        Ok(answer) => answer,
        Err(error) => return error_response(&Status::internal(error)),
    };
    base::task::spawn("session", async move {
        match upgrading.await {
            Ok(io) => serve(TokioIo::new(io)).await,
            Err(error) => tracing::debug!(%error, to, "client disconnected before upgrade"),
        }
    });
    answer
}

/// Serves a SPDY connection until the client closes it, or until `handler` has returned and all that it wrote was sent.
pub(super) async fn serve_spdy<Io, F>(io: Io, limits: Limits, handler: impl FnOnce(Incoming) -> F)
where
    Io: AsyncRead + AsyncWrite,
    F: Future<Output = ()>,
{
    let (connection, incoming, driver) = spdy::serve(io, limits);
    let mut driving = pin!(driver.run());
    let outcome = tokio::select! {
        outcome = &mut driving => outcome,
        () = handler(incoming) => {
            connection.drain(SESSION_LINGER);
            driving.await
        }
    };
    tracing::debug!(?outcome, "SPDY connection closed");
}

/// Closes a WebSocket, and reads what the client still sends until it has closed the connection too: if the connection
/// were dropped with unread bytes, the client could lose the last messages.
pub(super) async fn close_websocket(mut sink: SplitSink<WebSocket, Message>, mut incoming: SplitStream<WebSocket>) {
    // client-go takes a close frame without a code for an error.
    let normal = CloseFrame { code: close_code::NORMAL, reason: "".into() };
    let closing = async {
        if sink.send(Message::Close(Some(normal))).await.is_ok() {
            while let Some(Ok(_)) = incoming.next().await {}
        }
    };
    let _ = tokio::time::timeout(SESSION_LINGER, closing).await;
}
