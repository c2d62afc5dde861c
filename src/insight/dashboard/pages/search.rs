//! The search for a name among all kinds and namespaces.
//!
//! It visits only what the caller may list, so neither the results nor the limits depend on hidden objects.

use std::collections::{BTreeSet, BinaryHeap};

use explain::Inspector;
use explain::summaries::{self, Basic};
use maud::{Html, html};
use objects::{CompactSort, Key, Resource};
use state::Stored;

use crate::route::Route;
use crate::tree;
use crate::widgets::{Tone, empty, link, paged, pill};

/// The most names and permissions that one search checks.
const STEPS_MAX: usize = 250_000;
const RESULTS_MAX: usize = 200;
/// Further words are ignored.
const WORDS_MAX: usize = 8;

/// A match. The order of the fields puts the best one first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Match<'a> {
    /// Whether the name is more than the searched text.
    is_partial: bool,
    /// Whether it is outside the chosen namespace.
    is_elsewhere: bool,
    /// A Deployment comes before its ReplicaSets and pods.
    is_controlled: bool,
    name: &'a str,
    key: &'a Key,
}

#[derive(Debug, Default)]
struct Results<'a> {
    /// The best matches, with the worst of them on top.
    best: BinaryHeap<Match<'a>>,
    /// How many objects have matched.
    count: usize,
    /// The resource at which the search ran out of steps.
    stopped_at: Option<Resource>,
}

/// Each resource once, with whether it is namespaced. Pods are last, so that their number cannot hide other kinds.
/// Events are left out: they are named after their objects.
fn resources(view: &Inspector<'_>) -> Vec<(Resource, bool)> {
    let distinct: BTreeSet<(Resource, bool)> = view.kinds().map(|kind| (kind.resource(), kind.namespaced)).collect();
    let mut all = Vec::from_iter(distinct);
    all.retain(|(resource, _)| resource.plural() != "events" || !matches!(resource.group(), "" | "events.k8s.io"));
    all.compact_sort_by_key(|(resource, _)| resource.as_str() == "pods");
    all
}

fn search<'a>(view: &Inspector<'a>, route: &Route, steps_max: usize) -> Results<'a> {
    let words: Vec<&str> = route.search.split_whitespace().take(WORDS_MAX).collect();
    let own_namespaces = Vec::from_iter(view.namespaces());
    let mut results = Results::default();
    let mut steps = 0;
    for (resource, is_namespaced) in resources(view) {
        let is_restricted = is_namespaced && !view.may_list(resource.as_str(), "");
        let namespaces: &[&str] = if is_restricted { &own_namespaces } else { &[""] };
        for namespace in namespaces {
            let mut objects = view.scan(resource.as_str(), namespace);
            loop {
                steps += 1;
                if steps > steps_max {
                    results.stopped_at = Some(resource);
                    return results;
                }
                let Some(stored) = objects.next() else { break };
                let name = stored.key.name.to_lowercase();
                if words.iter().all(|word| name.contains(word)) {
                    results.add(route, stored);
                }
            }
        }
    }
    results
}

impl<'a> Results<'a> {
    fn add(&mut self, route: &Route, stored: &'a Stored) {
        let key = &stored.key;
        self.count += 1;
        self.best.push(Match {
            is_partial: !key.name.eq_ignore_ascii_case(&route.search),
            is_elsewhere: !route.namespace.is_empty() && *key.namespace != *route.namespace,
            is_controlled: stored.meta().controller().is_some(),
            name: &key.name,
            key,
        });
        if self.best.len() > RESULTS_MAX {
            self.best.pop();
        }
    }
}

pub(super) fn render(view: &Inspector<'_>, route: &Route) -> Html {
    html! {
        header.heading { h1 { "Search" } }
        @if route.search.is_empty() {
            .card { (empty(Tone::Neutral, "Search by name", "Type a part of a name into the search field.")) }
        } @else {
            (results(view, route, STEPS_MAX))
        }
    }
}

pub(crate) fn results(view: &Inspector<'_>, route: &Route, steps_max: usize) -> Html {
    let Results { best, count, stopped_at } = search(view, route, steps_max);
    let found: Vec<&Stored> = best.into_sorted_vec().iter().filter_map(|one| view.lookup(one.key).found()).collect();
    let (shown, pager) = paged(route, &found);
    html! {
        @if let Some(resource) = &stopped_at {
            p.banner {
                strong { "The search is incomplete. " }
                "There are too many objects, so it stopped within " (resource.as_str()) ". The filter of "
                a href=(Route::list("", "").href()) { "a kind's list" } " covers all objects of that kind."
            }
        }
        section.card {
            @if found.is_empty() {
                (empty(Tone::Neutral, "Nothing found", "The search covers the names of the objects that you may list, except Events."))
            } @else {
                .scroll { table.stacked.objects {
                    thead { tr { @for title in ["Name", "Kind", "Namespace", "Status", "Age"] { th { (title) } } } }
                    tbody { @for stored in shown { (row(view, stored)) } }
                } }
            }
            @if count > RESULTS_MAX {
                p.note { "These are the best " (RESULTS_MAX) " of " (count) " matches. Type more of the name to find the others." }
            }
        }
        (pager)
    }
}

fn row(view: &Inspector<'_>, stored: &Stored) -> Html {
    let key = &stored.key;
    html! {
        tr data-key=(stored.meta().uid) {
            td { (link(key)) }
            td title=(key.resource.as_str()) { (view.name(key).kind) }
            @if key.namespace.is_empty() { td.muted.absent { "–" } } @else { td data-label="Namespace" { (key.namespace) } }
            @if let Some((tone, text)) = tree::status(stored) { td { (pill(tone, text)) } } @else { td.muted.absent { "–" } }
            td data-label="Age" { (view.age(summaries::of::<Basic>(stored).metadata.creation_timestamp)) }
        }
    }
}
