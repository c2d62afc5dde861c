//! The leader's side of an operation: it observes the cluster for the real decisions, and carries them out.

use std::time::Duration;

use maintenance_model::api::{RebootRequest, StartOptions, UpgradeRequest};
use maintenance_model::observation::{self, Answer, DrainPlan, Observation, Observed, Watch};
use maintenance_model::orders::{OrderId, OrderState, Progress, Report, Task, Trial};
use maintenance_model::package::{Format, Package};
use maintenance_model::record::{Displaced, MachineId, Operation, Step};
use maintenance_model::start::{self, Origin, Survey, SurveyedNode};
use maintenance_model::stop::Condition;
use maintenance_model::{Clock, Decision, Memory, advance, watchlist};

use super::cluster::{Cluster, Member};
use super::machine::NEW;
use super::maintainer::report_beside_master;
use super::scenario::{Context, Goal, Seconds};
use super::{Bug, Checked};

const LEVEL: u32 = 4;

/// An ask that names an order, on its way to a machine. It may outlive the tenure of its sender.
struct Ask {
    arrives_at: Seconds,
    member: usize,
    begin: OrderId,
}

#[derive(Default)]
pub struct Leader {
    /// The tenure that `memory` and `backup_done_at` belong to.
    term: u64,
    memory: Memory,
    backup_done_at: Option<Seconds>,
    asks: Vec<Ask>,
    /// Until when asks and their answers are lost, late or repeated, and writes fail.
    pub unreliable_until: Seconds,
}

/// Starts the scenario's operation in a healthy cluster.
pub fn start(cluster: &Cluster, context: &Context) -> Checked<Operation> {
    let leader = cluster.leader.unwrap_or_default();
    let mut survey = Survey {
        leader: cluster.members[leader].machine.name.clone(),
        level: LEVEL,
        required_level: LEVEL,
        cluster: cluster.stop_facts(leader, context.now),
        ..Survey::default()
    };
    for member in &cluster.members {
        let name = member.machine.name.clone();
        let mut answer = answer_of(member.maintainer.report(&member.machine, context.now));
        if member.is_master() {
            survey.masters.insert(name.clone(), answer);
            answer = answer_of(report_beside_master(&member.machine, context.now));
        }
        if let Some(facts) = member.node_facts(context.now) {
            survey.nodes.insert(name, SurveyedNode { facts, answer, ..SurveyedNode::default() });
        }
    }

    let options = StartOptions { allow_downtime: context.scenario.voters() < 3, ..StartOptions::default() };
    let origin = Origin { id: "op".into(), cluster: "c".into(), user: Some("admin".into()), now: context.timestamp() };
    let package = Package {
        version: NEW.into(),
        architecture: "amd64".into(),
        format: Format::Deb,
        sha256: "0".repeat(64),
        bytes: 1,
    };
    let started = match context.scenario.goal {
        Goal::Reboot => {
            start::reboot(&RebootRequest { all: true, options, ..RebootRequest::default() }, &survey, None, origin)
        }
        Goal::Upgrade(_) => start::upgrade(
            &UpgradeRequest { packages: vec![package], installed: false, options },
            &survey,
            None,
            origin,
        ),
        Goal::Restart => {
            start::upgrade(&UpgradeRequest { packages: Vec::new(), installed: true, options }, &survey, None, origin)
        }
    };
    started.operation.ok_or_else(|| format!("wrong-verdict: a healthy cluster is refused: {:?}", started.preview))
}

impl Leader {
    /// One pass, if there is a leader.
    pub fn pass(&mut self, operation: &mut Operation, cluster: &mut Cluster, context: &mut Context) {
        let Some(leader) = cluster.leader.filter(|leader| cluster.members[*leader].is_serving(context.now)) else {
            return;
        };
        if self.term != cluster.term {
            self.term = cluster.term;
            self.memory = Memory::default();
            self.backup_done_at = None;
        }
        let mut observation = self.observe(operation, cluster, leader, context);
        plant_in_observation(&mut observation, operation, context.bug);
        let clock = Clock { now: context.timestamp(), uptime: Duration::from_secs(context.now) };
        let mut decision = advance(operation, &observation, &mut self.memory, clock);
        plant_in_decision(&mut decision, context.bug);

        if let Some(next) = decision.operation.take() {
            if self.fails(context) {
                return;
            }
            *operation = next;
        }
        // The write has been committed, but the leader may not learn of that.
        if !self.fails(context) {
            self.carry_out(decision, cluster, context);
        }
    }

