//! Calls of a driver's methods (gRPC) through its socket.

use http::uri::PathAndQuery;
use hyper_util::rt::TokioIo;
use prost::Message;
use std::path::Path;
use std::time::Duration;
use tokio::net::UnixStream;
use tonic::transport::{Endpoint, Uri};
use tower::service_fn;

/// How long a driver may take for one call, as upstream allows it: it may check a large file system.
const DEADLINE: Duration = Duration::from_secs(120);

/// Calls a method. Each call has a connection of its own: there are few, and a driver may restart between them.
///
/// # Errors
/// With the driver's words.
pub(super) async fn call<Q, R>(socket: &Path, method: &'static str, request: Q) -> Result<R, String>
where
    Q: Message + 'static,
    R: Message + Default + 'static,
{
    let path = socket.to_owned();
    let connector = service_fn(move |_: Uri| {
        let path = path.clone();
        async move { UnixStream::connect(path).await.map(TokioIo::new) }
    });
    let name = method.rsplit('/').next().unwrap_or(method);
    let calling = async {
        // The address is not used, but has to be one.
        let channel = Endpoint::from_static("http://localhost").connect_with_connector(connector).await;
        let channel = channel.map_err(|error| format!("{}: {}", socket.display(), innermost(&error)))?;
        let mut client = tonic::client::Grpc::new(channel);
        client.ready().await.map_err(|error| error.to_string())?;
        let (path, codec) = (PathAndQuery::from_static(method), tonic_prost::ProstCodec::<Q, R>::default());
        let answer = client.unary(tonic::Request::new(request), path, codec).await;
        answer.map(tonic::Response::into_inner).map_err(|status| format!("{:?}: {}", status.code(), status.message()))
    };
    let outcome = base::within(DEADLINE, "the CSI call", calling).await.map_err(|late| late.to_string());
    outcome.and_then(|outcome| outcome).map_err(|reason| format!("{name} failed: {reason}"))
}

/// The reason behind an error, without the layers above it.
fn innermost(error: &dyn std::error::Error) -> String {
    let mut innermost = error;
    while let Some(source) = innermost.source() {
        innermost = source;
    }
    innermost.to_string()
}
