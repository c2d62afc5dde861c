//! The report of an agent: the usages of its pods, its holdings and its failed assignments.
//!
//! A node is believed only about itself and about the images that its own pods name. Other claims are ignored rather than
//! refused, because an honest agent makes them too, for a pod that has just been deleted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use image_model::api::{Report, Started};
use image_model::starts::{LOGINS_MAX, SHORT_LIVED_MAX, after_start, is_short_lived};
use image_model::{Access, Digest, Failure, Holding, Import, Origin, RESERVED_REGISTRY, Reference, USAGES, Usage};
use image_state::NodeFacts;
use jiff::Timestamp;
use objects::{Key, Status};
use state::{Precondition, State};
use tokio::time::Instant;
use tracing::warn;

use super::edits::{Edits, write};
use super::logins::LoginKey;
use crate::Writer;

/// Most usages in a cluster. Further workloads run as they would without the exchange of images.
const USAGES_MAX: usize = 50_000;
/// The least time between two warnings about that limit, which every start of a container may run into.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);
/// Most bytes of an owner's names together. The API does not limit those of an owner reference.
const OWNER_BYTES_MAX: usize = 1024;
/// Most characters that are kept of the reason for a failure.
const REASON_CHARS_MAX: usize = 500;

/// Applies the report of `node`. It writes nothing if the report has no news.
///
/// # Errors
/// 409 before the level or if the Node has another uid, and the errors of the store.
pub async fn report(writer: &dyn Writer, node: &str, report: &Report) -> Result<(), Status> {
    let now = base::clock::now();
    let decide = |state: &State, edits: &mut Edits<'_>| {
        let Some(node) = image_state::node(state, node).filter(|facts| facts.uid == report.node_uid) else {
            let message =
                format!("cannot accept the report about images: node {node:?} is not registered with its uid");
            return Err(Status::new(409, "Conflict", message));
        };
        let node_key = Key::new("nodes", "", &node.name);
        edits.require(Precondition::Exists { key: node_key, uid: Some(node.uid.as_str().into()) });

        let mut usages = usages_after(state, edits, &node, &report.started, now)?;
        evict_short_lived(state, edits, &mut usages);
        let used = put_usages(state, edits, usages)?;
        replace_holdings(state, edits, &node, report, &used)?;
        update_failures(state, edits, &node, report, now)?;
        Ok(edits.is_full())
    };
    // A large report takes several transactions.
    while write(writer, &decide).await? {}
    Ok(())
}

/// The usages that the valid starts are about, as they are after those starts.
fn usages_after(
    state: &State,
    edits: &mut Edits<'_>,
    node: &NodeFacts,
    starts: &[Started],
    now: Timestamp,
) -> Result<BTreeMap<Key, Usage>, Status> {
    let mut login_key = None;
    let mut usages: BTreeMap<Key, Usage> = BTreeMap::new();
    for mut started in starts.iter().filter_map(|start| claimed_usage(state, node, start, now)) {
        if let Origin::Registry { access: Access::Logins(logins), .. } = &mut started.origin {
            let key = match login_key.take().or_else(|| LoginKey::of(state)) {
                Some(key) => key,
                None => LoginKey::create(edits)?,
            };
            *logins = logins.iter().take(LOGINS_MAX).map(|login| key.stored_form(&started.namespace, login)).collect();
            login_key = Some(key);
        }
        let key = started.key();
        let recorded = state.get(&key).and_then(|stored| image_state::record::<Usage>(stored));
        let usage = match usages.get(&key).or(recorded.as_deref()) {
            Some(earlier) => after_start(earlier, started),
            None => started,
        };
        usages.insert(key, usage);
    }
    Ok(usages)
}

/// The usage that a start claims; `None` if the node may not claim it, or if the name needs none.
fn claimed_usage(state: &State, node: &NodeFacts, start: &Started, now: Timestamp) -> Option<Usage> {
    let pod = image_state::pod_on_node(state, &start.pod, &node.name)?;
    let owner = image_state::owner_of(pod);
    let owner_parts = [&owner.api_version, &owner.kind, &owner.name, &owner.uid];
    let is_valid = image_state::images_of(pod).iter().any(|image| image.reference == start.reference)
        && start.reference.registry() != RESERVED_REGISTRY
        && start.image.architecture == node.architecture
        && owner_parts.iter().map(|part| part.len()).sum::<usize>() <= OWNER_BYTES_MAX;
    if !is_valid || image_state::import(state, &start.reference).is_some() {
        return None;
    }
    Some(Usage {
        namespace: start.pod.namespace.clone(),
        owner,
        reference: start.reference.clone(),
        image: start.image.clone(),
        origin: start.origin.clone(),
        // A time in the future would keep later images from replacing this one.
        time: start.time.min(now),
    })
}

