//! The API as clients use it: raw requests, kubectl, Helm, operators, and the commands that explain a cluster.

mod access;
mod behaviours;
mod clients;
mod control_plane;
#[path = "../cluster/deployed.rs"]
mod deployed;
mod insight;
mod kubectl;
mod maintenance;
mod moves;
mod overload;
mod streams;
mod team;
mod workloads;
