//! A cluster of fake machines with a leader. It checks in each second that the operation stops no two masters together.

use std::time::Duration;

use jiff::{SignedDuration, Timestamp};

use super::fake::{Defect, Fake, NEW};
use crate::api::{Change, Control, OperationStatus, RebootRequest, State, UpgradeRequest};
use crate::package::{Format, Package};
use crate::record::{Machine, Step};
use crate::stop::{self, Condition, Holder, Volume};
use crate::*;

pub const FIVE: &[&str] = &["m1", "m2", "m3", "n1", "n2"];

#[derive(Default)]
pub struct World {
    pub machines: Vec<Fake>,
    pub leader: String,
    pub record: Option<Operation>,
    pub memory: Memory,
    pub second: u64,
    /// The error of the wall clock.
    pub clock_error: SignedDuration,
    /// The two nodes of a replicated volume. It is in sync from a minute after both are up.
    pub volume: Option<[&'static str; 2]>,
    pub in_sync_from: u64,
    /// The node from which a budget lets no pod go.
    pub blocked: Option<&'static str>,
    /// Whether the displaced workload lacks pods.
    pub lacks_pods: bool,
    /// Whether that workload can run only on the node that it has left.
    pub waits_for_node: bool,
    pub backup_error: Option<String>,
    pub backups: u32,
    /// The machines in the order in which they were stopped.
    pub stops: Vec<String>,
    pub leaders: Vec<String>,
    pub writes: u32,
    pub rebalancings: u32,
}

pub fn package() -> Package {
    let architecture = "amd64".to_owned();
    Package { version: NEW.to_owned(), architecture, format: Format::Deb, sha256: "ab".repeat(32), bytes: 1 }
}

pub fn all() -> RebootRequest {
    RebootRequest { all: true, ..RebootRequest::default() }
}

pub fn packages() -> UpgradeRequest {
    UpgradeRequest { packages: vec![package()], ..UpgradeRequest::default() }
}

impl World {
    /// The first machine leads.
    pub fn new(names: &[&str]) -> Self {
        let machines = names.iter().map(|name| Fake::new(name)).collect();
        Self { machines, leader: names[0].to_owned(), ..Self::default() }
    }

    pub fn fake(&mut self, name: &str) -> &mut Fake {
        self.machines.iter_mut().find(|machine| machine.name == name).unwrap()
    }

    pub fn operation(&self) -> &Operation {
        self.record.as_ref().unwrap()
    }

    pub fn machine(&self, name: &str) -> &Machine {
        self.operation().machines.iter().find(|machine| machine.name() == name).unwrap()
    }

    pub fn now(&self) -> Timestamp {
        // A Sunday, at 0:00 UTC.
        "2027-01-03T00:00:00Z".parse::<Timestamp>().unwrap() + Duration::from_secs(self.second) + self.clock_error
    }

    pub fn origin(&self) -> Origin {
        Origin {
            id: format!("op-{}", self.second),
            cluster: "c".to_owned(),
            user: Some("ann".to_owned()),
            now: self.now(),
        }
    }

    pub fn survey(&self) -> Survey {
        let mut survey = Survey {
            leader: self.leader.clone(),
            level: 4,
            required_level: 4,
            cluster: self.cluster(),
            ..Survey::default()
        };
        for machine in &self.machines {
            if machine.is_master {
                survey.masters.insert(machine.name.clone(), machine.answer());
            }
            if let Some(facts) = machine.node_facts() {
                survey.nodes.insert(
                    machine.name.clone(),
                    SurveyedNode { facts, answer: machine.answer(), ..SurveyedNode::default() },
                );
            }
        }
        survey
    }

    pub fn reboot(&mut self, request: &RebootRequest) {
        self.start(start::reboot(request, &self.survey(), self.record.as_ref(), self.origin()));
    }

    pub fn upgrade(&mut self, request: &UpgradeRequest) {
        self.start(start::upgrade(request, &self.survey(), self.record.as_ref(), self.origin()));
    }

    pub fn start(&mut self, start: Start) {
        assert!(start.operation.is_some(), "{:#?}", start.preview);
        self.record = start.operation;
        self.backups = 0;
    }

