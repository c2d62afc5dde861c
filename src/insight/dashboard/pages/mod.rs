//! The pages that a master renders.

mod changes;
mod nodes;
mod object;
mod objects;
mod overview;
mod workloads;

use ::objects::Status;
use explain::Inspector;
use jiff::Timestamp;
use maud::html;
pub use nodes::Usage;

use crate::route::{Page, Route};

/// What a master knows besides the state.
#[derive(Debug, Default)]
pub struct Surroundings {
    /// The samples of the nodes, if the caller may read them.
    pub usage: Usage,
    /// Why the state may be out of date, and the time of its last change.
    pub staleness: Option<(String, Option<Timestamp>)>,
}

/// The content of a page.
///
/// # Errors
/// 403 and 404 for its object or kind.
pub fn page(view: &Inspector<'_>, route: &Route, surroundings: &Surroundings) -> Result<String, Status> {
    let content = match route.page {
        Page::Overview => overview::render(view)?,
        Page::Masters => return Err(Status::bad_request("this page is drawn by `barque dashboard`, from all masters")),
        Page::Nodes => nodes::render(view, route, &surroundings.usage),
        Page::Workloads => workloads::render(view, route),
        Page::Objects => objects::render(view, route)?,
        Page::Object => object::render(view, route)?,
    };
    let page = html! {
        @if let Some((reason, changed)) = &surroundings.staleness {
            p.banner role="alert" {
                strong { "Possibly out of date. " }
                "This is one master's copy, last changed " (view.age(*changed)) " ago: " (reason) "."
            }
        }
        (content)
    };
    Ok(page.into_string())
}
