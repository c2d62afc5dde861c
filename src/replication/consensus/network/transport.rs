//! The transport below the protocol between masters: byte streams whose other end has proven its id. Implemented by
//! mutual TLS over TCP (`tls`), and by the simulator.

use futures::future::BoxFuture;
use tokio::io::{self, AsyncRead, AsyncWrite};

/// A byte stream in both directions. It neither reorders nor drops bytes.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// An established connection.
pub type Stream = Box<dyn Duplex>;

/// Opens connections to other masters.
pub trait Dialer: Send + Sync {
    /// Connects to `address`, and fails unless master `id` answers there. The caller sets the deadline.
    fn connect<'a>(&'a self, id: u64, address: &'a str) -> BoxFuture<'a, io::Result<Stream>>;
}

/// Accepts connections of other masters, until it is dropped.
pub trait Listener: Send {
    /// The next connection.
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Incoming>>;
}

/// A connection whose caller has not proven its id yet.
pub struct Incoming {
    /// The caller's address, for the log.
    pub from: String,
    /// Completes the connection. It has a deadline of its own, and logs why it refuses a caller.
    pub handshake: BoxFuture<'static, io::Result<Accepted>>,
}

/// A connection after its handshake.
pub struct Accepted {
    /// The connection.
    pub stream: Stream,
    /// The user name in the caller's certificate.
    pub user: String,
    /// The master that this user is, if any.
    pub master: Option<u64>,
}
