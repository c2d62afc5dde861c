//! openraft's own tests of its storage interfaces, on the real storage.

use std::sync::Arc;

use database::{Closed, Storage};
use futures::{TryStreamExt, stream};
use openraft::storage::{IOFlushed, RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::{EntryPayload, RaftLogReader, RaftSnapshotBuilder, StorageError, StorageHelper};

use super::cluster::PATIENCE;
use crate::counters::Counters;
use crate::raft_storage::durability::Durability;
use crate::raft_storage::log_store::{BeforeVote, LogStore};
use crate::raft_storage::snapshot_policy::Policy;
use crate::raft_storage::state_machine::{Applied, StateMachine};
use crate::raft_storage::writer::{Writer, WriterContext};
use crate::types::{DiskError, Entry, LogId, TypeConfig, Vote};
use crate::{Limits, codec};

struct Builder;

/// A data folder. Dropped after everything that uses it, it waits until RocksDB has ended: the writer thread releases
/// it last, and a process that ends earlier would be aborted in the middle of RocksDB's own clean-up.
struct Folder {
    _dir: tempfile::TempDir,
    closed: Closed,
}

impl Drop for Folder {
    fn drop(&mut self) {
        assert!(self.closed.wait(PATIENCE) || std::thread::panicking(), "the data folder must be released");
    }
}

impl StoreBuilder<TypeConfig, LogStore, StateMachine, Folder> for Builder {
    async fn build(&self) -> Result<(Folder, LogStore, StateMachine), StorageError<TypeConfig>> {
        let folder = tempfile::tempdir().unwrap();
        let storage = Storage::open(folder.path()).unwrap();
        let folder = Folder { closed: storage.closed(), _dir: folder };
        let (durability, counters) = (Arc::new(Durability::default()), Arc::new(Counters::default()));
        let context = WriterContext {
            storage: storage.clone(),
            durability: Arc::clone(&durability),
            counters: Arc::clone(&counters),
            fatal: Arc::new(|reason| panic!("{reason}")),
        };
        let writer = Writer::start(context).unwrap();
        let (machine, _, _) = StateMachine::load(
            storage.clone(),
            writer.clone(),
            Arc::clone(&durability),
            counters,
            Policy::new(Limits::default()),
            None,
        )
        .unwrap();
        let before_vote: BeforeVote = Arc::new(|| Box::pin(async {}));
        Ok((folder, LogStore::new(Limits::default(), storage, writer, durability, before_vote), machine))
    }
}

fn entry(term: u64, index: u64) -> Entry {
    Entry { log_id: LogId::new_term_index(term, index), payload: EntryPayload::Blank }
}

async fn apply(machine: &mut StateMachine, entry: Entry) -> Result<(), DiskError> {
    machine.apply(stream::iter([Ok((entry, None))])).await
}

#[tokio::test]
async fn nothing_is_applied_before_it_is_on_disk() {
    let (_folder, _log, mut machine) = Builder.build().await.unwrap();
    let durability = machine.durability();
    durability.begin(5);
    {
        let applying = apply(&mut machine, entry(1, 5));
        tokio::pin!(applying);
        assert!(futures::poll!(&mut applying).is_pending());
        durability.synced(entry(1, 5).log_id);
        applying.await.unwrap();
    }
    assert_eq!(machine.applied_state().await.unwrap().0, Some(entry(1, 5).log_id));
}

#[tokio::test]
async fn applied_rows_are_flushed_before_the_next_job_or_when_idle() {
    let (_folder, mut log, mut machine) = Builder.build().await.unwrap();
    let applied = |log: &LogStore| {
        let bytes = log.storage().applied().unwrap()?;
        codec::decode::<Applied>("the applied state", &bytes).unwrap().last
    };
    log.blocking_append([entry(1, 0)]).await.unwrap();
    apply(&mut machine, entry(1, 0)).await.unwrap();
    log.blocking_append([entry(1, 1)]).await.unwrap();
    assert_eq!(applied(&log), Some(entry(1, 0).log_id));
    apply(&mut machine, entry(1, 1)).await.unwrap();
    testkit::Wait::new("the rows of the last entry").poll(|| applied(&log) == Some(entry(1, 1).log_id)).unwrap();
}

#[tokio::test]
async fn entries_appended_by_a_leader_are_readable_immediately_and_synced_afterwards() {
    let (_folder, mut log, machine) = Builder.build().await.unwrap();
    log.save_vote(&Vote::new_committed(3, 0)).await.unwrap();
    log.append((0..100).map(|index| entry(3, index)), IOFlushed::noop()).await.unwrap();
    assert_eq!(log.try_get_log_entries(0..100).await.unwrap().len(), 100);
    machine.durability().settled(99).await.unwrap();
    log.truncate_after(Some(entry(3, 49).log_id)).await.unwrap();
    assert_eq!(log.try_get_log_entries(..).await.unwrap().len(), 50);
    log.blocking_append([entry(3, 50)]).await.unwrap();
    log.purge(entry(3, 10).log_id).await.unwrap();
    let mut reader = log.get_log_reader().await;
    let left = reader.try_get_log_entries(..).await.unwrap();
    assert_eq!((left[0].log_id.index, left.len()), (11, 40));
    let state = log.get_log_state().await.unwrap();
    assert_eq!(state.last_log_id, Some(entry(3, 50).log_id));
    assert_eq!(state.last_purged_log_id, Some(entry(3, 10).log_id));
}

#[tokio::test]
async fn entries_with_a_gap_are_not_applied() {
    let (_folder, mut log, _machine) = Builder.build().await.unwrap();
    log.blocking_append([entry(1, 0), entry(1, 2)]).await.unwrap();
    for range in [0..2, 0..3, 1..3] {
        assert!(log.entries_stream(range).await.try_collect::<Vec<_>>().await.is_err());
    }
}

#[tokio::test]
async fn first_error_of_the_state_machine_is_kept_as_the_cause_of_the_exit() {
    let (_folder, _log, mut machine) = Builder.build().await.unwrap();
    for error in ["the cause", "a consequence"] {
        machine.apply(stream::iter([Err(DiskError::other(error))])).await.unwrap_err();
    }
    assert_eq!(machine.durability().failure().as_deref(), Some("the cause"));
}

#[tokio::test]
async fn damaged_snapshot_ahead_of_the_state_does_not_prevent_the_start() {
    let (_folder, mut log, mut machine) = Builder.build().await.unwrap();
    log.save_vote(&Vote::new(1, 0)).await.unwrap();
    log.blocking_append([entry(1, 0), entry(1, 1)]).await.unwrap();
    apply(&mut machine, entry(1, 0)).await.unwrap();
    let mut earlier = machine.get_snapshot_builder().await;
    (earlier.last_applied, earlier.newest) = (Some(entry(1, 1).log_id), Arc::default());
    let file = earlier.build_snapshot().await.unwrap().snapshot;
    std::fs::File::options().write(true).open(file.path()).unwrap().set_len(file.size() - 1).unwrap();
    StorageHelper::new(&mut log, &mut machine).get_initial_state().await.unwrap();
    assert_eq!(machine.applied_state().await.unwrap().0, Some(entry(1, 0).log_id));
}

#[tokio::test]
async fn openrafts_suite_passes() {
    Suite::test_all(Builder).await.unwrap();
}
