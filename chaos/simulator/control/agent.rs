//! The model of a node's agent: it registers its node, sends heartbeats, reports its pods as ready, and removes those
//! that are terminating.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use objects::lifecycle::{DeleteOptions, Preconditions};
use objects::{Key, Status, conditions};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use registry::Registry;
use serde_json::{Value, json};
use state::Stored;
use store::NodeHeartbeat;
use tokio::time::{Instant, sleep};

use super::api::Api;
use super::connection::Connection;
use super::manifests;
use crate::machine::Machine;
use crate::plan::Settings;
use crate::shared::{now, random_stream};

const HEARTBEAT_EVERY: u64 = 500;
const SYNC_EVERY: u64 = 100;
const SYNC_PATIENCE: u64 = 2_000;
/// Longest time that a container takes to start or to stop.
const CONTAINER_TIME_MAX: u64 = 300;

pub struct Agent {
    node: Key,
    /// What it offers, in thousandths of a core.
    cpu: u64,
    heartbeats: Connection,
    syncs: Connection,
    random: SmallRng,
}

impl Agent {
    pub fn new(number: u64, cpu: u64, settings: &Settings) -> Self {
        let random = |owner: &str| random_stream(settings.schedule, (owner, number));
        Self {
            node: manifests::node_key(number),
            cpu,
            heartbeats: Connection::new(HEARTBEAT_EVERY, random("heartbeats")),
            syncs: Connection::new(SYNC_PATIENCE, random("syncs")),
            random: random("containers"),
        }
    }

    /// Makes the calls that are due.
    pub fn act(&mut self, machines: &[Machine]) {
        if now().is_multiple_of(HEARTBEAT_EVERY) {
            let node = self.node.clone();
            self.heartbeats.call(machines, |registry| send_heartbeat(registry, node));
        }
        if now().is_multiple_of(SYNC_EVERY) {
            let (node, cpu, random) = (self.node.clone(), self.cpu, SmallRng::from_rng(&mut self.random));
            self.syncs.call(machines, move |registry| sync(registry, node, cpu, random));
        }
    }
}

async fn send_heartbeat(registry: Arc<Registry>, node: Key) -> bool {
    let Some(uid) = registry.store.shared().get(&node).map(|node| node.meta().uid.to_string()) else { return false };
    let heartbeat = NodeHeartbeat { node: node.name.to_string(), uid, probes: None };
    registry.store.heartbeat(heartbeat, Instant::now() + Duration::from_millis(HEARTBEAT_EVERY)).await.is_ok()
}

/// Acts on what a watch of this master shows, which may be outdated.
async fn sync(registry: Arc<Registry>, node: Key, cpu: u64, mut random: SmallRng) -> bool {
    let api = Api::of_node(registry, &node.name);
    let state = api.watched();
    let reported = match state.get(&node) {
        None => api.create(&node, manifests::node(&node, cpu)).await,
        Some(stored) if is_ready(stored) => Ok(()),
        Some(_) => api.patch(&node, Some("status"), set_ready).await,
    };
    let pods = state.list(&"pods".into()).filter(|pod| pod.meta().field("spec.nodeName") == &*node.name);
    let due = pods.filter(|pod| pod.meta().deleting || !is_ready(pod));
    let syncs: Vec<_> = due.map(|pod| sync_pod(&api, pod, random.random_range(0..=CONTAINER_TIME_MAX))).collect();
    join_all(syncs).await.into_iter().chain([reported]).all(|outcome| outcome.err().is_none_or(|it| it.code < 500))
}

async fn sync_pod(api: &Api, pod: &Stored, container_time: u64) -> Result<(), Status> {
    sleep(Duration::from_millis(container_time)).await;
    let uid = &*pod.meta().uid;
    if pod.meta().deleting {
        let preconditions = Preconditions { uid: Some(uid.into()), resource_version: None };
        return api.delete(&pod.key, DeleteOptions { grace: Some(0), preconditions, ..DeleteOptions::default() }).await;
    }
    let report = |current: &mut Value| {
        if current["metadata"]["uid"] == uid {
            current["status"]["phase"] = json!("Running");
            set_ready(current);
        }
    };
    api.patch(&pod.key, Some("status"), report).await
}

fn is_ready(stored: &Stored) -> bool {
    stored.typed::<Value>().is_ok_and(|object| conditions::is_true(&object["status"], "Ready"))
}

fn set_ready(object: &mut Value) {
    conditions::set(&mut object["status"], json!({"type": "Ready", "status": "True"}), base::clock::now());
}
