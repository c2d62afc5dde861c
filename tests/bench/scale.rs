//! Barque with hollow nodes, which run the agent's pod logic with simulated containers. At each size the cluster is
//! filled and held; then its leader is killed and restarted, and a tenth of its nodes are killed.
//!
//! All timers have their defaults. During the hold, 20 requests per second measure the API's latency. Each death of the
//! leader counts as a run. Filling a cluster fails after `--fill-seconds`, or after two minutes without progress. The
//! logs of a size that fails are kept, and the next size still runs.

use std::time::Duration;

use bytes::Bytes;
use harness::Error;
use harness::fixture::{Process, keep_logs};
use harness::load::distribution;
use http::Method;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, timeout};

use crate::api::failed;
use crate::failover::{self, PROBE};
use crate::manifests::{self, CONFIG_MAPS, Constraint, DEPLOYMENTS, NODES, PODS, REPLICAS};
use crate::options::{Options, System};
use crate::plane::{Plane, Settings, check_running};
use crate::results::{Key, Results, latencies};
use crate::tracker::{Subject, Tracker};
use crate::usage;

/// The prefix of the nodes that stay.
const SURVIVING: &str = "hollow";
/// The prefix of the nodes that are killed.
const DOOMED: &str = "doomed";
/// Interval between the requests whose latency is measured during the hold.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between reports of resource usage, and between progress lines during the hold.
const PROGRESS: Duration = Duration::from_secs(15);
/// How long to wait for a leader that reports its term.
const TERM_DEADLINE: Duration = Duration::from_secs(10);

/// What a phase has measured so far.
type Metrics = Vec<(&'static str, f64)>;

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Cluster sizes
    #[arg(long, value_delimiter = ',', default_values_t = [100, 1_000, 5_000], value_parser = clap::value_parser!(u16).range(2..=16_000))]
    nodes: Vec<u16>,
    /// Pods per node
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..=50))]
    pods_per_node: u16,
    /// How long the full cluster is held; may be a fraction, and 0 skips it [default: 30 at 1,000 nodes, otherwise 0.5]
    #[arg(long)]
    minutes: Option<f64>,
    /// Give up a size whose pods are not all ready after this long, and save how many are
    #[arg(long, default_value_t = 1_800)]
    fill_seconds: u64,
    /// How often the leader of each cluster is killed and restarted
    #[arg(long, default_value_t = 3)]
    failovers: u16,
    /// Stop after the hold: kill neither the leader nor nodes
    #[arg(long)]
    no_failures: bool,
}

/// Runs the benchmark. A failure ends only the run of its cluster; the first one is returned at the end.
pub async fn measure(options: &Options, arguments: &Arguments, results: &mut Results) -> Result<(), Error> {
    let mut first_failure = Ok(());
    for &nodes in &arguments.nodes {
        let minutes = arguments.minutes.unwrap_or(if nodes == 1_000 { 30.0 } else { 0.5 });
        let hold = Duration::try_from_secs_f64(minutes * 60.0).map_err(failed("use --minutes"))?;
        let (nodes, pods) = (usize::from(nodes), usize::from(nodes) * usize::from(arguments.pods_per_node));
        for run in options.runs(1) {
            for system in options.builds() {
                println!("scale: {nodes} nodes, {pods} pods, run {run}");
                let mut cluster = Box::pin(Cluster::start(system, options, nodes, pods)).await?;
                let outcome = Box::pin(cluster.run(arguments, hold, results)).await;
                if let Err(error) = &outcome {
                    eprintln!("bench: the run with {nodes} nodes failed: {error}");
                    match keep_logs(cluster.plane.folder()) {
                        Ok(folder) => eprintln!("bench: its logs are in {}", folder.display()),
                        Err(error) => eprintln!("bench: {error}"),
                    }
                }
                first_failure = first_failure.and(outcome);
            }
        }
    }
    first_failure
}

/// Masters with hollow nodes.
struct Cluster {
    nodes: usize,
    pods: usize,
    ready_nodes: Tracker,
    ready_pods: Tracker,
    /// When the nodes were started.
    started: Instant,
    surviving: Process,
    doomed: Process,
    // Dropped last, because it removes the folder.
    plane: Plane,
}

impl Cluster {
    async fn start(system: System, options: &Options, nodes: usize, pods: usize) -> Result<Self, Error> {
        let mut plane = Plane::start(system, options, Settings { heartbeats: true, ..Settings::default() }).await?;
        let ready_nodes = Tracker::start(&plane.apis, Subject::ReadyNodes).await?;
        let ready_pods = Tracker::start(&plane.apis, Subject::ReadyPods).await?;
        let (tenth, started) = (nodes.div_ceil(10), Instant::now());
        let masters = plane.masters()?;
        let (surviving, doomed) = (masters.hollow(SURVIVING, nodes - tenth)?, masters.hollow(DOOMED, tenth)?);
        println!("  hollow nodes: pids {},{}", surviving.pid(), doomed.pid());
        Ok(Self { nodes, pods, ready_nodes, ready_pods, started, surviving, doomed, plane })
    }

