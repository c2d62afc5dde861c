//! The `barque` command line, and every command that only calls the API.
//!
//! This crate builds for Linux, macOS and Windows, and uses no code of masters or nodes. The commands that need those are
//! defined here too, so that the help is the same everywhere, and are reached through [`Machine`].

pub mod access;
pub mod admin;
pub mod args;
pub mod dispatch;
pub mod docs;
mod error;
pub mod files;
mod flags;
mod host;
pub mod insight;
pub mod kubeconfig;
pub mod logging;
mod manual;
pub mod output;
pub mod paths;
pub mod progress;
mod text_file;
mod user;
pub mod version;
pub mod workstation;

use client::refusal;

pub use crate::error::Error;
pub use crate::host::{Host, Machine, MachineCommand, RepositoryRead};
