//! The simulated nodes, and when each of them gets an endpoint.
//!
//! Unlike those of `barque hollow`, they have the traffic and the two connections of a real agent, and appear in each
//! other's watches of Nodes. They run on threads of their own, so that they do not delay the benchmark's watch of pods.
//! Their pods, their views of the network and their heartbeats each have separate threads. Otherwise a heartbeat would
//! wait behind the work of all nodes, and its node would become NotReady.

use std::collections::{BTreeMap, HashMap};
use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use agent::{FullTraffic, HollowOptions, SharedLimits, Trust};
use base::Stopping;
use client::{Address, Client, Endpoints, Kubeconfig, Pings};
use harness::fixture::Access;
use harness::{Error, wait_paced};
use identity::{ReloadableCert, ReloadableTrust, tls};
use network_model::view::changes::{Objects, differences};
use network_model::view::{Node, Service, Slice, View};
use runtime::Scope;
use runtime::sim::{Sim, SimOptions};
use serde_json::Value;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::api::failed;

/// The label of these nodes, with the value `true`.
pub const SIMULATED: &str = "bench.example/simulated";
/// The pods that a node has room for.
pub const PODS_MAX: u32 = 110;

/// Pods get addresses from the upper half of the pod range, so that the real agent writes rules for them. No node's
/// range is there, so no packet goes to them.
const FIRST_ADDRESS: u32 = Ipv4Addr::new(10, 48, 0, 0).to_bits();
/// The addresses that the simulated runtime takes for each node.
const ADDRESSES_PER_NODE: u32 = 1_024;
/// About the time that Docker takes to start a container. A pod reports its address meanwhile.
const START_DELAY: Duration = Duration::from_millis(500);
/// The concurrent requests of all nodes, without heartbeats and watches, which must not wait behind them.
const CALLS_PARALLEL: usize = 128;
/// How long a node waits for a connection or a ping. It is longer than on a real node, which has its own cores.
const PATIENCE: Duration = Duration::from_secs(15);
/// How long the views may take to equal the lists.
const VIEW_DEADLINE: Duration = Duration::from_secs(60);

/// The running nodes. Dropping them ends their agents.
pub struct Nodes {
    administrator: Client,
    nodes: Vec<SimulatedNode>,
    arrivals: Arrivals,
    agent_threads: Threads,
    network_threads: Threads,
    heartbeat_threads: Threads,
}

/// A runtime that can be dropped within another.
struct Threads {
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
    handle: Handle,
}

struct SimulatedNode {
    name: String,
    views: watch::Receiver<Option<View>>,
    agent: JoinHandle<Result<(), agent::Error>>,
}

/// By the name of a pod: how many nodes have got its endpoint as ready, and when the last of them did.
#[derive(Clone, Default)]
struct Arrivals(Arc<Mutex<HashMap<String, (usize, Instant)>>>);

impl Nodes {
    /// Starts the agents, spread evenly over the masters.
    pub async fn start(kubeconfig: &Path, count: usize) -> Result<Self, Error> {
        let administrator = Access::load(kubeconfig)?.client(|_| true)?;
        let trust = ReloadableTrust::new(&Kubeconfig::load(kubeconfig)?.trust)?;
        let mut all = Self {
            administrator,
            nodes: Vec::new(),
            arrivals: Arrivals::default(),
            agent_threads: Threads::start("agents")?,
            network_threads: Threads::start("views")?,
            heartbeat_threads: Threads::start("heartbeats")?,
        };
        let spawner = all.agent_threads.handle.clone();
        let network_threads = all.network_threads.handle.clone();
        let heartbeat_threads = all.heartbeat_threads.handle.clone();
        let calls = Arc::new(Semaphore::new(CALLS_PARALLEL));
        let limits = SharedLimits::default();
        for index in 0..count {
            let name = format!("node-{index}");
            let credential = agent::issue_node_credential(&all.administrator, &name).await;
            let certificate = ReloadableCert::new(credential.map_err(failed("issue a node's certificate"))?)?;
            let mut masters = all.administrator.endpoints().addresses();
            let first = index % masters.len();
            masters.rotate_left(first);
            let client = client(masters, tls::api_client(&trust, Some(certificate))?, &calls)?;
            connect_on(&heartbeat_threads, &client).await?;

            let first_address = FIRST_ADDRESS + index as u32 * ADDRESSES_PER_NODE;
            let (sender, views) = watch::channel(None);
            let trust = Trust { clients: Arc::clone(&trust), serving: Arc::clone(&trust) };
            let traffic = FullTraffic {
                trust,
                views: sender,
                network_threads: network_threads.clone(),
                heartbeat_threads: heartbeat_threads.clone(),
            };
            let options = HollowOptions {
                node: name.clone(),
                // The runtime gives this address to no pod.
                address: Ipv4Addr::from_bits(first_address + 1).into(),
                labels: BTreeMap::from([(SIMULATED.to_owned(), "true".to_owned())]),
                taints: Vec::new(),
                pods_max: PODS_MAX,
                registered: watch::Sender::new(false),
                limits: limits.clone(),
                full_traffic: Some(traffic),
            };
            // The tasks of the container runtime belong to the nodes' threads too.
            let _entered = spawner.enter();
            let containers = containers(&name, Ipv4Addr::from_bits(first_address))?;
            let agent = spawner.spawn(agent::run_hollow(options, containers, Arc::new(client), Stopping::never()));
            network_threads.spawn(all.arrivals.clone().record(views.clone()));
            all.nodes.push(SimulatedNode { name, views, agent });
        }
        Ok(all)
    }