    /// Runs the phases in order. One that fails saves what it has measured, and ends the run.
    async fn run(&mut self, arguments: &Arguments, hold: Duration, results: &mut Results) -> Result<(), Error> {
        let (nodes, system) = (self.nodes, self.plane.system);
        let key = |case: &str| Key::new("scale", case, nodes, system);
        let (metrics, outcome) = Box::pin(self.fill(Duration::from_secs(arguments.fill_seconds))).await?;
        results.record(key("start"), &metrics).and(outcome)?;
        if !hold.is_zero() {
            let (metrics, outcome) = Box::pin(self.hold(hold)).await?;
            results.record(key("hold"), &metrics).and(outcome)?;
        }
        if arguments.no_failures {
            return Ok(());
        }
        for _ in 0..arguments.failovers {
            let not_ready = self.not_ready();
            let (member, times) = Box::pin(failover::measure(&self.plane)).await?;
            let mut metrics = times.to_vec();
            let outcome = Box::pin(self.restart(member, &mut metrics)).await;
            metrics.push(("not_ready", (self.not_ready() - not_ready) as f64));
            results.record(key("leader"), &metrics).and(outcome)?;
        }
        results.record(key("nodes"), &self.kill_nodes().await?)
    }

    fn check(&self) -> Result<(), Error> {
        self.plane.check()?;
        check_running(&self.surviving)?;
        check_running(&self.doomed)
    }

    fn not_ready(&self) -> usize {
        self.ready_nodes.tracked.borrow().departures
    }

    /// The elections since `term`; NaN, which is not saved, if no leader responds.
    async fn elections_since(&self, term: u64) -> f64 {
        match timeout(TERM_DEADLINE, self.plane.term()).await {
            Ok(Ok(now)) => now.saturating_sub(term) as f64,
            _ => f64::NAN,
        }
    }

    /// Prints the CPU and memory usage of masters and nodes periodically, until it is dropped.
    async fn report_usage(&self) -> ! {
        let (masters, hollow) = (self.plane.pids(), [self.surviving.pid(), self.doomed.pid()]);
        loop {
            let (masters_cores, hollow_cores) =
                tokio::join!(usage::cores(&masters, PROGRESS), usage::cores(&hollow, PROGRESS));
            let (masters_mb, hollow_mb) = (usage::memory_mb(&masters), usage::memory_mb(&hollow));
            println!(
                "  masters: {masters_cores:.2} cores, {masters_mb:.0} MB; \
                 nodes: {hollow_cores:.2} cores, {hollow_mb:.0} MB, {} NotReady so far",
                self.not_ready()
            );
        }
    }

    /// Waits for the nodes, creates the pods and waits until all are ready. Returns the metrics, and whether it got so far.
    async fn fill(&self, deadline: Duration) -> Result<(Metrics, Result<(), Error>), Error> {
        self.ready_nodes.wait_for(self.nodes, || self.check()).await?;
        let nodes_seconds = self.started.elapsed().as_secs_f64();
        println!("  {} nodes are ready after {nodes_seconds:.1} s", self.nodes);
        let (plane, pids, pods) = (&self.plane, self.plane.pids(), self.pods);
        let (term, empty_mb) = (plane.term().await?, plane.member_memory_mb());
        let (cpu, began) = (usage::cpu_seconds(&pids), Instant::now());
        let creating = plane.for_each(pods.div_ceil(REPLICAS), async |api, number| {
            api.create(DEPLOYMENTS, &manifests::deployment_among("app", number, pods, Constraint::Plain)).await
        });
        let filling = futures::future::try_join(creating, self.ready_pods.wait_for(pods, || self.check()));
        let outcome = tokio::select! {
            filled = timeout(deadline, filling) => match filled {
                Ok(filled) => filled.map(drop),
                Err(_) => Err(Error::Aborted(format!("not all pods were ready within {deadline:?}"))),
            },
            never = self.report_usage() => match never {},
        };
        let ready = (if outcome.is_ok() { pods } else { self.ready_pods.count() }) as f64;
        let metrics = vec![
            ("pods", ready),
            ("nodes_s", nodes_seconds),
            ("pods_s", began.elapsed().as_secs_f64()),
            ("cpu_ms", (usage::cpu_seconds(&pids) - cpu) * 1_000.0 / ready),
            ("master_mb", plane.member_memory_mb()),
            ("kb_per_pod", (plane.member_memory_mb() - empty_mb) * 1_000.0 / ready),
            ("not_ready", self.not_ready() as f64),
            ("elections", self.elections_since(term).await),
        ];
        Ok((metrics, outcome))
    }

