//! The dashboard's HTTP server: it answers a browser by calling the API with the user's credential.
//!
//! [`Server`] listens on loopback, for `barque dashboard`. [`Shared`] answers inside a master, for the dashboard at a URL.
//! Both have the same routes. The crate `dashboard` makes the HTML.

mod access;
mod actions;
mod api;
mod commands;
mod editor;
mod error;
mod gate;
mod logs;
mod maintenance;
mod pages;
mod previews;
mod response;
mod routes;
mod secrets;
mod server;
mod shared;
mod user;

pub use commands::{Commands, NotRestored, Outcome};
pub use error::Error;
pub use gate::{Gate, LINK_LIFETIME};
pub use response::Response;
pub use server::Server;
pub use shared::Shared;
