//! The commands that show, grant and revoke access to the cluster.

pub(crate) mod args;
pub(crate) mod auth;
mod check;
pub(crate) mod inventory;
mod issuer;
pub(crate) mod list;
pub(crate) mod login;
pub(crate) mod lookalikes;
pub(crate) mod request;
pub mod revoke;
