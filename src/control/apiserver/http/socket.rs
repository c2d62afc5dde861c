//! A client's socket. It reports its progress to the memory budget, and fails once the budget has evicted it.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use crate::memory::{Budget, Connection, Reservation};

/// The unsent bytes at which the kernel accepts no more; by default it buffers 4 MiB. Unlike a smaller send buffer, this
/// does not limit the bytes on their way, which a link with a long round trip needs.
const UNSENT_BYTES_MAX: u32 = 32 << 10;
/// The memory of a socket that accepts no more bytes: the kernel's unsent ones, which can exceed their limit by a packet
/// of 64 KiB, the 64 KiB of rustls, and the buffers of hyper.
const BLOCKED_BYTES: usize = 192 << 10;

/// The stream below TLS.
pub struct Socket {
    stream: TcpStream,
    budget: Arc<Budget>,
    connection: Arc<Connection>,
    /// Set from a write that has to wait until all buffered bytes are written.
    blocked: Option<Reservation>,
}

impl Socket {
    /// Configures an accepted socket.
    ///
    /// # Errors
    /// When the client has already closed it.
    pub fn new(stream: TcpStream, budget: Arc<Budget>, connection: Arc<Connection>) -> io::Result<Self> {
        // Small events are sent at once.
        stream.set_nodelay(true)?;
        // Sandboxed kernels may lack the option, and the connection works without it.
        let _ = SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
        Ok(Self { stream, budget, connection, blocked: None })
    }

    fn check_eviction(&self) -> io::Result<()> {
        if self.connection.is_evicted() {
            return Err(io::Error::new(io::ErrorKind::TimedOut, "the client stalled, and its memory was needed"));
        }
        Ok(())
    }

    fn record_write(&mut self, context: &Context<'_>, written: Poll<io::Result<usize>>) -> Poll<io::Result<usize>> {
        if let Poll::Ready(Ok(bytes)) = written {
            self.connection.count_transfer(bytes);
        }
        if written.is_pending() {
            self.connection.writer.register(context.waker());
            if self.blocked.is_none() {
                self.blocked = Some(self.budget.connection_account(Arc::clone(&self.connection)).charge(BLOCKED_BYTES));
            }
        }
        self.check_eviction()?;
        written
    }
}

impl AsyncRead for Socket {
    fn poll_read(mut self: Pin<&mut Self>, context: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.connection.reader.register(context.waker());
        self.check_eviction()?;
        let before = out.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, out);
        self.connection.count_transfer(out.filled().len() - before);
        read
    }
}

impl AsyncWrite for Socket {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        self.record_write(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(context, slices);
        self.record_write(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // TLS flushes the socket after it has written its own buffer.
        self.blocked = None;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if self.connection.is_evicted() {
            // A reset frees the kernel's buffer at once. If this fails, the kernel frees it after its timeout.
            let _ = SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
        }
    }
}
