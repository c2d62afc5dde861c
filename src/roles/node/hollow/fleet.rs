//! Starts and stops the hollow nodes of one process.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use base::task::Task;
use base::{Shutdown, Stopping};
use client::{Address, Call, Client, Endpoints, ListWatch, PatchKind, Pings, Reflector, RevisionFloor};
use futures::{StreamExt, stream};
use http::Method;
use identity::node_labels::HOLLOW;
use identity::{CaBundle, ReloadableCert, tls};
use runtime::Scope;
use runtime::sim::{Sim, SimOptions};
use serde_json::{Value, json};
use tokio::sync::{Semaphore, watch};

use crate::hollow::{Error, Options, checks};

const NODES: &str = "/api/v1/nodes";
/// The nodes that are started or stopped at a time: enough to fill the masters' batches, and few enough to leave them
/// time for other clients.
const PARALLEL: usize = 96;
/// The concurrent requests of all nodes, without heartbeats and watches. Real nodes have their own CPUs; here the
/// retries of thousands of pods would delay the heartbeats of all nodes.
const CALLS_PARALLEL: usize = 128;
/// How long a node may take to register.
const REGISTRATION_DEADLINE: Duration = Duration::from_secs(120);
/// How long the nodes of a killed process may stay Ready: longer than the grace period of a large cluster.
const ADOPTION_DEADLINE: Duration = Duration::from_secs(60);
/// Heartbeats detect a frozen master. Frequent pings of thousands of connections would only cost CPU.
const PINGS: Pings = Pings { interval: Duration::from_secs(15), deadline: Duration::from_secs(15) };
/// Thousands of nodes connect at once when a master fails, and a handshake that is given up has to be repeated.
const CONNECT_DEADLINE: Duration = Duration::from_secs(10);

/// The cluster that the nodes join.
#[derive(Debug)]
pub struct Cluster {
    /// A client that may issue node certificates and delete Nodes.
    pub administrator: Client,
    /// The CA of the masters.
    pub trust: CaBundle,
    /// The API addresses of the masters.
    pub masters: Vec<Address>,
}

/// The hollow nodes of this process.
#[derive(Debug)]
pub struct Fleet {
    options: Options,
    cluster: Cluster,
    calls: Arc<Semaphore>,
    limits: agent::SharedLimits,
    started: Mutex<Vec<Node>>,
    /// The first node whose agent has failed, and why.
    failure: watch::Sender<Option<(String, String)>>,
}

/// A node whose agent was started.
#[derive(Debug)]
struct Node {
    name: String,
    shutdown: Shutdown,
    agent: Task,
}

impl Fleet {
    /// A fleet whose nodes are not started yet. `open_files` is the limit of this process.
    ///
    /// # Errors
    /// [`Error::Options`] and [`Error::OpenFiles`].
    pub fn new(options: Options, cluster: Cluster, open_files: u64) -> Result<Self, Error> {
        options.check()?;
        checks::open_files(options.nodes, cluster.masters.len(), open_files)?;
        let calls = Arc::new(Semaphore::new(CALLS_PARALLEL));
        let limits = agent::SharedLimits::default();
        Ok(Self { options, cluster, calls, limits, started: Mutex::default(), failure: watch::Sender::new(None) })
    }

    /// Checks that the cluster has room for the nodes, and adopts the Nodes that an earlier process has left. Calls
    /// `waiting` if those are still Ready.
    ///
    /// # Errors
    /// [`Error::NameTaken`], [`Error::PodRange`] and [`Error::Running`], and failed requests.
    pub async fn prepare(&self, mut waiting: impl FnMut(&str)) -> Result<(), Error> {
        let mut existing = self.existing_nodes().await?;
        checks::names(&self.options, &existing)?;
        checks::pod_ranges(&self.options, &existing, &self.network().await?)?;
        if let Some(name) = checks::running(&self.options, &existing) {
            waiting(name);
            // The list below shows whether the wait succeeded.
            let _ = tokio::time::timeout(ADOPTION_DEADLINE, self.until_none_is_ready()).await;
            existing = self.existing_nodes().await?;
        }
        if let Some(name) = checks::running(&self.options, &existing) {
            return Err(Error::Running(name.to_owned()));
        }
        let adopted = existing.iter().filter(|node| self.options.has_name(checks::name(node)));
        for_each(adopted.map(|node| self.update_taint(node)), |_| {}).await
    }

