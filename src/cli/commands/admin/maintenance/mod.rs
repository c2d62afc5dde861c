//! Rolling operations: `barque reboot`, `barque upgrade apply` and `barque maintenance`.
//!
//! The leader does the work. A command only starts or changes the operation, and then watches it.

pub mod apply;
mod control;
mod follow;
mod preview;
pub mod reboot;
mod requests;
mod screen;
mod start;
mod table;
mod upload;

pub use control::run;
