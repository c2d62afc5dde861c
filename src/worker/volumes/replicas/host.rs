//! What replicas need from the agent.

use std::net::IpAddr;

use futures::future::BoxFuture;

/// The node of replicas.
pub trait ReplicaHost: Send + Sync {
    /// The address at which other nodes reach its replicas; `None` while that is not known.
    fn address(&self) -> Option<IpAddr>;

    /// Returns when every process of a pod's containers has been sent SIGKILL. They need not have exited.
    ///
    /// # Errors
    /// When that is not certain.
    fn kill<'a>(&'a self, uid: &'a str) -> BoxFuture<'a, Result<(), String>>;
}
