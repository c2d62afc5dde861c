//! The copies of each claim's volume, and how full it is.

use explain::Inspector;
use maud::{Html, html};
use objects::{CompactSort, Key};
use placement::claims::{Copies, Health};
use state::Stored;

use crate::route::Route;
use crate::volume_usage::{ClaimUsage, VolumeReports};
use crate::widgets::{Tone, link_if_readable, list_heading, no_match, paged, pill, prose};

const CLAIMS: &str = "persistentvolumeclaims";

pub(super) fn page(view: &Inspector<'_>, route: &Route, reports: &VolumeReports) -> Html {
    let mut rows = explain::volumes::visible(view);
    rows.retain(|one| {
        (route.namespace.is_empty() || route.namespace == one.namespace)
            && route.search.split_whitespace().all(|word| one.cells().join(" ").to_lowercase().contains(word))
    });
    rows.compact_sort_by_key(|one| (one.current.len() == one.wanted, one.name()));
    let (shown, pager) = paged(route, &rows);
    let mut usage = ClaimUsage::new(view, reports);
    html! {
        (list_heading(view, route, "Volumes", true))
        section.card {
            @if shown.is_empty() { (no_match(route)) } @else {
                table.wrapped.stacked {
                    thead { tr { @for title in Copies::COLUMNS { th { (title) } } th { "Usage" } } }
                    tbody { @for one in shown { (row(view, one, usage.render(&one.namespace, &one.claim))) } }
                }
            }
        }
        (pager)
    }
}

/// The card of a claim's page.
pub(super) fn usage_card(view: &Inspector<'_>, reports: &VolumeReports, claim: &Stored) -> Html {
    html! {
        section.card data-key="space" {
            header { h2 { "Usage" } }
            p.fields { (ClaimUsage::new(view, reports).render(&claim.key.namespace, &claim.key.name)) }
        }
    }
}

fn row(view: &Inspector<'_>, one: &Copies, usage: Html) -> Html {
    let [_, values @ .., health] = one.cells();
    let tone = match one.health {
        Health::Local | Health::Syncing => Tone::Neutral,
        Health::InSync => Tone::Good,
        Health::Degraded => Tone::Warning,
        Health::Unavailable => Tone::Bad,
    };
    html! {
        tr data-key=(one.volume) {
            td {
                (link_if_readable(view, &Key::new(CLAIMS, &one.namespace, &one.claim))) " " span.muted { "in " (one.namespace) }
                @if !matches!(one.health, Health::Local | Health::InSync) { div.muted { (prose(&one.text())) } }
            }
            @for (title, value) in Copies::COLUMNS[1..].iter().zip(&values) { td.term data-label=(title) { (value) } }
            td.term { (pill(tone, health)) }
            td.usage data-label="Usage" { (usage) }
        }
    }
}
