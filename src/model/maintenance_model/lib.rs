//! The types and the pure decisions of rolling reboots and upgrades: see `docs/internals/maintenance.md`.

mod advance;
pub mod annotations;
pub mod api;
pub mod control;
pub mod decision;
mod eligibility;
mod limits;
pub mod machine;
mod memory;
mod names;
pub mod observation;
pub mod orders;
pub mod package;
pub mod record;
pub mod schedule;
pub mod start;
pub mod status;
pub mod stop;
pub mod table;
#[cfg(test)]
mod tests;
mod text;
mod watchlist;

pub use advance::advance;
pub use decision::{Decision, NodeChange};
pub use memory::{Clock, Memory};
pub use observation::{Answer, DrainPlan, Member, NodeFacts, Observation, Observed, Watch, Watchlist};
pub use record::{Displaced, MachineId, Operation};
pub use schedule::{ScheduleRecord, Window};
pub use start::{Origin, Start, Survey, SurveyedNode};
pub use watchlist::{Standing, standing, watchlist};
