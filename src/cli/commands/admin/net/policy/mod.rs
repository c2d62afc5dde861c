//! NetworkPolicies in `barque net why`. Only `gather` does I/O.

mod allowance;
mod facts;
mod gather;
mod review;

pub use facts::{NodeFacts, PolicyFacts};
pub use gather::{gather, list, nodes, pods_at};
pub use review::{Decision, Review};
