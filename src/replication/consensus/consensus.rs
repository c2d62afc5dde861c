//! Consensus of one master: starts and stops its tasks, and is the handle that other crates use.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use base::metrics::Exposition;
use base::{Ending, Shutdown, Stopping, TaskGroup};
use database::{Closed, Corruption, Owner, Storage};
use futures::future::BoxFuture;
use openraft::errors::{InitializeError, RaftError};
use openraft::rt::WatchReceiver;
use openraft::{Config, SnapshotPolicy, StepDownPolicy};
use state::damage::{Damage, Stage};
use state::{Command, Revision, State};
use store::{Liveness, Replica};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::warn;

use crate::counters::Counters;
use crate::integrity::comparison::{self, Comparison};
use crate::integrity::salvage::{FileWatch, Salvage};
use crate::integrity::scrub::Scrub;
use crate::integrity::{Checkpoints, Findings, LastKnown};
use crate::leadership::api_address::{Announcing, Handover};
use crate::leadership::leader_contact::LeaderContact;
use crate::leadership::{Leadership, Tenure, connectivity, election, tenure, transfer};
use crate::network::followers::Followers;
use crate::network::message::Process;
use crate::network::peer::{CLONE_MARK, Caller, Peer};
use crate::network::raft::Network;
use crate::network::server::{self, Server};
use crate::network::{Peers, handler};
use crate::options::Announced;
use crate::proposer::commit_hints::{self, CommitHints};
use crate::proposer::forward::{self, Forwarder};
use crate::proposer::read_index::{self, Reads};
use crate::raft_storage::durability::Durability;
use crate::raft_storage::log_store::LogStore;
use crate::raft_storage::snapshot_policy::Policy;
use crate::raft_storage::snapshot_receiver::SnapshotReceiver;
use crate::raft_storage::state_machine::StateMachine;
use crate::raft_storage::writer::{Writer, WriterContext};
use crate::recovery::Remains;
use crate::rollback::{Halt, Handles, Mark, Monitor, interrupted_install};
use crate::types::{LogId, Membership, MetricsReceiver, Payload, Raft, submit};
use crate::{
    Error, Limits, Member, Options, RepairOptions, Status, Timers, membership, quorum, removal, search, status,
};

/// Deadline for openraft to stop; after it, openraft ends with the process.
const STOP_DEADLINE: Duration = Duration::from_secs(5);
/// openraft refuses writes once a quorum's last answer is older than this. Slow disks and links must not reach it:
/// `tenure` decides when the quorum is lost, and `election` when a follower may vote.
const OPENRAFT_LEASE: Duration = Duration::from_secs(3_600);
/// Interval between checks for a membership that is not committed yet.
const MEMBERS_CHECK_EVERY: Duration = Duration::from_secs(1);

/// Consensus of one master. Dropping it stops everything at once, as a crash would.
pub struct Consensus {
    inner: Arc<Inner>,
    scope: Shutdown,
    tasks: Mutex<Option<TaskGroup>>,
    /// Taken at the end, because it keeps the database open.
    files: Mutex<Option<Arc<FileWatch>>>,
    closed: Closed,
    corruption: Corruption,
}

/// State that all tasks share.
pub struct Inner {
    pub cluster: String,
    pub id: u64,
    pub incarnation: u128,
    pub timers: Timers,
    pub limits: Limits,
    /// Begins as [`Limits::snapshot_chunk_bytes`].
    pub snapshot_chunk_bytes: Arc<AtomicU64>,
    pub raft: Raft,
    pub peers: Arc<Peers>,
    pub followers: Arc<Followers>,
    pub durability: Arc<Durability>,
    pub monitor: Arc<Monitor>,
    pub checkpoints: Arc<Checkpoints>,
    pub findings: Arc<Findings>,
    /// Since its start this master has tried to reach every member.
    pub members_tried: AtomicBool,
    /// Remembers that [`Consensus::has_state`] has become true.
    pub has_state: AtomicBool,
    pub applied: watch::Receiver<u64>,
    /// The membership as of that entry.
    pub applied_membership: watch::Receiver<Membership>,
    pub replica: Arc<Replica>,
    /// Time of the log (see `log_time`).
    pub time_ms: Arc<AtomicU64>,
    pub leadership: watch::Sender<Leadership>,
    pub tenure: Mutex<Option<Tenure>>,
    pub liveness: Arc<Liveness>,
    pub contact: Arc<LeaderContact>,
    pub counters: Arc<Counters>,
    pub reads: Reads,
    pub forwarder: Forwarder,
    pub commit_hints: CommitHints,
    /// Held during a membership change, because only one may be under way.
    pub membership_change: tokio::sync::Mutex<()>,
    /// This master is stopping and transfers its leadership. It leads again only when no other master does.
    pub transferring: AtomicBool,
    /// The disk of this master is nearly full.
    pub disk_pressure: AtomicBool,
    handover: Mutex<Handover>,
    /// Why the log has an old address of this master, while it does.
    pub outdated_address: Mutex<Option<String>>,
    pub announced: Announced,
    pub stopping: Stopping,
    pub member: Member,
}

