//! Output of terminals, which the engine sends without frames. `bollard` looks for frames all the same: it takes a
//! first byte of 0 to 2 for the head of one, and collects what follows until it has all that such a head promises. So
//! the requests for this kind of output are made here.

use super::engine::Docker;
use super::errors;
use crate::limits::{START_DEADLINE, TERMINAL_CHUNK_BYTES};
use crate::session::bounded;
use crate::{Output, OutputStream, Result, Source, Stdin};
use bollard::errors::Error as Bollard;
use bytes::{Bytes, BytesMut};
use futures::stream::{self, StreamExt};
use http::header::{CONNECTION, CONTENT_TYPE, HOST, UPGRADE};
use http::{Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::SendRequest;
use hyper_util::rt::TokioIo;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;

/// The longest refusal that is read.
const REFUSAL_BYTES_MAX: usize = 64 * 1024;

/// The engine's side of a connection, which lives as long as this.
type Sender = SendRequest<Full<Bytes>>;

impl Docker {
    /// Opens a session with a program on a terminal: its output, and the writer of its input.
    pub(super) async fn open_terminal(&self, what: &str, path: &str, body: String) -> Result<(OutputStream, Stdin)> {
        let request = Request::builder()
            .method(Method::POST)
            .header(CONTENT_TYPE, "application/json")
            .header(CONNECTION, "Upgrade")
            .header(UPGRADE, "tcp");
        let version = self.connection().await?.api_version();
        let conversing = async {
            let (_sender, response) = self.ask(request, format!("/v{version}{path}"), body).await?;
            Ok::<_, Bollard>(hyper::upgrade::on(response).await?)
        };
        let upgraded = base::within(START_DEADLINE, what, conversing).await?;
        let upgraded = match upgraded {
            Ok(upgraded) => upgraded,
            Err(error) => return Err(self.handle_error(what, error)),
        };
        let (reader, writer) = tokio::io::split(TokioIo::new(upgraded));
        let docker = self.clone();
        let output = stream::unfold(Some(reader), move |reader| {
            let docker = docker.clone();
            async move {
                let mut reader = reader?;
                let mut piece = BytesMut::with_capacity(TERMINAL_CHUNK_BYTES);
                match reader.read_buf(&mut piece).await {
                    Ok(0) => None,
                    Ok(_) => Some((Ok(shown(piece.freeze())), Some(reader))),
                    Err(error) => Some((Err(docker.handle_error("reading output", error.into())), None)),
                }
            }
        });
        Ok((bounded(output.boxed(), None), Box::pin(writer)))
    }

    /// What the engine has kept of a terminal's output.
    pub(super) async fn read_terminal(&self, what: &str, path: &str) -> Result<OutputStream> {
        let version = self.connection().await?.api_version();
        let asking = self.ask(Request::builder().method(Method::GET), format!("/v{version}{path}"), String::new());
        let (sender, response) = match base::within(START_DEADLINE, what, asking).await? {
            Ok(answered) => answered,
            Err(error) => return Err(self.handle_error(what, error)),
        };
        let docker = self.clone();
        let pieces = response.into_body().into_data_stream().then(move |piece| {
            let docker = docker.clone();
            // It keeps the connection open while the body is read.
            let _ = &sender;
            async move {
                match piece {
                    Ok(bytes) => Ok(shown(bytes)),
                    Err(error) => Err(docker.handle_error("reading output", error.into())),
                }
            }
        });
        Ok(bounded(pieces.boxed(), None))
    }

    /// Sends a request on a connection of its own.
    async fn ask(
        &self,
        request: http::request::Builder,
        path: String,
        body: String,
    ) -> std::result::Result<(Sender, Response<Incoming>), Bollard> {
        let request = request.uri(path).header(HOST, "docker").body(Full::new(Bytes::from(body)))?;
        let stream = UnixStream::connect(&*self.socket).await?;
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        base::task::spawn("terminal", async move {
            // An error of the connection is also one of the stream that is read.
            let _ = connection.with_upgrades().await;
        });
        let response = sender.send_request(request).await?;
        let status = response.status();
        if status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS {
            return Ok((sender, response));
        }
        let body = Limited::new(response.into_body(), REFUSAL_BYTES_MAX).collect().await;
        let body = body.map(|body| body.to_bytes()).unwrap_or_default();
        Err(Bollard::DockerResponseServerError { status_code: status.as_u16(), message: errors::message_of(&body) })
    }
}

fn shown(bytes: Bytes) -> Output {
    Output { source: Source::Stdout, bytes }
}
