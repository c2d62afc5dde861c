//! Lingering close (RFC 9112, section 9.6).
//!
//! Closing a socket with unread input resets the connection, and a client that is still sending loses the response. So
//! the server closes its own direction first, and discards input until the client closes too, within limits.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// Most bytes that are discarded.
const BYTES_MAX: usize = 32 << 20;
/// How long a connection lingers at most.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// A stream whose shutdown discards unread input.
pub struct Lingering<S> {
    stream: S,
    has_unread_input: Arc<AtomicBool>,
    /// Set once the sending direction is closed.
    deadline: Option<Pin<Box<Sleep>>>,
    discarded: usize,
}

impl<S> Lingering<S> {
    /// Wraps a stream. It lingers only if `has_unread_input` is set by the time of its shutdown.
    pub fn new(stream: S, has_unread_input: Arc<AtomicBool>) -> Self {
        Self { stream, has_unread_input, deadline: None, discarded: 0 }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Lingering<S> {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, out)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Lingering<S> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.deadline.is_none() {
            ready!(Pin::new(&mut this.stream).poll_shutdown(context))?;
        }
        if !this.has_unread_input.load(Ordering::Relaxed) {
            return Poll::Ready(Ok(()));
        }
        let deadline = this.deadline.get_or_insert_with(|| Box::pin(sleep(WAIT_MAX)));
        let mut buffer = [0; 16 << 10];
        while this.discarded < BYTES_MAX && deadline.as_mut().poll(context).is_pending() {
            let mut input = ReadBuf::new(&mut buffer);
            let read = ready!(Pin::new(&mut this.stream).poll_read(context, &mut input));
            if read.is_err() || input.filled().is_empty() {
                break;
            }
            this.discarded += input.filled().len();
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn shutdown_waits_until_the_deadline_only_for_an_open_peer_with_unread_input() {
        for (has_unread_input, is_open, seconds) in
            [(true, true, WAIT_MAX.as_secs()), (true, false, 0), (false, true, 0)]
        {
            let (server, client) = tokio::io::duplex(64);
            let _client = is_open.then_some(client);
            let start = Instant::now();
            Lingering::new(server, Arc::new(AtomicBool::new(has_unread_input))).shutdown().await.unwrap();
            assert_eq!(start.elapsed().as_secs(), seconds);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn endless_input_is_discarded_only_up_to_the_limit() {
        let (server, mut client) = tokio::io::duplex(1 << 20);
        tokio::spawn(async move { while client.write_all(&[0; 4096]).await.is_ok() {} });
        let mut server = Lingering::new(server, Arc::new(AtomicBool::new(true)));
        server.shutdown().await.unwrap();
        assert_eq!(server.discarded >> 20, BYTES_MAX >> 20);
    }
}
