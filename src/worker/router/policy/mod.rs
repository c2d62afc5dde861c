//! NetworkPolicies as one node enforces them.
//!
//! An [`Enforcement`] says what is allowed. The planner turns it into a table for the node's router, and the difference
//! between two tables into one transaction. Everything here is pure; [`Router::enforce`] loads the result.
//!
//! A new connection is looked up by its pod's link in a verdict map, which leads to the chain of the pod's set of policies,
//! and from there to a chain for each policy. Many policies of one pod share a chain. Peers are elements of sets.
//!
//! More than eight policies of a pod are compiled as one, with a verdict map of ports. Many groups of one rule share a
//! set while a node's copies stay within 100,000 members. Chains and sets are named by hashes. A restarted agent
//! replaces the table while a copy enforces.
//!
//! [`Router::enforce`]: crate::kernel::Router::enforce

mod compile;
mod drops;
mod frame;
mod model;
mod planner;
mod ranges;
mod revoke;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use drops::{drop_sets, parse_drops};
pub(crate) use frame::{DROP_CHAINS, FORWARDED_CHAIN, LocalNode, machine_table};
pub use model::{Builtin, Enforcement, Isolation, Peer, PodPort, Policy, Ports, Rule};
pub(crate) use planner::{Planner, sample};
#[cfg(test)]
pub(crate) use revoke::allows;
pub(crate) use revoke::{departed, is_revoked};
pub(crate) use table::{Element, Table};
#[cfg(test)]
pub(crate) use tests::builders;
