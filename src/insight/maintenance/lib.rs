//! The masters' part of rolling reboots and upgrades: starts an operation, and advances it on the leader.
//!
//! The decisions are in `maintenance_model`. [`Service`] answers requests on any master, and [`run_leader`] is the loop of
//! the leader. They share only the [`records`] in the state, so an operation outlasts commands and elections.

mod asks;
mod environment;
mod leader;
mod nodes;
pub mod packages;
pub mod records;
mod service;
mod survey;
mod volumes;
mod workloads;

pub use environment::{Environment, LeaderEnvironment, Masters};
pub use leader::run as run_leader;
pub use service::Service;
