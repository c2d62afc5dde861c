//! The settings of notifications, as `barque notify` and the masters exchange them. Pure.
//!
//! The crate `notifications` stores the settings, and sends the messages.

mod api;
mod secret_url;

pub use api::{Channel, Format, Heartbeat, Overview, PATH, Request, parse_name};
pub use secret_url::SecretUrl;
