//! The cluster around an operation: Raft's leadership, the masters' states, nodes with their pods, and replicated volumes.

use maintenance_model::NodeChange;
use maintenance_model::observation::NodeFacts;
use maintenance_model::stop::{self, Condition};

use super::machine::{Machine, NEW};
use super::maintainer::Maintainer;
use super::scenario::{Context, Defect, Goal, Seconds};

/// For how long a master that has stopped still looks current.
const MASTER_NOTICED_AFTER: Seconds = 2;
/// For how long a node that has lost power stays Ready.
const NODE_NOTICED_AFTER: Seconds = 40;

/// A machine, with what the cluster knows about it.
pub struct Member {
    pub machine: Machine,
    pub maintainer: Maintainer,
    pub is_voter: bool,
    /// Until when its master lacks entries.
    pub behind_until: Seconds,
    /// Whether its master's state is wrong. All wrong states are equal.
    pub has_diverged: bool,
    repairing_until: Seconds,
    /// Only the fields about the cordon are kept up to date.
    pub node: NodeFacts,
    pub is_cordoned_by_administrator: bool,
    pub has_pods: bool,
    /// Until when a budget refuses the eviction of its pods.
    pub blocked_until: Seconds,
    /// When the replacements of its pods are available.
    pub replaced_at: Seconds,
    pub joined_at: Seconds,
}

impl Member {
    pub fn new(machine: Machine, is_voter: bool, now: Seconds) -> Self {
        Self {
            has_pods: machine.agent.is_some(),
            machine,
            maintainer: Maintainer::default(),
            is_voter,
            behind_until: 0,
            has_diverged: false,
            repairing_until: 0,
            node: NodeFacts::default(),
            is_cordoned_by_administrator: false,
            blocked_until: 0,
            replaced_at: 0,
            joined_at: now,
        }
    }

    pub fn is_master(&self) -> bool {
        self.machine.master.is_some() && !self.machine.is_removed
    }

    pub fn is_node(&self) -> bool {
        self.machine.agent.is_some() && !self.machine.is_removed
    }

    /// Whether its master answers and acknowledges entries.
    pub fn is_serving(&self, now: Seconds) -> bool {
        self.is_master() && self.machine.is_master_ready(now) && self.repairing_until <= now
    }

    pub fn condition(&self, now: Seconds) -> Condition {
        let last_ready = self.machine.master.map_or(0, |master| master.last_ready);
        if self.repairing_until > now {
            Condition::Repairing
        } else if last_ready + MASTER_NOTICED_AFTER < now {
            Condition::Unreachable
        } else if self.behind_until > now {
            Condition::Behind
        } else {
            Condition::Current
        }
    }

    pub fn node_facts(&self, now: Seconds) -> Option<NodeFacts> {
        if self.machine.is_removed {
            return None;
        }
        let agent = self.machine.agent?;
        // An agent announces an orderly restart, but no loss of power.
        let is_unnoticed = self.machine.is_off() && now < agent.last_ready + NODE_NOTICED_AFTER;
        Some(NodeFacts { is_ready: agent.is_ready(now) || is_unnoticed, ..self.node })
    }

    pub fn change_node(&mut self, change: NodeChange) {
        let node = &mut self.node;
        if change == NodeChange::Cordon {
            node.is_rebooting = true;
            node.has_own_cordon |= !node.is_cordoned;
            node.is_cordoned = true;
            return;
        }
        if std::mem::take(&mut node.has_own_cordon) {
            node.is_cordoned = false;
            self.has_pods = true;
        }
        if change == NodeChange::Release {
            node.is_rebooting = false;
        }
    }
}

/// One copy of a replicated volume.
#[derive(Debug, Clone, Copy)]
pub struct Replica {
    /// The index of its machine.
    pub member: usize,
    /// Whether it has every write.
    pub is_complete: bool,
    /// The last time at which it was complete, and its machine on.
    pub last_current: Seconds,
    /// When its resynchronization ends.
    synced_at: Option<Seconds>,
}

pub struct Cluster {
    pub members: Vec<Member>,
    pub volumes: Vec<[Replica; 2]>,
    /// The index of the leader.
    pub leader: Option<usize>,
    /// Counts the tenures.
    pub term: u64,
}

impl Cluster {
    pub fn new(context: &mut Context) -> Self {
        let scenario = context.scenario;
        let mut members = Vec::new();
        for number in 0..scenario.masters {
            let machine = Machine::new(format!("m{number}"), true, !context.one_in(4));
            members.push(Member::new(machine, number < scenario.voters(), 0));
        }
        for number in 0..scenario.nodes {
            members.push(Member::new(Machine::new(format!("n{number}"), false, true), false, 0));
        }
        for member in &mut members {
            member.is_cordoned_by_administrator = context.one_in(10);
            member.node.is_cordoned = member.is_cordoned_by_administrator;
            if scenario.goal == Goal::Restart {
                member.machine.installed = NEW;
            }
        }

        let nodes: Vec<usize> = (0..members.len()).filter(|index| members[*index].is_node()).collect();
        let mut volumes = Vec::new();
        for _ in 1..nodes.len() {
            let holders = [nodes[context.index(nodes.len())], nodes[context.index(nodes.len())]];
            if holders[0] != holders[1] && scenario.goal == Goal::Reboot {
                volumes.push(holders.map(|member| Replica {
                    member,
                    is_complete: true,
                    last_current: 0,
                    synced_at: None,
                }));
            }
        }
        Self { members, volumes, leader: Some(context.index(scenario.voters())), term: 1 }
    }