    /// Delivers the asks that are due. A machine begins an order only if it still finds it in the record.
    pub fn deliver(&mut self, operation: &Operation, cluster: &mut Cluster, context: &Context) {
        let can_read = cluster.leader.is_some() && cluster.has_quorum(context.now);
        for ask in self.asks.extract_if(.., |ask| ask.arrives_at <= context.now) {
            let Member { machine, maintainer, .. } = &mut cluster.members[ask.member];
            if can_read
                && machine.executor(context.now).is_some()
                && let Some(order) = operation.order_of(&machine.id())
                && order.id == ask.begin
            {
                maintainer.accept(order, machine, context);
            }
        }
    }

    fn fails(&self, context: &mut Context) -> bool {
        context.now < self.unreliable_until && context.one_in(5)
    }

    fn observe(&self, operation: &Operation, cluster: &Cluster, leader: usize, context: &mut Context) -> Observation {
        let now = context.now;
        let own = &cluster.members[leader];
        let watchlist = watchlist(operation, &self.memory);
        let agrees = |member: &&Member| {
            member.machine.name != own.machine.name && member.is_serving(now) && member.has_diverged == own.has_diverged
        };
        let mut observation = Observation {
            leader: own.machine.name.clone(),
            level: LEVEL,
            cluster: cluster.stop_facts(leader, now),
            agreeing: cluster.masters().filter(agrees).map(|member| member.machine.name.clone()).collect(),
            members: watchlist.needs_members.then(|| members(cluster)),
            backup: self.backup_done_at.filter(|done_at| *done_at <= now).map(|_| Ok(())),
            ..Observation::default()
        };
        for watch in watchlist.machines {
            let observed = match cluster.position(name_of(&watch.id)) {
                Some(index) => self.observe_machine(&watch, &cluster.members[index], context),
                None => Observed::default(),
            };
            observation.machines.insert(watch.id, observed);
        }
        observation
    }

    fn observe_machine(&self, watch: &Watch, member: &Member, context: &mut Context) -> Observed {
        let now = context.now;
        let mut observed = Observed { node: member.node_facts(now), ..Observed::default() };
        // A master that is being repaired has closed its port.
        let is_repairing = member.is_master() && !member.is_serving(now);
        if !is_repairing && !self.fails(context) {
            observed.answer = answer_of(member.maintainer.report(&member.machine, now));
        }
        if member.is_master() && !self.fails(context) {
            observed.agent = answer_of(report_beside_master(&member.machine, now));
        }
        if watch.needs_plan {
            let waits_for_node = context.one_in(3);
            let workload =
                Displaced { kind: "Deployment".into(), name: "web".into(), waits_for_node, ..Displaced::default() };
            let displaced = if member.has_pods { vec![workload] } else { Vec::new() };
            observed.plan = Some(Ok(DrainPlan { harmed: Vec::new(), displaced }));
        }
        if watch.needs_pods && member.has_pods {
            let clause = if member.blocked_until > now { "budget web allows no disruption" } else { "pod web moves" };
            observed.pods_left = Some(clause.to_owned());
        }
        let is_kept_out = member.node.is_cordoned && watch.displaced.iter().any(|workload| workload.waits_for_node);
        if member.replaced_at > now || is_kept_out {
            observed.unavailable.clone_from(&watch.displaced);
        }
        observed
    }

