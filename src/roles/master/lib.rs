//! A master: storage, consensus, API server, and on the leader scheduler and controllers, started and stopped in order.
//!
//! It founds, joins or resumes a cluster. Nothing is decided here; every part is built in its own crate and wired here.

mod api_address;
mod api_names;
mod authorities;
mod bootstrap;
mod certificates;
mod cluster;
mod cluster_identity;
pub mod config;
mod disk;
mod error;
mod exclusions;
mod folder;
pub mod health;
mod insight;
mod join;
mod judge;
mod key_replacement;
mod level;
mod maintenance;
pub mod memory;
mod network;
mod new_data;
mod own_addresses;
mod quorum;
mod rebuild;
mod record;
mod removal;
mod repair;
mod restore;
mod restricted_status;
mod state_size;
mod survivors;
pub mod tenure;
mod usage;
mod volume_usage;
mod web;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use backups::backup_store;
use base::Stopping;
use consensus::{Consensus, Limits, TlsDialer, TlsListener};
use database::Storage;
use futures::FutureExt;
use futures::future::BoxFuture;
use identity::Authority;
use identity::epoch::founded_as;
use store::{Liveness, Proposer, Store};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};
use tracing::{info, warn};

pub use api_address::check_new_api_address;
pub use apiserver::audit;
pub use bootstrap::{enroll, is_joining};
pub use cluster_identity::assign_to_cluster;
pub use consensus::backup as consensus_backup;
pub use consensus::{Member, Timers};
pub use error::Error;
pub use folder::check_unused;
pub use join::precheck::{NameHolder, Precheck, PrecheckRequest};
pub use objects::allocation::Network;
pub use rebuild::{RebuildRequest, Rebuilt, rebuild};
pub use record::Record;
pub use restore::{restore, restore_site};
pub use web::Pages as DashboardPages;

/// Longest transfer of leadership when a leader stops; beyond it an election is quicker.
const TRANSFER_DEADLINE: Duration = Duration::from_secs(2);
/// How long requests in flight may take after the master has begun to stop.
const DRAIN_DEADLINE: Duration = Duration::from_secs(5);
/// The same after the log has failed: requests in flight can only be answered with an error.
const DRAIN_DEADLINE_FAILED: Duration = Duration::from_millis(500);

/// A port: the address to listen on, and the address by which others reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    /// Address to listen on.
    pub listen: SocketAddr,
    /// `host:port` by which others reach it.
    pub advertise: String,
}

/// How a master that has no data yet finds its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinOptions {
    /// API addresses of masters, in any order, any of them down.
    pub masters: Vec<String>,
    /// A join token for masters.
    pub token: identity::JoinToken,
    /// How long joining may take: an election may be under way, or the masters still coming up.
    pub deadline: Duration,
}

/// Settings of a master.
#[derive(Debug, Clone)]
pub struct Options {
    /// Name of the master, as `status` shows it.
    pub name: String,
    /// Data folder, used by this master only.
    pub dir: PathBuf,
    /// The file that these settings are from. A data folder that is deleted together with it is not written again.
    pub config_file: Option<PathBuf>,
    /// The API port.
    pub api: Port,
    /// The port for other masters.
    pub peers: Port,
    /// Peer addresses at which other masters are looked for that do not answer at those in the log.
    pub other_masters: Vec<String>,
    /// Further names and addresses for the API certificate.
    pub names: Vec<String>,
    /// How to join a cluster when the folder is empty; without it a new cluster is founded.
    pub join: Option<JoinOptions>,
    /// Address ranges of a new cluster. One that exists keeps its own, and gets those of IPv6 if it has none.
    pub network: Network,
    /// Heartbeat and election timers.
    pub timers: Timers,
    /// Minimum number of Raft log entries between snapshots, unless they exceed both 64 MiB and the state's size.
    pub snapshot_every: u64,
    /// Time without a heartbeat after which a node is NotReady.
    pub node_grace: Duration,
    /// Size limit of the state in bytes, as [`state::State::bytes`] counts it: beyond it, writes that make the state
    /// grow are refused. By default it follows the memory of the smallest master.
    pub state_bytes_max: Option<u64>,
    /// The shares of this master's memory.
    pub budget: memory::Budget,
    /// When backups are made, and where they go.
    pub backups: backups::local::Options,
    /// Audit log: which requests are recorded, and where.
    pub audit: audit::Options,
    /// What it serves once the dashboard has a URL.
    pub dashboard: Option<Arc<dyn DashboardPages>>,
}

