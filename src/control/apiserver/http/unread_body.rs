//! HTTP/1 requests that are answered before their body is read, such as those that get 403 or 404.
//!
//! hyper then closes the connection without announcing it, and the client's next request fails. So, as in Go's server, a
//! small body is read and discarded, and otherwise the response has `Connection: close` and the connection
//! lingers (`linger.rs`).

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::{CONNECTION, EXPECT};
use http::{HeaderValue, Request, Response, Version};
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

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

    /// Discards the rest of the body, or announces in the response that the connection ends. Returns whether it ends.
    pub async fn finish<B>(mut self, response: &mut Response<B>) -> bool {
        if response.status().is_informational() {
            return false;
        }
        let is_complete = match self.rest.try_recv() {
            Err(TryRecvError::Closed) => true,
            // A proxy still has it, but the other server has answered and may not read on.
            Err(TryRecvError::Empty) => false,
            Ok(rest) => !self.expects_continue && tokio::time::timeout(WAIT_MAX, discard(rest)).await == Ok(true),
        };
        if !is_complete {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        !is_complete
    }
}

/// Reads a body without keeping it; returns whether it has ended within [`BYTES_MAX`].
async fn discard(mut body: Incoming) -> bool {
    let mut read = 0;
    while body.size_hint().lower().saturating_add(read) <= BYTES_MAX {
        match body.frame().await {
            Some(Ok(frame)) => read += frame.data_ref().map_or(0, Bytes::len) as u64,
            Some(Err(_)) => break,
            None => return true,
        }
    }
    false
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
        if !matches!(frame, Some(Ok(_))) || self.body.is_end_stream() {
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

#[cfg(test)]
mod tests {
    use http_body_util::Full;

    use super::*;

    #[tokio::test]
    async fn body_that_another_task_holds_closes_the_connection_unless_it_was_read() {
        for is_read in [false, true] {
            let mut request = Request::new(Full::new(Bytes::from("a")).map_err(std::io::Error::other).boxed_unsync());
            let (unread, mut response) = (UnreadBody::track(&mut request).unwrap(), Response::new(()));
            if is_read {
                request.body_mut().frame().await.unwrap().unwrap();
            }
            assert_eq!(unread.finish(&mut response).await, !is_read);
            assert_eq!(response.headers().contains_key(CONNECTION), !is_read);
        }
    }
}
