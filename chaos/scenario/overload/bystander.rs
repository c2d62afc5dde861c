//! A user in another namespace, whose work must go on during the overload.

use std::time::{Duration, Instant};

use client::{Call, Client};
use harness::Error;
use harness::figures::Samples;
use http::Method;
use serde_json::json;
use testkit::PATIENCE;

use crate::scenario::workload;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const WRITE_PAUSE: Duration = Duration::from_millis(50);
const DELETION_PAUSE: Duration = Duration::from_secs(5);

/// The outcome of the bystander's writes.
#[derive(Default)]
pub struct Writes {
    pub latencies: Samples,
    /// The error of each failed write.
    pub failures: Vec<String>,
}

/// Creates, enlarges and deletes ConfigMaps until `end`. No write is retried.
pub async fn write_until(client: &Client, end: Instant) -> Writes {
    let master = client.endpoints().current();
    let mut writes = Writes::default();
    while Instant::now() < end {
        let name = format!("order-{}", writes.latencies.len());
        let path = format!("{CONFIG_MAPS}/{name}");
        let object = |bytes: usize| json!({"metadata": {"name": name}, "data": {"text": "x".repeat(bytes)}});
        let calls = [
            Call::new(Method::POST, CONFIG_MAPS).json(&object(1_000)),
            Call::new(Method::PUT, &path).json(&object(4_000)),
            Call::new(Method::DELETE, &path),
        ];
        for call in calls {
            let began = Instant::now();
            let answer = client.request_to(&master, call).await;
            writes.latencies.add(began.elapsed());
            if let Err(error) = answer.and_then(|answer| answer.json(&path)) {
                writes.failures.push(error.to_string());
            }
            tokio::time::sleep(WRITE_PAUSE).await;
        }
    }
    writes
}

/// Deletes one pod of the [`workload`] after the other until `end`. Returns the times until each replacement ran.
pub async fn replace_pods_until(client: &Client, end: Instant) -> Result<Samples, Error> {
    let mut times = Samples::default();
    while Instant::now() < end {
        tokio::time::sleep(DELETION_PAUSE).await;
        let victim = running_pods(client).await?.pop().ok_or_else(|| Error::Answer("no pod runs".into()))?;
        let began = Instant::now();
        client.delete(&format!("/api/v1/namespaces/default/pods/{victim}"), None).await?;
        harness::wait_paced(&format!("a replacement of pod {victim}"), PATIENCE, async || {
            Ok((running_pods(client).await?.len() == workload::REPLICAS).then_some(()))
        })
        .await?;
        times.add(began.elapsed());
    }
    Ok(times)
}

async fn running_pods(client: &Client) -> Result<Vec<String>, Error> {
    let mut pods = workload::pods(client).await?;
    pods.retain(|pod| pod["status"]["phase"] == "Running" && pod["metadata"]["deletionTimestamp"].is_null());
    Ok(pods.iter().filter_map(|pod| pod["metadata"]["name"].as_str()).map(str::to_owned).collect())
}
