//! What the largest cluster of real machines costs: steady, and while a ninth of its pods are rolled out.
//!
//! The nodes (`nodes`) run in this process. They have simulated containers and no router, but the watches, heartbeats and
//! reports of real agents, from the same code. Masters of 0.4.0 answer them with the plain watches that its agents use.
//! One more node (`agent`) is real, with a router and containers on Docker. `workload` describes the applications.
//!
//! The masters' bytes are those of all their TCP connections (`traffic`), including replication and this benchmark's one
//! watch of pods. An endpoint's latency lasts from when that watch shows its pod as ready until the last simulated node
//! has the endpoint as ready. A rollout ends when no node has an old endpoint left. Afterwards, each simulated node's
//! view must equal what plain lists give.

mod agent;
mod nodes;
mod traffic;
mod workload;

use std::collections::HashSet;
use std::time::Duration;

use harness::fixture::keep_logs;
use harness::load::distribution;
use harness::{Error, wait_paced};
use network_model::view::View;
use tokio::time::{Instant, sleep};

use self::agent::RealAgent;
use self::nodes::Nodes;
use self::traffic::Traffic;
use self::workload::{Peers, Workload};
use crate::options::{Options, System};
use crate::plane::{Plane, Ranges, Settings};
use crate::results::{Key, Results, latencies};
use crate::tracker::{Subject, Tracker};
use crate::usage;

/// Outside the ranges of local clusters, because the real agent routes them on this machine.
const RANGES: Ranges = Ranges { pods: "10.32.0.0/11", services: "10.31.0.0/16" };
/// How long the nodes may take to catch up with the pods.
const CATCH_UP: Duration = Duration::from_secs(300);
/// More Services at once would keep the cores too busy for the nodes' heartbeats.
const SERVICES_AT_ONCE: usize = 50;
/// The cluster is steady once it makes fewer writes than this in a second.
const STEADY_WRITES: u64 = 20;

type Metrics = Vec<(String, f64)>;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Simulated nodes
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    nodes: u16,
    /// Services, each with a Deployment and a NetworkPolicy
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(1..))]
    services: u16,
    /// Pods of each Deployment
    #[arg(long, default_value_t = 9, value_parser = clap::value_parser!(u16).range(1..))]
    replicas: u16,
    /// Pods to roll out at once, rounded up to whole Deployments
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(1..))]
    rolled: u16,
    /// Whom each NetworkPolicy admits
    #[arg(long, value_enum, default_value = "caller")]
    peers: Peers,
    /// How long the steady cluster is measured
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    steady_seconds: u64,
    /// Pods of the real agent, which needs Docker and root
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=110))]
    agent_pods: u16,
    /// Run without the real agent
    #[arg(long, conflicts_with = "agent_pods")]
    no_agent: bool,
}

/// Runs the benchmark. Once its masters have started, a failure ends only that run; the first one is returned at the end.
pub async fn measure(options: &Options, arguments: &Arguments, results: &mut Results) -> Result<(), Error> {
    let workload =
        Workload { services: arguments.services.into(), replicas: arguments.replicas.into(), peers: arguments.peers };
    workload.check_fits(arguments.nodes.into())?;
    let mut first_failure = Ok(());
    for run in options.runs(3) {
        for system in options.builds() {
            println!("cluster: {} nodes, {} pods, run {run}", arguments.nodes, workload.pods());
            let settings = Settings { heartbeats: true, ranges: RANGES, ..Settings::default() };
            let mut plane = Plane::start(system, options, settings).await?;
            let outcome = Box::pin(run_on(&mut plane, &workload, arguments, results)).await;
            if let Err(error) = &outcome {
                eprintln!("bench: run {run} of {} failed: {error}", system.name());
                match keep_logs(plane.folder()) {
                    Ok(folder) => eprintln!("bench: the logs are in {}", folder.display()),
                    Err(error) => eprintln!("bench: {error}"),
                }
            }
            first_failure = first_failure.and(outcome);
        }
    }
    first_failure
}

