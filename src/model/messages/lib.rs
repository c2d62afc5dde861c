//! The messages that Barque writes into Events and status fields, and that `barque why` reads back.
//!
//! The API has only text for them. Each message is a type here: the component that reports it formats the type with
//! `Display`, and `why` gets the type back with `parse`. So no reader depends on the wording.
//!
//! Masters and agents of different releases run side by side. If a wording changes, `parse` must still accept the
//! released one.

pub mod admission;
pub mod api_errors;
pub mod authorization;
pub mod autoscaler;
pub mod cluster_full;
pub mod container_config;
pub mod creation;
pub mod devices;
pub mod evictions;
pub mod hooks;
pub mod image_pulls;
pub mod limit_range;
pub mod masters;
pub mod node_pressure;
pub mod pod_reasons;
pub mod ports_in_use;
pub mod probes;
pub mod quota;
pub mod replicas;
pub mod rollbacks;
mod scan;
pub mod scheduling;
pub mod shell;
pub mod volume_mounts;
