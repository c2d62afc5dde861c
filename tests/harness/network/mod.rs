//! Three machines with a master and an agent each ([`Machines`]), and access to the network namespaces of their pods.

pub mod idle_pods;
pub mod machines;
pub mod place;
pub mod pod;

pub use idle_pods::{IdlePod, with_client};
pub use machines::{MACHINES, Machines, OUTSIDE, Role, Setup};
pub use place::{inside, nft};
pub use pod::question;
