//! The pages that a master renders.

mod backups;
mod changes;
mod data;
mod environment;
mod events;
mod hidden;
mod logs;
mod namespaces;
mod nodes;
mod object;
mod objects;
mod overview;
mod pod;
mod pods;
pub(crate) mod search;
mod volumes;
mod workloads;

use ::objects::Status;
use explain::Inspector;
use jiff::Timestamp;
use maud::{Html, html};

use crate::route::{Page, Route};
use crate::usage::{History, Samples};
use crate::volume_usage::VolumeReports;
pub use data::Reveal;

/// What a master knows besides the state.
#[derive(Debug)]
pub struct Surroundings<'a> {
    /// The present usage.
    pub samples: Samples,
    /// The recent usage.
    pub history: &'a History,
    /// The usage of volumes.
    pub volumes: &'a VolumeReports,
    /// Why the state may be out of date, and the time of its last change.
    pub staleness: Option<(String, Option<Timestamp>)>,
}

/// The content of a page.
///
/// # Errors
/// 403 and 404 for its object or kind.
pub fn page(view: &Inspector<'_>, route: &Route, surroundings: &Surroundings<'_>) -> Result<String, Status> {
    let route = &namespaces::with_valid_choice(view, route);
    let content = match hidden::page(view, route) {
        Some(notice) => notice,
        None => content(view, route, surroundings)?,
    };
    let page = html! {
        @if let Some((reason, changed)) = &surroundings.staleness {
            p.banner role="alert" {
                strong { "Possibly out of date. " }
                "This is one master's copy, last changed " (view.age(*changed)) " ago: " (reason) "."
            }
        }
        (content)
        @if !route.has_current_client() {
            p.muted { "This " code { "barque dashboard" } " is older than the cluster. Upgrade it to sort lists, see the plan of a drain, and undelete." }
        }
    };
    Ok(page.into_string())
}

fn content(view: &Inspector<'_>, route: &Route, surroundings: &Surroundings<'_>) -> Result<Html, Status> {
    let Surroundings { samples, history, volumes, .. } = surroundings;
    Ok(match route.page {
        Page::Overview => overview::render(view, route)?,
        Page::Search => search::render(view, route),
        Page::Masters => return Err(Status::bad_request("this page is drawn by `barque dashboard`, from all masters")),
        Page::Access => return Err(Status::bad_request("this page is drawn by `barque dashboard`")),
        Page::Nodes => nodes::render(view, route, samples, history),
        Page::Workloads => workloads::render(view, route, history),
        Page::Changes => changes::page(view, route),
        Page::Volumes => volumes::page(view, route, volumes),
        Page::Backups => backups::page(view, route),
        Page::Objects if route.resource == "events" => events::render(view, route),
        Page::Objects if route.resource == "namespaces" && !view.may_list("namespaces", "") => {
            namespaces::own(view, route, history)?
        }
        Page::Objects => objects::render(view, route, history)?,
        Page::Object => object::render(view, route, samples, history, volumes)?,
    })
}
