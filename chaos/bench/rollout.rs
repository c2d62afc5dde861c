//! The rollout benchmark: the time from the request for a Deployment until all its pods are ready. Containers are
//! simulated, so that masters and agents are measured and not a container engine.

use std::path::{Path, PathBuf};
use std::time::Duration;

use chaos::figures::{Samples, table};
use chaos::{Cluster, Error, IMAGE, Shape};
use client::{Call, Client};
use http::Method;
use serde_json::json;
use tokio::time::Instant;

const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
/// Pods for each node; a node takes 110.
const PODS_PER_NODE: u16 = 100;
/// How long one rollout may take.
const PATIENCE: Duration = Duration::from_secs(300);

#[derive(Debug, clap::Args)]
pub struct Rollout {
    /// Pods of the Deployment
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(1..=5_000))]
    replicas: u16,
    /// Rounds, each on a new cluster; medians are shown
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Another build of `barque` to measure in alternation
    #[arg(long, value_name = "PROGRAM")]
    beside: Option<PathBuf>,
}

/// Measures this build, and the other one in alternation.
pub async fn measure(rollout: &Rollout) -> Result<(), Error> {
    let program = Cluster::binary_beside()?;
    let (mut ours, mut theirs) = (Samples::default(), Samples::default());
    for _ in 0..rollout.rounds {
        if let Some(other) = &rollout.beside {
            theirs.add(once(other, rollout.replicas).await?);
        }
        ours.add(once(&program, rollout.replicas).await?);
    }
    let seconds = |samples: &Samples| {
        let quantile = |part: f64| samples.quantile(part) / 1_000.0;
        if samples.is_empty() { "-".to_owned() } else { format!("{:.2} / {:.2}", quantile(0.5), quantile(1.0)) }
    };
    let ratio = ours.quantile(0.5) / theirs.quantile(0.5);
    let ratio = if theirs.is_empty() { "-".to_owned() } else { format!("{ratio:.2}") };
    let header = ["pods", "rounds", "all ready, s (median / worst)", "beside, s (median / worst)", "ratio"];
    let row = vec![rollout.replicas.to_string(), ours.len().to_string(), seconds(&ours), seconds(&theirs), ratio];
    println!("{}", table(&header, &[row]));
    Ok(())
}

/// One rollout on a cluster of its own.
async fn once(program: &Path, replicas: u16) -> Result<Duration, Error> {
    let nodes = u8::try_from(replicas.div_ceil(PODS_PER_NODE)).unwrap_or(u8::MAX);
    let cluster = Cluster::for_failover(program, Shape { masters: 3, nodes, runtime: "sim" })?;
    let client = cluster.gateway_client()?;
    // Connected before the clock runs.
    client.json(Call::get("/version")).await?;
    let body = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "many"},
        "spec": {"replicas": replicas, "selector": {"matchLabels": {"app": "many"}}, "template": {
            "metadata": {"labels": {"app": "many"}},
            "spec": {"terminationGracePeriodSeconds": 0, "containers": [
                {"name": "main", "image": IMAGE, "command": ["sleep", "1000000"]}]}}},
    });
    let began = Instant::now();
    client.json(Call::new(Method::POST, DEPLOYMENTS).json(&body)).await?;
    match tokio::time::timeout(PATIENCE, ready(&client, replicas)).await {
        Ok(outcome) => outcome.map(|()| began.elapsed()),
        Err(_) => {
            let seen = client.json(Call::get(format!("{DEPLOYMENTS}/many"))).await;
            let detail = seen.map_or_else(|error| error.to_string(), |one| one["status"].to_string());
            let what = format!("{replicas} ready pods");
            Err(Error::Late { what, seconds: PATIENCE.as_secs(), detail: format!(": {detail}") })
        }
    }
}

/// Watches the Deployment until that many of its pods are ready.
async fn ready(client: &Client, replicas: u16) -> Result<(), Error> {
    loop {
        let mut watch = client.watch(&format!("{DEPLOYMENTS}?fieldSelector=metadata.name%3Dmany"), None).await?;
        while let Some(event) = watch.next().await {
            if event?.object["status"]["readyReplicas"] == replicas {
                return Ok(());
            }
        }
    }
}
