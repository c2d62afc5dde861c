//! The long-running processes: `barque master`, `node`, `gateway` and `hollow`.

mod dashboard;
mod faults;
pub(crate) mod gateway;
pub(crate) mod gateway_epoch;
pub(crate) mod hollow;
pub(crate) mod master;
pub(crate) mod node;
pub(crate) mod node_stop;
pub(crate) mod notify;
pub(crate) mod session;
