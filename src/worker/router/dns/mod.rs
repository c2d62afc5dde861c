//! The DNS server of a node: names of Services and pods from the node's [`View`](network_model::view::View), all others from the
//! administrator's rules or the node's own name servers.
//!
//! [`answer`] decides what a name of the cluster stands for, by an [`Index`] of the view and without I/O. [`Resolver`]
//! serves sockets, asks the node's name servers and keeps their answers. Names follow the Kubernetes DNS specification.
//!
//! Every agent serves DNS at a fixed address in its router, so DNS depends neither on masters nor on pods. DNS pods
//! behind a Service would fail together with what they are needed for, and NAT on the way drops queries. Queries bypass
//! connection tracking, where two that leave one socket at once can race. Only the wire format comes from a library:
//! answers come from a map, and other queries are forwarded.

mod answer;
mod cache;
mod counters;
mod custom;
mod fair;
mod index;
mod message;
mod outside;
mod resolver;
mod server;
#[cfg(test)]
mod tests;
mod upstream;

pub use answer::{Answer, answer};
pub use counters::Counters;
pub use hickory_proto::op::Query as Question;
pub use index::Index;
pub use resolver::Resolver;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Why a resolver cannot be made.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The cluster's zone is no domain name.
    #[error("invalid cluster DNS zone {0:?}: use a domain name such as cluster.local")]
    Zone(String),
}

/// Locks a mutex; nothing that is kept in one here is left half done by a panic.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