async fn run_on(
    plane: &mut Plane,
    workload: &Workload,
    arguments: &Arguments,
    results: &mut Results,
) -> Result<(), Error> {
    let key = |case: &str, system: System| Key::new("cluster", case, arguments.nodes.into(), system);
    let cluster = Box::pin(Cluster::fill(plane, workload, arguments)).await?;

    let before = cluster.read_meters().await?;
    sleep(Duration::from_secs(arguments.steady_seconds)).await;
    results.record(key("steady", cluster.plane.system), &cluster.used_since(&before).await?)?;

    let metrics = Box::pin(cluster.roll_out(arguments.rolled.into())).await?;
    Box::pin(cluster.nodes.check_views()).await?;
    results.record(key("rollout", cluster.plane.system), &metrics)
}

/// Masters, nodes and applications.
struct Cluster<'a> {
    plane: &'a Plane,
    workload: &'a Workload,
    nodes: Nodes,
    agent: Option<RealAgent>,
    ready_nodes: Tracker,
    ready_pods: Tracker,
}

/// The counters at the start of a measurement.
struct Meters {
    at: Instant,
    masters_cpu: f64,
    load_cpu: f64,
    agent_cpu: f64,
    traffic: Traffic,
    term: u64,
}

impl<'a> Cluster<'a> {
    /// Starts the nodes and the applications, and waits until every node has all endpoints and the cluster is steady.
    async fn fill(plane: &'a mut Plane, workload: &'a Workload, arguments: &Arguments) -> Result<Self, Error> {
        let admin = plane.masters()?.admin().clone();
        let plane = &*plane;
        let ready_nodes = Tracker::start(&plane.apis, Subject::ReadyNodes).await?;
        let nodes = Box::pin(Nodes::start(&admin.kubeconfig, arguments.nodes.into())).await?;
        ready_nodes.wait_for(arguments.nodes.into(), || plane.check()).await?;
        let ready_pods = Tracker::start(&plane.apis, Subject::ReadyPodsOfAllNamespaces).await?;
        workload.create_namespaces(plane).await?;
        let mut cluster = Self { plane, workload, nodes, agent: None, ready_nodes, ready_pods };
        // The real agent comes first. In the full cluster, Docker's starts would starve the other nodes' heartbeats.
        let agent_pods = if arguments.no_agent { 0 } else { usize::from(arguments.agent_pods) };
        if !arguments.no_agent {
            cluster.agent = Some(Box::pin(RealAgent::start(plane, &admin, agent_pods)).await?);
            cluster.ready_pods.wait_for(agent_pods, || cluster.check()).await?;
        }
        workload.create_pods(plane).await?;
        cluster.ready_pods.wait_for(agent_pods + workload.pods(), || cluster.check()).await?;
        for first in (0..workload.services).step_by(SERVICES_AT_ONCE) {
            let end = workload.services.min(first + SERVICES_AT_ONCE);
            workload.create_services(plane, first..end).await?;
            cluster.wait_for_endpoints(end * workload.replicas).await?;
        }
        cluster.wait_until_steady().await?;
        Ok(cluster)
    }

    /// Waits for the writes that follow the start of the pods, such as the Events that the agents have queued.
    async fn wait_until_steady(&self) -> Result<(), Error> {
        let is_steady = async || {
            let before = self.revision().await?;
            sleep(Duration::from_secs(1)).await;
            let writes = self.revision().await?.saturating_sub(before);
            Ok((writes < STEADY_WRITES || self.check().is_err()).then_some(()))
        };
        wait_paced("a steady cluster", CATCH_UP, is_steady).await?;
        self.check()
    }

    async fn revision(&self) -> Result<u64, Error> {
        let list = self.plane.api(0).get("/api/v1/namespaces?limit=1").await?;
        let version = list["metadata"]["resourceVersion"].as_str().and_then(|version| version.parse().ok());
        version.ok_or_else(|| Error::Answer("the list of namespaces has no resourceVersion".to_owned()))
    }

