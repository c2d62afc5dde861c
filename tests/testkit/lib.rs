//! What the tests of all crates share: polling for a condition, and preconditions that must hold in CI.

mod poll;
pub mod precondition;

pub use poll::{Observation, PATIENCE, TimedOut, Wait, until, until_async};
