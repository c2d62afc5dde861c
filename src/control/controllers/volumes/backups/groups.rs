//! Begins the backups of a pod's claims together, and decides whether a node has room for another run.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use backup_model::schedule::{self, Holder, Joining, Situation, Timetable};
use backup_model::{Record, Run, Settings, sharing};
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim, Pod};
use objects::Key;
use placement::claims;
use registry::{Draft, backups};
use state::{State, Stored};

use crate::Error;
use crate::framework::indexes::Indexes;
use crate::framework::relations::{CLAIMS, Relation};

/// Whether a backup, a drill or a prune in `namespace` has to wait for other runs of this executor.
pub(super) fn is_busy(state: &State, executor: &str, namespace: &str) -> bool {
    let assigned = backups::assigned_to(state, executor);
    !assigned.is_empty() && (!is_shared(state, executor) || sharing::is_busy(namespace, &assigned))
}

/// Whether an executor can have several runs. An older agent would mix up the hooks of a group.
fn is_shared(state: &State, executor: &str) -> bool {
    let Some(node) = state.get(&Key::new("nodes", "", executor)) else { return false };
    state.level() >= state::level::BACKUP_RUNS && node.typed::<Node>().is_ok_and(|node| sharing::is_supported_by(&node))
}

/// The group of a backup that is about to begin.
pub(super) struct Group<'a> {
    pub state: &'a State,
    pub indexes: &'a Indexes,
    pub settings: &'a Settings,
    /// The claim that is due.
    pub claim: &'a Stored,
    /// The run of that claim.
    pub first: &'a Run,
}

impl Group<'_> {
    /// Adds the backups of the other claims to the draft. Returns false if one of these claims has a run to wait for.
    /// `holder` finds the node that has a claim's data.
    pub fn begin(
        &self,
        draft: &mut Draft,
        holder: impl Fn(&PersistentVolumeClaim, &[&Arc<Stored>], &Record) -> Result<Holder, Error>,
    ) -> Result<bool, Error> {
        let state = self.state;
        if !is_shared(state, &self.first.executor) {
            return Ok(true);
        }
        let due = self.claim.typed::<PersistentVolumeClaim>()?;
        let mut size = 1;
        for stored in self.other_claims()? {
            let claim = stored.typed::<PersistentVolumeClaim>()?;
            let subject = backups::subject_of(state, stored);
            let mut record = backups::record(state, self.settings, &subject)?;
            record.note_claim(&claim, true);
            let pods = self.indexes.find(state, &Relation::UsesClaim(stored.key.clone()));
            let situation = Situation {
                settings: self.settings,
                timetable: Timetable::of_claim(&claim),
                holder: holder(&claim, &pods, &record)?,
                jumps: objects::time::Jumps::NONE,
                is_busy: &|_| false,
                pinned: BTreeSet::new(),
                silence: Duration::ZERO,
                run_id: sharing::member_id(&self.first.id, size),
                now: self.first.started,
            };
            let has_same_schedule = schedule::annotation(&claim) == schedule::annotation(&due);
            match schedule::join(&mut record, &situation, self.first, has_same_schedule) {
                Joining::Apart => continue,
                Joining::Busy => return Ok(false),
                Joining::Joined => size += 1,
            }
            match state.get(&subject.key()) {
                Some(present) => draft.replace(present, record.object()?),
                None => draft.record(subject.key(), record.object()?),
            }
            if size == sharing::GROUP_MAX {
                break;
            }
        }
        Ok(true)
    }

    /// The other claims of the pods that run with the claim on its node.
    fn other_claims(&self) -> Result<Vec<&Arc<Stored>>, Error> {
        let own = &self.claim.key;
        let mut keys = BTreeSet::new();
        for pod in self.indexes.find(self.state, &Relation::UsesClaim(own.clone())) {
            if pod.meta().field("status.phase") == "Running" && pod.meta().field("spec.nodeName") == self.first.executor
            {
                let pod = pod.typed::<Pod>()?;
                keys.extend(claims::of_pod(&pod).map(|used| Key::new(CLAIMS, &own.namespace, &used.name)));
            }
        }
        keys.remove(own);
        Ok(keys.iter().filter_map(|key| self.state.get(key)).collect())
    }
}
