//! Connects the ledger with openraft and the disk: builds and takes reports, and stores the record.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use database::Storage;
use openraft::rt::WatchReceiver;
use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, RaftLogReader, ServerState};
use store::Replica;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::{info, warn};

use super::ledger::{Condition, Ledger, Record};
use super::record;
use super::report::{Mark, Position, Report, Sample, Span, exclude_each_other};
use crate::network::followers::{Followers, reached_by_quorum};
use crate::raft_storage::log_store::{BeforeVote, LogStore};
use crate::raft_storage::snapshot_receiver::SnapshotReceiver;
use crate::raft_storage::writer::{Job, Writer};
use crate::types::{LogId, NO_MASTER, Raft, Vote};
use crate::{Error, Options};

/// Interval in which the record is stored if it has changed.
const SAVE_EVERY: Duration = Duration::from_millis(200);

/// Why this master must stop. Unless it is damaged, it must not be restarted without an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Halt {
    /// The others go on without entries that it has committed.
    Diverged,
    /// It was rolled back, and wrote entries before it learned of that.
    Forked,
    /// Another process runs under its id; with the text of the refusal.
    Clone(String),
    /// Its data is damaged; with what it has found.
    Damaged(String),
}

/// Handles that keep openraft and the data folder open. [`Monitor::run`] owns them, so that they end with the tasks.
pub struct Handles {
    pub raft: Raft,
    pub snapshots: SnapshotReceiver,
    pub log: LogStore,
    pub writer: Writer,
    pub followers: Arc<Followers>,
}

/// The ledger of this master, shared by its tasks and connections.
pub struct Monitor {
    id: u64,
    incarnation: u128,
    /// For this long the acknowledgement of a quorum proves leadership.
    lease: Duration,
    replica: Arc<Replica>,
    applied: watch::Receiver<u64>,
    ledger: Mutex<Ledger>,
    /// The record as it was last queued for the disk; locked meanwhile, so that writes keep their order.
    saved: tokio::sync::Mutex<Record>,
    handles: OnceLock<Weak<Handles>>,
    halt: watch::Sender<Option<Halt>>,
    rollback_ended: Notify,
}

impl Monitor {
    /// Reads the stored record.
    pub fn load(
        options: &Options,
        storage: &Storage,
        replica: Arc<Replica>,
        applied: watch::Receiver<u64>,
    ) -> Result<Arc<Self>, Error> {
        let ledger = Ledger::new(options.id, &options.cluster, record::load(storage)?);
        if ledger.record.lost.is_some() && !ledger.record.was_emptied {
            warn!("this master was rolled back before its restart, and does not vote until it has caught up");
        }
        Ok(Arc::new(Self {
            id: options.id,
            incarnation: options.incarnation,
            lease: options.timers.election_max,
            replica,
            applied,
            saved: tokio::sync::Mutex::new(ledger.record.clone()),
            ledger: Mutex::new(ledger),
            handles: OnceLock::new(),
            halt: watch::channel(None).0,
            rollback_ended: Notify::new(),
        }))
    }

    /// Gives access to openraft, whose metrics must already show what is on disk.
    pub fn attach(&self, handles: &Arc<Handles>) {
        // A vote that was learned from a response is stored already, so granting it later does not store the record.
        let vote = handles.raft.metrics().borrow_watched().vote;
        if let Some(candidate) = Some(vote.leader_id.voted_for).filter(|id| ![self.id, NO_MASTER].contains(id)) {
            self.record_progress(candidate, Mark { term: vote.leader_id.term, committed: None });
        }
        self.handles.get_or_init(|| Arc::downgrade(handles));
    }

    /// Lets the sync of each vote cover the record. After a power cut a voter must still know the terms of its
    /// candidates, and a winner those of its voters: otherwise one that was rolled back could vote twice in a term.
    pub fn save_before_vote(self: &Arc<Self>) -> BeforeVote {
        let monitor = Arc::clone(self);
        Arc::new(move || {
            let monitor = Arc::clone(&monitor);
            Box::pin(async move {
                if let Some(handles) = monitor.handles() {
                    monitor.save(&handles).await;
                }
            })
        })
    }

