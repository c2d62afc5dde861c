//! TCP connections with pods of dead machines. A program that only waits for bytes would never learn that none will
//! come, so the kernel is told to end its socket, which then has an error.
//!
//! The router's list of connections names them all, those by a Service's address, too. So only the pods that have such
//! connections are looked at.

use super::conntrack::{self, End};
use super::netlink::{ask, open, order};
use super::programs::inside;
use super::{Error, HOST, Router};
use netlink_sys::Socket;
use nix::libc::NETLINK_SOCK_DIAG;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

/// The most connections that one call ends.
const CONNECTIONS_MAX: usize = 10_000;
/// Types of messages: to look a socket up, and to end it.
pub(super) const LOOK_UP: u16 = 20;
const DESTROY: u16 = 21;
/// The timer of a socket that is left of a closed connection. Older kernels cannot end it, and it ends by itself.
const TIME_WAIT: u8 = 3;
/// In place of a socket's cookie: any socket.
const ANY: [u8; 8] = [0xff; 8];
const IPV4: u8 = 2;
pub(super) const TCP: u8 = 6;

impl Router {
    /// Ends the TCP connections that this node's pods and the host's programs have with `gone` pods; says whether some
    /// are left for another call.
    ///
    /// # Errors
    /// [`Error::Endless`] if the kernel cannot do this; others when a network namespace or a list cannot be read.
    pub async fn end_connections(&self, gone: BTreeSet<Ipv4Addr>) -> Result<bool, Error> {
        let own = &self.0.setup.own;
        let (range, hosts) = (own.pods, own.hosts.clone());
        // Sockets of clients on other machines cannot be ended from here.
        let is_near = move |address: Ipv4Addr| range.contains(&address) || hosts.contains(&address);
        let found = conntrack::ends(&self.0.path, gone, is_near, CONNECTIONS_MAX).await?;
        let is_full = found.len() >= CONNECTIONS_MAX;
        let mut places = BTreeMap::<PathBuf, Vec<End>>::new();
        for end in found {
            places.entry(self.place(*end.here.ip()).await).or_default().push(end);
        }
        for (place, ends) in places {
            let is_host = place == Path::new(HOST);
            match inside(&place, move || end_all(&ends, is_host)).await {
                // The pod has ended, and its connections with it.
                Err(Error::Namespace { .. }) if !is_host => {}
                Ok(Err(error)) if error.kind() == io::ErrorKind::Unsupported => return Err(Error::Endless),
                other => other?.map_err(Error::Sockets)?,
            }
        }
        Ok(is_full)
    }

    /// The network namespace that has an address: a pod's, the router's own, or the host's.
    async fn place(&self, address: Ipv4Addr) -> PathBuf {
        if address == self.0.setup.own.router {
            return self.0.path.clone();
        }
        self.pod_namespace(address).await.unwrap_or_else(|| HOST.into())
    }
}

/// Ends connections of this thread's network namespace.
fn end_all(ends: &[End], is_host: bool) -> io::Result<()> {
    let socket = open(NETLINK_SOCK_DIAG)?;
    for end in ends {
        // The host's own table leads its programs from node ports to the router.
        let end = if is_host { conntrack::original(end)?.unwrap_or(*end) } else { *end };
        match end_one(&socket, &end) {
            // It has ended by itself.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            other => other?,
        }
    }
    Ok(())
}

fn end_one(socket: &Socket, end: &End) -> io::Result<()> {
    let found = ask(socket, LOOK_UP, &request(end, ANY))?;
    // Without such a connection the kernel names the socket that listens at `here`.
    let is_connection = found.get(6..8) == Some(&end.there.port().to_be_bytes()) && found.get(2) != Some(&TIME_WAIT);
    match found.get(44..).and_then(|rest| rest.first_chunk()).filter(|_| is_connection) {
        Some(cookie) => order(socket, DESTROY, &request(end, *cookie)),
        None => Ok(()),
    }
}

/// The kernel's `inet_diag_req_v2`: family, protocol, states, ports, addresses, interface, cookie.
fn request(end: &End, cookie: [u8; 8]) -> Vec<u8> {
    let mut bytes = vec![IPV4, TCP, 0, 0, 0xff, 0xff, 0xff, 0xff];
    for socket in [end.here, end.there] {
        bytes.extend(socket.port().to_be_bytes());
    }
    for socket in [end.here, end.there] {
        bytes.extend(socket.ip().octets());
        bytes.extend([0; 12]);
    }
    bytes.extend([0; 4]);
    bytes.extend(cookie);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Read;
    use std::net::{SocketAddr, SocketAddrV4, TcpListener, TcpStream};

    fn v4(address: io::Result<SocketAddr>) -> SocketAddrV4 {
        match address.unwrap() {
            SocketAddr::V4(address) => address,
            SocketAddr::V6(_) => panic!("an IPv4 address"),
        }
    }

    #[test]
    fn killing_a_connection_keeps_the_listener() {
        testkit::require!(testkit::precondition::is_root(), "root");
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        let end = End { here: v4(server.local_addr()), there: v4(server.peer_addr()) };
        // The second time only the listener has this port.
        for _ in 0..2 {
            end_all(&[end], false).unwrap();
        }
        assert!(server.read(&mut [0]).is_err());
        assert!(client.read(&mut [0]).is_err(), "its other end is told");
        TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        listener.accept().unwrap();
    }
}
