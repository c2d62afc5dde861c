//! Relay between two connections, in both directions.

use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

/// Copies bytes in both directions until both sides have ended, or one has failed.
///
/// Bytes that a side sent before it failed still arrive. `copy_bidirectional` drops what it has buffered then, and that
/// is common: many programs end a TLS connection without a closing message.
pub async fn relay<A, B>(first: A, second: B)
where
    A: AsyncRead + AsyncWrite,
    B: AsyncRead + AsyncWrite,
{
    let ((from_first, to_first), (from_second, to_second)) = (tokio::io::split(first), tokio::io::split(second));
    // A failed side receives nothing more, so the bytes on their way to it can be dropped.
    let _ = tokio::try_join!(copy(from_first, to_second), copy(from_second, to_first));
}

/// Copies all that `from` sends, and its end, to `to`, for as long as that accepts it.
///
/// # Errors
/// The error of `from`, once `to` has all that it sent.
async fn copy(from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut input = Input { from, broken: None };
    // A side that no longer reads may still send.
    let _ = tokio::io::copy(&mut input, &mut to).await;
    let _ = to.shutdown().await;
    input.broken.map_or(Ok(()), Err)
}

/// Input of a side; an error counts as its end and is kept.
struct Input<R> {
    from: R,
    broken: Option<io::Error>,
}

impl<R: AsyncRead + Unpin> AsyncRead for Input<R> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match ready!(Pin::new(&mut self.from).poll_read(context, buffer)) {
            Err(error) if error.kind() != ErrorKind::Interrupted => {
                self.broken = Some(error);
                Poll::Ready(Ok(()))
            }
            outcome => Poll::Ready(outcome),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::{AsyncReadExt, duplex, join};

    use super::*;

    /// A connection that fails at once.
    struct Broken;

    impl AsyncRead for Broken {
        fn poll_read(self: Pin<&mut Self>, _: &mut Context<'_>, _: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Err(ErrorKind::UnexpectedEof.into()))
        }
    }

    impl AsyncWrite for Broken {
        fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, _: &[u8]) -> Poll<io::Result<usize>> {
            Poll::Ready(Err(ErrorKind::BrokenPipe.into()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Err(ErrorKind::BrokenPipe.into()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Err(ErrorKind::BrokenPipe.into()))
        }
    }

    #[tokio::test]
    async fn bytes_received_before_a_connection_error_are_still_relayed() {
        let said = vec![7; 100_000];
        // Clients with a small and a large buffer; the server no longer reads from either.
        for room in [16, 200_000] {
            let (mut client, near) = duplex(room);
            let server = join(io::Cursor::new(said.clone()).chain(Broken), Broken);
            let relayed = tokio::spawn(relay(near, server));
            client.write_all(b"are you there?").await.unwrap();
            let mut heard = Vec::new();
            client.read_to_end(&mut heard).await.unwrap();
            assert!(heard == said, "{} bytes with room for {room}", heard.len());
            drop(client);
            relayed.await.unwrap();
        }
    }

    #[tokio::test]
    async fn relay_ends_when_the_receiver_is_gone_even_if_the_sender_never_stops() {
        let sender = || join(tokio::io::repeat(7), tokio::io::sink());
        let gone = Duration::from_secs(10);
        tokio::time::timeout(gone, relay(join(tokio::io::empty(), Broken), sender())).await.expect("an ended side");
        tokio::time::timeout(gone, relay(join(Broken, tokio::io::sink()), sender())).await.expect("a broken side");
    }
}