/// Keeps the usages of short-lived owners within their limit, which bounds the cost of resolving a name.
fn evict_short_lived(state: &State, edits: &mut Edits<'_>, usages: &mut BTreeMap<Key, Usage>) {
    let mut scopes: BTreeMap<(String, Reference), BTreeMap<Key, Timestamp>> = BTreeMap::new();
    for (key, usage) in usages.iter().filter(|(_, usage)| is_short_lived(&usage.owner)) {
        scopes.entry((usage.namespace.clone(), usage.reference.clone())).or_default().insert(key.clone(), usage.time);
    }
    for ((namespace, reference), mut times) in scopes {
        for recorded in image_state::usages_in_namespace(state, &namespace, &reference) {
            if is_short_lived(&recorded.owner) {
                times.entry(recorded.key()).or_insert(recorded.time);
            }
        }
        let mut newest_first: Vec<(Key, Timestamp)> = times.into_iter().collect();
        newest_first.sort_by_key(|(_, time)| Reverse(*time));
        for (key, _) in newest_first.into_iter().skip(SHORT_LIVED_MAX) {
            usages.remove(&key);
            if !edits.is_full() {
                edits.delete(key);
            }
        }
    }
}

/// Writes the usages that have changed, and returns the images of all that are recorded afterwards.
fn put_usages(state: &State, edits: &mut Edits<'_>, usages: BTreeMap<Key, Usage>) -> Result<BTreeSet<Digest>, Status> {
    let has_room = state.count(&USAGES.into()) < USAGES_MAX;
    let mut digests = BTreeSet::new();
    for (key, usage) in usages {
        if !has_room && state.get(&key).is_none() {
            warn_of_limit(&usage);
        } else if !edits.is_full() {
            // An import deletes the usages of its name, and would miss this one.
            edits.require(Precondition::Absent(Import::key_of(&usage.reference)));
            edits.put(key, usage.object())?;
            digests.insert(usage.image.digest);
        }
    }
    Ok(digests)
}

fn warn_of_limit(usage: &Usage) {
    static LAST_WARNING: Mutex<Option<Instant>> = Mutex::new(None);
    if take_turn(&mut LAST_WARNING.lock().unwrap_or_else(PoisonError::into_inner), Instant::now()) {
        warn!(
            namespace = usage.namespace,
            image = %usage.reference,
            limit = USAGES_MAX,
            "too many images of workloads are recorded, so further ones need their registry: delete unused workloads"
        );
    }
}

/// Whether a warning is due. If so, `last_warning` becomes `now`.
fn take_turn(last_warning: &mut Option<Instant>, now: Instant) -> bool {
    let is_due = last_warning.is_none_or(|last| now.duration_since(last) >= WARNING_INTERVAL);
    if is_due {
        *last_warning = Some(now);
    }
    is_due
}

/// Makes the node's holdings those of the reported images that the state refers to, or that this transaction has `used`.
fn replace_holdings(
    state: &State,
    edits: &mut Edits<'_>,
    node: &NodeFacts,
    report: &Report,
    used: &BTreeSet<Digest>,
) -> Result<(), Status> {
    let is_referenced = |digest: &&Digest| used.contains(*digest) || image_state::is_referenced(state, digest);
    let wanted: BTreeSet<&Digest> = report.held.iter().filter(is_referenced).collect();
    let unsendable: BTreeSet<&Digest> = report.unsendable.iter().collect();
    for holding in image_state::holdings_of_node(state, &node.name) {
        if !wanted.contains(&holding.digest) && !edits.is_full() {
            edits.delete(holding.key());
        }
    }
    for digest in wanted {
        let is_unsendable = unsendable.contains(digest);
        let holding =
            Holding { node: node.name.clone(), node_uid: node.uid.clone(), digest: digest.clone(), is_unsendable };
        let recorded = state.get(&holding.key()).and_then(|stored| image_state::record::<Holding>(stored));
        if recorded.as_deref() != Some(&holding) && !edits.is_full() {
            edits.put(holding.key(), holding.object())?;
        }
    }
    Ok(())
}

/// Records the first failure of each assignment, and forgets those of images that have arrived.
fn update_failures(
    state: &State,
    edits: &mut Edits<'_>,
    node: &NodeFacts,
    report: &Report,
    now: Timestamp,
) -> Result<(), Status> {
    for failure in image_state::failures_of_node(state, &node.name) {
        if report.held.contains(&failure.digest) && !edits.is_full() {
            edits.delete(failure.key());
        }
    }
    let reasons: BTreeMap<&Digest, &str> =
        report.failed.iter().map(|failed| (&failed.digest, failed.reason.as_str())).collect();
    for (digest, reason) in reasons {
        let is_news = image_state::assignment(state, digest, &node.name).is_some()
            && image_state::failure(state, digest, &node.name).is_none()
            && !report.held.contains(digest);
        if is_news && !edits.is_full() {
            let reason = reason.chars().filter(|letter| !letter.is_control()).take(REASON_CHARS_MAX).collect();
            let failure = Failure { node: node.name.clone(), digest: digest.clone(), reason, time: now };
            edits.put(failure.key(), failure.object())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limit_of_usages_is_logged_at_once_and_then_every_ten_minutes() {
        let start = Instant::now();
        let mut last_warning = None;
        for (second, is_due) in [(0, true), (1, false), (599, false), (600, true), (601, false)] {
            assert_eq!(take_turn(&mut last_warning, start + Duration::from_secs(second)), is_due, "{second}");
        }
    }
}
