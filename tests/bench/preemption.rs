//! Preemption on Nodes without agents: the time until an important pod is nominated in a full cluster, and with `--cases`
//! whether Barque and Kubernetes choose the same node and victims. Victims never finish terminating on such Nodes.

mod cases;

use std::time::Duration;

use harness::Error;
use harness::figures::Samples;
use serde_json::json;
use tokio::time::{Instant, timeout};

use crate::api::{JSON, Lines, failed};
use crate::manifests::{self, Constraint, DEPLOYMENTS, NODES, PODS, PRIORITY_CLASSES, REPLICAS};
use crate::options::Options;
use crate::plane::{Plane, Settings};
use crate::results::{Key, Results};
use crate::tracker::{Subject, Tracker};

/// Deadline for one nomination.
const DEADLINE: Duration = Duration::from_secs(60);
/// Each important pod requests as much as this many other pods.
const VICTIMS: usize = 4;

#[derive(Debug, clap::Args)]
#[group(id = "preemption")]
pub struct Arguments {
    /// Nodes
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(1..))]
    nodes: u16,
    /// Pods that fill each node
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(4..=200))]
    pods_per_node: u16,
    /// Important pods that are timed, one after the other
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u16).range(1..))]
    preemptors: u16,
    /// Time nothing, and compare the systems' decisions in this many generated cases
    #[arg(long, value_name = "N")]
    cases: Option<u64>,
}

/// Runs the benchmark.
pub async fn measure(options: &Options, arguments: &Arguments, results: &mut Results) -> Result<(), Error> {
    if let Some(count) = arguments.cases {
        return cases::compare(options, count).await;
    }
    let (nodes, per_node) = (usize::from(arguments.nodes), usize::from(arguments.pods_per_node));
    if usize::from(arguments.preemptors) > nodes * (per_node / VICTIMS) {
        return Err(Error::Aborted(format!("each of --preemptors needs {VICTIMS} victims: add nodes or pods")));
    }
    let systems = options.planes()?;
    for run in options.runs(3) {
        for &system in &systems {
            println!("preemption: run {run}");
            let plane = Plane::start(system, options, Settings::default()).await?;
            fill(&plane, nodes, per_node).await?;
            let samples = time_nominations(&plane, arguments.preemptors).await?;
            let metrics = [("p50", samples.quantile(0.5)), ("slowest_ms", samples.worst())];
            results.record(Key::new("preemption", "full", nodes * per_node, system), &metrics)?;
        }
    }
    Ok(())
}

/// Uses up the CPU of all nodes, with Deployments of ready pods that have a disruption budget each.
async fn fill(plane: &Plane, nodes: usize, per_node: usize) -> Result<(), Error> {
    plane.add_nodes(nodes).await?;
    let cpu = json!({"status": {"allocatable": {"cpu": format!("{}m", 100 * per_node)}}});
    plane.for_each(nodes, async |api, number| api.patch(&format!("{NODES}/node-{number}/status"), &cpu).await).await?;
    plane.api(0).create(PRIORITY_CLASSES, &manifests::priority_class(1_000)).await?;
    let (bound, pods) = (Tracker::start(&plane.apis, Subject::BoundPods).await?, nodes * per_node);
    plane.settle().await;
    plane
        .for_each(pods.div_ceil(REPLICAS), async |api, number| {
            api.create(DEPLOYMENTS, &manifests::deployment_among("low", number, pods, Constraint::Plain)).await?;
            api.create(manifests::BUDGETS, &manifests::budget(&format!("low-{number}"), 1)).await
        })
        .await?;
    bound.wait_for(pods, || plane.check()).await?;
    // Only ready pods count against a budget.
    let names: Vec<String> = bound.tracked.borrow().members.keys().cloned().collect();
    let ready = manifests::ready_pod_status();
    plane
        .for_each(names.len(), async |api, number| api.patch(&format!("{PODS}/{}/status", names[number]), &ready).await)
        .await?;
    plane.settle().await;
    Ok(())
}

/// Times each pod from the request that creates it until a watch shows its nomination.
async fn time_nominations(plane: &Plane, count: u16) -> Result<Samples, Error> {
    let path = format!("{PODS}?watch=true&labelSelector=important");
    let (mut watch, mut samples) = (plane.api(0).watch(&path, JSON).await?, Samples::default());
    for number in 0..count {
        let name = format!("important-{number}");
        let mut pod = manifests::pod(&name);
        pod["metadata"]["labels"] = json!({"important": "true"});
        pod["spec"]["priorityClassName"] = manifests::priority_class(1_000)["metadata"]["name"].clone();
        pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!(format!("{}m", 100 * VICTIMS));
        let began = Instant::now();
        plane.api(0).create(PODS, &pod).await?;
        timeout(DEADLINE, nomination(&mut watch, &name)).await.map_err(failed("wait for a nomination"))??;
        samples.add(began.elapsed());
    }
    Ok(samples)
}

async fn nomination(watch: &mut Lines, name: &str) -> Result<(), Error> {
    while let Some(lines) = watch.next().await {
        for line in lines {
            let event: serde_json::Value = serde_json::from_slice(line).map_err(failed("parse an event"))?;
            let pod = &event["object"];
            if pod["metadata"]["name"] == name && pod["status"]["nominatedNodeName"].is_string() {
                return Ok(());
            }
        }
    }
    Err(Error::Aborted("the watch of the important pods has ended".into()))
}
