//! The types and the pure decisions of rolling reboots and upgrades: see `docs/internals/maintenance.md`.

pub mod api;
pub mod orders;
pub mod package;