/// Replacements for two parts of a master, for tests with injected faults. No configuration leads here.
#[derive(Debug, Clone, Copy)]
pub struct Overrides {
    /// Opens the data folder's database.
    pub open: fn(&Path) -> Result<Storage, database::Error>,
    /// Wraps the proposer between the store and consensus.
    pub proposer: fn(Arc<dyn Proposer>) -> Arc<dyn Proposer>,
}

impl Default for Overrides {
    fn default() -> Self {
        Self { open: Storage::open, proposer: |own| own }
    }
}

/// Runs a master until `stopping`; `up` is sent its record once its API port is open, or it has begun a repair.
///
/// # Errors
/// [`Error`] when it cannot start, or when its log or its API server fails.
pub fn run(options: Options, up: oneshot::Sender<Record>, stopping: Stopping) -> BoxFuture<'static, Result<(), Error>> {
    run_with(options, Overrides::default(), up, stopping)
}

/// As [`run`], with these replacements.
///
/// # Errors
/// As [`run`].
pub fn run_with(
    options: Options,
    overrides: Overrides,
    up: oneshot::Sender<Record>,
    stopping: Stopping,
) -> BoxFuture<'static, Result<(), Error>> {
    Box::pin(async move {
        database::limit_write_buffers(options.budget.write_buffers);
        state::limit_view_cache(options.budget.views);
        let mut up = Some(up);
        loop {
            if let Err(error) = Box::pin(serve(&options, overrides, &mut up, &stopping)).await {
                Box::pin(repair::run(&options, error, &mut up, &stopping)).await?;
            }
            if stopping.is_stopping() {
                break;
            }
        }
        Ok(())
    })
}

