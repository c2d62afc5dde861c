//! Errors of hollow nodes.

/// Why hollow nodes could not be started, kept running or deleted.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An invalid option.
    #[error("{0}")]
    Options(String),
    /// The process may not open enough connections.
    #[error(
        "{nodes} nodes need up to {needed} open files, but the limit is {limit}: raise it (ulimit -Hn), or run several \
         processes with different values of --prefix"
    )]
    OpenFiles {
        /// The number of nodes.
        nodes: u32,
        /// The files that they need.
        needed: u64,
        /// The limit of this process.
        limit: u64,
    },
    /// The cluster has too few pod CIDRs.
    #[error(
        "the cluster's {key} {range} has room for {free} more nodes, not {nodes}: use fewer nodes, or create a cluster \
         with a {key} of /{bits} or larger"
    )]
    PodRange {
        /// The key in a master's configuration.
        key: &'static str,
        /// Its value.
        range: String,
        /// The pod CIDRs that no other node has.
        free: u64,
        /// The number of nodes.
        nodes: u32,
        /// The prefix length that would be enough.
        bits: u32,
    },
    /// A Node of that name is not one of these hollow nodes.
    #[error("node {0} exists and is not a hollow node of this prefix: choose another --prefix")]
    NameTaken(String),
    /// Another process runs a node of that name.
    #[error("hollow node {0} is still running: stop the other `barque hollow`, or choose another --prefix")]
    Running(String),
    /// A request to the cluster.
    #[error("failed to {action}: {source}")]
    Request {
        /// What was tried.
        action: &'static str,
        /// Why it failed.
        source: client::Error,
    },
    /// A node did not start, or has stopped by itself.
    #[error("hollow node {node} failed: {reason}")]
    Node {
        /// Its name.
        node: String,
        /// What happened.
        reason: String,
    },
    /// A Node is left in the cluster.
    #[error(
        "failed to delete node {node}: {reason}; delete the remaining ones with `kubectl delete nodes -l {selector}`"
    )]
    Delete {
        /// Its name.
        node: String,
        /// The label selector of all nodes of this process.
        selector: String,
        /// Why.
        reason: String,
    },
}

impl Error {
    pub(crate) fn node(node: &str, reason: impl std::fmt::Display) -> Self {
        Self::Node { node: node.to_owned(), reason: reason.to_string() }
    }
}
