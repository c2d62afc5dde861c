//! A new identity for the copy of a cluster: another cluster id in its storage and other member addresses in its log,
//! written while none of its masters runs.

use std::collections::BTreeMap;

use database::{Batch, Durability, Storage};
use openraft::EntryPayload;

use crate::raft_storage::state_machine::Applied;
use crate::types::{Entry, Membership};
use crate::{Error, Member, codec, formats};

/// Bytes of the log that are read at once.
const STEP_BYTES: usize = 8 << 20;

/// Assigns the master with this storage to the cluster `cluster`, whose `members` are matched by name. To be done with
/// all masters of the copy before any of them starts; repeating it does no harm.
///
/// # Errors
/// [`Error::Storage`] and [`Error::Record`] when the storage is damaged or cannot be written.
pub fn assign_to_cluster(storage: &Storage, cluster: &str, members: &[Member]) -> Result<(), Error> {
    storage.change_cluster(cluster)?;
    let mut batch = Batch::new();
    if let Some(bytes) = storage.applied()? {
        let mut applied: Applied = codec::decode("the applied state", &bytes)?;
        let membership = with_addresses(applied.membership.membership(), members);
        applied.membership = Membership::new(*applied.membership.log_id(), membership);
        batch.applied(codec::encode("the applied state", &applied)?);
    }
    let (mut next, end) = storage.log_bounds()?.map_or((0, 0), |(first, last)| (first, last.saturating_add(1)));
    while next < end {
        let entries = storage.read_log(next..end, STEP_BYTES)?;
        let Some((last, _)) = entries.last() else { break };
        next = last + 1;
        for (index, bytes) in entries {
            let mut entry: Entry = formats::decode("a log entry", &bytes)?;
            if let EntryPayload::Membership(membership) = &entry.payload {
                entry.payload = EntryPayload::Membership(with_addresses(membership, members));
                batch.append(index, formats::encode("a log entry", &entry)?);
            }
        }
    }
    storage.write(&batch, Durability::Synced)?;
    // Snapshots have the old members too; the next start builds a new one where it is needed.
    storage.snapshots().remove_all()?;
    Ok(())
}

fn with_addresses(known: &openraft::Membership<u64, Member>, members: &[Member]) -> openraft::Membership<u64, Member> {
    let now = |old: &Member| members.iter().find(|member| member.name == old.name).unwrap_or(old).clone();
    let nodes: BTreeMap<u64, Member> = known.nodes().map(|(id, old)| (*id, now(old))).collect();
    crate::types::members(known.get_joint_config().clone(), nodes)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use database::Owner;

    use super::*;
    use crate::types::LogId;

    fn member(name: &str, port: u16) -> Member {
        Member { name: name.into(), peer: format!("127.0.0.1:{port}"), api: format!("https://127.0.0.1:{}", port + 1) }
    }

    #[test]
    fn address_rewrite_updates_log_and_applied_membership_and_drops_the_snapshot() {
        let folder = tempfile::tempdir().unwrap();
        let storage = Storage::open(folder.path()).unwrap();
        let at = |index: u64| LogId::new_term_index(1, index);
        let old = crate::types::members(
            vec![BTreeSet::from([7]), BTreeSet::from([7, 8])],
            BTreeMap::from([(7, member("a", 10)), (8, member("b", 20)), (9, member("elsewhere", 30))]),
        );
        let mut batch = Batch::new();
        let applied = Applied { last: Some(at(2)), membership: Membership::new(Some(at(1)), old.clone()) };
        batch.applied(codec::encode("the applied state", &applied).unwrap());
        let payloads = [EntryPayload::Membership(old.clone()), EntryPayload::Blank, EntryPayload::Membership(old)];
        for (index, payload) in (1..).zip(payloads) {
            batch.append(index, formats::encode("a log entry", &Entry { log_id: at(index), payload }).unwrap());
        }
        storage.write(&batch, Durability::Synced).unwrap();
        storage.claim(&Owner { cluster: "one".into(), id: 7 }).unwrap();
        let snapshot = storage.snapshots().create().unwrap().finish().unwrap();
        storage.snapshots().commit(&snapshot).unwrap();

        // Twice: a crash in between must do no harm.
        for _ in 0..2 {
            assign_to_cluster(&storage, "two", &[member("a", 110), member("b", 120)]).unwrap();
        }
        storage.claim(&Owner { cluster: "two".into(), id: 7 }).expect("it is the other cluster's now");
        assert!(storage.claim(&Owner { cluster: "one".into(), id: 7 }).is_err());
        let applied: Applied = codec::decode("the applied state", &storage.applied().unwrap().unwrap()).unwrap();
        assert_eq!((applied.last, *applied.membership.log_id()), (Some(at(2)), Some(at(1))));
        let mut found = vec![applied.membership.membership().clone()];
        for (_, bytes) in storage.read_log(1..4, usize::MAX).unwrap() {
            let entry: Entry = formats::decode("a log entry", &bytes).unwrap();
            if let EntryPayload::Membership(membership) = entry.payload {
                found.push(membership);
            }
        }
        assert_eq!(found.len(), 3);
        for membership in found {
            assert_eq!(membership.get_joint_config().len(), 2);
            let members: Vec<Member> = membership.nodes().map(|(_, member)| member.clone()).collect();
            assert_eq!(members, [member("a", 110), member("b", 120), member("elsewhere", 30)]);
        }
        assert!(storage.snapshots().latest().unwrap().is_none(), "a snapshot has the old addresses");
    }
}
