//! The images of containers: logins of pull secrets, pull policies, pulls, who may use which image, and the removal
//! of unused ones.

pub(crate) mod cleanup;
mod digest;
mod logins;
mod progress;
mod pull;
mod state;
mod tag_locks;
mod under_way;

pub(crate) use digest::image_ref;
pub(crate) use pull::{ImageError, Needless, Provided, provide};
pub(crate) use state::Images;
