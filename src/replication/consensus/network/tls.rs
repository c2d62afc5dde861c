//! The transport of real masters: mutual TLS over TCP.

use std::sync::Arc;

use base::LogLimit;
use futures::future::BoxFuture;
use identity::tls::ServerTls;
use rustls::ClientConfig;
use tokio::io;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tracing::warn;

use super::peer::CONNECT_DEADLINE;
use super::transport::{Accepted, Dialer, Incoming, Listener, Stream};

/// Connects with this TLS configuration.
pub struct TlsDialer(pub Arc<ClientConfig>);

impl Dialer for TlsDialer {
    fn connect<'a>(&'a self, id: u64, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let tcp = TcpStream::connect(address).await?;
            tcp.set_nodelay(true)?;
            let name = identity::names::peer_server_name(id);
            let tls = identity::handshake::connect(Arc::clone(&self.0), name, tcp, CONNECT_DEADLINE);
            Ok(Box::new(tls.await.map_err(io::Error::other)?) as Stream)
        })
    }
}

/// Whether a master answers at this address, whatever it would say to the caller: the handshake proves its id.
pub async fn answers(tls: Arc<ClientConfig>, id: u64, address: &str) -> bool {
    matches!(timeout(CONNECT_DEADLINE, TlsDialer(tls).connect(id, address)).await, Ok(Ok(_)))
}

/// Accepts connections on a TCP port.
pub struct TlsListener {
    tcp: TcpListener,
    tls: Arc<ServerTls>,
    refusals: Arc<LogLimit>,
}

impl TlsListener {
    /// `tls` must require a certificate of the cluster's peer authority.
    pub fn new(tcp: TcpListener, tls: Arc<ServerTls>) -> Self {
        Self { tcp, tls, refusals: Arc::default() }
    }
}

impl Listener for TlsListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Incoming>> {
        Box::pin(async move {
            let (tcp, from) = self.tcp.accept().await?;
            let (tls, refusals) = (Arc::clone(&self.tls), Arc::clone(&self.refusals));
            let handshake = async move {
                tcp.set_nodelay(true)?;
                let (stream, caller) = identity::handshake::accept(tls, tcp).await.map_err(|error| {
                    if !error.is_hangup() {
                        refusals.line(|left_out| warn!(%from, %error, left_out, "rejected peer connection"));
                    }
                    io::Error::other(error)
                })?;
                Ok(Accepted { stream: Box::new(stream), user: caller.user.to_string(), master: caller.master() })
            };
            Ok(Incoming { from: from.to_string(), handshake: Box::pin(handshake) })
        })
    }
}
