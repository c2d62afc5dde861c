//! Scheduler and controllers of the leader: started when this master begins a tenure, and stopped when the tenure ends.
//! Nothing that a leader starts outlives its tenure.

use std::sync::Arc;
use std::time::Duration;

use base::{Backoff, Stopping, TaskGroup};
use consensus::{Consensus, Leadership};
use objects::allocation::Network;
use registry::Registry;
use scheduler::Standby;
use state::Token;
use store::{FencedStore, Liveness, Store};
use tokio::sync::watch;
use tracing::{info, warn};

pub use crate::authorities::Published;

/// How long the controllers wait at most for the scheduler's first bindings. A master that has just started reads every
/// pod for them, and the controllers' first pass would share the CPU with it.
const SCHEDULER_HEAD_START: Duration = Duration::from_secs(10);

/// One Event is kept for so many bytes of the state's limit, so that Events take about an eighth of it.
const STATE_BYTES_PER_EVENT: u64 = 8 << 10;

/// What scheduler and controllers need.
pub struct Dependencies {
    /// Whether this master leads, and in which tenure.
    pub leadership: watch::Receiver<Leadership>,
    /// The store without a fence; each tenure adds its own.
    pub store: Store,
    /// Compacts the history, lists the masters and raises the level.
    pub consensus: Arc<Consensus>,
    /// The heartbeats of nodes, which consensus records.
    pub liveness: Arc<Liveness>,
    /// The number of the cluster's epoch.
    pub epoch: u64,
    /// How long a node may be without a heartbeat.
    pub node_grace: Duration,
    /// Address ranges of a new cluster.
    pub network: Network,
    /// What the controllers report for the status of the cluster.
    pub observed: Arc<controllers::ControllerStatus>,
    /// The authorities that clients and aggregated API servers trust, published into every namespace and for these servers.
    pub published: watch::Receiver<Published>,
    /// The path of all writes, shared with the API server.
    pub registry: Arc<Registry>,
    /// Seals the keys that sign tokens.
    pub seal: Arc<identity::Seal>,
    /// The keys that seal Secrets.
    pub data_keys: Arc<identity::DataKeys>,
    /// Signs certificates for CertificateSigningRequests.
    pub authority: Arc<identity::Authority>,
    /// Authenticates this master to the agents of nodes. The simulator has none.
    pub agent_tls: Option<Arc<rustls::ClientConfig>>,
    /// Ends the present tenure, and [`run`].
    pub stopping: Stopping,
}

/// Runs scheduler and controllers in each tenure of this master, until it stops.
pub async fn run(mut dependencies: Dependencies) {
    loop {
        let standby = Arc::new(Standby::default());
        let (prepared, store) = (Arc::clone(&standby), dependencies.store.clone());
        let following = TaskGroup::new("follower");
        following.spawn("scheduler standby", async move { prepared.follow(&store).await });
        let next = dependencies.leadership.wait_for(|now| matches!(now, Leadership::Leader { .. }));
        let token = match dependencies.stopping.unless(next).await {
            Some(Ok(now)) => match *now {
                Leadership::Leader { token } => token,
                Leadership::Follower { .. } => continue,
            },
            // Stopping, or consensus has ended.
            Some(Err(_)) | None => return,
        };
        following.abort_and_join().await;
        if versions::has_fault(versions::Fault::ExitAsLeader) {
            tracing::error!("planted fault: exiting as leader");
            std::process::exit(1);
        }
        info!(token = token.0, "starting scheduler and controllers");
        let scope = dependencies.stopping.child();
        let published = dependencies.published.borrow_and_update().clone();
        let running = start(&dependencies, published, token, standby, scope.stopping());
        let over = async {
            tokio::select! {
                // Consensus has logged the reason.
                _ = dependencies.leadership.wait_for(|now| *now != Leadership::Leader { token }) => {}
                // They restart with the current authorities.
                Ok(()) = dependencies.published.changed() => {}
            }
        };
        let _ = dependencies.stopping.unless(over).await;
        scope.trigger();
        running.abort_and_join().await;
        info!(token = token.0, "scheduler and controllers have stopped");
    }
}

