//! The images of containers: logins of pull secrets, pull policies, pulls, and who may use what lies on this node.

mod digest;
mod logins;
mod progress;
mod pull;
mod state;
mod under_way;

pub(crate) use digest::image_ref;
pub(crate) use pull::{ImageError, Needless, Provided, provide};
pub(crate) use state::Images;