    /// Watches the full cluster while sending requests at a fixed rate, so that a stall delays many of them.
    /// Returns the metrics, and whether all processes have lasted.
    async fn hold(&self, duration: Duration) -> Result<(Vec<(String, f64)>, Result<(), Error>), Error> {
        let (plane, hollow) = (&self.plane, [self.surviving.pid(), self.doomed.pid()]);
        plane.api(0).create(CONFIG_MAPS, &manifests::config_map(PROBE, "")).await?;
        let (term, not_ready) = (plane.term().await?, self.not_ready());
        let (cpu, hollow_cpu, began) = (usage::cpu_seconds(&plane.pids()), usage::cpu_seconds(&hollow), Instant::now());
        let (mut ticks, mut progress) = (interval(REQUEST_INTERVAL), began + PROGRESS);
        let (mut requests, mut times, mut failures, mut number) = (JoinSet::new(), Vec::new(), 0_u32, 0);
        let (mut reporting, mut outcome) = (Box::pin(self.report_usage()), Ok(()));
        println!("  holding for {} s", duration.as_secs());
        while outcome.is_ok() && (began.elapsed() < duration || !requests.is_empty()) {
            let is_sending = requests.is_empty() || began.elapsed() < duration;
            tokio::select! {
                never = &mut reporting => match never {},
                _ = ticks.tick(), if is_sending => {
                    let (api, (method, path, body)) = (plane.api(number).clone(), self.request(number));
                    number += 1;
                    requests.spawn(async move {
                        let sent = Instant::now();
                        (api.send(method, &path, body).await.is_ok(), sent.elapsed())
                    });
                }
                Some(request) = requests.join_next() => {
                    let (succeeded, time) = request.map_err(failed("run a request"))?;
                    failures += u32::from(!succeeded);
                    times.push(time);
                }
            }
            if Instant::now() >= progress {
                progress += PROGRESS;
                outcome = self.check();
                let p99 = latencies(&distribution(&mut times)).find(|(name, _)| name == "p99").map_or(0.0, |it| it.1);
                let (seconds, lost) = (began.elapsed().as_secs(), self.not_ready() - not_ready);
                let elections = self.elections_since(term).await;
                println!(
                    "  held for {seconds} s: {lost} NotReady, {elections} elections, {failures} failed requests, \
                     p99 {p99:.1} ms"
                );
            }
        }
        let percent =
            |pids: &[i32], before: f64| (usage::cpu_seconds(pids) - before) * 100.0 / began.elapsed().as_secs_f64();
        let totals = [
            ("minutes", began.elapsed().min(duration).as_secs_f64() / 60.0),
            ("cpu_percent", percent(&plane.pids(), cpu)),
            ("hollow_cpu_percent", percent(&hollow, hollow_cpu)),
            ("master_mb", plane.member_memory_mb()),
            ("hollow_mb", usage::memory_mb(&hollow)),
            ("not_ready", (self.not_ready() - not_ready) as f64),
            ("elections", self.elections_since(term).await),
            ("failed", f64::from(failures)),
        ];
        let totals = totals.into_iter().map(|(name, value)| (name.to_owned(), value));
        Ok((totals.chain(latencies(&distribution(&mut times))).collect(), outcome))
    }

    /// In turn: a write, a get, and lists by node and by label.
    fn request(&self, number: usize) -> (Method, String, Bytes) {
        let node = format!("{DOOMED}-{}", base::random::below(self.nodes.div_ceil(10)));
        let app = base::random::below(self.pods.div_ceil(REPLICAS));
        let path = match number % 4 {
            0 => {
                let patch = json!({"data": {"value": number.to_string()}});
                return (Method::PATCH, format!("{CONFIG_MAPS}/{PROBE}"), patch.to_string().into());
            }
            1 => format!("{NODES}/{node}"),
            2 => format!("{PODS}?fieldSelector=spec.nodeName%3D{node}"),
            _ => format!("{PODS}?labelSelector=app%3Dapp-{app}"),
        };
        (Method::GET, path, Bytes::new())
    }

    /// Restarts a killed master and times its first linearizable read. Then waits until all nodes and pods are ready.
    async fn restart(&mut self, member: usize, metrics: &mut Metrics) -> Result<(), Error> {
        println!("  restarting it");
        let (api, began) = (self.plane.api(member).clone(), Instant::now());
        self.plane.masters()?.restart(member, &api).await?;
        api.get("/api/v1/namespaces/default").await?;
        metrics.push(("restart_s", began.elapsed().as_secs_f64()));
        self.ready_nodes.wait_for(self.nodes, || self.check()).await?;
        self.ready_pods.wait_for_matching(self.pods, |pod, _| !pod.starts_with(PROBE), || self.check()).await
    }

    /// Kills a tenth of the nodes and waits until their pods are ready on the others.
    async fn kill_nodes(&mut self) -> Result<[(&'static str, f64); 2], Error> {
        let survives = |pod: &str, node: &str| !pod.starts_with(PROBE) && !node.starts_with(DOOMED);
        let safe = self.ready_pods.tracked.borrow().members.iter().filter(|(pod, node)| survives(pod, node)).count();
        let lost = self.pods.saturating_sub(safe);
        println!("  killing {} nodes with {lost} pods", self.nodes.div_ceil(10));
        let began = Instant::now();
        self.doomed.kill()?;
        let check = || self.plane.check().and_then(|()| check_running(&self.surviving));
        self.ready_pods.wait_for_matching(self.pods, survives, check).await?;
        Ok([("pods", lost as f64), ("ready_s", began.elapsed().as_secs_f64())])
    }
}