/// Starts the master, and runs it until it is `stopping`, fails, or must restart with a rewritten database.
async fn serve(
    options: &Options,
    overrides: Overrides,
    up: &mut Option<oneshot::Sender<Record>>,
    stopping: &Stopping,
) -> Result<(), Error> {
    let mut api_listener = bind("API", "the key `api.listen`", options.api.listen).await?;
    let peers_listener = bind("peers", "the key `peers.listen`", options.peers.listen).await?;
    if !options.dir.join(record::FILE).exists() {
        folder::check_unused(&options.dir)?;
    }
    // Before a cluster is founded or joined: a master that cannot write its audit log must not start.
    let log = audit::Log::open(options.audit.clone())?;
    let (mut record, authority) = match record::load(&options.dir)? {
        Some(known) => known,
        None => bootstrap::found_or_join(options, None).await?,
    };
    if record.removed {
        return Err(Error::Removed(options.dir.clone()));
    }
    let authority = Arc::new(authority);
    let certificates = certificates::Certificates::issue(&authority, &record, options)?;

    let (fatal, mut failed) = mpsc::channel::<String>(1);
    record::complete_replacement(&options.dir, &mut record)?;
    let data = options.dir.join(record::DATA);
    database::complete_replacement(&data)?;
    if record.begun {
        Storage::must_exist(&data)?;
    }
    let seal = Arc::new(authority.signing_seal()?);
    let data_keys = Arc::new(authority.data_keys()?);
    let authorities = authorities::Authorities::new(
        &options.dir,
        Arc::clone(&authority),
        certificates.clone(),
        Arc::clone(&seal),
        Arc::clone(&data_keys),
    )?;
    let hearing = Arc::clone(&authorities);
    let storage = (overrides.open)(&data)?;
    let (compaction, snapshots) = (storage.compaction_space(), storage.snapshots().clone());
    record::remove_leftover(&options.dir);
    let liveness = Arc::new(Liveness::default());
    let member = Member {
        name: options.name.clone(),
        peer: options.peers.advertise.clone(),
        api: format!("https://{}", options.api.advertise),
    };
    let (consensus, replica) = Consensus::start(
        consensus::Options {
            cluster: record.cluster.clone(),
            id: record.id,
            member,
            other_masters: options.other_masters.clone(),
            listener: Box::new(TlsListener::new(peers_listener, certificates.peer_server.clone())),
            dialer: Arc::new(TlsDialer(certificates.peer_client.clone())),
            timers: options.timers.clone(),
            limits: Limits {
                snapshot_every: options.snapshot_every,
                tail_bytes: options.budget.log_tail,
                ..Limits::default()
            },
            incarnation: base::random::u128(),
            sealer: Some(data_keys.clone()),
            announced: Arc::new(move |message| hearing.hear(message)),
            repair: repair::options(&options.dir, record.cluster.clone()),
            fatal: Arc::new(move |reason: String| {
                // A full channel already holds a reason to end.
                let _ = fatal.try_send(reason);
            }),
        },
        storage,
        Arc::clone(&liveness),
    )
    .await?;
    let begun = begin(&options.dir, &mut record, &consensus).await;
    let keeper = match begun.and_then(|()| repair::Keeper::new(options, &record, &authorities)) {
        Ok(keeper) => keeper,
        Err(error) => {
            // Its threads use the data folder, and the process is about to end.
            consensus.shutdown().await;
            return Err(error);
        }
    };
    let was_repaired = consensus.is_refilling();
    if was_repaired {
        // Clients are refused, and turn to other masters. The process has started, however long the refill takes.
        drop(api_listener);
        drop(up.take().map(|up| up.send(record.clone())));
        let refilled = tokio::select! {
            () = consensus.refilled() => bind("API", "the key `api.listen`", options.api.listen).await.map(Some),
            () = stopping.stopped() => Ok(None),
            outcome = ended(&options.dir, &consensus, &mut failed) => outcome.map(|()| None),
            error = keeper.watch() => Err(error),
        };
        let Ok(Some(listener)) = refilled else {
            return shut_down(&options.dir, &consensus, &keeper, refilled.map(drop), stopping).await;
        };
        api_listener = listener;
    }
    let store = Store::new(replica, (overrides.proposer)(consensus.clone()));
    let _exemption = own_addresses::exempt_from_proxy(store.clone(), Arc::clone(&consensus));
    let memory = memory::Reporter::new(
        &options.name,
        options.budget,
        options.state_bytes_max,
        store.clone(),
        Arc::clone(&consensus),
    );
    let observed = Arc::new(controllers::ControllerStatus::default());
    let disk = disk::Disk::of(&data);
    let operations = maintenance::Operations::new(options, &record.cluster, &store, &consensus, &certificates, &disk);
    let maintaining = operations.start(stopping);
    let backups = backups::local::Backups::new(
        &options.dir,
        &options.name,
        options.backups.clone(),
        Arc::clone(&consensus),
        disk.clone(),
        &record.cluster,
        Arc::clone(&authority),
    );
    let backup_store =
        Arc::new(backup_store::Service::new(store.clone(), Arc::clone(&seal), &record.cluster, &options.dir));
    let monitor = health::Monitor::new(
        Arc::clone(&keeper),
        &options.name,
        options.backups.clone(),
        store.clone(),
        Arc::clone(&authority),
        certificates.clone(),
        Arc::clone(&memory),
    );
    let holder = api_address::Holder::new(
        &record.cluster,
        options.api.listen,
        store.clone(),
        certificates.clone(),
        Arc::clone(&authority),
    );
    let (pages, own) = (options.dashboard.clone(), options.api.advertise.clone());
    let web = web::Web { pages, own, tls: Arc::clone(&certificates.api_client), client: Default::default() };
    let environment = notifications::RunningMaster {
        consensus: Arc::clone(&consensus),
        api: options.api.advertise.clone(),
        tls: Arc::clone(&certificates.own_api_client),
    };
    let notifier = notifications::Notifier::new(
        Arc::new(environment),
        store.clone(),
        Arc::clone(&seal),
        &record.cluster,
        &options.name,
        &options.dir,
    );
    let serving = cluster::Serving::new(
        Arc::clone(&consensus),
        store.clone(),
        Arc::clone(&authorities),
        Arc::clone(&observed),
        &certificates,
        (Arc::clone(&holder), web, Arc::clone(&notifier), operations),
        (&record.cluster, Arc::clone(&disk), Arc::clone(&backups), Arc::clone(&backup_store), Arc::clone(&monitor)),
    );

    // The API server stops after scheduler and controllers: while leadership is transferred, requests in flight still
    // reach a leader.
    let leading = stopping.child();
    let api = base::Shutdown::new();
    let service_ranges = vec![options.network.services];
    let api_options = apiserver::Options {
        audit: Some(log),
        in_flight_bytes_max: options.budget.in_flight,
        service_ranges,
        ..apiserver::Options::default()
    };
    let cluster = Arc::clone(&serving) as Arc<dyn apiserver::Cluster>;
    let registry = apiserver::new_registry(&api_options, store.clone(), Arc::clone(&cluster));
    let tenure = base::task::spawn(
        "tenure",
        tenure::run(tenure::Dependencies {
            leadership: consensus.leadership(),
            store: store.clone(),
            consensus: Arc::clone(&consensus),
            liveness,
            epoch: identity::Epoch::of_cluster(&record.cluster).number(),
            node_grace: options.node_grace,
            network: options.network,
            observed,
            published: authorities.published(),
            registry: Arc::clone(&registry),
            seal,
            data_keys,
            authority: Arc::clone(&authority),
            agent_tls: Some(Arc::clone(&certificates.agent_client)),
            stopping: leading.stopping(),
        }),
    );
    let advancing = base::task::spawn(
        "maintenance",
        maintenance::run_leader(Arc::clone(&serving), Arc::clone(&registry), leading.stopping()),
    );
    let renewal =
        base::task::spawn("certificates", certificates.clone().keep_fresh(Arc::clone(&authority), stopping.clone()));
    let naming = base::task::spawn(
        "service-address",
        certificates.clone().follow_network(Arc::clone(&authority), store.clone(), stopping.clone()),
    );
    // Before the API port serves, so that a restart causes no certificate error.
    api_names::apply(&certificates, &authority, &store.shared());
    let following_names = base::task::spawn(
        "api-names",
        api_names::follow(certificates.clone(), Arc::clone(&authority), store.clone(), stopping.clone()),
    );
    let recording_names = base::task::spawn(
        "configured-names",
        api_names::record_configured(record.id, options.names.clone(), store.clone(), stopping.clone()),
    );
    let following = base::task::spawn("authorities", authorities.follow(store.clone(), stopping.clone()));
    let comparison = base::task::spawn("network", network::compare(options.network, store.clone(), stopping.clone()));
    let uploading = base::task::spawn(
        "backup-store",
        backup_store::run_leader(
            backup_store,
            Arc::clone(&backups),
            Arc::clone(&certificates.agent_client),
            consensus.leadership(),
        ),
    );
    let saving = base::task::spawn("backups", backups.run(record.id, stopping.clone()));
    let losses = base::task::spawn("quorum", quorum::watch(Arc::clone(&consensus), stopping.clone()));
    let monitoring = base::task::spawn("health", monitor.run(Arc::clone(&consensus), stopping.clone()));
    let tracking =
        base::task::spawn("workloads", Arc::clone(&serving.workloads).run(Arc::clone(&consensus), stopping.clone()));
    let notifying = base::task::spawn("notifications", notifications::run(notifier, stopping.clone()));
    let sampling =
        base::task::spawn("usage", usage::record(Arc::clone(&serving.usage), store.clone(), stopping.clone()));
    let budgeting = base::task::spawn("memory", memory.run(stopping.clone()));
    let state_size = base::task::spawn("state-size", state_size::watch(store.clone(), stopping.clone()));
    let room = base::task::spawn(
        "disk",
        disk::watch(disk, compaction, snapshots, Arc::clone(&consensus), store.clone(), stopping.clone()),
    );
    let dir: Arc<Path> = options.dir.as_path().into();
    let storing = base::task::spawn("repair-file", repair::keep_stored(Arc::clone(&dir), Arc::clone(&consensus)));
    let last_repair = repair::RepairFile::load(&dir).recent(base::clock::now()).pop().filter(|_| was_repaired);
    let reporting = last_repair
        .map(|last| base::task::spawn("repair-event", repair::report(store.clone(), options.name.clone(), last)));
    // It stops last: open connections need its rules while they drain.
    let address = base::Shutdown::new();
    let holding = base::task::spawn("api-address", Arc::clone(&holder).run(Arc::clone(&consensus), address.stopping()));
    let (abort, tls) = (base::Shutdown::new(), certificates.api_server.clone());
    let (aborted, server) =
        (abort.stopping(), apiserver::serve(api_options, api_listener, tls, registry, cluster, api.stopping()));
    let served = base::task::spawn("api", async move { aborted.unless(server).await.unwrap_or(Ok(())) });
    let served = served.join().shared();
    // The receiver may have been dropped.
    drop(up.take().map(|up| up.send(record.clone())));

    let outcome = tokio::select! {
        biased;
        never = log_readiness(options, &record, &consensus) => match never {},
        () = stopping.stopped() => Ok(()),
        error = keeper.watch() => Err(error),
        ending = served.clone() => Err(Error::Api(format!("{ending:?}"))),
        outcome = ended(&options.dir, &consensus, &mut failed) => outcome,
    };
    serving.drain();
    notifying.abort_and_join().await;
    leading.trigger();
    tenure.join().await;
    advancing.join().await;
    uploading.abort_and_join().await;
    if outcome.is_ok()
        && let Err(error) = consensus.transfer_leadership(tokio::time::Instant::now() + TRANSFER_DEADLINE).await
    {
        warn!(%error, "failed to transfer leadership; the other masters will hold an election");
    }
    if outcome.is_ok() {
        holder.hand_over().await;
    }
    api.trigger();
    let drain = if outcome.is_ok() { DRAIN_DEADLINE } else { DRAIN_DEADLINE_FAILED };
    if tokio::time::timeout(drain, served.clone()).await.is_err() {
        warn!("timed out draining requests, aborting them");
        abort.trigger();
        served.await;
    }
    address.trigger();
    holding.join().await;
    renewal.abort_and_join().await;
    naming.abort_and_join().await;
    following_names.abort_and_join().await;
    recording_names.abort_and_join().await;
    following.abort_and_join().await;
    comparison.abort_and_join().await;
    losses.abort_and_join().await;
    saving.abort_and_join().await;
    monitoring.abort_and_join().await;
    tracking.abort_and_join().await;
    sampling.abort_and_join().await;
    state_size.abort_and_join().await;
    budgeting.abort_and_join().await;
    room.abort_and_join().await;
    storing.abort_and_join().await;
    maintaining.abort_and_join().await;
    if let Some(reporting) = reporting {
        reporting.abort_and_join().await;
    }
    shut_down(&options.dir, &consensus, &keeper, outcome, stopping).await
}

