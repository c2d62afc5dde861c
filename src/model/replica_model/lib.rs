//! The protocol of replicated volumes: DRBD copies the data, and a record in the Raft log says who may write.
//!
//! Masters change the [`Record`], and [`decide`] gives a node its next [`Action`]. See `docs/design/replicated-volumes.md`.

pub mod api;
pub mod drbd;
mod node;
mod record;
mod replication;

pub use node::{Action, LocalState, decide, has_lost_data};
pub use record::{Phase, REBUILD_AFTER, Record, Replica, Request, Version};
pub use replication::Replication;
