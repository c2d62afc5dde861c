//! Runs whole operations on a fake cluster.

mod fake;
mod reboots;
mod schedules;
mod starts;
mod upgrades;
mod world;
