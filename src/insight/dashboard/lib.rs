//! The dashboard's HTML. Pure.
//!
//! A master renders a [`page`] for one caller, through an [`explain::Inspector`], so a page shows only what that caller may
//! read. `barque dashboard` serves the [`asset`]s, adds what one master cannot know ([`raft`], [`logs`], [`maintenance`]), and
//! performs the [`Action`]s with the caller's credential. maud escapes all text, and nothing is inline, so that the content security
//! policy can forbid it.
//!
//! Tabs poll, and pause in proportion to their page's render time. That bounds a master's load whatever the rate of
//! changes, and keeps no state per tab. The script is embedded as it is, so the build needs no JavaScript tools.

pub mod access;
mod account;
mod action;
mod containers;
mod cron_job;
pub mod editor;
mod graph;
mod list;
pub mod logs;
pub mod maintenance;
mod pages;
mod preview;
pub mod raft;
mod route;
mod table;
mod tree;
pub mod usage;
mod volume_usage;
mod widgets;

#[cfg(test)]
mod tests;

pub use account::{frame, login_page};
pub use action::{Action, Operation, Target};
pub use cron_job::manual_job;
pub use pages::{Reveal, Surroundings, page};
pub use preview::{Diff, Preview};
pub use route::{Page, Route, Tab};
pub use volume_usage::{NodeVolumes, VolumeReports};
pub use widgets::error;

/// The path at which a master renders the page that the query names.
pub const PATH: &str = "/barque/ui/page";

/// The media type and the content of a static file.
pub fn asset(path: &str) -> Option<(&'static str, &'static str)> {
    Some(match path {
        "/" => ("text/html; charset=utf-8", account::FRAME),
        "/login.js" => ("text/javascript; charset=utf-8", include_str!("assets/login.js")),
        "/access.js" => ("text/javascript; charset=utf-8", include_str!("assets/access.js")),
        "/app.js" => ("text/javascript; charset=utf-8", include_str!("assets/app.js")),
        "/reveal.js" => ("text/javascript; charset=utf-8", include_str!("assets/reveal.js")),
        "/search.js" => ("text/javascript; charset=utf-8", include_str!("assets/search.js")),
        "/logs.js" => ("text/javascript; charset=utf-8", include_str!("assets/logs.js")),
        "/logs.css" => ("text/css; charset=utf-8", include_str!("assets/logs.css")),
        "/style.css" => ("text/css; charset=utf-8", include_str!("assets/style.css")),
        "/editor.js" => ("text/javascript; charset=utf-8", include_str!("assets/editor.js")),
        "/editor.css" => ("text/css; charset=utf-8", include_str!("assets/editor.css")),
        "/icon.svg" => ("image/svg+xml", include_str!("assets/icon.svg")),
        _ => return None,
    })
}
