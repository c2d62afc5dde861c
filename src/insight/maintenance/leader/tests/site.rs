//! Three masters and two nodes on one state, under virtual time. The machines only pretend to carry out their orders.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use base::Stopping;
use consensus::Leadership;
use futures::future::{BoxFuture, ready};
use jiff::Timestamp;
use maintenance_model::api::{self, Control, OperationStatus, RebootRequest};
use maintenance_model::orders::{AgentCheck, Allowed, Ask, OrderState, Progress, Report, Task, Trial};
use maintenance_model::package::Format;
use maintenance_model::record::MachineId;
use maintenance_model::stop::{self, Condition};
use objects::records::level;
use objects::{Key, Object, Status};
use plan_model::Drain;
use serde_json::{Value, json};
use state::{Change, Stored, Token};
use store::Store;
use store::testing::DirectProposer;
use testkit::Wait;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::{Environment, LeaderEnvironment, Masters, Service, nodes, records};

pub const CLUSTER: &str = "c1";
pub const MASTERS: [&str; 3] = ["m1", "m2", "m3"];
pub const NODES: [&str; 2] = ["n1", "n2"];
pub const OLD: &str = "0.5.0";
pub const NEW: &str = "0.6.0";
/// How long a machine is silent after an order that stops it.
const DOWN_TIME: Duration = Duration::from_secs(20);

pub struct Site {
    pub store: Store,
    pub log: Arc<DirectProposer>,
    began: Instant,
    leadership: [watch::Sender<Leadership>; 3],
    world: Mutex<World>,
}

#[derive(Default)]
pub struct World {
    pub leader: String,
    pub machines: BTreeMap<String, FakeMachine>,
    /// The orders that were begun, each with its machine.
    pub begun: Vec<(String, Task)>,
    /// The most masters that were down at one time.
    pub masters_down_max: usize,
    pub asks: usize,
    /// The names of the pods whose evictions were accepted.
    pub evicted: Vec<String>,
    /// The answer to every eviction, instead of deleting the pod.
    pub refusal: Option<Status>,
    pub backups: usize,
    pub backup_failure: Option<String>,
}

pub struct FakeMachine {
    pub report: Report,
    down_until: Instant,
}

impl World {
    /// The machines that have begun this task, in that order.
    pub fn who_began(&self, task: &Task) -> Vec<&str> {
        self.begun.iter().filter(|(_, begun)| begun == task).map(|(name, _)| name.as_str()).collect()
    }

    fn is_down(&self, machine: &str) -> bool {
        Instant::now() < self.machines[machine].down_until
    }
}

impl FakeMachine {
    fn new() -> Self {
        let report = Report {
            boot_id: "b".to_owned(),
            release: OLD.to_owned(),
            installed_release: Some(OLD.to_owned()),
            architecture: "amd64".to_owned(),
            format: Some(Format::Deb),
            allowed: Allowed::All,
            agent: Some(AgentCheck::Passed),
            ..Report::default()
        };
        Self { report, down_until: Instant::now() }
    }

    fn carry_out(&mut self, task: &Task) {
        if task.stops_services() {
            self.down_until = Instant::now() + DOWN_TIME;
        }
        let report = &mut self.report;
        match task {
            Task::Reboot => {
                report.boot_id.push('b');
                report.is_reboot_required = false;
            }
            Task::Try => {
                report.release = NEW.to_owned();
                report.trial = Some(Trial::Guarded);
            }
            Task::Confirm => report.trial = Some(Trial::Confirmed),
            Task::Return => {
                report.release = OLD.to_owned();
                report.trial = None;
            }
            Task::Install => {
                report.installed_release = Some(NEW.to_owned());
                report.trial = None;
            }
            Task::Restart | Task::Stage { .. } | Task::Finish => {}
        }
    }
}

