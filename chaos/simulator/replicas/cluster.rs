//! The models of nodes and DRBD with the real registry, scheduler and controllers, on one master under virtual time.
//! All timers have their defaults.

use std::sync::Arc;
use std::time::Duration;

use base::Stopping;
use objects::lifecycle::DeleteOptions;
use objects::records::level;
use objects::{Key, conditions};
use placement::claims::{self, replicas};
use placement::failover::{PODS, RENEW_TIME, REQUESTED, STOPPED_AFTER_MS};
use registry::{Registry, Unreachable, volume_replicas};
use replica_model::api::{Message, Report};
use replica_model::{Action, Phase, Record};
use serde_json::{Value, json};
use state::{Change, Stored};
use store::testing::DirectProposer;
use store::{FencedStore, NodeHeartbeat};
use tokio::time::Instant;

use super::machine::{DiskHealth, Machine, Path};
use super::world::NODES;
use crate::control::api::Api;
use crate::control::manifests;

/// The time of each action, each request and each reading of `/proc/drbd`.
pub const TICK: Duration = Duration::from_millis(250);
/// The ticks after which DRBD gives up a silent peer: `ping-int` and `ping-timeout`.
const PING_TICKS: u32 = 20;
/// The ticks between two renewals of a failover lease, and what its agent promises.
const LEASE: (u32, &str) = (16, "51000");

pub struct Cluster {
    pub registry: Arc<Registry>,
    pub machines: [Machine; NODES.len()],
    /// The node of each acknowledged write.
    pub writers: Vec<usize>,
    /// Whether the volume stays mounted after its pods have ended.
    pub stays_mounted: bool,
    /// The packets that the links between the nodes let through.
    pub path: Path,
    /// How often a secondary has started a comparison of all blocks from the beginning.
    pub resets: usize,
    direct: Arc<DirectProposer>,
    ticks: u32,
    /// For how many ticks each node's DRBD has not heard of its peer.
    silence: [u32; NODES.len()],
}

impl Cluster {
    /// Three nodes, of which the first `with_drbd` can have replicas.
    pub async fn start(with_drbd: usize) -> Self {
        let ((store, direct), began, now) = (DirectProposer::start(), Instant::now(), base::clock::now());
        let object = Arc::new(level::record(state::level::LEVEL, "level", now).unwrap());
        direct.write(vec![Change::Put { key: level::record_key(), object }]);
        let registry = Arc::new(Registry::new(store.clone(), Arc::new(Unreachable), registry::Options::default()));
        let seal = Arc::new(identity::Authority::generate("test").unwrap().signing_seal().unwrap());
        let mut options = controllers::Options::new("PEM", seal, Arc::new(|_| Box::pin(async { Ok(()) })));
        options.node_clock = Arc::new(move || now + began.elapsed());
        let fenced = FencedStore::new(store, direct.lead(1));
        tokio::spawn(scheduler::run(fenced.clone(), registry.clone(), Arc::default(), Stopping::never()));
        tokio::spawn(controllers::run(fenced, registry.clone(), direct.liveness.clone(), options, Stopping::never()));
        let machines = [0, 1, 2].map(Machine::new);
        let mut cluster = Self {
            registry,
            machines,
            writers: Vec::new(),
            stays_mounted: false,
            path: Path::Everything,
            resets: 0,
            direct,
            ticks: 0,
            silence: [0; 3],
        };
        for (index, name) in NODES.into_iter().enumerate() {
            let mut node = manifests::node(&node_key(index), 4_000);
            node["metadata"]["labels"] = json!({"kubernetes.io/hostname": name});
            node["status"]["allocatable"][claims::ROOM] = json!("10Gi");
            if index < with_drbd {
                node["metadata"]["annotations"] = json!({replicas::DRBD: "8.4.11"});
            }
            cluster.api().create(&node_key(index), node).await.unwrap();
        }
        cluster.pass(2).await;
        cluster
    }

    pub fn api(&self) -> Api {
        Api::of_administrator(self.registry.clone())
    }

    pub fn list(&self, resource: &str) -> Vec<Arc<Stored>> {
        self.registry.store.shared().list(&resource.into()).cloned().collect()
    }

    /// Whether an object of a resource has this text.
    pub fn says(&self, resource: &str, text: &str) -> bool {
        self.list(resource).iter().any(|stored| String::from_utf8_lossy(&stored.object.bytes()).contains(text))
    }

    /// The record of the only volume.
    pub fn record(&self) -> Option<Record> {
        Some(replicas::stored(&*self.list("persistentvolumes").pop()?.typed().ok()?)?.record)
    }

    pub async fn pass(&mut self, seconds: u64) {
        let end = Instant::now() + Duration::from_secs(seconds);
        self.until("the time", |_| Instant::now() >= end).await;
    }