type Started = (Arc<Consensus>, Arc<Replica>);

impl Consensus {
    /// Loads the log and the state from disk, which must belong to this master, and takes part in the cluster. The
    /// replica is this master's copy of the state.
    ///
    /// # Errors
    /// [`Error::Timers`]; [`Error::Storage`], [`Error::State`], [`Error::Record`] and [`Error::Damaged`] when the data
    /// on disk is damaged; [`Error::Stopped`] when openraft does not start; [`Error::Cloned`] when this master runs
    /// elsewhere.
    pub fn start(
        options: Options,
        storage: Storage,
        liveness: Arc<Liveness>,
    ) -> BoxFuture<'static, Result<Started, Error>> {
        Box::pin(async move {
            let (closed, corruption) = (storage.closed(), storage.corruption());
            let started = Self::start_with(options, storage, liveness).await;
            // After an error the process ends soon: it would be aborted in the middle of RocksDB's own clean-up.
            if started.is_err() {
                released(closed).await;
            }
            started.map_err(|error| match corruption.found() {
                Some(reason) if error.damage().is_none() => Error::Damaged(reason.to_owned()),
                _ => error,
            })
        })
    }

    async fn start_with(options: Options, storage: Storage, liveness: Arc<Liveness>) -> Result<Started, Error> {
        options.timers.check()?;
        let (scope, closed, corruption) = (Shutdown::new(), storage.closed(), storage.corruption());
        let (counters, durability) = (Arc::new(Counters::default()), Arc::new(Durability::default()));
        let writer_context = WriterContext {
            storage: storage.clone(),
            durability: Arc::clone(&durability),
            counters: Arc::clone(&counters),
            fatal: Arc::clone(&options.fatal),
        };
        let writer = Writer::start(writer_context)
            .map_err(|error| Error::Stopped(format!("cannot start the log writer: {error}")))?;
        let snapshots = Policy::new(options.limits);
        let loading =
            (storage.clone(), writer.clone(), Arc::clone(&durability), Arc::clone(&counters), Arc::clone(&snapshots));
        let owner = Owner { cluster: options.cluster.clone(), id: options.id };
        let sealer = options.sealer.clone();
        let loaded = base::spawn_blocking(move || {
            loading.0.claim(&owner)?;
            interrupted_install::repair(&loading.0, &owner)?;
            StateMachine::load(loading.0, loading.1, loading.2, loading.3, loading.4, sealer)
        })
        .await;
        let (machine, replica, applied) =
            loaded.map_err(|error| Error::Stopped(format!("failed to load the state: {error}")))??;
        let time_ms = machine.time_ms();
        let checkpoints = machine.checkpoints();
        let findings = Arc::new(Findings::new(&options.repair.last_known));
        let applied_membership = machine.membership();
        let scrub = Scrub {
            id: options.id,
            storage: storage.clone(),
            writer: writer.clone(),
            state: machine.state(),
            limits: options.limits,
            findings: Arc::clone(&findings),
            counters: Arc::clone(&counters),
        };
        let loaded_index = *applied.borrow();
        let monitor = Monitor::load(&options, &storage, Arc::clone(&replica), applied.clone())?;
        let receiver = SnapshotReceiver::new(storage.snapshots().clone());
        let log =
            LogStore::new(options.limits, storage, writer.clone(), Arc::clone(&durability), monitor.save_before_vote());
        let caller = Caller {
            exits: crate::network::exits::Exits::default(),
            cluster: options.cluster.clone(),
            id: options.id,
            dialer: Arc::clone(&options.dialer),
            removed: watch::channel(false).0,
            process: Process { incarnation: options.incarnation, address: options.member.peer.clone() },
            round_trip_max: options.timers.election_max * 9 / 10,
            monitor: Arc::clone(&monitor),
        };
        let (peers, followers) = (Peers::new(caller, scope.stopping()), Arc::<Followers>::default());
        let snapshot_chunk_bytes = Arc::new(AtomicU64::new(options.limits.snapshot_chunk_bytes));
        let network = Network {
            peers: Arc::clone(&peers),
            durability: Arc::clone(&durability),
            counters: Arc::clone(&counters),
            snapshots: Arc::clone(&snapshots),
            heartbeat: options.timers.heartbeat,
            snapshot_chunk_bytes: Arc::clone(&snapshot_chunk_bytes),
            append_deadline: options.timers.grace(),
            monitor: Arc::clone(&monitor),
            findings: Arc::clone(&findings),
            followers: Arc::clone(&followers),
        };
        let config = raft_config(&options)?;
        let raft = Raft::new(options.id, Arc::new(config), network.clone(), log.clone(), machine)
            .await
            .map_err(|error| Error::Stopped(error.to_string()))?;
        // Once openraft has answered, its metrics show what is on disk.
        raft.with_raft_state(|_| ()).await.map_err(|error| Error::Stopped(error.to_string()))?;
        if let Err(error) = check_not_cloned(&raft, &peers, &monitor).await {
            // It has no work under way that could fail.
            let _ = timeout(STOP_DEADLINE, raft.shutdown()).await;
            return Err(error);
        }
        let handles = Arc::new(Handles {
            raft: raft.clone(),
            log: log.clone(),
            writer,
            snapshots: receiver,
            followers: Arc::clone(&followers),
        });
        monitor.attach(&handles);
        let (reads, reads_queue) = Reads::new();
        let (forwarder, forward_queue) = Forwarder::new();
        let contact_grace = options.timers.grace();
        let inner = Arc::new(Inner {
            cluster: options.cluster.clone(),
            id: options.id,
            incarnation: options.incarnation,
            timers: options.timers,
            limits: options.limits,
            snapshot_chunk_bytes,
            raft,
            peers,
            followers,
            durability,
            monitor,
            checkpoints,
            findings,
            members_tried: AtomicBool::default(),
            has_state: AtomicBool::default(),
            applied,
            applied_membership,
            replica: Arc::clone(&replica),
            time_ms,
            leadership: watch::channel(Leadership::Follower { leader: None }).0,
            tenure: Mutex::default(),
            liveness,
            contact: Arc::new(LeaderContact::new(contact_grace)),
            counters,
            reads,
            forwarder,
            commit_hints: CommitHints::default(),
            membership_change: tokio::sync::Mutex::default(),
            transferring: AtomicBool::default(),
            disk_pressure: AtomicBool::default(),
            handover: Mutex::default(),
            outdated_address: Mutex::default(),
            announced: options.announced,
            stopping: scope.stopping(),
            member: options.member,
        });
        let [handling, asked, receiving] = [(); 3].map(|()| Arc::downgrade(&inner));
        let server = Arc::new(Server {
            cluster: options.cluster,
            id: options.id,
            handler: Arc::new(move |from, request| Box::pin(handler::handle(handling.clone(), from, request))),
            peers: Arc::clone(&inner.peers),
            is_removed: Box::new(move |id| asked.upgrade().is_some_and(|inner| is_removed(&inner, id))),
            on_long_frame: Box::new(move |id| receiving.upgrade().iter().for_each(|inner| inner.record_long_frame(id))),
        });
        let fatal = options.fatal;
        let (on_fatal, metrics, durability) = (Arc::clone(&fatal), inner.raft.metrics(), Arc::clone(&inner.durability));
        let tasks = TaskGroup::new("consensus").within(&scope.stopping()).on_fatal(move |name, ending| match ending {
            Ending::Failed(reason) => on_fatal(format!("the task {name} failed: {reason}")),
            Ending::Panicked(message) => on_fatal(format!("the task {name} panicked: {message}")),
            // They all run for as long as openraft does.
            Ending::Finished | Ending::Aborted => on_fatal(stop_reason(&metrics, &durability)),
        });
        tasks.spawn_critical("peers", server::serve(server, options.listener));
        tasks.spawn_critical("rollback", Arc::clone(&inner.monitor).run(handles));
        tasks.spawn_critical("leadership", tenure::run(Arc::clone(&inner)));
        tasks.spawn_critical("election", election::run(Arc::clone(&inner)));
        tasks.spawn_critical("leader-probe", election::probe_leader(Arc::clone(&inner)));
        tasks.spawn_critical("connectivity", connectivity::run(Arc::clone(&inner)));
        tasks.spawn_critical("membership", membership::run(Arc::clone(&inner)));
        tasks.spawn_critical("address", membership::announce_address(Arc::clone(&inner)));
        if !options.other_masters.is_empty() {
            let (raft, peers) = (inner.raft.clone(), Arc::clone(&inner.peers));
            tasks.spawn_critical("search", search::run(inner.id, raft, peers, options.other_masters));
        }
        tasks.spawn_critical("reads", read_index::run(Arc::clone(&inner), network, reads_queue));
        let hints = commit_hints::run(inner.commit_hints.clone(), inner.id, inner.raft.clone(), inner.applied.clone());
        tasks.spawn_critical("commit-hints", hints);
        tasks.spawn_critical("forward", forward::run(Arc::clone(&inner), forward_queue));
        let files = inner.file_watch(&scrub, log.clone());
        tasks.spawn_critical("files", Arc::clone(&files).run());
        let files = Mutex::new(Some(files));
        let followers = Arc::clone(&inner.followers);
        let catching_up = move || followers.catching_up();
        tasks.spawn(
            "snapshots",
            snapshots.run(inner.raft.clone(), log, inner.applied.clone(), loaded_index, catching_up),
        );
        tasks.spawn_critical("comparison", inner.comparison(options.repair).run());
        tasks.spawn_critical("scrub", scrub.run());
        tasks.spawn("watchdog", watchdog(inner.raft.clone(), Arc::clone(&inner.durability), fatal));
        Ok((Arc::new(Self { inner, scope, tasks: Mutex::new(Some(tasks)), files, closed, corruption }), replica))
    }

    /// Founds the cluster with this master as its only voter. Does nothing when the log is not empty.
    ///
    /// # Errors
    /// [`Error::Stopped`] when openraft has stopped.
    pub async fn initialize(&self) -> Result<(), Error> {
        self.inner.has_state.store(!self.is_refilling(), Ordering::Relaxed);
        let members = BTreeMap::from([(self.inner.id, self.inner.member.clone())]);
        match self.inner.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(error) => Err(Error::Stopped(error.to_string())),
        }
    }

    /// The present leadership. Changes wake the receiver.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.subscribe()
    }

    /// Adds a master as a learner, under an id that was never used; it becomes a voter when it has caught up.
    ///
    /// # Errors
    /// [`Error::Refused`] when the id belongs to another master; [`Error::Unavailable`] without a leader.
    pub fn add_member(&self, id: u64, member: Member) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { membership::add_member(&self.inner, id, member).await })
    }

    /// That there is no quorum, while there is none and so no leader.
    pub fn missing_quorum(&self) -> Option<String> {
        self.inner.missing_quorum()
    }

    /// Waits until another master says that this one was removed from the cluster.
    pub async fn removed(&self) {
        let mut removal = self.inner.peers.removal();
        if removal.wait_for(|removed| *removed).await.is_err() {
            // Consensus has ended.
            std::future::pending().await
        }
    }

    /// Waits until this master must stop with its data unchanged: [`Error::Diverged`], [`Error::Forked`],
    /// [`Error::Cloned`] or [`Error::Damaged`].
    pub async fn halted(&self) -> Error {
        let mut halted = self.inner.monitor.halted();
        let halt = halted.wait_for(Option::is_some).await.ok().and_then(|halt| (*halt).clone());
        match halt {
            Some(Halt::Clone(refusal)) => Error::Cloned(refusal),
            Some(Halt::Forked) => Error::Forked,
            Some(Halt::Damaged(reason)) => Error::Damaged(reason),
            Some(Halt::Diverged) => {
                let others = self.status().members.into_iter().filter(|member| member.id != self.inner.id);
                let mut names: Vec<String> = others.map(|member| member.name).collect();
                names.sort();
                Error::Diverged(names)
            }
            // Consensus has ended.
            None => std::future::pending().await,
        }
    }

    /// [`Error::Damaged`] if the database has reported damage: then that is the cause of a fatal error.
    pub fn corruption(&self) -> Option<Error> {
        self.corruption.found().map(|reason| Error::Damaged(reason.to_owned()))
    }

    /// What this master would need for its repair; `None` while it is being repaired.
    pub fn last_known(&self) -> Option<LastKnown> {
        (!self.is_refilling()).then(|| self.inner.last_known())
    }

    /// Whether this master lacks a part of the state after a repair. It must not serve then.
    pub fn is_refilling(&self) -> bool {
        self.inner.monitor.refill_target().is_some()
    }

    /// Waits until the leader has refilled this master.
    pub async fn refilled(&self) {
        let target = self.inner.monitor.refill_target().unwrap_or(0);
        self.inner.monitor.refilled().await;
        self.applied_until(|index| *index >= target).await;
    }

    /// Waits until the members, the suspects among them or the cluster level differ from those of `known`.
    pub async fn masters_changed(&self, known: &LastKnown) {
        // On a follower all of openraft's metrics change with each append, so they are not waited for.
        let (metrics, mut applied) = (self.inner.raft.server_metrics(), self.inner.applied_membership.clone());
        let members = async {
            while metrics.borrow_watched().membership_config.nodes().eq(&known.members)
                && self.inner.findings.suspects() == known.suspects
            {
                if matches!(timeout(MEMBERS_CHECK_EVERY, applied.changed()).await, Ok(Err(_))) {
                    // Consensus has ended.
                    std::future::pending().await
                }
            }
        };
        // The highest level cannot change, so writes wake nobody.
        let may_be_raised = known.level < state::level::known();
        tokio::select! {
            () = members => {}
            () = self.applied_until(|_| self.inner.replica.shared().level() != known.level), if may_be_raised => {}
        }
    }

    /// Waits until `is_reached` holds, checking after each applied entry.
    pub(crate) async fn applied_until(&self, is_reached: impl FnMut(&u64) -> bool) {
        if self.inner.applied.clone().wait_for(is_reached).await.is_err() {
            // Consensus has ended.
            std::future::pending().await
        }
    }

    /// As the leader: whether a master may be removed. It asks the others, as the removal itself does.
    ///
    /// # Errors
    /// [`Error::Refused`] when too few of the others answer; [`Error::Unavailable`] while they lag, and during
    /// another change.
    pub async fn check_removal(&self, id: u64) -> Result<(), Error> {
        membership::check_removal_now(&self.inner, id).await
    }

    /// As the leader: removes a master for good, after `record` has written into the state that it is removed
    /// ([`objects::records::removed_masters`]). To remove the leader itself, ask again: it transfers its leadership first.
    ///
    /// # Errors
    /// As [`Consensus::check_removal`], and what `record` returns; [`Error::Unavailable`] when this master does not lead, or
    /// the change did not end in time.
    pub async fn remove_member<F>(&self, id: u64, record: F, deadline: Instant) -> Result<(), Error>
    where
        F: Future<Output = Result<(), Error>>,
    {
        membership::remove_member(&self.inner, id, record, deadline).await
    }

    /// Changes [`Limits::append_entries`], up to its default, [`Limits::append_bytes`] and
    /// [`Limits::snapshot_chunk_bytes`]. The simulator restores them before it checks liveness.
    pub fn set_message_limits(&self, limits: Limits) {
        self.inner.monitor.handles().iter().for_each(|handles| handles.log.set_append_limits(limits));
        self.inner.snapshot_chunk_bytes.store(limits.snapshot_chunk_bytes, Ordering::Relaxed);
    }

    /// Reports whether the disk of this master is nearly full; other masters learn it from the answers to their pings.
    pub fn set_disk_pressure(&self, pressure: bool) {
        self.inner.disk_pressure.store(pressure, Ordering::SeqCst);
    }

    /// Reports whether this master can announce the API address; `None` if there is none. A leader that cannot hands over to
    /// a master that can.
    pub fn set_announcing(&self, announcing: Option<Announcing>) {
        self.inner.handover().record(announcing, Instant::now());
    }

    /// Whether the disks of so many masters are nearly full that the others would be no quorum.
    pub fn cluster_has_disk_pressure(&self) -> bool {
        let seen = self.inner.raft.metrics().borrow_watched().membership_config.clone();
        let pressure = |id: u64| match id == self.inner.id {
            true => self.inner.disk_pressure.load(Ordering::SeqCst),
            false => self.inner.peers.has_disk_pressure(id),
        };
        let (all, left) =
            seen.membership().voter_ids().fold((0, 0), |(all, left), id| (all + 1, left + usize::from(!pressure(id))));
        all > 0 && 2 * left <= all
    }

    /// As the leader: compacts the history up to and including a revision, on every master.
    ///
    /// # Errors
    /// [`store::Error::Unavailable`] when this master does not lead, [`store::Error::Unknown`] when it lost leadership
    /// meanwhile.
    pub async fn compact(&self, until: Revision) -> Result<(), store::Error> {
        if self.inner.tenure().is_none() {
            return Err(store::Error::Unavailable("this master is not the leader".into()));
        }
        let payload = Payload::new(Command::Compact { until }).map_err(Error::from)?;
        let written = submit(&self.inner.raft, payload).await;
        let written = written.map_err(|error| store::Error::Unavailable(error.to_string()))?;
        match timeout(store::DEADLINE, written).await {
            Ok(Ok(Ok(_))) => Ok(()),
            Ok(Ok(Err(_))) => Err(store::Error::Unknown("the leader changed".into())),
            Ok(Err(_)) | Err(_) => Err(store::Error::Unknown("timed out".into())),
        }
    }

    /// What a cluster could go on from, as of now. Cheap: the state is shared.
    pub fn remains(&self) -> Remains {
        let metrics = self.inner.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        Remains {
            state: State::clone(&self.inner.replica.current()),
            members: membership.nodes().map(|(id, member)| (*id, member.clone())).collect(),
            voters: membership.voter_ids().collect(),
            unapplied: 0,
            last: (metrics.current_term, metrics.last_applied.map_or(0, |last| last.index)),
            voted: metrics.current_term,
        }
    }

    /// Transfers leadership to another master, if this one leads; call it before [`Consensus::shutdown`].
    ///
    /// # Errors
    /// [`Error::Unavailable`] when no other master became the leader by the deadline.
    pub fn transfer_leadership(&self, deadline: Instant) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move { transfer::run(&self.inner, None, deadline).await })
    }

    /// Transfers leadership to the voter with this id, and goes on as a follower. Does nothing on a follower.
    ///
    /// # Errors
    /// [`Error::Unavailable`] when no other master became the leader in time. An election follows then.
    pub fn step_aside(&self, successor: u64) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(transfer::step_aside(&self.inner, Some(successor)))
    }

    /// The status as this master sees it; never waits.
    pub fn status(&self) -> Status {
        status::status(&self.inner)
    }

    /// For how long a write to the disk has been under way, if that is too long for this master to take part.
    pub fn disk_stall(&self) -> Option<Duration> {
        self.inner.disk_stall()
    }

    /// Index of the last entry that this master has applied. Changes wake the receiver.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.inner.applied.clone()
    }

    /// The API URLs of all members; cheap enough for every heartbeat of a node.
    pub fn api_urls(&self) -> Vec<String> {
        let config = Arc::clone(&self.inner.raft.metrics().borrow_watched().membership_config);
        config.membership().nodes().map(|(_, member)| member.api.clone()).collect()
    }

    /// Counters in the Prometheus text format.
    pub fn metrics(&self) -> String {
        let status = self.status();
        let mut text = Exposition::default();
        self.inner.counters.render(&mut text);
        text.gauge("barque_raft_term", "The current Raft term", status.term);
        text.gauge("barque_raft_leader", "Whether this master is the leader", status.token.is_some());
        text.gauge("barque_raft_applied_index", "Index of the last applied log entry", status.last_applied);
        text.gauge("barque_raft_last_log_index", "Index of the last log entry", status.last_log);
        text.into_families()
    }

    /// Stops all tasks and waits for their end. All that was acknowledged is on disk, unless files of the database were
    /// lost: then the caller must write the returned content into a new one.
    pub async fn shutdown(&self) -> Option<Salvage> {
        self.scope.trigger();
        let tasks = self.tasks.lock().unwrap_or_else(std::sync::PoisonError::into_inner).take();
        if let Some(tasks) = tasks {
            tasks.abort_and_join().await;
        }
        self.inner.end_tenure();
        if timeout(STOP_DEADLINE, self.inner.raft.shutdown()).await.is_err() {
            warn!("timed out waiting for openraft to stop");
        }
        let files = self.files.lock().unwrap_or_else(std::sync::PoisonError::into_inner).take();
        let salvage = match files {
            Some(files) => files.finish().await,
            None => None,
        };
        released(self.closed.clone()).await;
        salvage
    }

    pub(crate) fn inner(&self) -> &Arc<Inner> {
        &self.inner
    }
}