impl Site {
    /// A cluster at the first level, without a leader.
    pub fn new() -> Arc<Self> {
        let (store, log) = DirectProposer::start();
        let machines = MASTERS.iter().chain(&NODES).map(|name| (name.to_string(), FakeMachine::new())).collect();
        let site = Arc::new(Self {
            store,
            log,
            began: Instant::now(),
            leadership: std::array::from_fn(|_| watch::Sender::new(Leadership::Follower { leader: None })),
            world: Mutex::new(World { machines, ..World::default() }),
        });
        site.put(Key::new("namespaces", "", "default"), json!({}));
        for node in NODES {
            site.put(nodes::key(node), json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}}));
        }
        site
    }

    /// A cluster whose level allows operations, and whose masters run their loops. The first one leads.
    pub fn running() -> Arc<Self> {
        let site = Self::new();
        let record = level::record(state::level::MAINTENANCE, "u", site.now()).unwrap();
        site.log.write(vec![Change::Put { key: level::record_key(), object: Arc::new(record) }]);
        for (name, leadership) in MASTERS.iter().zip(&site.leadership) {
            tokio::spawn(crate::run_leader(
                site.service(name),
                site.clone(),
                leadership.subscribe(),
                Stopping::never(),
            ));
        }
        site.elect("m1");
        site
    }

    pub fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    pub fn service(self: &Arc<Self>, master: &str) -> Arc<Service> {
        Service::new(self.clone(), self.store.clone(), CLUSTER, master)
    }

    pub fn elect(&self, master: &str) {
        let index = MASTERS.iter().position(|name| *name == master).unwrap();
        let token = self.log.lead(index as u64);
        self.world().leader = master.to_owned();
        for leadership in &self.leadership {
            leadership.send_replace(Leadership::Follower { leader: Some(index as u64) });
        }
        self.leadership[index].send_replace(Leadership::Leader { token });
    }

    /// Stores an object. Its uid is its name.
    pub fn put(&self, key: Key, mut value: Value) {
        let kind = objects::kind::by_resource(&key.resource).unwrap();
        value["apiVersion"] = json!(kind.api_version());
        value["kind"] = json!(kind.kind);
        value["metadata"]["name"] = json!(&*key.name);
        value["metadata"]["uid"] = json!(&*key.name);
        if !key.namespace.is_empty() {
            value["metadata"]["namespace"] = json!(&*key.namespace);
        }
        self.log.write(vec![Change::Put { key, object: Arc::new(Object::new(kind, &value).unwrap()) }]);
    }

    pub fn edit(&self, key: Key, change: impl FnOnce(&mut Value)) {
        let mut value = self.store.current().get(&key).unwrap().to_value().unwrap();
        change(&mut value);
        self.put(key, value);
    }

    /// Stores a pod in the namespace `default`. `owner` is the kind and the name of its controller.
    pub fn put_pod(&self, name: &str, node: &str, owner: (&str, &str)) {
        let (kind, owner) = owner;
        let reference = json!({"apiVersion": "apps/v1", "kind": kind, "name": owner, "uid": owner, "controller": true});
        let spec = json!({"nodeName": node, "containers": [{"name": "main", "image": "app"}]});
        self.put(pod_key(name), json!({"metadata": {"ownerReferences": [reference]}, "spec": spec}));
    }

    /// Starts a reboot through a follower.
    pub async fn reboot(self: &Arc<Self>, names: &[&str]) -> api::Started {
        let request = RebootRequest {
            names: names.iter().map(ToString::to_string).collect(),
            all: names.is_empty(),
            ..RebootRequest::default()
        };
        self.service("m3").reboot("admin".to_owned(), request).await.unwrap()
    }

    pub async fn control(self: &Arc<Self>, change: api::Change) {
        let control = Control { operation: self.operation().unwrap().id, change };
        self.service("m3").control("admin".to_owned(), control).await.unwrap();
    }

    pub fn operation(&self) -> Option<OperationStatus> {
        records::operation(&self.store.current(), CLUSTER).map(|operation| operation.status())
    }

    pub fn is_cordoned(&self, node: &str) -> bool {
        nodes::is_cordoned(&self.store.current(), node)
    }

    /// Waits for a condition, at most for three virtual hours.
    pub async fn wait_until(&self, condition: impl Fn() -> bool) {
        let wait = Wait::new("a condition").within(Duration::from_secs(3 * 3600)).every(Duration::from_millis(250));
        if let Err(timeout) = wait.poll_async(async || condition()).await {
            panic!("{timeout}: {:#?}", self.operation());
        }
    }

    pub async fn wait_for(&self, state: api::State) -> OperationStatus {
        self.wait_until(|| self.operation().is_some_and(|operation| operation.state == state)).await;
        self.operation().unwrap()
    }

    fn answer(&self, id: &MachineId, ask: &Ask) -> Result<Value, Status> {
        let (MachineId::Master(name) | MachineId::Node(name)) = id;
        let mut world = self.world();
        world.asks += 1;
        if world.is_down(name) {
            return Err(Status::unavailable("connection refused"));
        }
        let machine = world.machines.get_mut(name).unwrap();
        let last = machine.report.progress.as_ref().map(|progress| progress.id.clone());
        if ask.begin.is_some() && ask.begin != last {
            let order = records::operation(&self.store.current(), CLUSTER).and_then(|it| it.order_of(id)).unwrap();
            assert_eq!(ask.begin.as_ref(), Some(&order.id), "an order is named only after it was written");
            machine.carry_out(&order.task);
            machine.report.progress = Some(Progress { id: order.id, state: OrderState::Done });
            world.begun.push((name.clone(), order.task));
            let masters_down = MASTERS.iter().filter(|master| world.is_down(master)).count();
            world.masters_down_max = world.masters_down_max.max(masters_down);
        }
        Ok(json!(world.machines[name].report))
    }

    fn masters(&self) -> Masters {
        let world = self.world();
        let mut masters = Masters::default();
        masters.cluster.has_quorum = true;
        for name in MASTERS {
            let condition = if world.is_down(name) { Condition::Unreachable } else { Condition::Current };
            masters.cluster.masters.push(stop::Master { condition, ..stop::Master::voter(name) });
            if condition == Condition::Current && name != world.leader {
                masters.agreeing.push(name.to_owned());
            }
        }
        masters
    }
}

