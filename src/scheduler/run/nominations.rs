//! The transaction and the events of a nomination.

use std::sync::Arc;

use events::Note;
use objects::Key;
use registry::{Draft, Error};
use state::{State, Stored};

use super::writes::note;
use crate::{NAME, Nomination, PodInfo};

/// One transaction takes no further victim once its pods have this many bytes, which keeps it below the limit of the store.
/// The others are chosen again when these are gone.
const BYTES_MAX: usize = 1 << 20;
/// Most victims that the event of their preemptor names.
const NAMES_MAX: usize = 5;

/// Prepares the nomination, the victims' deletion, the charges to their budgets and the end of displaced nominations as one
/// transaction, which fails if the node or any of these objects has changed since `state`. Also returns the events for it.
pub(super) fn prepare(nomination: &Nomination, message: &str, state: &State) -> Result<(Draft, Vec<Note>), Error> {
    let Nomination { pod, node, lacking, .. } = nomination;
    let (mut draft, now) = (Draft::new(), base::clock::now());
    let find = |pod: &Arc<PodInfo>| state.get(&pod.key()).map(Arc::as_ref);
    let (Some(preemptor), Some(stored_node)) = (find(pod), state.get(&Key::new("nodes", "", node))) else {
        return Ok((draft, Vec::new()));
    };
    draft.require_unchanged(stored_node);
    draft.nominate(preemptor, node, message, now)?;
    let mut bytes = preemptor.object.bytes().len();
    for displaced in nomination.displaced.iter().filter_map(find) {
        bytes += displaced.object.bytes().len();
        draft.clear_nomination(displaced)?;
    }
    let mut victims: Vec<&Stored> = Vec::new();
    // The least important first, in case that not all fit.
    for victim in nomination.victims.iter().rev().filter_map(find) {
        bytes += victim.object.bytes().len();
        if bytes > BYTES_MAX && !victims.is_empty() {
            break;
        }
        victims.push(victim);
    }
    draft.preempt(state, &victims, &format!("{NAME}: preempting to accommodate a higher priority pod"), now)?;

    // Events are read by those who may read their namespace, so they name no pod of another one.
    let is_neighbour = |victim: &Stored| victim.key.namespace == preemptor.key.namespace;
    let mut notes = Vec::new();
    for victim in &victims {
        let by = if is_neighbour(victim) { &pod.name } else { &pod.uid };
        let text = format!("Preempted by pod {by} with priority {} on node {node}: {lacking}", pod.template.priority);
        notes.push(note(victim, "Preempted", text));
    }
    if !victims.is_empty() {
        let named = victims.iter().filter(|victim| is_neighbour(victim)).take(NAMES_MAX);
        let mut names: Vec<String> = named.map(|victim| victim.key.name.to_string()).collect();
        if names.len() < victims.len() {
            names.push(format!("{} other pod(s)", victims.len() - names.len()));
        }
        notes.push(note(preemptor, "Preempting", format!("Preempting {} on node {node}: {lacking}", names.join(", "))));
    }
    Ok((draft, notes))
}
