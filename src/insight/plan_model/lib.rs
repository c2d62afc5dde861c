//! The request and the answer of `barque plan`, which masters, the command line and the dashboard share. Pure.
//!
//! The simulation is in the crate `plan`.

mod drain;
mod plan;

pub use drain::{Drain, DrainedWorkload, Effect, Hindrance, NO_MOVES, Refusal, kept_in_empty_dirs, leaves_first};
pub use plan::{
    Action, Apply, Dependency, File, Group, NodeChange, ObjectChange, PATH, Plan, Request, Shortfall, Tool, Verb,
};
