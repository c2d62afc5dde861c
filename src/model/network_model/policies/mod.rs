//! The meaning of NetworkPolicies. Pure.
//!
//! [`Policy`] is a parsed NetworkPolicy. [`judge`] decides on one connection, as simply as possible: it is the reference
//! that tests compare the kernel's rules with, and it explains drops. [`feed`] is what masters tell nodes.

pub mod feed;
mod judge;
mod pod;
mod policy;
mod protocol;
#[cfg(test)]
mod tests;

pub use judge::{Connection, End, RuleRef, Side, Verdict, judge};
pub use pod::{LabelSet, NamedPort, Pod, label_set};
pub use policy::{Block, Direction, Peer, Policy, Port, Ports, Rule};
pub use protocol::Protocol;
