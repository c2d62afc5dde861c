//! The commands that explain a cluster: `why`, `plan`, `history`, `undelete` and `dashboard`.

pub(crate) mod args;
pub mod dashboard;
pub(crate) mod history;
pub(crate) mod plan;
pub(crate) mod request;
pub(crate) mod undelete;
pub(crate) mod why;