    /// The handles; `None` once this master stops.
    pub fn handles(&self) -> Option<Arc<Handles>> {
        self.handles.get()?.upgrade()
    }

    /// Keeps the record up to date and on disk, until it is dropped.
    pub async fn run(self: Arc<Self>, handles: Arc<Handles>) {
        loop {
            tokio::time::sleep(SAVE_EVERY).await;
            let own = self.position(&handles);
            let members = handles.raft.metrics().borrow_watched().membership_config.clone();
            self.ledger().retain(|id| members.membership().get_node(&id).is_some(), Instant::now());
            if own.leads && self.may_lead(own.progress.term) {
                self.record_catch_up(own.progress.term, own.progress.committed).await;
            }
            self.save(&handles).await;
        }
    }

    /// The report for master `to`; `None` once this master stops.
    pub async fn report(&self, to: u64, with_samples: bool) -> Option<Box<Report>> {
        let handles = self.handles()?;
        let own = self.position(&handles);
        let mut samples = with_samples.then(Vec::new);
        if let Some(samples) = &mut samples {
            for id in [own.progress.committed, own.last].into_iter().flatten() {
                samples.extend(sample(&handles, id.index).await);
            }
        }
        Some(Box::new(Report { samples, ..self.ledger().report(to, own) }))
    }

    /// Takes the report of master `from`.
    pub async fn receive(&self, from: u64, report: Report) {
        let Some(handles) = self.handles() else { return };
        let mut samples_differ = false;
        for other in report.samples.iter().flatten() {
            let own = sample(&handles, other.id.index).await;
            samples_differ |= own.is_some_and(|own| own.id == other.id && own.checksum != other.checksum);
        }
        let (own, seen, now) = (self.position(&handles), report.seen, Instant::now());
        let (known, diverged, outvoted) = {
            let mut ledger = self.ledger();
            let known = ledger.has_diverged(from);
            ledger.receive(from, report, samples_differ, &own, now);
            (known, ledger.has_diverged(from), ledger.is_outvoted(&own, now))
        };
        if diverged && !known {
            warn!(peer = from, "peer's log has diverged from the local log, suspending replication and voting with it");
        }
        if outvoted {
            let went_back = self.ledger().went_back(&own);
            self.halt(if went_back { Halt::Forked } else { Halt::Diverged });
        }
        if !diverged && !seen.is_reached(own.progress.term, own.last) {
            self.confirm_rollback(&handles, from, seen).await;
        }
    }

    /// Records a rollback if the log and the vote are behind `seen`, too: openraft's metrics lag behind its responses.
    async fn confirm_rollback(&self, handles: &Handles, witness: u64, seen: Mark) {
        let mut log = handles.log.clone();
        // openraft meets an error of the disk as well, and ends the process.
        let (Ok(vote), Ok(state)) = (log.read_vote().await, log.get_log_state().await) else { return };
        let term = vote.map_or(0, |vote| vote.leader_id.term);
        let last = state.last_log_id.max(handles.raft.metrics().borrow_watched().last_applied);
        if seen.is_reached(term, last) {
            return;
        }
        if self.ledger().record_rollback(seen, term) {
            warn!(
                peer = witness,
                term,
                entry = last.map(|id| id.index),
                seen_term = seen.term,
                seen_entry = seen.committed.map(|id| id.index),
                "this master was rolled back: a peer has seen a later state of it. It does not vote until it has caught up"
            );
        }
        // Queued before any entry that it receives from now on.
        self.save(handles).await;
    }

    /// Records the progress of another master, as a message of Raft shows it.
    pub fn record_progress(&self, id: u64, mark: Mark) {
        self.ledger().record_progress(id, mark);
    }

