//! Storage drivers (CSI): they register with this agent by a socket in the kubelet's folder, and make their volumes available to
//! pods when it asks them to.
//!
//! What is done away from the node, such as making and attaching volumes, is done by the drivers' own programs, which talk to the
//! API only. Drivers' manifests expect the kubelet's paths.

mod call;
mod drivers;
// Public for the drivers of tests.
#[doc(hidden)]
pub mod messages;
mod registration;
mod volumes;

pub(crate) use drivers::Drivers;
pub(crate) use registration::keep_drivers;
pub(crate) use volumes::{EPHEMERAL, is_attached, publish, release, unpublish};