fn start(
    dependencies: &Dependencies,
    published: Published,
    token: Token,
    standby: Arc<Standby>,
    stopping: Stopping,
) -> TaskGroup {
    let group = TaskGroup::new("leader");
    let store = FencedStore::new(dependencies.store.clone(), token);
    let (scheduler_store, scheduler_registry) = (store.clone(), Arc::clone(&dependencies.registry));
    let prepared = Arc::clone(&standby);
    group.spawn(
        "scheduler",
        restarting("scheduler", stopping.clone(), move |stopping| {
            scheduler::run(scheduler_store.clone(), Arc::clone(&scheduler_registry), Arc::clone(&prepared), stopping)
        }),
    );
    group.spawn("rebalancing", rebalancing(store.clone(), Arc::clone(&dependencies.observed), stopping.clone()));
    let (liveness, consensus) = (Arc::clone(&dependencies.liveness), Arc::clone(&dependencies.consensus));
    let members = Arc::clone(&dependencies.consensus);
    let mut options = controllers::Options::new(
        published.serving.as_str(),
        Arc::clone(&dependencies.seal),
        Arc::new(move |until| {
            let consensus = Arc::clone(&consensus);
            Box::pin(async move { consensus.compact(until).await })
        }),
    );
    options.data_keys = Some(Arc::clone(&dependencies.data_keys));
    options.signer = Some(dependencies.authority.clone());
    let events_max = usize::try_from(dependencies.store.bytes_max() / STATE_BYTES_PER_EVENT).unwrap_or(usize::MAX);
    options.events_max = options.events_max.min(events_max);
    options.epoch = dependencies.epoch;
    options.node_grace = dependencies.node_grace;
    options.network = dependencies.network;
    options.master_urls = Arc::new(move || members.serving_api_urls());
    options.ask_agent = dependencies.agent_tls.clone().map(ask_agent);
    options.status = Arc::clone(&dependencies.observed);
    options.extension_authentication = published.extension;
    options.scheduler = Some(standby.progress());
    options.real_time = controllers::RealTime::resume(&store.current());
    let timekeeping = options.real_time.clone().keep(store.clone());
    let registry = Arc::clone(&dependencies.registry);
    let running = restarting("controllers", stopping, move |stopping| {
        controllers::run(store.clone(), Arc::clone(&registry), Arc::clone(&liveness), options.clone(), stopping)
    });
    let (consensus, store) = (Arc::clone(&dependencies.consensus), dependencies.store.clone());
    group.spawn("controllers", async move {
        crate::level::initialize(&consensus, &store).await;
        let mut scheduler = standby.progress();
        if tokio::time::timeout(SCHEDULER_HEAD_START, scheduler.wait_for(Option::is_some)).await.is_err() {
            info!("scheduler has not finished its first plan, starting controllers");
        }
        futures::future::join(timekeeping, running).await;
    });
    group
}

fn ask_agent(tls: Arc<rustls::ClientConfig>) -> controllers::AskAgent {
    Arc::new(move |node, path| {
        let tls = Arc::clone(&tls);
        Box::pin(async move { apiserver::ask_agent(&node, tls, &path).await })
    })
}

async fn rebalancing(store: FencedStore, observed: Arc<controllers::ControllerStatus>, stopping: Stopping) {
    let is_mass_failure: Arc<dyn Fn() -> bool + Send + Sync> = Arc::new(move || observed.evictions_held());
    let work = move |stopping| scheduler::rebalance(store.clone(), Arc::clone(&is_mass_failure), stopping);
    restarting("rebalancing", stopping, work).await;
}

/// Runs a task, and restarts it when it ends before the tenure does, also after a panic.
pub(crate) async fn restarting<F, W>(name: &'static str, stopping: Stopping, work: W)
where
    F: Future + Send + 'static,
    F::Output: base::task::Outcome,
    W: Fn(Stopping) -> F,
{
    let mut backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(10));
    loop {
        let ending = base::task::spawn(name, work(stopping.clone())).join().await;
        if stopping.is_stopping() {
            return;
        }
        warn!(task = name, ?ending, "task exited unexpectedly, restarting it");
        if !stopping.sleep(backoff.next_delay()).await {
            return;
        }
    }
}
