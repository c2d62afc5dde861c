//! The commands that show, grant and revoke access to the cluster.

pub mod args;
pub mod auth;
pub mod list;
mod request;
pub mod revoke;