    /// Runs until a condition holds, and returns the seconds until then.
    pub async fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> f64 {
        let began = Instant::now();
        while !holds(self) {
            let pods = || Vec::from_iter(self.list("pods").iter().map(|pod| pod.to_value().unwrap().to_string()));
            assert!(began.elapsed().as_secs() < 900, "timed out waiting for {what}: {:?} {:?}", self.record(), pods());
            self.tick().await;
        }
        began.elapsed().as_secs_f64()
    }

    async fn tick(&mut self) {
        self.ticks += 1;
        for node in 0..NODES.len() {
            self.machines[node].tick(TICK);
            if self.machines[node].is_running() {
                self.step_kernel(node);
                self.step_replica(node).await;
                self.step_agent(node).await;
            }
        }
        tokio::time::sleep(TICK).await;
    }

    fn step_kernel(&mut self, node: usize) {
        let has_peer = Machine::exchange_blocks(&mut self.machines, node, |_| (self.path, true));
        self.silence[node] = if has_peer { 0 } else { self.silence[node] + 1 };
        let machine = &mut self.machines[node];
        if self.silence[node] == PING_TICKS {
            machine.device.lose_connection();
        }
        self.writers.extend(machine.device.completed.take().filter(|_| machine.has_pod).map(|_| node));
    }

    async fn step_replica(&mut self, node: usize) {
        let Some(volume) = self.list("persistentvolumes").pop() else { return };
        let machine = &mut self.machines[node];
        let is_first = |record: &Record| record.phase == Phase::Adopting && record.primary.node == NODES[node];
        machine.files.has_data |= machine.files.record.as_ref().is_some_and(is_first);
        let action = machine.next_action(NODES[node]);
        self.resets += usize::from(action == Some(Action::Reset));
        let request = action.and_then(|action| machine.perform(action));
        let replication = replicas::active(&volume.typed().unwrap());
        machine.ends_pairing = replication.as_ref().is_some_and(|it| it.ends_pairing);
        let handover = if self.stays_mounted { None } else { replication.and_then(|it| it.handover) };
        let message = Message {
            volume: volume.key.name.to_string(),
            uid: volume.meta().uid.to_string(),
            report: Some(Report { handover, ..machine.report() }),
            ..machine.message(request)
        };
        volume_replicas::exchange(&self.registry.store, 0, NODES[node], &message, Instant::now() + TICK).await.unwrap();
        if let Some(record) = self.record() {
            self.machines[node].learn(NODES[node], &record);
        }
    }

    async fn step_agent(&mut self, node: usize) {
        let (api, name) = (self.api(), NODES[node]);
        // The agent of a deleted Node is stopped.
        let Some(uid) = api.watched().get(&node_key(node)).map(|node| node.meta().uid.to_string()) else { return };
        self.direct.liveness.record(NodeHeartbeat { node: name.to_owned(), uid, probes: None });
        let set_ready = |object: &mut Value| {
            conditions::set(&mut object["status"], json!({"type": "Ready", "status": "True"}), base::clock::now());
        };
        if !conditions::is_true(
            &api.watched().get(&node_key(node)).unwrap().typed::<Value>().unwrap()["status"],
            "Ready",
        ) {
            api.patch(&node_key(node), Some("status"), set_ready).await.unwrap();
        }
        let is_local = self.list("persistentvolumes").iter().all(|it| !replicas::is_replicated(&it.typed().unwrap()));
        for pod in self.list("pods").iter().filter(|pod| pod.meta().field("spec.nodeName") == name) {
            let (machine, is_running) = (&mut self.machines[node], pod.meta().field("status.phase") == "Running");
            // Its processes wait for a hung disk, and cannot exit.
            if pod.meta().deleting && machine.disk_health != DiskHealth::Hung {
                api.delete(&pod.key, DeleteOptions { grace: Some(0), ..DeleteOptions::default() }).await.unwrap();
            } else if is_running && machine.has_pod {
                machine.write(self.ticks as usize);
            } else if !is_running && (machine.has_pod || is_local) {
                api.patch(&pod.key, Some("status"), |pod| pod["status"]["phase"] = json!("Running")).await.unwrap();
            }
            if self.ticks.is_multiple_of(LEASE.0)
                && pod.typed::<Value>().unwrap()["metadata"]["annotations"][REQUESTED] == "true"
            {
                self.renew_lease(name, &pod.meta().uid).await;
            }
        }
    }

    async fn renew_lease(&self, node: &str, pod: &str) {
        let key = Key::new("leases.coordination.k8s.io", "kube-node-lease", node);
        let now = objects::time::format_micro(jiff::Timestamp::UNIX_EPOCH + TICK * self.ticks);
        let renew = |lease: &mut Value| {
            lease["metadata"]["annotations"] = json!({PODS: pod, STOPPED_AFTER_MS: LEASE.1, RENEW_TIME: now});
            lease["spec"] = json!({"renewTime": now});
        };
        if self.api().watched().get(&key).is_none() {
            let lease = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": node}});
            self.api().create(&key, lease).await.unwrap();
        }
        self.api().patch(&key, None, renew).await.unwrap();
    }
}

pub fn node_key(node: usize) -> Key {
    Key::new("nodes", "", NODES[node])
}