pub fn pod_key(name: &str) -> Key {
    Key::new("pods", "default", name)
}

impl Environment for Site {
    fn now(&self) -> Timestamp {
        "2027-01-03T01:00:00Z".parse::<Timestamp>().unwrap() + self.began.elapsed()
    }

    fn master_names(&self) -> Vec<String> {
        MASTERS.map(str::to_owned).into()
    }

    fn survey_masters(&self) -> BoxFuture<'_, Result<(String, stop::Cluster), String>> {
        let leader = self.world().leader.clone();
        Box::pin(ready(Ok((leader, self.masters().cluster))))
    }

    fn ask_master<'a>(&'a self, name: &'a str, ask: &'a Ask) -> BoxFuture<'a, Result<Value, Status>> {
        Box::pin(ready(self.answer(&MachineId::Master(name.to_owned()), ask)))
    }

    fn ask_agent<'a>(&'a self, node: &'a Stored, ask: &'a Ask) -> BoxFuture<'a, Result<Value, Status>> {
        Box::pin(ready(self.answer(&MachineId::Node(node.key.name.to_string()), ask)))
    }

    fn has_package<'a>(&'a self, sha256: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(ready(sha256.starts_with('a')))
    }

    fn plan_drain<'a>(&'a self, node: &'a str) -> BoxFuture<'a, Result<Drain, String>> {
        Box::pin(ready(Ok(Drain { node: node.to_owned(), ..Drain::default() })))
    }
}

impl LeaderEnvironment for Site {
    fn observe_masters(&self) -> BoxFuture<'_, Result<Masters, String>> {
        Box::pin(ready(Ok(self.masters())))
    }

    fn evict<'a>(&'a self, _: Token, pod: &'a Key, _: &'a str) -> BoxFuture<'a, Result<(), Status>> {
        let mut world = self.world();
        if let Some(refusal) = world.refusal.clone() {
            return Box::pin(ready(Err(refusal)));
        }
        world.evicted.push(pod.name.to_string());
        self.log.write(vec![Change::Delete { key: pod.clone() }]);
        Box::pin(ready(Ok(())))
    }

    fn transfer_leadership<'a>(&'a self, successor: &'a str) -> BoxFuture<'a, Result<(), String>> {
        self.elect(successor);
        Box::pin(ready(Ok(())))
    }

    fn back_up(&self) -> BoxFuture<'_, Result<(), String>> {
        let mut world = self.world();
        world.backups += 1;
        Box::pin(ready(world.backup_failure.clone().map_or(Ok(()), Err)))
    }
}
