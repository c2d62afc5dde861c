//! Who calls and what they may do: authentication, authorization, impersonation, limits, the audit log.

pub mod attributes;
pub mod audit;
pub mod authentication;
pub mod authorization;
pub mod impersonation;
pub mod backlog;
pub mod limiter;
pub mod pacer;
mod node_access;
mod roles;
pub mod signing_keys;
mod writer;
