//! The memory and CPU time of an agent that runs real pods, reports their usage and is scraped.

use std::path::PathBuf;
use std::time::Duration;

use client::{Call, Client};
use harness::figures::table;
use harness::{Cluster, Error, Shape, interruption};
use tokio::time::{Instant, interval, sleep};

use crate::{rollout, usage};

/// Time for the work of the pods' start to end.
const SETTLE: Duration = Duration::from_secs(20);
/// The scrape interval of kube-prometheus.
const SCRAPE_SECONDS: u64 = 30;
/// What Prometheus scrapes from each node.
const SCRAPED: [&str; 2] = ["metrics", "metrics/cadvisor"];

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Pods on the node
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..=110))]
    pods: u16,
    /// How long to measure
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    seconds: u64,
    /// The barque program [default: the one beside this program]
    #[arg(long)]
    program: Option<PathBuf>,
}

/// Runs the benchmark and prints its results.
pub fn measure(arguments: &Arguments) -> Result<(), Error> {
    harness::ensure_image()?;
    let program = arguments.program.clone().map_or_else(Cluster::binary_beside, Ok)?;
    let cluster = Cluster::start(&program, Shape { masters: 1, nodes: 1, runtime: "docker" })?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(Error::system("start the runtime"))?;
    runtime.block_on(interruption::cancelling(Box::pin(observe(&cluster, arguments))))
}

async fn observe(cluster: &Cluster, arguments: &Arguments) -> Result<(), Error> {
    let client = cluster.gateway_client()?;
    let node = cluster.nodes()?.pop().ok_or_else(|| Error::Answer("the cluster has no node".into()))?;
    println!("footprint: starting {} pods on {}, pid {}", arguments.pods, node.name, node.pid);
    rollout::deploy(&client, arguments.pods).await?;
    sleep(SETTLE).await;
    println!("footprint: measuring for {} s", arguments.seconds);
    let (began, cpu_before) = (Instant::now(), usage::cpu_seconds(&[node.pid]));
    let (mut memory, mut threads, mut ticks) = (0.0_f64, 0, interval(Duration::from_secs(1)));
    ticks.tick().await;
    for second in 0..arguments.seconds {
        if second % SCRAPE_SECONDS == 0 {
            scrape(&client, &node.name).await?;
        }
        memory = memory.max(usage::own_memory_mb(node.pid));
        threads = threads.max(usage::threads(node.pid));
        ticks.tick().await;
    }
    let cpu = (usage::cpu_seconds(&[node.pid]) - cpu_before) / began.elapsed().as_secs_f64() * 100.0;
    let measured = client.json(Call::get("/apis/metrics.k8s.io/v1beta1/namespaces/default/pods")).await?;
    let measured = measured["items"].as_array().map_or(0, Vec::len);
    if measured != usize::from(arguments.pods) {
        return Err(Error::Answer(format!("only {measured} of {} pods have metrics", arguments.pods)));
    }
    let rows = [
        vec!["memory of its own, MB, highest".to_owned(), format!("{memory:.1}"), "30".to_owned()],
        vec!["CPU, % of a core".to_owned(), format!("{cpu:.1}"), "3".to_owned()],
        vec!["threads, highest".to_owned(), threads.to_string(), String::new()],
    ];
    println!("{}", table(&[&format!("an agent with {} pods", arguments.pods), "result", "target"], &rows));
    Ok(())
}

async fn scrape(client: &Client, node: &str) -> Result<(), Error> {
    for path in SCRAPED {
        let response = client.request(Call::get(format!("/api/v1/nodes/{node}/proxy/{path}"))).await?;
        if !response.status.is_success() {
            return Err(response.refusal().into());
        }
    }
    Ok(())
}
