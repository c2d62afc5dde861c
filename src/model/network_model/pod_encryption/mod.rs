//! Encryption of pod traffic between machines: the cluster's switch, and the protocol by which nodes follow it. Pure.
//!
//! An administrator turns the [`Switch`]. The leader then moves it one [`Phase`] at a time ([`advance`]), each time
//! after all Ready nodes have confirmed the current one in their [`Report`]. Nodes in adjacent phases accept what the
//! other sends, so no packet is lost on the way. [`follow`] has the decisions of an agent.
//!
//! Not here: keys, links and rules (`router`).

pub mod follow;
mod member;
mod phase;
mod problem;
mod status;
mod switch;

#[cfg(test)]
mod tests;

pub use member::{ANNOTATION, Member, Report, Role};
pub use phase::Phase;
pub use problem::{CONDITION, Problem, Reason};
pub use status::{NodeStatus, Status};
pub use switch::{Switch, Waiting, advance};

/// The path of the API that shows the [`Status`] and turns the switch.
pub const PATH: &str = "/barque/v1/network-encryption";
/// The UDP port of WireGuard on every machine. Further nodes with the same address use the following ports.
pub const PORT: u16 = 51_871;