    fn check(&self) -> Result<(), Error> {
        self.plane.check()?;
        self.nodes.check()?;
        // Their pods would be evicted, which adds more load than is measured.
        if self.ready_nodes.tracked.borrow().departures > 0 {
            let reason = "a node has become NotReady, as on too few cores: lower --services and --rolled";
            return Err(Error::Aborted(reason.to_owned()));
        }
        self.agent.iter().try_for_each(RealAgent::check)
    }

    /// Waits until each node has so many endpoints of pods, and all are ready.
    async fn wait_for_endpoints(&self, pods: usize) -> Result<(), Error> {
        let is_complete = |view: &View| {
            let endpoints = view.slices.values().flat_map(|slice| &slice.endpoints).filter(|one| one.pod.is_some());
            endpoints.clone().count() == pods && endpoints.clone().all(|one| one.ready)
        };
        let all_complete = async || {
            let is_over = self.check().is_err() || self.nodes.views().all(|view| is_complete(&view));
            Ok(is_over.then_some(()))
        };
        wait_paced("all endpoints on all nodes", CATCH_UP, all_complete).await?;
        self.check()
    }

    /// Replaces at least `pods` pods.
    async fn roll_out(&self, pods: usize) -> Result<Metrics, Error> {
        let old: HashSet<String> = self.ready_pods.tracked.borrow().members.keys().cloned().collect();
        self.nodes.forget_arrivals();
        let before = self.read_meters().await?;
        let rolled = self.workload.roll_out(self.plane, pods).await?;
        self.ready_pods.wait_for_matching(rolled, |pod, _| !old.contains(pod), || self.check()).await?;
        self.wait_for_endpoints(self.workload.pods()).await?;
        let mut metrics = self.used_since(&before).await?;

        let times = async || {
            let tracked = self.ready_pods.tracked.borrow();
            let new = tracked.ready_at.iter().filter(|(pod, _)| !old.contains(*pod));
            let times = new.map(|(pod, ready)| Some(self.nodes.arrived_at_all(pod)?.saturating_duration_since(*ready)));
            Ok(times.collect::<Option<Vec<Duration>>>())
        };
        let mut times = wait_paced("the arrival of each new endpoint at all nodes", CATCH_UP, times).await?;
        metrics.push(("pods".to_owned(), times.len() as f64));
        metrics.extend(latencies(&distribution(&mut times)));
        Ok(metrics)
    }

    async fn read_meters(&self) -> Result<Meters, Error> {
        let masters = self.plane.pids();
        Ok(Meters {
            term: self.plane.term().await?,
            traffic: Traffic::read(&masters)?,
            at: Instant::now(),
            masters_cpu: usage::cpu_seconds(&masters),
            load_cpu: usage::cpu_seconds(&[nix::unistd::getpid().as_raw()]),
            agent_cpu: self.agent.as_ref().map_or(0.0, RealAgent::cpu_seconds),
        })
    }

    async fn used_since(&self, before: &Meters) -> Result<Metrics, Error> {
        self.check()?;
        let now = self.read_meters().await?;
        let mut metrics = vec![
            ("seconds", (now.at - before.at).as_secs_f64()),
            ("cpu_s", now.masters_cpu - before.masters_cpu),
            ("sent_mb", now.traffic.bytes_since(&before.traffic) as f64 / 1e6),
            ("master_mb", self.plane.member_memory_mb()),
            ("load_cpu_s", now.load_cpu - before.load_cpu),
            ("elections", now.term.saturating_sub(before.term) as f64),
        ];
        if let Some(agent) = &self.agent {
            metrics.push(("agent_cpu_s", now.agent_cpu - before.agent_cpu));
            metrics.push(("agent_mb", agent.memory_mb()));
        }
        Ok(metrics.into_iter().map(|(name, value)| (name.to_owned(), value)).collect())
    }
}
