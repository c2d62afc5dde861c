//! The commands that show, grant and revoke access to the cluster.

pub mod args;
pub mod auth;
mod check;
pub mod inventory;
mod issuer;
pub mod list;
pub mod login;
pub mod lookalikes;
pub mod request;
pub mod revoke;
