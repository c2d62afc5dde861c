//! Upgraded connections (WebSocket, SPDY): the client's is joined to the one with the other server, and bytes are
//! copied both ways.

use http::header::{CONNECTION, CONTENT_LENGTH, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use objects::Status;
use spdy::upgrade::{RequestedUpgrade, SPDY};
use tracing::debug;

use super::pod_agent::PodAgent;
use crate::access::limiter::Permit;
use crate::context::RequestContext;
use crate::http::reply::{self, Response};
use crate::outbound::agent;

/// Headers that negotiate the protocol, in both directions. No other header of a request is sent to an agent.
const NEGOTIATION: [&str; 6] = [
    "sec-websocket-key",
    "sec-websocket-version",
    "sec-websocket-protocol",
    "sec-websocket-extensions",
    "sec-websocket-accept",
    "x-stream-protocol-version",
];

/// Sends an upgrade request for `action` to the agent, and joins the connections after its 101. Errors of WebSocket and
/// SPDY requests have the same text, because clients try one after the other and show the last error.
///
/// # Errors
/// 400 when the request is no upgrade or has a body, 500 when the agent cannot be reached or switches to another
/// protocol; the agent's own error. A connection that an agent has not upgraded is never used again.
pub async fn join_agent(
    context: &RequestContext,
    agent: &PodAgent<'_>,
    action: &'static str,
    parameters: &[&str],
    permit: Permit,
    upgrade: OnUpgrade,
) -> Result<Response, Status> {
    // The pod was read from a newer state than the credential.
    context.check_credential()?;
    let protocol = requested_protocol(&context.headers)?;
    let mut headers =
        vec![(CONNECTION, HeaderValue::from_static("Upgrade")), (UPGRADE, HeaderValue::from_static(protocol))];
    headers.extend(copied(&negotiation(), &context.headers));
    let method = if context.method == Method::POST { Method::POST } else { Method::GET };
    let response = agent.request(method, action, parameters, &headers).await?;
    if response.status() != 101 {
        return Err(agent::read_error(response).await);
    }
    join(context, response, protocol, permit, upgrade)
}

/// Answers with another server's 101, and joins the two connections.
///
/// # Errors
/// 500 when the server switched to another protocol.
pub fn join(
    context: &RequestContext,
    mut response: http::Response<Incoming>,
    protocol: &'static str,
    permit: Permit,
    upgrade: OnUpgrade,
) -> Result<Response, Status> {
    let negotiation = negotiation();
    let switched = response.headers().get(UPGRADE).and_then(|value| value.to_str().ok());
    if !switched.is_some_and(|switched| switched.eq_ignore_ascii_case(protocol)) {
        return Err(Status::internal(format!("the other server switched to {switched:?} instead of {protocol}")));
    }
    let mut answer = reply::of(101, "text/plain", Vec::new());
    let headers = answer.headers_mut();
    headers.clear();
    headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    headers.insert(UPGRADE, HeaderValue::from_static(protocol));
    headers.extend(copied(&negotiation, response.headers()));
    let server = hyper::upgrade::on(&mut response);
    let (end, counted) = (context.stream_end(), context.api.metrics.longrunning());
    base::task::spawn("stream", async move {
        let _held = (permit, counted);
        let joined = async {
            let (client, server) = tokio::try_join!(upgrade, server)?;
            base::relay(TokioIo::new(client), TokioIo::new(server)).await;
            Ok::<(), hyper::Error>(())
        };
        tokio::select! {
            () = end => {}
            outcome = joined => if let Err(error) = outcome {
                debug!(%error, "failed to proxy upgraded connection");
            },
        }
    });
    Ok(answer)
}

/// The protocol that a request asks to switch to. It must not have a body: servers on the way could disagree about
/// where the body ends and the new protocol begins.
///
/// # Errors
/// 400 for a request that is no upgrade, or has a body.
pub fn requested_protocol(headers: &HeaderMap) -> Result<&'static str, Status> {
    let protocol = match spdy::upgrade::requested_upgrade(headers) {
        RequestedUpgrade::Spdy(_) => SPDY,
        RequestedUpgrade::WebSocket(_) => "websocket",
        RequestedUpgrade::Nothing => return Err(Status::bad_request("Upgrade request required")),
    };
    let empty = headers.get_all(CONTENT_LENGTH).iter().all(|length| length == "0");
    if !empty || headers.contains_key(TRANSFER_ENCODING) {
        return Err(Status::bad_request("an upgrade request must not have a body"));
    }
    Ok(protocol)
}

fn negotiation() -> Vec<HeaderName> {
    NEGOTIATION.iter().map(|name| HeaderName::from_static(name)).collect()
}

fn copied(names: &[HeaderName], from: &HeaderMap) -> Vec<(HeaderName, HeaderValue)> {
    let of =
        |name: &HeaderName| from.get_all(name).iter().map(|value| (name.clone(), value.clone())).collect::<Vec<_>>();
    names.iter().flat_map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upgrade_request_needs_a_known_protocol_and_no_body() {
        let upgrade = [("connection", "keep-alive, Upgrade")];
        type Row = (&'static [(&'static str, &'static str)], Result<&'static str, &'static str>);
        let rows: [Row; 8] = [
            (&[("upgrade", "websocket")], Ok("websocket")),
            (&[("upgrade", "SPDY/3.1"), ("content-length", "0")], Ok("SPDY/3.1")),
            (&[("upgrade", "h2c")], Err("Upgrade request required")),
            (&[], Err("Upgrade request required")),
            (&[("upgrade", "SPDY/3.1"), ("content-length", "5")], Err("must not have a body")),
            (&[("upgrade", "SPDY/3.1"), ("content-length", "0"), ("content-length", "7")], Err("must not have a body")),
            (&[("upgrade", "websocket"), ("transfer-encoding", "chunked")], Err("must not have a body")),
            (&[("upgrade", "websocket"), ("transfer-encoding", "identity")], Err("must not have a body")),
        ];
        for (given, expected) in rows {
            let mut headers = HeaderMap::new();
            for (name, value) in upgrade.iter().chain(given) {
                headers.append(HeaderName::from_static(name), HeaderValue::from_static(value));
            }
            match (requested_protocol(&headers), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, expected),
                (Err(status), Err(words)) => {
                    assert!(status.code == 400 && status.message.contains(words), "{status:?}")
                }
                (found, expected) => panic!("{found:?} instead of {expected:?} for {given:?}"),
            }
        }
    }
}
