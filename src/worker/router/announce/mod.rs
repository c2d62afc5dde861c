//! Answers ARP and IPv6 neighbor discovery for floating addresses.
//!
//! An address is never put on a link, so a process that dies or hangs leaves nothing behind. Packets for it then arrive
//! at this machine; forwarding or refusing them is the caller's task. Several processes of a machine may each run an
//! [`Announcer`], for different addresses.

mod announcer;
mod frames;
mod links;
mod machine;
mod sockets;
#[cfg(test)]
mod tests;

pub use announcer::{Announcer, probe, probe_all};
pub use frames::Mac;
pub use links::{Link, link_for, networks};
pub use machine::State;
pub use sockets::missing;
