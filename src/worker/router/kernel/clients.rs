//! The recent TCP clients of a pod, from the router's conntrack table.

use super::conntrack::{self, End};
use super::programs::{inside, with_permit};
use super::{Error, Router};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Limits concurrent dumps: each takes a thread and walks the whole table, and a drain ends many pods at once.
static DUMPS: Semaphore = Semaphore::const_new(4);

/// A TCP connection to a pod, open or recently closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Connection {
    /// The client's address and port.
    pub client: SocketAddrV4,
    /// The pod's address and port.
    pub server: SocketAddrV4,
}

impl Router {
    /// For each client, the most recently used connection that reached this router addressed to `pod`, and the time
    /// since its last packet, rounded up to seconds. Lists only `is_wanted` connections, of at most `most` clients.
    ///
    /// This includes connections to a Service that another node's router translated: see [`Router::is_direct`].
    ///
    /// # Errors
    /// When the conntrack table cannot be read.
    pub async fn clients(
        &self,
        pod: Ipv4Addr,
        is_wanted: impl Fn(&Connection) -> bool + Send + 'static,
        most: usize,
    ) -> Result<Vec<(Connection, Duration)>, Error> {
        let list = move || {
            let mut latest = BTreeMap::<Ipv4Addr, (Connection, Duration)>::new();
            let listed = conntrack::list_to(pod, |end, idle| {
                let (connection, address) = (Connection { client: end.here, server: end.there }, *end.here.ip());
                let is_kept = latest.get(&address).map_or(latest.len() < most, |(_, known)| idle < *known);
                if is_kept && is_wanted(&connection) {
                    latest.insert(address, (connection, idle));
                }
            });
            listed.map(|()| latest.into_values().collect())
        };
        inside(&self.0.path, with_permit(&DUMPS, list).await).await?.map_err(Error::Clients)
    }

    /// Whether a client on this node opened `connection` to the pod's own address, and not to a Service.
    ///
    /// # Errors
    /// When the conntrack table cannot be read.
    pub async fn is_direct(&self, connection: Connection) -> Result<bool, Error> {
        let end = End { here: connection.client, there: connection.server };
        let original = inside(&self.0.path, move || conntrack::original(&end)).await?.map_err(Error::Clients)?;
        Ok(original == Some(end))
    }
}
