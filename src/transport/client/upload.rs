//! Requests whose bodies are sent while they are produced, such as container images.
//!
//! An upload has an HTTP/1.1 connection of its own. HTTP/2 would limit it to a master's small stream window in each round trip,
//! and its pings would wait behind the body on a slow link. In place of pings, a master is probed while the upload stands still.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use egress::Stream;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::HeaderValue;
use http::header::HOST;
use http_body_util::{BodyExt, Limited, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::connection::explain;
use crate::limits::{UPLOAD_ANSWER_BYTES_MAX, UPLOAD_PROBE_INTERVAL, UPLOAD_PROBES_MAX};
use crate::{Address, Call, Client, Error, Response};

impl Client {
    /// Makes a call with `body` in place of its own, once, on the first master that accepts a connection. Returns whatever was
    /// answered, which may be before the body has ended. After a failure, the next call goes to another master.
    ///
    /// The call's deadline limits only the time without progress, which includes the wait for the response.
    ///
    /// # Errors
    /// [`Error::Unreachable`] when nothing was sent, [`Error::Unknown`] when the master or the connection has failed.
    pub fn upload(&self, call: Call, body: BoxStream<'static, Bytes>) -> BoxFuture<'_, Result<Response, Error>> {
        Box::pin(async move {
            self.prepare(&call).await?;
            let (master, stream) = self.connect_to_any().await?;
            let (progress, mut progressed) = watch::channel(());
            let notifier = progress.clone();
            let body = body.inspect(move |_| notifier.send_replace(())).boxed();
            let outcome = tokio::select! {
                outcome = self.send_upload(&master, stream, &call, body) => outcome,
                reason = self.await_stall(&master, &mut progressed, self.deadline(&call)) => Err(reason),
            };
            match &outcome {
                Ok(response) if !response.status.is_server_error() => self.endpoints().succeeded(&master),
                Ok(response) => self.endpoints().failed(&master, &response.refusal().to_string()),
                Err(reason) => self.endpoints().failed(&master, reason),
            }
            outcome.map_err(|reason| Error::Unknown { what: call.what(), cause: format!("{master}: {reason}") })
        })
    }

    async fn connect_to_any(&self) -> Result<(Address, Stream), Error> {
        let start = Instant::now();
        for master in self.endpoints().candidates() {
            match self.connect_for_http1(&master).await {
                Ok(stream) => return Ok((master, stream)),
                Err(error) => self.endpoints().failed(&master, &error.to_string()),
            }
        }
        Err(Error::Unreachable { after: start.elapsed(), reasons: self.endpoints().reasons() })
    }

    /// Dropping the future closes the connection and drops the body.
    async fn send_upload(
        &self,
        master: &Address,
        stream: Stream,
        call: &Call,
        body: BoxStream<'static, Bytes>,
    ) -> Result<Response, String> {
        let frames = body.map(|chunk| Ok::<_, !>(Frame::data(chunk))).boxed();
        let mut request = self.build(call).map_err(|failure| failure.reason)?.map(|_| StreamBody::new(frames));
        let host = HeaderValue::from_str(&master.authority()).map_err(|error| error.to_string())?;
        request.headers_mut().insert(HOST, host);
        let handshake = http1::handshake(TokioIo::new(ReadsToTheEnd(stream))).await;
        let (mut sender, connection) = handshake.map_err(|error| explain(&error))?;

        let exchange = async {
            let (head, body) = sender.send_request(request).await.map_err(|error| explain(&error))?.into_parts();
            self.check_epoch(&head).map_err(|failure| failure.reason)?;
            let body = Limited::new(body, UPLOAD_ANSWER_BYTES_MAX).collect().await;
            let body = body.map_err(|error| explain(error.as_ref()))?.to_bytes();
            Ok::<_, String>(Response { status: head.status, headers: head.headers, body, master: master.clone() })
        };
        let mut exchange = std::pin::pin!(exchange);
        tokio::select! {
            outcome = &mut exchange => outcome,
            // The exchange gets the connection's error, or the rest of the response.
            _ = connection => exchange.await,
        }
    }

    /// Returns the reason once the upload has made no progress for `deadline`, or its master answers no probe meanwhile.
    async fn await_stall(&self, master: &Address, progressed: &mut watch::Receiver<()>, deadline: Duration) -> String {
        let mut since = Instant::now();
        let mut unanswered = 0;
        while since.elapsed() < deadline {
            if timeout(UPLOAD_PROBE_INTERVAL.min(deadline), progressed.changed()).await.is_ok() {
                since = Instant::now();
                unanswered = 0;
            } else if unanswered == UPLOAD_PROBES_MAX {
                return "it has stopped responding".to_owned();
            } else {
                let probe = self.request_to(master, Call::get("/livez").deadline(UPLOAD_PROBE_INTERVAL)).await;
                unanswered = if probe.is_ok() { 0 } else { unanswered + 1 };
            }
        }
        format!("no progress for {deadline:?}")
    }
}

/// A connection whose failure shows only on reading. A master that refuses an upload answers and closes, and a failed write
/// would otherwise hide that answer. A write that has failed stays pending, and the read that hyper also waits for ends.
struct ReadsToTheEnd(Stream);

fn pending_on_failure<T>(poll: Poll<io::Result<T>>) -> Poll<io::Result<T>> {
    match poll {
        Poll::Ready(Err(_)) => Poll::Pending,
        other => other,
    }
}

impl AsyncRead for ReadsToTheEnd {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for ReadsToTheEnd {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        pending_on_failure(Pin::new(&mut self.0).poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        pending_on_failure(Pin::new(&mut self.0).poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        pending_on_failure(Pin::new(&mut self.0).poll_flush(context))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