    /// Records that this master holds `committed`, all that the leader of `term` has committed. A rollback ends on
    /// disk first, so that a master which has reported its end still votes after a power cut.
    pub async fn record_catch_up(&self, term: u64, committed: Option<LogId>) {
        let Some(committed) = committed.filter(|id| self.ledger().has_caught_up(term, *id)) else { return };
        let Some(handles) = self.handles() else { return };
        let mut saved = self.saved.lock().await;
        let mut record = match &*self.ledger() {
            ledger if ledger.has_caught_up(term, committed) => ledger.record.clone(),
            _ => return,
        };
        record.end_rollback();
        queue(&handles, &mut saved, record).await;
        if handles.writer.complete(Job::Barrier).await.is_ok() && self.ledger().end_rollback(term, committed) {
            info!("this master has caught up after its rollback, and votes again");
            self.rollback_ended.notify_waiters();
        }
    }

    /// Records that a clone of master `id` was refused.
    pub fn record_clone(&self, id: u64, address: &str) {
        self.ledger().record_clone(id, address.to_owned(), Instant::now());
    }

    /// Checks an append or a snapshot of the leader `from` that names the entries `ids`, before openraft sees it:
    /// openraft takes any entry below its commit index for a match.
    pub fn check_leader(
        &self,
        from: u64,
        vote: Vote,
        mut ids: impl Iterator<Item = LogId>,
    ) -> Result<(), &'static str> {
        let handles = self.handles().ok_or("this master is stopping")?;
        let (own_term, own_vote, committed) = {
            let metrics = handles.raft.metrics();
            let seen = metrics.borrow_watched();
            (seen.current_term, seen.vote, [seen.last_applied, seen.local_committed])
        };
        let term = vote.leader_id.term;
        let second_leader = own_vote.is_committed() && own_vote.leader_id.term == term && own_vote != vote;
        let excluded = ids.any(|id| committed.iter().flatten().any(|own| exclude_each_other(id, *own)));
        // A deposed leader may have other entries; openraft refuses it.
        if term >= own_term && (second_leader || excluded) {
            if !self.ledger().record_contradiction(from, Instant::now()) {
                self.halt(Halt::Diverged);
            }
            return Err("the entries conflict with those that this master has committed");
        }
        // Once this master is back in that term, openraft refuses the leader and tells it why.
        if self.lost_term().is_some_and(|lost| term.max(own_term) < lost) {
            return Err("this master had voted in a later term before it was rolled back");
        }
        Ok(())
    }

    /// Whether this master may vote for a candidate, also itself, in `term` whose last entry is `last`.
    pub fn supports(&self, term: u64, last: Option<LogId>) -> bool {
        self.handles().is_some_and(|handles| {
            let own = self.position(&handles);
            self.ledger().supports(term, last, &own, Instant::now())
        })
    }

    /// Whether this master may act as a candidate or a leader in `term`.
    pub fn may_lead(&self, term: u64) -> bool {
        self.ledger().may_lead(term)
    }

    /// The term that this master had reached before it was rolled back, until it has caught up.
    pub fn lost_term(&self) -> Option<u64> {
        self.ledger().record.lost.map(|lost| lost.term)
    }

    /// While this master is refilled after a repair: the index that it must reach.
    pub fn refill_target(&self) -> Option<u64> {
        let ledger = self.ledger();
        ledger.record.lost.filter(|_| ledger.record.was_emptied).map(|lost| lost.committed.map_or(0, |id| id.index))
    }

    /// Waits until there is no [`Self::refill_target`].
    pub async fn refilled(&self) {
        let ended = self.rollback_ended.notified();
        if self.refill_target().is_some() {
            ended.await;
        }
    }

    /// How far master `id` was seen to come, and whether its history contradicts that of this master. It has applied
    /// the entry `applied`, of the tenure `span`.
    pub fn assess(&self, id: u64, applied: Option<LogId>, span: Option<Span>) -> Option<(Mark, bool)> {
        let own = self.position(&*self.handles()?);
        let ledger = self.ledger();
        Some((ledger.seen(id), ledger.has_diverged(id) || ledger.contradicts(&own, applied, span)))
    }

    /// The applied entries of the latest tenure.
    pub fn span(&self) -> Option<Span> {
        // In this order the state is at least as new as the index.
        let index = *self.applied.borrow();
        let tenure = self.replica.shared().tenure().filter(|tenure| tenure.token.0 <= index)?;
        Some(Span { first: tenure.token.0, last: index, incarnation: tenure.incarnation })
    }

    /// Whether no entries or votes may be exchanged with master `id`.
    pub fn is_cut_off(&self, id: u64) -> bool {
        let halted = self.halt.borrow().is_some();
        halted || self.ledger().has_diverged(id)
    }

    /// Whether master `id` has reported voters that do not include this master.
    pub fn is_unknown_to(&self, id: u64) -> bool {
        self.ledger().is_unknown_to(id)
    }

    /// What is wrong with a master, also with this one.
    pub fn condition(&self, id: u64) -> Condition {
        self.ledger().condition(id)
    }

    /// The record as it would be stored now.
    pub fn encoded_record(&self) -> Result<Vec<u8>, Error> {
        record::encode(&self.ledger().record)
    }

    /// Makes this master stop. The first reason counts.
    pub fn halt(&self, reason: Halt) {
        self.halt.send_modify(|halt| {
            halt.get_or_insert(reason);
        });
    }

    /// Becomes the reason for which this master must stop.
    pub fn halted(&self) -> watch::Receiver<Option<Halt>> {
        self.halt.subscribe()
    }

    /// The present position of this master; records its tenure on the way.
    fn position(&self, handles: &Handles) -> Position {
        let span = self.span();
        if let Some(span) = span {
            self.ledger().record_span(span);
        }
        let last = handles.raft.data_metrics().borrow_watched().last_log;
        let metrics = handles.raft.metrics();
        let seen = metrics.borrow_watched();
        let now = Instant::now();
        let contact = |id| if id == self.id { Some(now) } else { handles.followers.get(id, seen.vote).contact };
        // openraft's time of the last quorum also counts appends that were answered without a message.
        let confirmed = || reached_by_quorum(seen.membership_config.membership().get_joint_config(), contact);
        let voters: BTreeSet<u64> = seen.membership_config.membership().voter_ids().collect();
        Position {
            incarnation: self.incarnation,
            // Unlike `current_term`, `vote` is what is on disk.
            progress: Mark { term: seen.vote.leader_id.term, committed: seen.last_applied },
            last,
            span,
            leads: seen.state == ServerState::Leader && confirmed().is_some_and(|at| now < at + self.lease),
            voters,
        }
    }

    /// Queues the record for the disk if it has changed.
    async fn save(&self, handles: &Handles) {
        let mut saved = self.saved.lock().await;
        let record = self.ledger().record.clone();
        queue(handles, &mut saved, record).await;
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Queues `record` for the disk, unless it equals `saved`, the one that was queued last.
async fn queue(handles: &Handles, saved: &mut Record, record: Record) {
    if record == *saved {
        return;
    }
    let Ok(bytes) = record::encode(&record) else { return };
    // A writer that has failed ends the process itself.
    if handles.writer.send(Job::Progress { record: bytes, synced: record.lost != saved.lost }).await.is_ok() {
        *saved = record;
    }
}

/// The checksum of the command at this index, if the log has one.
async fn sample(handles: &Handles, index: u64) -> Option<Sample> {
    let entry = handles.log.clone().try_get_log_entries(index..=index).await.ok()?.pop()?;
    let EntryPayload::Normal(payload) = &entry.payload else { return None };
    Some(Sample { id: entry.log_id, checksum: payload.checksum() })
}