    /// Starts all nodes and returns when they are registered. `progress` gets their number so far.
    ///
    /// # Errors
    /// [`Error::Node`]. Nodes that were started keep running until [`Self::stop`], also when this future is dropped.
    pub async fn start(&self, progress: impl FnMut(usize)) -> Result<(), Error> {
        for_each((0..self.options.nodes).map(|index| self.start_node(index)), progress).await
    }

    /// Whether no node is started.
    pub fn is_empty(&self) -> bool {
        self.started().is_empty()
    }

    /// Waits until the agent of a node fails.
    pub async fn failure(&self) -> Error {
        let mut failure = self.failure.subscribe();
        // `self` keeps the sender.
        let found = failure.wait_for(Option::is_some).await.ok().and_then(|found| found.clone());
        let (node, reason) = found.unwrap_or_default();
        Error::Node { node, reason }
    }

    /// Stops the nodes that were started and deletes their Nodes. The others keep sending heartbeats meanwhile, so
    /// that the cluster sees no failure. `progress` gets the number of deleted ones.
    ///
    /// # Errors
    /// [`Error::Delete`].
    pub async fn stop(&self, progress: impl FnMut(usize)) -> Result<(), Error> {
        let started = std::mem::take(&mut *self.started());
        for_each(started.into_iter().map(|node| self.stop_node(node)), progress).await
    }

    /// Waits until no Node with a name of this fleet is Ready.
    async fn until_none_is_ready(&self) {
        let source = ListWatch { path: NODES.to_owned(), floor: RevisionFloor::default() };
        let client = self.cluster.administrator.clone();
        let nodes = Reflector::start(client, source, &Stopping::never(), Ok::<Value, !>);
        let is_running = |node: &Value| checks::running(&self.options, std::slice::from_ref(node)).is_some();
        let mut changes = nodes.subscribe();
        loop {
            let list = nodes.snapshot();
            if list.synced && !list.objects.values().any(|node| is_running(node)) {
                return;
            }
            // While it is held, the reflector copies its objects for every change.
            drop(list);
            if changes.changed().await.is_err() {
                return;
            }
        }
    }

    async fn existing_nodes(&self) -> Result<Vec<Value>, Error> {
        let listed = self.cluster.administrator.list(NODES).await;
        let mut list = listed.map_err(|source| Error::Request { action: "list the nodes", source })?;
        Ok(if let Value::Array(nodes) = list["items"].take() { nodes } else { Vec::new() })
    }

    /// The cluster's address ranges, which masters tell only nodes. A heartbeat without a uid changes nothing.
    async fn network(&self) -> Result<Value, Error> {
        let heartbeat = json!({"node": self.options.name(0), "uid": ""});
        let call = Call::new(Method::POST, "/barque/v1/heartbeat").json(&heartbeat).repeatable();
        let answer = self.client(0).await?.json(call).await;
        Ok(answer.map_err(|source| Error::Request { action: "read the pod range", source })?["network"].clone())
    }

    /// Adds or removes the taint of an existing Node, which its agent may not do.
    async fn update_taint(&self, node: &Value) -> Result<(), Error> {
        let taints = node["spec"]["taints"].as_array().into_iter().flatten().cloned();
        let (own, mut taints): (Vec<Value>, Vec<Value>) = taints.partition(|taint| taint["key"] == HOLLOW);
        if own == self.options.taints() {
            return Ok(());
        }
        taints.extend(self.options.taints());
        let (name, patch) = (checks::name(node), json!({"spec": {"taints": taints}}));
        let patched = self.cluster.administrator.patch(&format!("{NODES}/{name}"), PatchKind::Merge, &patch).await;
        patched.map(drop).map_err(|error| Error::node(name, format!("failed to update its taints: {error}")))
    }

