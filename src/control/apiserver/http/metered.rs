//! Counts the bytes of a response against the memory budget until hyper has written them.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http_body_util::BodyExt;
use hyper::body::{Body, Frame, SizeHint};

use super::reply::{self, Response};
use crate::memory::{Account, Reservation};

/// Marks a response whose chunks have their reservations attached.
#[derive(Debug, Clone, Copy)]
struct Reserved;

/// Marks a response whose handler attaches a reservation to each chunk.
pub fn already_reserved(mut response: Response) -> Response {
    response.extensions_mut().insert(Reserved);
    response
}

/// Charges a response to an account, unless it is charged already. A handler calls this before it releases its own
/// reservation, which a waiting request would take at once.
pub fn charge(account: &Account, response: Response) -> Response {
    if response.extensions().get::<Reserved>().is_some() {
        return response;
    }
    already_reserved(response.map(|body| {
        let whole = body.size_hint().exact().map(|bytes| account.charge(bytes as usize));
        Metered { body, account: account.clone(), whole }.boxed_unsync()
    }))
}

struct Metered {
    body: reply::Body,
    account: Account,
    /// The charge for a body of known length, which is in memory as one chunk.
    whole: Option<Reservation>,
}

impl Body for Metered {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        let attach = |bytes: Bytes| self.whole.take().unwrap_or_else(|| self.account.charge(bytes.len())).attach(bytes);
        polled.map_ok(|frame| frame.map_data(attach))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
