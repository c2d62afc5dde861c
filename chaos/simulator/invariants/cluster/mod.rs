//! The invariants of the control plane, checked at every change that the reference state applies. They read objects as
//! plain JSON, and share no code with registry, scheduler or controllers.

mod budgets;
pub mod model;
mod moves;
mod ordinals;
mod rules;
pub mod settled;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use serde_json::Value;
use state::{Applied, Command, EventKind, Origin, Refusal, RequestId, State, Transaction};

use crate::outcome::{Checked, Path, ensure, violation};
use crate::trace::{self, Detail};
use budgets::{Budgets, EVICTED};
use model::{Change, KINDS, Objects, condition, kind, node_of, references, uid, waits_for_dependents};
use moves::Moves;
use ordinals::Ordinals;

#[derive(Default)]
pub struct Cluster {
    pub objects: Objects,
    budgets: Budgets,
    moves: Moves,
    ordinals: Ordinals,
    /// The uids of owners whose deletion in the foreground has begun. A second deletion may change its policy, but
    /// cannot recall what the collector has proposed.
    waited: BTreeSet<String>,
    /// The last transaction that the leader has committed in its tenure.
    last_write: Option<Transaction>,
    pub reached: BTreeSet<Path>,
}

impl Cluster {
    /// Checks what the transactions of one entry have changed.
    pub fn follow(&mut self, transactions: &[Transaction], applied: &Applied) -> Checked {
        let mut events = applied.events.iter().peekable();
        for (transaction, answer) in transactions.iter().zip(&applied.answers) {
            let committed = match answer {
                Ok(committed) => committed,
                Err(refusal) => {
                    self.reached.extend(path_of_refusal(transaction, refusal));
                    continue;
                }
            };
            if matches!(transaction.origin, Origin::Leader(_)) {
                self.last_write = Some(transaction.clone());
            }
            while let Some(event) = events.next_if(|event| committed.revisions.contains(&event.revision())) {
                let (by, bytes) = (&transaction.origin, event.current.object.bytes());
                trace::hash(&bytes);
                trace::print(Detail::Writes, None, format_args!("{:?} {} by {by:?}", event.kind, event.key()));
                if event.current.object.is_sealed() || event.key().resource.as_str() == "events" {
                    continue;
                }
                let object = serde_json::from_slice(&bytes).map_err(|error| violation("unreadable-record", error))?;
                self.record(by, &object, event.kind == EventKind::Deleted)?;
            }
        }
        events
            .next()
            .map_or(Ok(()), |event| Err(violation("simulator", format!("no transaction wrote {}", event.key()))))
    }

    /// Checks the state in which a tenure has just begun, at `index`.
    ///
    /// A write of the previous tenure gets behind that entry only if its thread stalls for a whole election, which no
    /// schedule of one thread does. So the last such write is repeated here, as a new request, on a copy of the state.
    pub fn check_fence(&mut self, mut state: State, index: u64) -> Checked {
        self.reached.extend(self.objects.of("Pod").any(|pod| node_of(pod).is_none()).then_some(Path::Takeover));
        let Some(last) = self.last_write.take() else { return Ok(()) };
        let late = Command::Transact(vec![Transaction { id: RequestId(!last.id.0), ..last }]);
        let answers = state.apply(index + 1, &late).map_err(|error| violation("unreadable-record", error))?.answers;
        let is_fenced = matches!(answers[..], [Err(Refusal::Fenced(_))]);
        ensure!(is_fenced, "write-after-tenure", "after entry {index}, a late write is not fenced: {answers:?}");
        self.reached.insert(Path::LateWrite);
        Ok(())
    }

    fn record(&mut self, by: &Origin, object: &Value, is_removed: bool) -> Checked {
        // The clients of the log write their own ConfigMaps, in the name of the leader too.
        if !KINDS.contains(&kind(object)) || object["metadata"]["namespace"] == "default" && kind(object) == "ConfigMap"
        {
            return Ok(());
        }
        self.waited.extend(waits_for_dependents(object).then(|| uid(object).to_owned()));
        let old = self.objects.apply(object, is_removed);
        let (objects, change) = (&self.objects, &Change { by, old: old.as_ref(), object, is_removed });
        rules::check_binding(objects, change)?;
        rules::check_addresses(objects, change)?;
        self.budgets.check(objects, change)?;
        self.moves.check(objects, change)?;
        let was_orphan = change.old.is_some_and(|old| references(old).is_empty());
        let revision = &object["metadata"]["annotations"]["deployment.kubernetes.io/revision"];
        let paths = [
            (Path::FullQuota, rules::check_quotas(objects, change)?),
            (Path::Collection, rules::check_collection(objects, &self.waited, change)?),
            (Path::ReusedOrdinal, self.ordinals.check(change)?),
            (Path::ForegroundDeletion, is_removed && waits_for_dependents(object)),
            (Path::Adoption, was_orphan && !references(object).is_empty()),
            (Path::Rollout, *revision == "2"),
            (Path::Unschedulable, condition(object, "PodScheduled")["reason"] == "Unschedulable"),
            (Path::Preemption, change.disruption() == "PreemptionByScheduler"),
            (Path::TaintEviction, change.disruption() == "DeletionByTaintManager"),
            (Path::Move, moves::ends_move(change)),
            (Path::Eviction, change.disruption() == EVICTED && change.old.is_some_and(model::is_healthy)),
        ];
        self.reached.extend(paths.into_iter().filter_map(|(path, is_reached)| is_reached.then_some(path)));
        Ok(())
    }
}

/// The race that a refusal has decided.
fn path_of_refusal(transaction: &Transaction, refusal: &Refusal) -> Option<Path> {
    let is_by_leader = matches!(transaction.origin, Origin::Leader(_));
    match refusal {
        Refusal::AlreadyExists(key) => {
            matches!(key.resource.plural(), "ipaddresses" | "nodeports").then_some(Path::AddressConflict)
        }
        Refusal::Changed { key, .. } => match key.resource.plural() {
            "resourcequotas" if transaction.changes.len() > 1 => Some(Path::QuotaConflict),
            "poddisruptionbudgets" if transaction.changes.len() > 1 && !is_by_leader => Some(Path::BudgetConflict),
            _ => None,
        },
        _ => None,
    }
}
