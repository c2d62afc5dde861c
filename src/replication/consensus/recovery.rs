//! Recovery of a cluster from the state of one master, while none of its masters runs. Afterwards that master is the only
//! one, in an epoch of its own.
//!
//! Revisions resume far above any that were ever issued and history restarts, so no old object looks newer and all
//! watchers relist. The recovered state does not know the highest revision, so it is estimated from the agents and the
//! elapsed time.

use std::collections::{BTreeMap, BTreeSet};

use database::{Batch, Durability, Owner, Storage};
use identity::Epoch;
use objects::records::removed_masters;
use openraft::EntryPayload;
use state::{Change, Command, Origin, RequestId, State, Transaction};

use crate::raft_storage::state_machine::{self, Applied};
use crate::raft_storage::writer::table_of;
use crate::rollback::emptied;
use crate::types::{Entry, LogId, Membership, Vote};
use crate::{Error, Member, codec, formats};

/// Bytes of the log that are read at once.
const STEP_BYTES: usize = 8 << 20;
/// By how much the revisions jump at least: more than a cluster gives in the time for which the state may be behind.
const REVISIONS_SKIPPED: u64 = 1_000_000_000;
/// A later epoch begins with a later revision, even if its state is older and no agent names one: they grow by so many a second
/// since the second [`REVISIONS_SINCE`]. That makes up for a jump in 17 minutes, and stays below 2⁵³, the limit of numbers in
/// JavaScript, for centuries.
const REVISIONS_PER_SECOND: u64 = 1_000_000;
const REVISIONS_SINCE: u64 = 1_600_000_000;

/// A state that a cluster can go on from.
pub struct Remains {
    /// The state.
    pub state: State,
    /// The masters of the cluster, by Raft id.
    pub members: BTreeMap<u64, Member>,
    /// Those of them that had a vote.
    pub voters: BTreeSet<u64>,
    /// Entries of the log that this master had not applied. Nobody may have been told of them as done, or somebody may.
    pub unapplied: u64,
    /// Term and index of the last entry.
    pub last: (u64, u64),
    /// The newest term in which this master has voted.
    pub voted: u64,
}

impl Remains {
    /// Reads what a master has, with every entry of its log.
    ///
    /// # Errors
    /// [`Error::Storage`], [`Error::State`] and [`Error::Record`] when it is damaged, or of a newer release;
    /// [`Error::Refused`] in the middle of a repair.
    pub fn read(storage: &Storage) -> Result<Self, Error> {
        if emptied::is_incomplete(storage)? {
            return Err(Error::Refused(
                "this master was being repaired, and has only a part of the state: rebuild from another master, or \
                 restore a backup"
                    .into(),
            ));
        }
        let (mut applied, mut state) = state_machine::load(storage, None)?;
        let vote: Option<Vote> = storage.vote()?.map(|bytes| formats::decode("the vote", &bytes)).transpose()?;
        let (mut next, mut unapplied) = (applied.last.map_or(0, |last| last.index + 1), 0);
        loop {
            let entries = storage.read_log(next..u64::MAX, STEP_BYTES)?;
            let Some((last, _)) = entries.last() else { break };
            next = last + 1;
            for (index, bytes) in entries {
                let entry: Entry = formats::decode("a log entry", &bytes)?;
                match &entry.payload {
                    EntryPayload::Blank => {}
                    EntryPayload::Membership(membership) => {
                        applied.membership = Membership::new(Some(entry.log_id), membership.clone());
                    }
                    EntryPayload::Normal(payload) => {
                        state.apply(index, payload.command()?)?;
                        unapplied += 1;
                    }
                }
                applied.last = Some(entry.log_id);
            }
        }
        let membership = applied.membership.membership();
        let last = applied.last.map_or((0, 0), |last| (last.leader_id.term, last.index));
        Ok(Self {
            members: membership.nodes().map(|(id, member)| (*id, member.clone())).collect(),
            voters: membership.voter_ids().collect(),
            state,
            unapplied,
            last,
            voted: vote.map_or(0, |vote| vote.leader_id.term),
        })
    }

    /// Whether a master refuses to start from this storage because its rows do not match their digest.
    pub fn has_wrong_digest(storage: &Storage) -> bool {
        state_machine::load(storage, None).is_ok_and(|(_, state)| state_machine::check_digest(storage, &state).is_err())
    }

