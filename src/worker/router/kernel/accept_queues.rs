//! Connections that a pod's kernel has established and its server has not accepted yet. Closing the listener resets them.

use super::connections::{LOOK_UP, TCP};
use super::netlink::{dump, open};
use super::programs::{inside, with_permit};
use super::{Error, Router};
use netlink_packet_route::AddressFamily;
use nix::libc::NETLINK_SOCK_DIAG;
use std::io;
use std::net::Ipv4Addr;
use tokio::sync::Semaphore;

/// Limits concurrent dumps: each takes a thread, and a drain ends many pods at once.
static DUMPS: Semaphore = Semaphore::const_new(4);

/// The bit of `TCP_LISTEN` in a set of socket states.
const LISTENING: u32 = 1 << 10;
/// The size of the kernel's `inet_diag_req_v2`.
const REQUEST_BYTES: usize = 56;
/// Offsets in its `inet_diag_msg`. The receive queue of a listener is its accept queue.
const LOCAL_PORT: usize = 4;
const RECEIVE_QUEUE: usize = 56;

impl Router {
    /// The TCP ports of the pod at `address` whose accept queue is not empty.
    ///
    /// # Errors
    /// When the pod's network namespace cannot be entered, or its sockets cannot be listed.
    pub async fn backlogged_ports(&self, address: Ipv4Addr) -> Result<Vec<u16>, Error> {
        let Some(namespace) = self.pod_namespace(address).await else { return Ok(Vec::new()) };
        inside(&namespace, with_permit(&DUMPS, backlogged_ports).await).await?.map_err(Error::Listeners)
    }
}

/// The same in this thread's network namespace. Unlike `/proc/net/tcp`, this visits only listeners.
fn backlogged_ports() -> io::Result<Vec<u16>> {
    let socket = open(NETLINK_SOCK_DIAG)?;
    let mut ports = Vec::new();
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let mut request = vec![family.into(), TCP, 0, 0];
        request.extend(LISTENING.to_ne_bytes());
        request.resize(REQUEST_BYTES, 0);
        ports.extend(dump(&socket, LOOK_UP, &request, |listener| {
            let port = u16::from_be_bytes(*listener.get(LOCAL_PORT..)?.first_chunk()?);
            let queued = u32::from_ne_bytes(*listener.get(RECEIVE_QUEUE..)?.first_chunk()?);
            (queued > 0).then_some(port)
        })?);
    }
    Ok(ports)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn port_is_backlogged_until_its_connection_is_accepted() {
        for address in ["127.0.0.1:0", "[::ffff:127.0.0.1]:0"] {
            let listener = TcpListener::bind(address).unwrap();
            let port = listener.local_addr().unwrap().port();
            let is_backlogged = || backlogged_ports().unwrap().contains(&port);
            assert!(!is_backlogged(), "{address}");
            let _client = TcpStream::connect(("127.0.0.1", port)).unwrap();
            testkit::Wait::new("a queued connection").poll(is_backlogged).unwrap();
            let _server = listener.accept().unwrap();
            assert!(!is_backlogged(), "{address}");
        }
    }
}