    /// A client with a new certificate for a node. The nodes are spread evenly over the masters.
    async fn client(&self, index: u32) -> Result<Client, Error> {
        let name = self.options.name(index);
        let credential = agent::issue_node_credential(&self.cluster.administrator, &name).await;
        let credential = credential.map_err(|reason| Error::node(&name, format!("no certificate: {reason}")))?;
        let tls = ReloadableCert::new(credential).and_then(|own| tls::api_client(&self.cluster.trust, Some(own)));
        let tls = tls.map_err(|error| Error::node(&name, error))?;
        let mut masters = self.cluster.masters.clone();
        let first = (index as usize).checked_rem(masters.len()).unwrap_or(0);
        masters.rotate_left(first);
        // The kubeconfig's addresses stay as a fallback: the masters may be reachable only through a gateway.
        let endpoints = Endpoints::restore(masters, self.cluster.administrator.endpoints().addresses());
        let permits = Some(self.calls.clone());
        let options = client::Options {
            connect_deadline: CONNECT_DEADLINE,
            pings: PINGS,
            single_connection: true,
            permits,
            ..client::Options::default()
        };
        Ok(Client::with_options(endpoints.map_err(|error| Error::node(&name, error))?, tls, options))
    }

    async fn start_node(&self, index: u32) -> Result<(), Error> {
        let (name, first_address) = (self.options.name(index), self.options.first_address(index));
        let client = Arc::new(self.client(index).await?);
        let Options { cpu_millis, memory_bytes, pods_max, .. } = self.options;
        let sim = SimOptions { first_address: Some(first_address), cpu_millis, memory_bytes, ..SimOptions::default() };
        let sim = Scope::new("hollow", &name).and_then(|scope| Sim::open(scope, sim));
        let sim = sim.map_err(|error| Error::node(&name, error))?;
        let options = agent::HollowOptions {
            node: name.clone(),
            // The runtime gives this address to no pod.
            address: std::net::Ipv4Addr::from_bits(first_address.to_bits() + 1).into(),
            labels: self.options.labels_of(index),
            taints: self.options.taints(),
            pods_max,
            registered: watch::Sender::new(false),
            limits: self.limits.clone(),
            full_traffic: None,
        };
        let (mut registered, shutdown) = (options.registered.subscribe(), Shutdown::new());
        let running = agent::run_hollow(options, sim, client, shutdown.stopping());
        let (failure, failed_node) = (self.failure.clone(), name.clone());
        let agent = base::task::spawn(name.clone(), async move {
            if let Err(error) = running.await {
                failure.send_modify(|first| {
                    first.get_or_insert((failed_node, error.to_string()));
                });
            }
        });
        self.started().push(Node { name: name.clone(), shutdown, agent });
        match tokio::time::timeout(REGISTRATION_DEADLINE, registered.wait_for(|registered| *registered)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(Error::node(&name, "its agent stopped before it was registered")),
            Err(_) => Err(Error::node(&name, "timed out registering it; see the warnings above and `barque status`")),
        }
    }

    async fn stop_node(&self, Node { name, shutdown, agent }: Node) -> Result<(), Error> {
        // A running agent would register its Node again.
        shutdown.trigger();
        agent.join().await;
        let call = Call::new(Method::DELETE, format!("{NODES}/{name}")).repeatable();
        match self.cluster.administrator.json(call).await {
            Err(error) if !error.is_not_found() => {
                Err(Error::Delete { node: name, selector: self.options.selector(), reason: error.to_string() })
            }
            _ => Ok(()),
        }
    }

    fn started(&self) -> MutexGuard<'_, Vec<Node>> {
        self.started.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs [`PARALLEL`] steps at a time until one fails. `progress` gets the number of finished ones.
async fn for_each(
    steps: impl Iterator<Item = impl Future<Output = Result<(), Error>>>,
    mut progress: impl FnMut(usize),
) -> Result<(), Error> {
    let mut outcomes = std::pin::pin!(stream::iter(steps).buffer_unordered(PARALLEL).enumerate());
    while let Some((index, outcome)) = outcomes.next().await {
        outcome?;
        progress(index + 1);
    }
    Ok(())
}
