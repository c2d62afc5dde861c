//! Sockets in a router's network namespace. Those that are bound share their port: a new agent may open it before
//! the old one has ended.

// TODO: `runtime/docker/port_forward.rs` also opens sockets in another network namespace; share the code.

use super::Error;
use super::programs::{inside, on_thread};
use nix::sys::socket::sockopt::{ReuseAddr, ReusePort};
use nix::sys::socket::{AddressFamily, Backlog, SockFlag, SockType, SockaddrIn, bind, listen, setsockopt, socket};
use std::io;
use std::net::{SocketAddr, SocketAddrV4};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::Path;

/// A listener for TCP.
pub(super) async fn tcp(namespace: &Path, address: SocketAddrV4) -> Result<tokio::net::TcpListener, Error> {
    let opened = inside(namespace, move || -> io::Result<OwnedFd> {
        let socket = open(SockType::Stream, address)?;
        listen(&socket, Backlog::MAXCONN)?;
        Ok(socket)
    });
    let listener = opened.await?.and_then(|socket| tokio::net::TcpListener::from_std(socket.into()));
    listener.map_err(|source| Error::Socket { address, source })
}

/// A socket for UDP.
pub(super) async fn udp(namespace: &Path, address: SocketAddrV4) -> Result<tokio::net::UdpSocket, Error> {
    let opened = inside(namespace, move || open(SockType::Datagram, address)).await?;
    let socket = opened.and_then(|socket| tokio::net::UdpSocket::from_std(socket.into()));
    socket.map_err(|source| Error::Socket { address, source })
}

/// A connection to a TCP port.
pub(super) async fn connect(namespace: &Path, address: SocketAddrV4) -> io::Result<tokio::net::TcpStream> {
    connect_from(Some(namespace), address.into()).await
}

/// Connects to a TCP port from any network namespace, such as a pod's; `None` is the machine's own.
///
/// # Errors
/// When the namespace cannot be entered, or the connection fails.
pub async fn connect_from(namespace: Option<&Path>, address: SocketAddr) -> io::Result<tokio::net::TcpStream> {
    let open = if address.is_ipv4() { tokio::net::TcpSocket::new_v4 } else { tokio::net::TcpSocket::new_v6 };
    let socket = on_thread(namespace, open).await.map_err(io::Error::other)??;
    socket.connect(address).await
}

/// A table of `/proc/net`, such as `tcp6`, as the network namespace has it.
///
/// # Errors
/// When the namespace cannot be entered, or has no such table.
pub async fn socket_table(namespace: &Path, table: &'static str) -> io::Result<String> {
    let read = move || std::fs::read_to_string(format!("/proc/thread-self/net/{table}"));
    on_thread(Some(namespace), read).await.map_err(io::Error::other)?
}

fn open(kind: SockType, address: SocketAddrV4) -> io::Result<OwnedFd> {
    let socket = socket(AddressFamily::Inet, kind, SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK, None)?;
    if kind == SockType::Stream {
        // Connections of an agent that has ended keep the port for a while.
        setsockopt(&socket, ReuseAddr, &true)?;
    }
    setsockopt(&socket, ReusePort, &true)?;
    bind(socket.as_raw_fd(), &SockaddrIn::from(address))?;
    Ok(socket)
}