    pub fn control(&mut self, change: Change) -> Result<(), String> {
        let control = Control { operation: self.operation().id.clone(), change };
        self.record = Some(control::apply(self.operation(), &control, "ann", self.now())?);
        Ok(())
    }

    pub fn skip(&mut self, name: &str) {
        self.control(Change::Skip { name: name.to_owned() }).unwrap();
    }

    pub fn run_until(&mut self, is_reached: impl Fn(&Self) -> bool) {
        let end = self.second + 3 * 3600;
        while !is_reached(self) {
            assert!(self.second < end, "{:#?}", self.operation().status());
            self.tick();
        }
    }

    pub fn run_to(&mut self, name: &str, step: Step) {
        self.run_until(|world| world.machine(name).step == step);
    }

    pub fn run_for(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.tick());
    }

    /// Runs until the operation has ended or halted, and checks its state.
    #[track_caller]
    pub fn finish(&mut self, expected: State) -> OperationStatus {
        self.run_until(|world| world.operation().has_ended() || world.operation().halt.is_some());
        let status = self.operation().status();
        assert_eq!(status.state, expected, "{status:#?}");
        status
    }

    #[track_caller]
    pub fn assert_all_run(&self, release: &str) {
        for Fake { name, report, .. } in &self.machines {
            let found = (report.release.as_str(), report.installed_release.as_deref(), &report.trial);
            assert_eq!(found, (release, Some(release), &None), "{name}");
        }
    }

    pub fn tick(&mut self) {
        self.second += 1;
        for machine in &mut self.machines {
            machine.tick(machine.name == self.leader);
        }
        if self.machines.iter().any(|one| !one.is_up() && self.volume.is_some_and(|nodes| nodes.contains(&&*one.name)))
        {
            self.in_sync_from = self.second + 60;
        }
        let masters = self.machines.iter().filter(|machine| machine.is_master).count();
        let up = self.machines.iter().filter(|machine| machine.is_master && machine.is_up());
        let up: Vec<String> = up.map(|machine| machine.name.clone()).collect();
        if up.len() <= masters / 2 {
            self.memory = Memory::default();
            return;
        }
        if !up.contains(&self.leader) {
            self.elect(&up[0]);
        }
        let observation = self.observe(&watchlist(self.operation(), &self.memory));
        let clock = Clock { now: self.now(), uptime: Duration::from_secs(self.second) };
        let decision = advance(self.record.as_ref().unwrap(), &observation, &mut self.memory, clock);
        self.carry_out(decision);
    }

    fn elect(&mut self, name: &str) {
        self.leader = name.to_owned();
        self.leaders.push(name.to_owned());
        self.memory = Memory::default();
    }

    fn cluster(&self) -> stop::Cluster {
        let mut cluster = stop::Cluster { has_quorum: true, ..stop::Cluster::default() };
        let has_leader_diverged =
            self.machines.iter().any(|one| one.name == self.leader && one.shows(Defect::Diverges));
        for machine in self.machines.iter().filter(|machine| machine.is_master) {
            let condition = if machine.is_up() { Condition::Current } else { Condition::Unreachable };
            let has_different_state = machine.is_up() && machine.shows(Defect::Diverges) != has_leader_diverged;
            cluster.masters.push(stop::Master { condition, has_different_state, ..stop::Master::voter(&machine.name) });
        }
        if let Some(nodes) = self.volume {
            let holders = nodes.map(|node| Holder { node: node.to_owned(), is_current: true }).to_vec();
            let is_in_sync = self.second >= self.in_sync_from;
            cluster.volumes.push(Volume { claim: "shop/db".to_owned(), holders, is_in_sync, ..Volume::default() });
        }
        cluster
    }