/// Logs that the master is ready once it has the state.
async fn log_readiness(options: &Options, record: &Record, consensus: &Consensus) -> ! {
    if !consensus.has_state() {
        info!(peers = %options.peers.advertise, "waiting for the state; the leader must reach this master's peer port");
        consensus.state_received().await;
    }
    let cluster = &record.cluster;
    info!(master = %options.name, id = record.id, api = %options.api.advertise, %cluster, "master is ready");
    std::future::pending().await
}

/// Stops consensus, and writes again the files that were lost. Returns `outcome`, unless a new database has cured it.
async fn shut_down(
    dir: &Path,
    consensus: &Consensus,
    keeper: &Arc<repair::Keeper>,
    outcome: Result<(), Error>,
    stopping: &Stopping,
) -> Result<(), Error> {
    let last_known = consensus.last_known();
    let salvage = consensus.shutdown().await;
    if matches!(outcome, Err(Error::Removed(_) | Error::DirectoryGone { .. })) {
        return outcome;
    }
    keeper.check().await?;
    if let Some(last_known) = last_known {
        repair::store(&dir.into(), last_known).await;
    }
    let Some(salvage) = salvage else { return outcome };
    keeper.rewrite_database(salvage, stopping).await?;
    match outcome {
        Err(error) if error.forbids_restart() => Err(error),
        _ => Ok(()),
    }
}

