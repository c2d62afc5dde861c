//! The invariants that hold after every step. They are checked from what the disks and the masters show, and share no
//! code with the protocol.

pub mod cluster;
pub mod log;
pub mod recovery;
pub mod state;