    /// Makes `storage` that of the only master of the cluster, which goes on from here. Its revisions begin far above all that
    /// were ever given, and history ends there: whoever watches relists. `seen` is the highest one that anybody else knows of.
    ///
    /// # Errors
    /// [`Error::Storage`] when it cannot be written.
    pub fn install(mut self, storage: &Storage, owner: &Owner, member: Member, seen: u64) -> Result<(), Error> {
        let epoch = Epoch::of_cluster(&owner.cluster).number();
        let by_time = epoch.saturating_sub(REVISIONS_SINCE).saturating_mul(REVISIONS_PER_SECOND);
        // It may have been removed, which nobody else is left to know.
        let removal = removed_masters::record_key(owner.id);
        if self.state.get(&removal).is_some() {
            self.last.1 += 1;
            let forget = Transaction {
                id: RequestId(base::random::u128()),
                origin: Origin::Client("system:recovery".into()),
                at_ms: self.state.time_ms(),
                preconditions: Vec::new(),
                changes: vec![Change::Delete { key: removal }],
            };
            self.state.apply(self.last.1, &Command::Transact(vec![forget]))?;
        }
        self.state.go_on_from(by_time.max(self.state.revision().0.max(seen).saturating_add(REVISIONS_SKIPPED)));
        let (term, index) = (self.last.0.max(self.voted) + 1, self.last.1 + 1);
        let last = LogId::new_term_index(term, index);
        let alone = crate::types::members(vec![BTreeSet::from([owner.id])], BTreeMap::from([(owner.id, member)]));
        let applied = Applied { last: Some(last), membership: Membership::new(Some(last), alone) };
        let rows = self.state.rows().map(|row| {
            let row = row?;
            Ok::<_, Error>((table_of(row.table), row.key, row.value))
        });
        storage.install(rows, &codec::encode("the applied state", &applied)?)?;
        let mut batch = Batch::new();
        batch.purge(index, formats::encode("the last purged log id", &last)?);
        batch.vote(formats::encode("the vote", &Vote::new(term, owner.id))?);
        storage.write(&batch, Durability::Synced)?;
        storage.snapshots().remove_all()?;
        storage.change_cluster(&owner.cluster)?;
        Ok(storage.claim(owner)?)
    }
}

#[cfg(test)]
mod tests {
    use objects::{Key, Object, kind};
    use serde_json::json;
    use state::{Change, Command, Origin, RequestId, Transaction};
    use std::sync::Arc;

    use super::*;
    use crate::types::Payload;

    fn member(name: &str) -> Member {
        Member { name: name.into(), peer: format!("{name}:1"), api: format!("https://{name}:2") }
    }

    fn create(name: &str) -> Payload {
        let kind = kind::by_kind("v1", "ConfigMap").unwrap();
        let object =
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name, "namespace": "d", "uid": name}});
        let object = Arc::new(Object::new(kind, &object).unwrap());
        let key = Key::new("configmaps", "d", name);
        let (id, changes) = (RequestId(name.len() as u128), vec![Change::Put { key, object }]);
        let transaction =
            Transaction { id, origin: Origin::Client("t".into()), at_ms: 7, preconditions: Vec::new(), changes };
        Payload::new(Command::Transact(vec![transaction])).unwrap()
    }

    #[test]
    fn recovery_applies_the_whole_log_and_skips_revisions_to_force_relists() {
        let folder = tempfile::tempdir().unwrap();
        let storage = Storage::open(&folder.path().join("data")).unwrap();
        let owner = Owner { cluster: "c".into(), id: 1 };
        storage.claim(&owner).unwrap();
        let at = |index: u64| LogId::new_term_index(3, index);
        let members = BTreeMap::from([(1, member("a")), (2, member("b")), (3, member("c"))]);
        let three = crate::types::members(vec![BTreeSet::from([1, 2, 3])], members);
        let mut batch = Batch::new();
        let payloads =
            [EntryPayload::Membership(three), EntryPayload::Normal(create("a")), EntryPayload::Normal(create("bc"))];
        for (index, payload) in (0..).zip(payloads) {
            batch.append(index, formats::encode("a log entry", &Entry { log_id: at(index), payload }).unwrap());
        }
        storage.write(&batch, Durability::Synced).unwrap();

        let remains = Remains::read(&storage).unwrap();
        assert_eq!((remains.members.len(), remains.voters.len(), remains.unapplied, remains.last), (3, 3, 2, (3, 2)));
        let next = Owner { cluster: "c.9-x-1".into(), id: 1 };
        remains.install(&storage, &next, member("a2"), 0).unwrap();

        storage.claim(&next).unwrap();
        let again = Remains::read(&storage).unwrap();
        assert_eq!(
            (again.members.clone(), again.unapplied, again.last),
            (BTreeMap::from([(1, member("a2"))]), 0, (4, 3))
        );
        assert_eq!((again.state.len(), again.state.revision().0), (2, 2 + REVISIONS_SKIPPED));
        assert_eq!(again.state.compacted(), again.state.revision(), "every older watch has to relist");
    }

    #[test]
    fn later_recovery_from_an_older_state_never_reuses_revisions() {
        let folder = tempfile::tempdir().unwrap();
        // A recovery so many seconds after the first one; returns the revision that it goes on from.
        let recover = |second: u64, revision: u64, seen: u64| {
            let storage = Storage::open(&folder.path().join(second.to_string())).unwrap();
            let owner = Owner { cluster: format!("c.{}-x-1", 1_800_000_000 + second), id: 1 };
            storage.claim(&owner).unwrap();
            let mut remains = Remains::read(&storage).unwrap();
            remains.state.go_on_from(revision);
            remains.install(&storage, &owner, member("a"), seen).unwrap();
            Remains::read(&storage).unwrap().state.revision().0
        };
        let restored = recover(0, 7, 0);
        let rebuilt = recover(1, restored, 0);
        assert_eq!(rebuilt, restored + REVISIONS_SKIPPED);
        let at_once = recover(2, 7, rebuilt);
        assert_eq!(at_once, rebuilt + REVISIONS_SKIPPED, "by the word of an agent");
        let later = recover(3_600, 7, 0);
        assert!(at_once < later && later < 1 << 53, "by the time: {at_once} {later}");
    }
}
