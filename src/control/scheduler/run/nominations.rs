//! The transaction and the events of a nomination.
//!
//! The nomination, the victims' deletion and the charge to their disruption budgets are one transaction, or several
//! if they are large. The nomination comes first, so a failed write or a change of leader evicts no pod without one.

use std::sync::Arc;

use objects::Key;
use registry::Draft;
use state::{State, Stored};

use super::writes::{PreparedNomination, note};
use crate::{NAME, Nomination, PodInfo};

/// Most victims that the event of their preemptor names.
const NAMES_MAX: usize = 5;

/// Prepares the nomination, the victims' deletion, the charges to their budgets and the end of displaced nominations. The
/// commit fails if the node or any of these objects has changed since `state`. Also returns the events for it.
///
/// If only some victims are deleted, the pod preempts again when those are gone.
pub(super) fn prepare(nomination: &Nomination, message: &str, state: &State) -> PreparedNomination {
    let Nomination { pod, node, lacking, .. } = nomination;
    let (mut draft, now) = (Draft::new(), base::clock::now());
    let find = |pod: &Arc<PodInfo>| state.get(&pod.key()).map(Arc::as_ref);
    let (Some(preemptor), Some(stored_node)) = (find(pod), state.get(&Key::new("nodes", "", node))) else {
        return Ok((draft, Vec::new()));
    };
    draft.require_unchanged(stored_node);
    draft.require_exists(preemptor);
    draft.nominate(preemptor, node, message, now)?;
    for displaced in nomination.displaced.iter().filter_map(find) {
        draft.allow_split();
        draft.clear_nomination(displaced)?;
    }
    // The least important first.
    let victims: Vec<&Stored> = nomination.victims.iter().rev().filter_map(find).collect();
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