/// Waits until the data folder is released.
async fn released(closed: Closed) {
    if timeout(STOP_DEADLINE, closed.released()).await.is_err() {
        warn!("timed out waiting for the data directory to be released");
    }
}

impl Drop for Consensus {
    fn drop(&mut self) {
        self.scope.trigger();
        self.inner.end_tenure();
    }
}

impl comparison::Leader for Arc<Inner> {
    fn is_leading(&self) -> bool {
        self.tenure().is_some()
    }

    fn step_aside(&self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(transfer::step_aside(self, None))
    }
}

impl Inner {
    /// Publishes the leadership; wakes receivers only when it has changed.
    pub fn set_leadership(&self, leadership: Leadership) {
        self.leadership.send_if_modified(|shown| {
            let changed = *shown != leadership;
            *shown = leadership;
            changed
        });
    }

    /// What decides handovers for the API address.
    pub fn handover(&self) -> MutexGuard<'_, Handover> {
        self.handover.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
    }

    /// The damage of a master, also of this one.
    pub fn damage(&self, id: u64) -> Option<Damage> {
        if id == self.id && self.monitor.refill_target().is_some() {
            return Some(Damage { reason: "its damaged data was set aside".into(), stage: Stage::Refilling });
        }
        self.findings.damage(id)
    }

    /// Whether another master may count on this one for its repair.
    pub fn is_sound(&self) -> bool {
        let is_halted = self.monitor.halted().borrow().is_some();
        !is_halted && self.damage(self.id).is_none() && !self.monitor.condition(self.id).rolled_back
    }

    pub fn last_known(&self) -> LastKnown {
        let committed = self.raft.metrics().borrow_watched().last_applied;
        let seen = self.raft.server_metrics().borrow_watched().clone();
        LastKnown {
            cluster: self.cluster.clone(),
            level: self.replica.shared().level(),
            members: seen.membership_config.nodes().map(|(id, member)| (*id, member.clone())).collect(),
            progress: Mark { term: seen.vote.leader_id.term, committed },
            span: self.monitor.span(),
            suspects: self.findings.suspects(),
        }
    }

    fn comparison(self: &Arc<Self>, options: RepairOptions) -> Comparison {
        Comparison {
            id: self.id,
            raft: self.raft.clone(),
            peers: Arc::clone(&self.peers),
            replica: Arc::clone(&self.replica),
            checkpoints: Arc::clone(&self.checkpoints),
            findings: Arc::clone(&self.findings),
            monitor: Arc::clone(&self.monitor),
            counters: Arc::clone(&self.counters),
            options,
            leader: Box::new(Arc::clone(self)),
        }
    }

    fn file_watch(&self, scrub: &Scrub, log: LogStore) -> Arc<FileWatch> {
        Arc::new(FileWatch {
            owner: Owner { cluster: self.cluster.clone(), id: self.id },
            storage: scrub.storage.clone(),
            log,
            state: Arc::clone(&scrub.state),
            replica: Arc::clone(&self.replica),
            applied_membership: self.applied_membership.clone(),
            checkpoints: Arc::clone(&self.checkpoints),
            findings: Arc::clone(&self.findings),
            monitor: Arc::clone(&self.monitor),
            loss: OnceLock::new(),
        })
    }

    /// The connection to a member.
    pub fn peer(&self, id: u64) -> Option<Arc<Peer>> {
        let metrics = self.raft.metrics();
        let seen = metrics.borrow_watched();
        let member = seen.membership_config.membership().get_node(&id)?;
        Some(self.peers.get(id, &member.peer))
    }

    /// How many masters with a vote answer, this one included, and how many there are; during a change of voters of those, the old
    /// ones or the new ones, that lack more.
    fn answering(&self) -> (usize, usize) {
        let members = self.raft.metrics().borrow_watched().membership_config.clone();
        let answers = |id: &&u64| **id == self.id || self.peers.is_alive(**id);
        let configs = members.membership().get_joint_config().iter();
        let counts = configs.map(|voters| (voters.iter().filter(answers).count(), voters.len()));
        // Twice the answers, less the voters: the least is furthest from a majority.
        counts.min_by_key(|(some, all)| (2 * some).wrapping_sub(*all).cast_signed()).unwrap_or_default()
    }

    /// That there is no quorum, while there is none and so no leader.
    pub fn missing_quorum(&self) -> Option<String> {
        let leaderless = matches!(*self.leadership.borrow(), Leadership::Follower { leader: None });
        let (answering, voters) = if leaderless { self.answering() } else { return None };
        quorum::missing(answering, voters).or_else(|| self.missing_after_rollback(answering, voters))
    }

    fn missing_after_rollback(&self, answering: usize, voters: usize) -> Option<String> {
        let members = self.raft.metrics().borrow_watched().membership_config.clone();
        let answers = |id: &u64| *id == self.id || self.peers.is_alive(*id);
        let abstaining =
            members.membership().voter_ids().filter(|id| answers(id) && self.monitor.condition(*id).rolled_back);
        quorum::missing_after_rollback(answering, abstaining.count(), voters)
    }

    /// Why no leader is known, for whoever waits for one.
    pub fn why_no_leader(&self) -> String {
        let (answering, voters) = self.answering();
        let missing = quorum::missing(answering, voters).or_else(|| self.missing_after_rollback(answering, voters));
        quorum::why_no_leader(missing)
    }

    /// Log id of the last entry, as openraft last reported it.
    pub fn last_log_id(&self) -> Option<LogId> {
        self.raft.data_metrics().borrow_watched().last_log
    }

    /// Ends the tenure because this master stops.
    fn end_tenure(&self) {
        let tenure = self.tenure.lock().unwrap_or_else(std::sync::PoisonError::into_inner).take();
        self.set_leadership(Leadership::Follower { leader: None });
        if let Some(tenure) = tenure {
            tenure.coalescer.close("this master is stopping");
        }
    }
}