/// Waits until consensus cannot go on, and returns why. `failed` receives its fatal errors.
async fn ended(dir: &Path, consensus: &Consensus, failed: &mut mpsc::Receiver<String>) -> Result<(), Error> {
    tokio::select! {
        reason = failed.recv() => Err(match consensus.corruption() {
            Some(damage) => damage.into(),
            None => Error::Log(reason.unwrap_or_else(|| "the Raft log stopped".into())),
        }),
        error = consensus.halted() => Err(error.into()),
        // Its clients wait for answers that it can no longer give; others can.
        () = consensus.removed() => record::remove(dir).and(Err(Error::Removed(dir.to_owned()))),
    }
}

/// Records that the log has begun; the log of a new cluster begins with its first membership.
async fn begin(dir: &Path, record: &mut Record, consensus: &Consensus) -> Result<(), Error> {
    record::begin(dir, record)?;
    if record.founder {
        consensus.initialize().await?;
    }
    Ok(())
}

async fn bind(what: &'static str, setting: &'static str, address: SocketAddr) -> Result<TcpListener, Error> {
    TcpListener::bind(address).await.map_err(|source| Error::Bind { what, address, setting, source })
}

/// The kubeconfig of an administrator, issued by the master whose folder this is.
///
/// # Errors
/// [`Error::NoMaster`] when the folder holds none; [`Error::Identity`] when its authority cannot issue.
pub fn administrator(dir: &Path) -> Result<(Authority, identity::Credential), Error> {
    let (_, authority) = record::load(dir)?.ok_or_else(|| Error::NoMaster(dir.to_owned()))?;
    let credential = authority.administrator("admin")?;
    Ok((authority, credential))
}

