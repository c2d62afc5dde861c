//! The failure of a node with its containers: its pods must be replaced on other nodes.

use client::{Call, Client};
use harness::figures::{Samples, table};
use harness::{Cluster, Error, Node, wait};
use serde_json::Value;
use testkit::PATIENCE;
use tokio::time::Instant;

use super::{check, workload};

/// Kills each node in turn.
pub async fn measure(cluster: &Cluster, runs: usize) -> Result<bool, Error> {
    workload::ensure(cluster).await?;
    let client = cluster.gateway_client()?;
    let (mut not_ready, mut elsewhere) = (Samples::default(), Samples::default());
    for run in 0..runs {
        let nodes = cluster.nodes()?;
        let node = &nodes[run % nodes.len()];
        spread(&client, node).await?;
        let fault = Instant::now();
        cluster.kill_node(node)?;
        wait("NotReady", PATIENCE, async || Ok(gone(&client, &node.name).await?.then_some(()))).await?;
        not_ready.add(fault.elapsed());
        wait("running elsewhere", PATIENCE, async || Ok(all_elsewhere(&client, &node.name).await?.then_some(())))
            .await?;
        elsewhere.add(fault.elapsed());
        cluster.up()?;
        workload::wait_available(&client, workload::REPLICAS, PATIENCE).await?;
    }
    let row = |what: &str, samples: &Samples| {
        vec![what.to_owned(), runs.to_string(), format!("{:.0} / {:.0}", samples.quantile(0.5), samples.worst())]
    };
    let rows = [row("node is NotReady", &not_ready), row("all pods Running elsewhere", &elsewhere)];
    println!(
        "{}",
        table(&["after a node's agent, router and containers are killed", "runs", "ms (median / worst)"], &rows)
    );
    let mut held = check(not_ready.worst() <= 6_000.0, "NotReady within 6 s");
    held &= check(elsewhere.worst() <= 10_000.0, "pods Running elsewhere within 10 s");
    Ok(held)
}

/// Makes sure that the node has something to lose: while it has no pod, one pod elsewhere is deleted.
async fn spread(client: &Client, node: &Node) -> Result<(), Error> {
    wait(&format!("a pod on {}", node.name), PATIENCE, async || {
        let pods = workload::pods(client).await?;
        let on_node = pods.iter().any(|pod| pod["spec"]["nodeName"] == node.name.as_str());
        let settled = pods.len() == workload::REPLICAS && pods.iter().all(is_ready);
        if settled
            && !on_node
            && let Some(name) = pods.first().and_then(|pod| pod["metadata"]["name"].as_str())
        {
            let path = format!("/api/v1/namespaces/default/pods/{name}?gracePeriodSeconds=0");
            client.json(Call::new(http::Method::DELETE, path)).await?;
        }
        Ok((settled && on_node).then_some(()))
    })
    .await
}

async fn gone(client: &Client, node: &str) -> Result<bool, Error> {
    let node = client.json(Call::get(format!("/api/v1/nodes/{node}"))).await?;
    let conditions = node["status"]["conditions"].as_array().cloned().unwrap_or_default();
    Ok(conditions.iter().any(|one| one["type"] == "Ready" && one["status"] != "True"))
}

async fn all_elsewhere(client: &Client, node: &str) -> Result<bool, Error> {
    let pods = workload::pods(client).await?;
    let running = pods.iter().filter(|pod| pod["spec"]["nodeName"] != node && is_ready(pod)).count();
    Ok(running == workload::REPLICAS)
}

fn is_ready(pod: &Value) -> bool {
    pod["metadata"]["deletionTimestamp"].is_null()
        && pod["status"]["conditions"]
            .as_array()
            .is_some_and(|all| all.iter().any(|one| one["type"] == "Ready" && one["status"] == "True"))
}