/// Fails if the log has another address for this master, and it still runs there. To be called before this process accepts
/// connections, so that whoever answers is another one.
async fn check_not_cloned(raft: &Raft, peers: &Peers, monitor: &Monitor) -> Result<(), Error> {
    let seen = raft.metrics().borrow_watched().clone();
    let in_log = seen.membership_config.membership().get_node(&seen.id);
    let Some(original) = in_log.filter(|member| member.peer != peers.process().address) else { return Ok(()) };
    // An older release accepts the connection; a newer one refuses it, and so learns of the clone.
    let accepted = peers.reach(seen.id, &original.peer).await.is_ok();
    if accepted || monitor.halted().borrow().is_some() {
        return Err(Error::Cloned(format!("{CLONE_MARK} at {} ({})", original.peer, original.name)));
    }
    Ok(())
}

/// Whether a master is removed, and a membership without it is committed: until then its vote may be needed.
fn is_removed(inner: &Inner, id: u64) -> bool {
    let is_member = inner.applied_membership.borrow().membership().get_node(&id).is_some();
    !is_member && removal::is_removed(&inner.replica.current(), id)
}

/// Ends the process when openraft has stopped: after a disk error it answers nothing, and this master must not look
/// healthy.
async fn watchdog(raft: Raft, durability: Arc<Durability>, fatal: Arc<dyn Fn(String) + Send + Sync>) {
    // This channel closes with openraft's core. Unlike that of the metrics, it does not change with each entry.
    let mut votes = raft.watch_vote_progress();
    while votes.changed().await.is_ok() {}
    fatal(stop_reason(&raft.metrics(), &durability));
}

