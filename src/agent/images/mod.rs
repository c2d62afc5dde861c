//! The images of containers: logins of pull secrets, pull policies, pulls, and who may use what lies on this node.

mod logins;
mod progress;
mod pull;

pub(crate) use pull::{ImageError, NEEDLESS, Needless, provide};