    fn observe(&self, watchlist: &Watchlist) -> Observation {
        let mut observation =
            Observation { leader: self.leader.clone(), level: 4, cluster: self.cluster(), ..Observation::default() };
        for master in &observation.cluster.masters {
            if master.name != self.leader && master.condition == Condition::Current && !master.has_different_state {
                observation.agreeing.push(master.name.clone());
            }
        }
        for watch in &watchlist.machines {
            let machine = self.machines.iter().find(|machine| machine.id() == watch.id);
            let observed = machine.map(|machine| self.observe_machine(machine, watch)).unwrap_or_default();
            observation.machines.insert(watch.id.clone(), observed);
        }
        let member = |one: &Fake| Member {
            name: one.name.clone(),
            is_master: one.is_master,
            release: one.report.release.clone(),
        };
        observation.members = watchlist.needs_members.then(|| self.machines.iter().map(member).collect());
        observation.backup = (self.backups > 0).then(|| self.backup_error.clone().map_or(Ok(()), Err));
        observation
    }

    fn observe_machine(&self, machine: &Fake, watch: &Watch) -> Observed {
        let web = Displaced {
            kind: "Deployment".into(),
            namespace: "shop".into(),
            name: "web".into(),
            waits_for_node: self.waits_for_node,
        };
        let has_pods = watch.needs_pods && machine.pods > 0;
        Observed {
            answer: machine.answer(),
            agent: machine.agent_answer(),
            node: machine.node_facts(),
            plan: watch.needs_plan.then(|| Ok(DrainPlan { harmed: vec![], displaced: vec![web] })),
            pods_left: has_pods.then(|| "pod shop/web-1 cannot be evicted: budget web".to_owned()),
            unavailable: if self.lacks_pods { watch.displaced.clone() } else { vec![] },
        }
    }

    fn carry_out(&mut self, decision: Decision) {
        if let Some(operation) = decision.operation {
            let stopped = operation.machines.iter().filter(|machine| machine.is_stopped && machine.master.is_some());
            assert!(stopped.count() <= 1, "{operation:#?}");
            self.record = Some(serde_json::from_value(serde_json::json!(operation)).unwrap());
            self.writes += 1;
        }
        for (name, change) in decision.nodes {
            let node = self.fake(&name).node.as_mut().unwrap();
            if change == NodeChange::Cordon {
                node.has_own_cordon |= !node.is_cordoned;
                node.is_cordoned = true;
            } else if node.has_own_cordon {
                node.has_own_cordon = false;
                node.is_cordoned = false;
            }
            node.is_rebooting = change != NodeChange::Release;
        }
        for name in decision.drain {
            assert!(self.fake(&name).node.unwrap().is_cordoned);
            if self.blocked != Some(&name) {
                self.fake(&name).pods -= 1;
            }
        }
        for (id, order_id) in decision.begin {
            if let Some(order) = self.operation().order_of(&id).filter(|order| order.id == order_id) {
                self.begin(&id, order);
            }
        }
        self.backups += u32::from(decision.back_up);
        self.rebalancings += u32::from(decision.rebalance);
        if let Some(successor) = decision.transfer_leadership {
            self.elect(&successor);
        }
    }

    fn begin(&mut self, id: &MachineId, order: orders::Order) {
        let Some(machine) = self.machines.iter_mut().find(|machine| machine.id() == *id) else { return };
        let was_up = machine.is_up();
        let is_reboot = order.task == orders::Task::Reboot;
        machine.begin(order);
        if !was_up || machine.is_up() {
            return;
        }
        let machine = machine.clone();
        let others: Vec<&Fake> = self.machines.iter().filter(|one| one.is_master && one.name != machine.name).collect();
        if machine.is_master && !others.is_empty() {
            assert_ne!(machine.name, self.leader, "the leader was stopped");
            assert!(others.iter().all(|other| other.is_up()), "{} was stopped while a master was down", machine.name);
        }
        if is_reboot {
            assert!(machine.node.is_none() || machine.pods == 0, "{} was not drained", machine.name);
            let has_volume = self.volume.is_some_and(|nodes| nodes.contains(&&*machine.name));
            assert!(!has_volume || self.second >= self.in_sync_from, "{} had the last current copy", machine.name);
        }
        self.stops.push(machine.name);
    }
}

#[track_caller]
pub fn assert_has(text: Option<&String>, part: &str) {
    assert!(text.is_some_and(|text| text.contains(part)), "{text:?} lacks {part:?}");
}