/// Why openraft has stopped.
fn stop_reason(metrics: &MetricsReceiver, durability: &Durability) -> String {
    let reported = || metrics.borrow_watched().running_state.as_ref().err().map(ToString::to_string);
    let error = durability.failure().or_else(reported);
    format!("openraft has stopped: {}", error.as_deref().unwrap_or("its core task panicked; see the log above"))
}

fn raft_config(options: &Options) -> Result<Config, Error> {
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let lease = ms(options.timers.election_max);
    let gap_max = lease.saturating_sub(2);
    let heartbeat = ms(options.timers.heartbeat * 3 / 2).min(gap_max);
    let config = Config {
        cluster_name: options.cluster.clone(),
        heartbeat_interval: heartbeat,
        // A follower that has just taken entries gets no heartbeat.
        heartbeat_min_interval: Some((heartbeat / 3).min(gap_max - heartbeat)),
        // The deadline of a request for a vote.
        election_timeout_min: lease.saturating_sub(1),
        election_timeout_max: lease.saturating_add(ms(OPENRAFT_LEASE)),
        // `LogStore` applies a lower limit.
        max_payload_entries: options.limits.append_entries.max(Limits::default().append_entries),
        // See `snapshot_policy`.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // See `election`.
        enable_elect: false,
        enable_leader_restore: Some(false),
        // A leader hands over before it is removed, and openraft's task for that would wake at each append.
        removed_leader_step_down: StepDownPolicy::Never,
        // A master could get the entry that removes it (see `membership`).
        broadcast_submitted_on_append: Some(false),
        // See `rollback`.
        allow_log_reversion: Some(true),
        ..Config::default()
    };
    config.validate().map_err(|error| Error::Timers(error.to_string()))
}
