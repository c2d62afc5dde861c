//! Fault injection: campaigns against real processes, and the checks of what clients observed.
//!
//! A [`Fleet`] is a group of masters in network namespaces, on disks that can fail. Clusters and processes come from
//! [`harness`].

pub mod campaign;
pub mod clock;
mod disk;
pub mod fleet;
pub mod lease;
mod lost_row;
pub mod network;
mod page;
pub mod year;

pub use campaign::Flaw;
pub use check::{self, history};
pub use disk::{Disk, Trouble};
pub use fleet::Fleet;
pub use lost_row::lose_row;
