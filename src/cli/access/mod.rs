//! The commands that show, grant and revoke access to the cluster.

pub mod args;
pub mod list;
mod request;
pub mod revoke;