/// As [`administrator`], for a command that does not save the credential.
///
/// # Errors
/// As [`administrator`].
pub fn temporary_administrator(dir: &Path) -> Result<(Authority, identity::Credential), Error> {
    let (authority, _) = administrator(dir)?;
    let credential = authority.temporary_administrator("admin")?;
    Ok((authority, credential))
}

/// Writes the keys of the master in `dir` to a file of their own, without which no backup can be decrypted.
///
/// # Errors
/// [`Error::NoMaster`], [`Error::Backup`] when the file has anything but these keys, or why they cannot be read or written.
pub fn export_keys(dir: &Path, to: &Path) -> Result<(), Error> {
    // A master that has lost its record still has its keys.
    if !dir.join(record::FILE).exists() && !dir.join(record::KEYS).exists() {
        return Err(Error::NoMaster(dir.to_owned()));
    }
    let keys = record::load_keys(dir)?.newest();
    let target = backups::local::check_keys_target(to, &keys)?;
    Ok(keys.write(&target)?)
}

/// Whether the master in this folder was removed from its cluster.
pub fn was_removed(dir: &Path) -> bool {
    record::load(dir).ok().flatten().is_some_and(|(record, _)| record.removed)
}

/// The id of the cluster that the master in this folder belongs to; `None` when there is none.
pub fn cluster_id(dir: &Path) -> Option<String> {
    record::load(dir).ok().flatten().map(|(record, _)| founded_as(&record.cluster).to_owned())
}