    fn carry_out(&mut self, decision: Decision, cluster: &mut Cluster, context: &mut Context) {
        for (id, begin) in decision.begin {
            let Some(member) = cluster.position(name_of(&id)) else { continue };
            if !self.fails(context) {
                self.asks.push(Ask { arrives_at: context.now, member, begin: begin.clone() });
            }
            if self.fails(context) {
                self.asks.push(Ask { arrives_at: context.after(2..12), member, begin });
            }
        }
        for (name, change) in decision.nodes {
            if let Some(index) = cluster.position(&name) {
                cluster.members[index].change_node(change);
            }
        }
        for name in decision.drain {
            let Some(index) = cluster.position(&name) else { continue };
            let member = &mut cluster.members[index];
            if member.has_pods && member.node.is_cordoned && member.blocked_until <= context.now && context.one_in(3) {
                member.has_pods = false;
                member.replaced_at = context.after(0..20);
            }
        }
        if decision.back_up && self.backup_done_at.is_none() {
            self.backup_done_at = Some(context.after(2..10));
        }
        if let Some(successor) = decision.transfer_leadership.and_then(|name| cluster.position(&name)) {
            cluster.elect(successor, context);
        }
    }
}

fn name_of(id: &MachineId) -> &str {
    let (MachineId::Master(name) | MachineId::Node(name)) = id;
    name
}

fn answer_of(report: Option<Report>) -> Answer {
    report.map_or(Answer::Silent, |report| Answer::Report(Box::new(report)))
}

fn members(cluster: &Cluster) -> Vec<observation::Member> {
    let mut members = Vec::new();
    for machine in cluster.members.iter().map(|member| &member.machine).filter(|machine| !machine.is_removed) {
        for (process, is_master) in [(machine.master, true), (machine.agent, false)] {
            let Some(process) = process else { continue };
            members.push(observation::Member {
                name: machine.name.clone(),
                is_master,
                release: process.release.into(),
            });
        }
    }
    members
}

fn plant_in_observation(observation: &mut Observation, operation: &Operation, bug: Option<Bug>) {
    match bug {
        Some(Bug::GuardIsNotAwaited) => {
            for machine in &operation.machines {
                if matches!(machine.step, Step::Confirming | Step::Passed)
                    && let Some(Observed { answer: Answer::Report(report), .. }) =
                        observation.machines.get_mut(&machine.id())
                {
                    let id = OrderId { operation: operation.id.clone(), sequence: machine.sequence };
                    report.progress = Some(Progress { id, state: OrderState::Done });
                    report.trial = Some(Trial::Confirmed);
                }
            }
        }
        Some(Bug::DeadMasterCounts) => {
            for master in &mut observation.cluster.masters {
                master.condition = Condition::Current;
            }
        }
        Some(Bug::StaleCopyCounts) => {
            for volume in &mut observation.cluster.volumes {
                volume.is_in_sync = true;
            }
        }
        Some(Bug::DigestsAreIgnored) => {
            for master in &mut observation.cluster.masters {
                master.has_different_state = false;
                observation.agreeing.push(master.name.clone());
            }
        }
        Some(Bug::MastersRebootTogether | Bug::JournalIsNotSynced | Bug::StallIsIgnored) | None => {}
    }
}

fn plant_in_decision(decision: &mut Decision, bug: Option<Bug>) {
    let Some(operation) = &mut decision.operation else { return };
    match bug {
        Some(Bug::GuardIsNotAwaited) => {
            decision.begin.retain(|(id, _)| operation.order_of(id).is_some_and(|order| order.task != Task::Confirm));
        }
        Some(Bug::MastersRebootTogether) => reboot_all_masters(operation, &mut decision.begin),
        _ => {}
    }
}

fn reboot_all_masters(operation: &mut Operation, begin: &mut Vec<(MachineId, OrderId)>) {
    if !operation.machines.iter().any(|machine| machine.master.is_some() && machine.task == Some(Task::Reboot)) {
        return;
    }
    for machine in &mut operation.machines {
        if machine.master.is_some() && machine.step == Step::Queued {
            machine.step = Step::Restarting;
            machine.sequence += 1;
            machine.task = Some(Task::Reboot);
            begin.push((machine.id(), OrderId { operation: operation.id.clone(), sequence: machine.sequence }));
        }
    }
}
