//! HTTP/1 requests that are answered before their body is read, such as those that get 403 or 404.
//!
//! hyper then closes the connection without announcing it, and the client's next request fails. So, as in Go's server, a
//! small body is read and discarded, and otherwise the response has `Connection: close`.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, EXPECT};
use http::{HeaderValue, Request, Response, Version};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;

use super::body::Incoming;

/// Most bytes that are discarded; Go's limit.
const BYTES_MAX: u64 = 256 << 10;
/// How long a response waits for them.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// What the handler of a request leaves of its body.
pub struct UnreadBody {
    rest: oneshot::Receiver<Incoming>,
    /// Whether the client waits for `100 Continue` before it sends the body.
    expects_continue: bool,
}

impl UnreadBody {
    /// Tracks the body of a request; `None` if it has none, or the protocol is HTTP/2.
    pub fn track(request: &mut Request<Incoming>) -> Option<Self> {
        if request.version() >= Version::HTTP_2 || request.body().is_end_stream() {
            return None;
        }
        let (sender, rest) = oneshot::channel();
        let body = std::mem::take(request.body_mut());
        *request.body_mut() = Tracked { body, rest: Some(sender) }.boxed_unsync();
        Some(Self { rest, expects_continue: request.headers().contains_key(EXPECT) })
    }

    /// Discards the rest of the body, or announces in the response that the connection ends.
    pub async fn finish<B>(mut self, response: &mut Response<B>) {
        let Ok(rest) = self.rest.try_recv() else { return };
        if rest.is_end_stream() || response.status().is_informational() {
            return;
        }
        let is_small = rest.size_hint().upper().is_some_and(|bytes| bytes <= BYTES_MAX);
        if self.expects_continue || !is_small || tokio::time::timeout(WAIT_MAX, discard(rest)).await.is_err() {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }
}

async fn discard(mut body: Incoming) {
    while let Some(Ok(_)) = body.frame().await {}
}

/// A body that is handed back if it is dropped before its end.
struct Tracked {
    body: Incoming,
    rest: Option<oneshot::Sender<Incoming>>,
}

impl Body for Tracked {
    type Data = Bytes;
    type Error = std::io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<std::io::Result<Frame<Bytes>>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if !matches!(frame, Some(Ok(_))) {
            self.rest = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Tracked {
    fn drop(&mut self) {
        if let Some(rest) = self.rest.take() {
            // Nobody waits for it once the response has begun.
            let _ = rest.send(std::mem::take(&mut self.body));
        }
    }
}
