//! NetworkPolicies as one node enforces them.

mod model;

pub use model::{Builtin, Direction, Dropped, Enforcement, Isolation, Peer, PodPort, Policy, Ports, Rule};
