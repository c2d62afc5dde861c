//! The images of containers: where each comes from, pulls with the logins of pull secrets, who may use which image, the
//! list in the Node's status, and the removal of unused ones.
//!
//! An image is *pulled* from a registry, and *fetched* from another node or from the backup store (`image_exchange`).
//! Before each start of a container, `provide` gathers the facts (`survey`), lets `source` choose, and acts.

mod access;
pub(crate) mod cleanup;
mod digest;
mod fetch;
mod listing;
mod logins;
mod progress;
mod provide;
mod provided;
mod pull;
mod request;
mod signs;
mod source;
mod standby;
mod start;
mod state;
mod survey;
mod tag_locks;
mod under_way;

pub(crate) use listing::publish_list;
pub(crate) use provide::{Provision, provide};
pub(crate) use provided::{ImageError, Provenance, ProvidedImage};
pub(crate) use request::Needless;
pub(crate) use standby::pull_copy;
pub(crate) use start::{Inspected, image_ref, inspect, origin_of, report_start};
pub(crate) use state::Images;
pub(crate) use survey::{Survey, until_changed};