    /// Fails if an agent has ended.
    pub fn check(&self) -> Result<(), Error> {
        match self.nodes.iter().find(|node| node.agent.is_finished()) {
            Some(node) => Err(Error::Aborted(format!("the agent of {} has ended", node.name))),
            None => Ok(()),
        }
    }

    /// The present view of each node; empty while it has none.
    pub fn views(&self) -> impl Iterator<Item = View> {
        self.nodes.iter().map(|node| node.views.borrow().clone().unwrap_or_default())
    }

    pub fn forget_arrivals(&self) {
        self.arrivals.lock().clear();
    }

    /// When the last node got a pod's endpoint as ready; `None` while one has not.
    pub fn arrived_at_all(&self, pod: &str) -> Option<Instant> {
        let (nodes, last) = *self.arrivals.lock().get(pod)?;
        (nodes >= self.nodes.len()).then_some(last)
    }

    /// Waits until the view of every node equals what plain lists give.
    pub async fn check_views(&self) -> Result<(), Error> {
        let compare = async || {
            let services = self.list("/api/v1/services", Service::read).await?;
            let slices = self.list("/apis/discovery.k8s.io/v1/endpointslices", Slice::read).await?;
            let nodes = self.list("/api/v1/nodes", Node::read).await?;
            let differs = |view: View| *view.services != services || *view.slices != slices || *view.nodes != nodes;
            match self.views().position(differs) {
                Some(index) => Err(Error::Answer(format!("the view of {} differs", self.nodes[index].name))),
                None => Ok(Some(())),
            }
        };
        wait_paced("views that equal the lists", VIEW_DEADLINE, compare).await
    }

    async fn list<T>(&self, path: &str, read: fn(&Value) -> T) -> Result<Objects<T>, Error> {
        let list = self.administrator.list(path).await?;
        let mut objects = Objects::new();
        for object in list["items"].as_array().into_iter().flatten() {
            let key = ["namespace", "name"].iter().filter_map(|field| object["metadata"][field].as_str());
            objects.insert(Vec::from_iter(key).join("/"), Arc::new(read(object)));
        }
        Ok(objects)
    }
}

impl Threads {
    fn start(name: &str) -> Result<Self, Error> {
        let runtime = tokio::runtime::Builder::new_multi_thread().thread_name(name).enable_all().build();
        let runtime = runtime.map_err(Error::system("start the threads of the nodes"))?;
        Ok(Self { handle: runtime.handle().clone(), runtime: Some(runtime) })
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Arrivals {
    /// Records the endpoints that become ready in one node's views.
    async fn record(self, mut views: watch::Receiver<Option<View>>) {
        let mut known = View::default().slices;
        while views.changed().await.is_ok() {
            let Some(view) = views.borrow_and_update().clone() else { continue };
            let now = Instant::now();
            for (_, before, after) in differences(&known, &view.slices) {
                let were_ready: Vec<&str> = ready_pods(before).collect();
                for pod in ready_pods(after).filter(|pod| !were_ready.contains(pod)) {
                    let mut arrivals = self.lock();
                    let (nodes, last) = arrivals.entry(pod.to_owned()).or_insert((0, now));
                    *nodes += 1;
                    *last = now.max(*last);
                }
            }
            known = view.slices;
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, (usize, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The names of a slice's ready pods, without their namespace.
fn ready_pods(slice: Option<&Arc<Slice>>) -> impl Iterator<Item = &str> {
    let ready = slice.into_iter().flat_map(|slice| &slice.endpoints).filter(|endpoint| endpoint.ready);
    ready.filter_map(|endpoint| Some(endpoint.pod.as_deref()?.split_once('/')?.1))
}

fn client(masters: Vec<Address>, tls: Arc<rustls::ClientConfig>, calls: &Arc<Semaphore>) -> Result<Client, Error> {
    let options = client::Options {
        connect_deadline: PATIENCE,
        pings: Pings { deadline: PATIENCE, ..Pings::default() },
        permits: Some(Arc::clone(calls)),
        ..client::Options::default()
    };
    Ok(Client::with_options(Endpoints::restore(masters, Vec::new())?, tls, options))
}

/// Opens the connection that carries a node's calls and heartbeats. It stays on the threads that have opened it. If it
/// breaks, the next one belongs to the threads of the first caller.
async fn connect_on(threads: &Handle, client: &Client) -> Result<(), Error> {
    let client = client.clone();
    let connecting = threads.spawn(async move { client.get("/version").await });
    connecting.await.map_err(failed("connect a node"))??;
    Ok(())
}

fn containers(node: &str, first_address: Ipv4Addr) -> Result<Sim, Error> {
    let options = SimOptions {
        first_address: Some(first_address),
        start_delay: START_DELAY,
        cpu_millis: 32_000,
        memory_bytes: 128 << 30,
        ..SimOptions::default()
    };
    Scope::new("bench", node)
        .and_then(|scope| Sim::open(scope, options))
        .map_err(failed("simulate a container runtime"))
}
