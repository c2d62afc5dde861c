//! The network of a node's pods: addresses, routes, Services and names.
//!
//! Each node has a router, a network namespace of its own between its pods and the machine. [`rules`] decides which
//! packets of Services go to which pods, [`dns`] answers questions for names, and both work from a [`View`], the node's
//! copy of Services, EndpointSlices and nodes. [`kernel`] makes the router and carries out what was decided; it is the
//! only user of netlink, `ip` and `nft`.
//!
//! Not here: who has which address range (masters decide), and when a pod starts (the agent does).
//!
//! [`View`]: network_model::view::View

pub mod announce;
pub mod dns;
pub mod encryption;
mod ipv6;
pub mod kernel;
pub mod policy;
pub mod rules;

pub use ipv6::{Ipv6, beside};
