//! A small cluster's everyday costs: CPU and memory when idle, a rolling update, and the death of the leader. The cases
//! of one run share a cluster, in that order.

use std::collections::HashSet;
use std::time::Duration;

use harness::Error;
use http::StatusCode;
use serde_json::{Value, json};
use tokio::time::{Instant, timeout};

use crate::api::{Api, JSON, failed, has_status};
use crate::manifests::{self, Constraint, DEPLOYMENTS, PODS};
use crate::options::Options;
use crate::plane::{Plane, Settings};
use crate::results::{Key, Results};
use crate::tracker::{Subject, Tracker};
use crate::{failover, usage};

/// Pods of the Deployment per node.
const PODS_PER_NODE: usize = 10;
/// Deadline for creating and updating the Deployment.
const DEADLINE: Duration = Duration::from_secs(600);

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Case {
    Idle,
    Update,
    Failover,
}

#[derive(Debug, clap::Args)]
#[group(id = "operations")]
pub struct Arguments {
    /// What to measure
    #[arg(long, value_delimiter = ',', default_values = ["idle", "update", "failover"])]
    cases: Vec<Case>,
    /// Seconds over which idle CPU is averaged
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..))]
    idle_seconds: u64,
    /// Pods of the Deployment that is created and updated
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u16).range(1..))]
    replicas: u16,
}

/// Runs the benchmark.
pub async fn measure(options: &Options, arguments: &Arguments, results: &mut Results) -> Result<(), Error> {
    let (systems, replicas) = (options.planes()?, usize::from(arguments.replicas));
    let nodes = replicas.div_ceil(PODS_PER_NODE);
    for run in options.runs(3) {
        for &system in &systems {
            println!("operations: run {run}");
            let plane = Plane::start(system, options, Settings { failover: true, ..Settings::default() }).await?;
            let key = |case: &str, size: usize| Key::new("operations", case, size, system);
            if arguments.cases.contains(&Case::Idle) {
                plane.settle().await;
                let cores = usage::cores(&plane.pids(), Duration::from_secs(arguments.idle_seconds)).await;
                let metrics = [("cpu_percent", cores * 100.0), ("memory_mb", usage::memory_mb(&plane.pids()))];
                results.record(key("idle", 0), &metrics)?;
            }
            plane.add_nodes(nodes).await?;
            if arguments.cases.contains(&Case::Update) {
                plane.settle().await;
                results.record(key("update", replicas), &update(&plane, replicas).await?)?;
            }
            if arguments.cases.contains(&Case::Failover) {
                plane.settle().await;
                results.record(key("failover", nodes), &failover::measure(&plane).await?.1)?;
            }
        }
    }
    Ok(())
}

/// Times the creation of a Deployment and a rolling update of it, with the default strategy.
async fn update(plane: &Plane, replicas: usize) -> Result<[(&'static str, f64); 3], Error> {
    let bound = Tracker::start(&plane.apis, Subject::BoundPods).await?;
    let (api, path) = (plane.api(0), format!("{DEPLOYMENTS}/web"));
    let rollouts = async {
        let mut deployment = manifests::deployment("web", replicas, Constraint::Plain);
        // No agent would confirm a graceful deletion.
        deployment["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = json!(0);
        let began = Instant::now();
        api.create(DEPLOYMENTS, &deployment).await?;
        complete(api, 1).await?;
        let created = began.elapsed().as_secs_f64();
        plane.settle().await;
        let (cpu, began) = (usage::cpu_seconds(&plane.pids()), Instant::now());
        api.patch(&path, &json!({"spec": {"template": {"metadata": {"annotations": {"version": "2"}}}}})).await?;
        complete(api, 2).await?;
        let (updated, cpu) = (began.elapsed().as_secs_f64(), usage::cpu_seconds(&plane.pids()) - cpu);
        Ok([("create_s", created), ("update_s", updated), ("update_cpu_s", cpu)])
    };
    tokio::select! {
        times = timeout(DEADLINE, rollouts) => times.map_err(failed("complete the rolling update"))?,
        error = mark_ready(plane, &bound) => Err(error),
    }
}

/// Watches the Deployment until this generation is rolled out.
async fn complete(api: &Api, generation: u64) -> Result<(), Error> {
    loop {
        let mut lines = api.watch(&format!("{DEPLOYMENTS}?watch=true&resourceVersion=0"), JSON).await?;
        while let Some(batch) = lines.next().await {
            let mut events = batch.filter_map(|line| serde_json::from_slice::<Value>(line).ok());
            if events.any(|event| is_complete(&event["object"], generation)) {
                return Ok(());
            }
        }
    }
}

fn is_complete(deployment: &Value, generation: u64) -> bool {
    let (status, wanted) = (&deployment["status"], &deployment["spec"]["replicas"]);
    status["observedGeneration"].as_u64() >= Some(generation)
        && ["replicas", "updatedReplicas", "availableReplicas"].iter().all(|field| status[field] == *wanted)
}

/// Stands in for the agents: reports every pod as ready once it is bound. Returns only on failure.
async fn mark_ready(plane: &Plane, bound: &Tracker) -> Error {
    let (mut tracked, mut marked) = (bound.tracked.clone(), HashSet::new());
    loop {
        if let Err(error) = tracked.changed().await {
            return failed("watch pods")(error);
        }
        let names: Vec<String> =
            tracked.borrow_and_update().members.keys().filter(|name| !marked.contains(*name)).cloned().collect();
        let status = manifests::ready_pod_status();
        let patched = plane.for_each(names.len(), async |api, number| {
            let patched = api.patch(&format!("{PODS}/{}/status", names[number]), &status).await;
            // A rolling update may delete a pod before it is ready.
            patched.or_else(|error| if has_status(&error, StatusCode::NOT_FOUND) { Ok(()) } else { Err(error) })
        });
        if let Err(error) = patched.await {
            return error;
        }
        marked.extend(names);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollout_is_complete_when_only_updated_and_available_pods_remain() {
        let deployment = |observed: u64, total: u64, updated: u64| {
            json!({"spec": {"replicas": 4}, "status": {
                "observedGeneration": observed, "replicas": total, "updatedReplicas": updated, "availableReplicas": 4}})
        };
        assert!(is_complete(&deployment(2, 4, 4), 2));
        assert!(!is_complete(&deployment(1, 4, 4), 2), "the status is of the previous template");
        assert!(!is_complete(&deployment(2, 5, 4), 2), "an old pod remains");
        assert!(!is_complete(&deployment(2, 4, 3), 2));
    }
}
