//! Watch fan-out: one client updates a ConfigMap as fast as it can, and many watch it. Latency is the time from sending
//! an update until a watcher has its event; the rate counts the events of all watchers.

use std::time::Duration;

use harness::Error;
use harness::load::{Outcome, distribution};
use serde::Deserialize;
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};

use crate::api::{JSON, Lines, failed};
use crate::manifests::{self, CONFIG_MAPS};
use crate::plane::Plane;

/// The value of the last update.
const END: &str = "end";
/// How long watchers may lag behind the last update.
const LAG_MAX: Duration = Duration::from_secs(30);

#[derive(Deserialize)]
struct Event {
    object: ConfigMap,
}

#[derive(Deserialize)]
struct ConfigMap {
    data: Data,
}

#[derive(Deserialize)]
struct Data {
    /// When the update was sent, in microseconds since the start.
    value: String,
}

/// Measures `watchers` watches. Those that miss the last update count as failed.
pub async fn measure(plane: &Plane, watchers: usize, duration: Duration) -> Result<Outcome, Error> {
    let (writer, name) = (plane.api(0), manifests::unique("watched"));
    let path = format!("{CONFIG_MAPS}/{name}");
    writer.create(CONFIG_MAPS, &manifests::config_map(&name, "")).await?;
    let watch = format!("{CONFIG_MAPS}?watch=true&fieldSelector=metadata.name%3D{name}");
    let mut opened = Vec::new();
    for number in 0..watchers {
        let api = plane.api(number).connect().await?;
        let lines = api.watch(&watch, JSON).await?;
        opened.push((api, lines));
    }

    let began = Instant::now();
    let mut tasks = JoinSet::new();
    for (api, lines) in opened {
        tasks.spawn(async move {
            let _connection = api;
            receive(lines, began, began + duration + LAG_MAX).await
        });
    }
    while began.elapsed() < duration {
        writer.patch(&path, &json!({"data": {"value": began.elapsed().as_micros().to_string()}})).await?;
    }
    writer.patch(&path, &json!({"data": {"value": END}})).await?;
    let (mut latencies, mut incomplete) = (Vec::new(), 0);
    while let Some(task) = tasks.join_next().await {
        let (own, complete) = task.map_err(failed("run a watcher"))?;
        latencies.extend(own);
        incomplete += u64::from(!complete);
    }
    let rate = latencies.len() as f64 / began.elapsed().as_secs_f64();
    Ok(Outcome { rate, distribution_ms: distribution(&mut latencies), failed: incomplete, ..Outcome::default() })
}

/// The latencies of one watcher's events, and whether it saw the last one.
async fn receive(mut lines: Lines, began: Instant, deadline: Instant) -> (Vec<Duration>, bool) {
    let mut latencies = Vec::new();
    while let Ok(Some(batch)) = timeout_at(deadline, lines.next()).await {
        for event in batch.filter_map(|line| serde_json::from_slice::<Event>(line).ok()) {
            if event.object.data.value == END {
                return (latencies, true);
            }
            let sent = event.object.data.value.parse().map(Duration::from_micros);
            latencies.extend(sent.map(|sent| began.elapsed().saturating_sub(sent)));
        }
    }
    (latencies, false)
}
