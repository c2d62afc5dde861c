//! gRPC probes: gRPC's health checking protocol (`grpc.health.v1`).

use super::target::{CheckError, Target, USER_AGENT, error_text};
use crate::limits::PROBE_BYTES_MAX;
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::rt::{TokioExecutor, TokioIo};
use k8s_openapi::api::core::v1::GRPCAction;

/// The response of a healthy service: a `HealthCheckResponse` of two bytes, whose field 1 is `SERVING`.
const SERVING: [u8; 7] = [0, 0, 0, 0, 2, 0x08, 0x01];

/// Checks the health of a service.
pub(super) async fn check(target: &Target, action: &GRPCAction) -> Result<(), CheckError> {
    let port = u16::try_from(action.port).map_err(error_text)?;
    let host = target.address()?;
    let Some(stream) = target.connect(None, port).await? else {
        return Ok(());
    };
    let request = http::Request::post(format!("http://{host}:{port}/grpc.health.v1.Health/Check"))
        .header("User-Agent", USER_AGENT)
        .header("Content-Type", "application/grpc")
        .header("TE", "trailers")
        .body(Full::new(health_request(action.service.as_deref().unwrap_or_default())?))
        .map_err(error_text)?;
    let (mut sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.map_err(error_text)?;
    let driver = tokio::spawn(connection);
    let outcome = async {
        let response = sender.send_request(request).await.map_err(error_text)?;
        let answer =
            Limited::new(response.into_body(), PROBE_BYTES_MAX).collect().await.map_err(error_text)?.to_bytes();
        if answer[..] == SERVING { Ok(()) } else { Err("service unhealthy: its status is not SERVING".to_owned()) }
    };
    let outcome = outcome.await;
    driver.abort();
    outcome.map_err(CheckError::Failed)
}

/// A `HealthCheckRequest` as gRPC sends it: not compressed, its length in four bytes, then the message, whose field 1
/// is the service's name.
fn health_request(service: &str) -> Result<Bytes, String> {
    let length = u8::try_from(service.len()).ok().filter(|length| *length < 0x80);
    let length = length.ok_or("the gRPC service name is longer than 127 bytes")?;
    if length == 0 {
        return Ok(Bytes::from_static(&[0; 5]));
    }
    Ok([&[0, 0, 0, 0, length + 2, 0x0a, length], service.as_bytes()].concat().into())
}