    pub fn position(&self, name: &str) -> Option<usize> {
        self.members.iter().position(|member| member.machine.name == name && !member.machine.is_removed)
    }

    pub fn masters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.is_master())
    }

    /// Whether the voters for which `counts` holds are a majority.
    pub fn is_quorum(&self, counts: impl Fn(&Member) -> bool) -> bool {
        let voters = || self.masters().filter(|member| member.is_voter);
        2 * voters().filter(|member| counts(member)).count() > voters().count()
    }

    pub fn has_quorum(&self, now: Seconds) -> bool {
        self.is_quorum(|member| member.is_serving(now))
    }

    /// Begins a tenure of this master, if it can win an election.
    pub fn elect(&mut self, index: usize, context: &Context) {
        let member = &self.members[index];
        let can_win = member.is_voter && member.is_serving(context.now) && member.behind_until <= context.now;
        if can_win && self.has_quorum(context.now) {
            context.trace(format_args!("{} leads", member.machine.name));
            self.leader = Some(index);
            self.term += 1;
        }
    }

    /// Lets time pass for everything but the machines.
    pub fn tick(&mut self, context: &mut Context) {
        let now = context.now;
        for member in &mut self.members {
            if member.is_master() && !member.machine.is_master_ready(now) {
                member.behind_until = member.behind_until.max(context.after(2..8));
            }
        }
        match self.leader {
            Some(leader) if self.members[leader].is_serving(now) && self.has_quorum(now) => {}
            Some(_) => self.leader = None,
            None => {
                let first = context.index(context.scenario.masters);
                for index in (first..context.scenario.masters).chain(0..first) {
                    if self.leader.is_none() {
                        self.elect(index, context);
                    }
                }
            }
        }
        self.diverge_and_repair(context);
        self.replicate(context);
    }

    fn diverge_and_repair(&mut self, context: &mut Context) {
        let now = context.now;
        let runs_new = |member: &Member| member.is_serving(now) && member.machine.runs(NEW);
        let needed = match context.scenario.defect() {
            Some(Defect::Diverges) => 1,
            Some(Defect::DivergesOnTwo) => 2,
            _ => return,
        };
        let upgraded = self.masters().filter(|member| runs_new(member)).count();
        let can_repair = upgraded == 0 && self.is_quorum(|member| member.is_serving(now) && !member.has_diverged);
        for member in &mut self.members {
            if upgraded >= needed && runs_new(member) {
                member.has_diverged = true;
            } else if can_repair && member.has_diverged && member.is_serving(now) {
                context.trace(format_args!("{} is repaired", member.machine.name));
                member.has_diverged = false;
                member.repairing_until = context.after(4..20);
            }
        }
    }

    fn replicate(&mut self, context: &mut Context) {
        for volume in &mut self.volumes {
            let is_on = volume.map(|replica| !self.members[replica.member].machine.is_off());
            for own in 0..2 {
                let is_other_writing = is_on[1 - own] && volume[1 - own].is_complete;
                let replica = &mut volume[own];
                if !is_on[own] {
                    replica.is_complete &= !is_other_writing;
                    replica.synced_at = None;
                } else if !replica.is_complete && is_other_writing {
                    let synced_at = *replica.synced_at.get_or_insert_with(|| context.after(10..150));
                    replica.is_complete = synced_at <= context.now;
                }
                if is_on[own] && replica.is_complete {
                    replica.last_current = context.now;
                }
            }
        }
    }

    /// The facts of the stop decision, as the leader sees them.
    pub fn stop_facts(&self, leader: usize, now: Seconds) -> stop::Cluster {
        let master = |member: &Member| stop::Master {
            name: member.machine.name.clone(),
            is_voter: member.is_voter,
            condition: member.condition(now),
            has_different_state: member.is_serving(now) && member.has_diverged != self.members[leader].has_diverged,
        };
        let holder = |replica: &Replica| {
            let machine = &self.members[replica.member].machine;
            stop::Holder { node: machine.name.clone(), is_current: replica.is_complete && machine.is_agent_ready(now) }
        };
        let mut volumes = Vec::new();
        for (number, replicas) in self.volumes.iter().enumerate() {
            let holders: Vec<stop::Holder> = replicas.iter().map(holder).collect();
            let is_in_sync = holders.iter().all(|holder| holder.is_current);
            let name = format!("v{number}");
            volumes.push(stop::Volume { claim: name.clone(), name, holders, is_in_sync, moves_to: None });
        }
        stop::Cluster {
            has_quorum: true,
            masters: self.masters().map(master).collect(),
            volumes,
            ..stop::Cluster::default()
        }
    }
}
