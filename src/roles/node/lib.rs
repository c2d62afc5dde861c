//! Assembles a node: joins its cluster, loads its certificates, connects to the container runtime and runs the agent.
//!
//! Not here: the command line, the log and systemd (`commands`, `machine`).

mod assembly;
mod clones;
mod error;
mod failover;
mod folder;
pub mod hollow;
pub mod join;
mod maintenance;
mod pressure;
mod rejoin;
mod relocation;
mod run;
mod settings;

pub use clones::{is_clone, senior_machine};
pub use error::Error;
pub use folder::{agent_folder, sim_folder, was_simulated};
pub use relocation::relocate;
pub use run::{Hooks, run};
pub use settings::Settings;
