//! The network of pods on three machines: what clients of Services and names notice while something dies or is replaced.
//!
//! The machines are network namespaces with a master and an agent each ([`harness::network::Machines`]); pods are real containers. A
//! scenario does one thing to them under steady new connections (`steady.rs`) and says which of them failed, and when.

mod absence;
mod chart;
mod checks;
mod firewall;
mod floating;
mod planted;
mod policy;
mod rollouts;
mod site;
mod steady;
mod summary;

pub use absence::absence;
pub use chart::chart;
pub use firewall::firewall;
pub use floating::{HolderFault, floating};
pub use planted::{Planted, planted};
pub use policy::{PolicyPlan, policies};
pub use rollouts::rollouts;
