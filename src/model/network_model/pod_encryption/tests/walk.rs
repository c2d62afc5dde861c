//! Random schedules of leader and agents, with lagging masters and watches, reversals, outages and blocked ports.

use std::collections::BTreeSet;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use crate::pod_encryption::follow::{self, Peer};
use crate::pod_encryption::{Member, Phase, Report, Role, Switch, advance};

const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
/// These first nodes are always Ready and have WireGuard. The others come and go.
const STEADY: usize = 3;
const SEEDS: u64 = 150;
const ACTIONS: usize = 1500;

/// An agent and its router.
#[derive(Default)]
struct Agent {
    switch: Switch,
    /// The position of its copy of the Nodes in their history.
    seen: usize,
    lacks_wireguard: bool,
    /// Its next report, whose phase the router is in.
    report: Report,
    /// The peers whose keys the router has, and those to which it sends WireGuard in the phase Preferred.
    keys: BTreeSet<usize>,
    preferred: BTreeSet<usize>,
}

struct Cluster {
    switches: Vec<Switch>,
    nodes: Vec<Vec<Member>>,
    agents: Vec<Agent>,
    /// Two machines between which the port is closed.
    blocked: Option<[usize; 2]>,
}

impl Cluster {
    fn new(blocked: Option<[usize; 2]>) -> Self {
        let member = |index| Member { ready: index < STEADY, role: Role::Router, report: None };
        let (nodes, agents) = ((0..NAMES.len()).map(member).collect(), NAMES.map(|_| Agent::default()).into());
        Self { switches: vec![Switch::default()], nodes: vec![nodes], agents, blocked }
    }

    fn switch(&self) -> Switch {
        *self.switches.last().unwrap()
    }

    fn members(&self) -> &[Member] {
        self.nodes.last().unwrap()
    }

    fn write(&mut self, node: usize, change: impl FnOnce(&mut Member)) {
        let mut members = self.members().to_vec();
        change(&mut members[node]);
        if members != self.members() {
            self.nodes.push(members);
        }
    }

    fn turn(&mut self, enabled: bool) {
        let members: Vec<&Member> = self.members().iter().collect();
        let next = self.switch().turned(enabled, &members, 1000);
        self.switches.push(next);
    }

    fn lead(&mut self) {
        let next = advance(self.switch(), self.members().iter().enumerate()).ok().flatten();
        self.switches.extend(next);
    }

    fn hear(&mut self, node: usize, lag: usize) {
        let received = self.switches[self.switches.len().saturating_sub(1 + lag)];
        self.agents[node].switch = follow::newer(self.agents[node].switch, received);
    }

    fn watch(&mut self, node: usize, changes: usize) {
        self.agents[node].seen = self.agents[node].seen.saturating_add(changes).min(self.nodes.len() - 1);
    }

    fn has_tunnel(&self, one: usize, other: usize) -> bool {
        let knows = |node: usize, peer| self.agents[node].keys.contains(&peer);
        knows(one, other) && knows(other, one) && self.blocked != Some([one.min(other), one.max(other)])
    }

    fn apply(&mut self, node: usize) {
        let Agent { switch, seen, lacks_wireguard, .. } = self.agents[node];
        let others = || self.nodes[seen].iter().enumerate().filter(|(index, _)| *index != node);
        let peers: Vec<Peer<'_>> = others()
            .map(|(index, member)| Peer { name: NAMES[index], member, is_reached: self.has_tunnel(node, index) })
            .collect();
        let phase = follow::phase(switch, self.agents[node].report.phase, !lacks_wireguard, &peers);
        let has_link = phase > Phase::Off && !lacks_wireguard;
        let those = |test: fn(&Member) -> bool| -> BTreeSet<usize> {
            others().filter(|(_, member)| has_link && test(member)).map(|(index, _)| index).collect()
        };
        let report = Report {
            step: switch.step,
            phase,
            public_key: has_link.then(|| NAMES[node].to_owned()),
            missing: (lacks_wireguard && switch.enabled).then(|| "no module".to_owned()),
            checking: has_link && follow::check(switch, &peers).is_pending,
            ..Report::default()
        };
        let (keys, preferred) = (those(|member| member.public_key().is_some()), those(Member::prefers_wireguard));
        self.agents[node] = Agent { switch, seen, lacks_wireguard, report, keys, preferred };
    }

    fn publish(&mut self, node: usize) {
        let report = self.agents[node].report.clone();
        self.write(node, |member| member.report = Some(report));
    }

    /// Whether `to` accepts a packet in the form in which `from` sends it.
    fn delivers(&self, from: usize, to: usize) -> bool {
        let is_encrypted = match self.agents[from].report.phase {
            Phase::Off | Phase::Prepared => false,
            Phase::Preferred => self.agents[from].preferred.contains(&to),
            Phase::Required => true,
        };
        if is_encrypted { self.has_tunnel(from, to) } else { self.agents[to].report.phase < Phase::Required }
    }

    fn assert_connected(&self, count: usize, seed: u64) {
        for (from, to) in (0..count).flat_map(|from| (0..count).map(move |to| (from, to))) {
            let phases = [from, to].map(|node| self.agents[node].report.phase);
            assert!(
                from == to || self.delivers(from, to),
                "seed {seed}: {from} to {to}, {phases:?}, {:?}",
                self.switch()
            );
        }
    }

    fn act(&mut self, random: &mut StdRng, slow: usize) {
        let node = random.random_range(0..NAMES.len());
        match random.random_range(0..400) {
            0 | 1 => self.turn(!self.switch().enabled),
            2 if random.random_bool(0.3) => self.blocked = None,
            3..6 if node >= STEADY => self.write(node, |member| member.ready = !member.ready),
            3..40 => self.lead(),
            _ if !self.members()[node].ready => {}
            40..120 => self.hear(node, random.random_range(0..4_usize).saturating_sub(1)),
            120..200 if node == slow => self.watch(node, 1),
            120..200 => self.watch(node, random.random_range(1..20)),
            200..320 => self.apply(node),
            _ => self.publish(node),
        }
    }

    /// Repairs all faults, and lets everybody act in turn.
    fn settle(&mut self, seed: u64) {
        self.blocked = None;
        for _ in 0..30 {
            for node in 0..NAMES.len() {
                self.agents[node].lacks_wireguard = false;
                self.write(node, |member| member.ready = true);
                self.hear(node, 0);
                self.watch(node, usize::MAX);
                self.apply(node);
                self.publish(node);
                self.assert_connected(STEADY, seed);
            }
            self.lead();
        }
    }
}

#[test]
fn no_node_sends_what_its_peer_does_not_accept() {
    let mut visited = BTreeSet::new();
    for seed in 0..SEEDS {
        let mut random = StdRng::seed_from_u64(seed);
        let blocked = [None, None, Some([0, 1]), Some([2, 3])][random.random_range(0..4_usize)];
        let (mut cluster, slow) = (Cluster::new(blocked), random.random_range(0..2 * NAMES.len()));
        cluster.agents[NAMES.len() - 1].lacks_wireguard = random.random_bool(0.3);
        cluster.turn(true);
        for _ in 0..ACTIONS {
            cluster.act(&mut random, slow);
            cluster.assert_connected(STEADY, seed);
        }
        let turns = cluster.switches.windows(2).filter(|pair| pair[0].enabled != pair[1].enabled);
        visited.extend(turns.map(|pair| (pair[1].enabled, pair[1].phase)));

        for enabled in [cluster.switch().enabled, !cluster.switch().enabled] {
            cluster.turn(enabled);
            cluster.settle(seed);
            let last = if enabled { Phase::Required } else { Phase::Off };
            assert_eq!(advance(cluster.switch(), cluster.members().iter().enumerate()), Ok(None), "seed {seed}");
            assert!(cluster.agents.iter().all(|agent| agent.report.phase == last), "seed {seed}");
            cluster.assert_connected(NAMES.len(), seed);
        }
    }
    assert_eq!(visited.len(), 8, "the switch was turned both ways in every phase: {visited:?}");
}

#[test]
fn nodes_stay_encrypted_when_the_encryption_setting_is_lost() {
    for enabled in [true, false] {
        let mut cluster = Cluster::new(None);
        cluster.turn(true);
        cluster.settle(0);
        cluster.switches = vec![Switch::default()];
        cluster.settle(0);
        assert!(cluster.agents.iter().all(|agent| agent.report.phase == Phase::Required));

        cluster.turn(enabled);
        assert_eq!(cluster.switch().phase, Phase::Required);
        cluster.settle(0);
        let last = if enabled { Phase::Required } else { Phase::Off };
        assert!(cluster.agents.iter().all(|agent| agent.report.phase == last));
        assert_eq!(advance(cluster.switch(), cluster.members().iter().enumerate()), Ok(None));
    }
}

#[test]
fn enabling_right_after_a_restore_sends_no_plaintext() {
    let mut cluster = Cluster::new(None);
    cluster.turn(true);
    cluster.settle(0);
    // The backup has neither the switch nor the reports.
    (0..NAMES.len()).for_each(|node| cluster.write(node, |member| member.report = None));
    cluster.switches = vec![Switch::default().turned(true, &Vec::from_iter(cluster.members()), 2000)];
    assert_eq!(cluster.switch().phase, Phase::Off);
    for node in 0..NAMES.len() {
        cluster.hear(node, 0);
        cluster.apply(node);
        cluster.publish(node);
        assert_eq!(cluster.agents[node].report.phase, Phase::Required);
    }
    cluster.settle(0);
    assert_eq!(cluster.switch().phase, Phase::Required);
}

#[test]
fn model_check_detects_a_leader_that_does_not_wait() {
    let mut cluster = Cluster::new(None);
    cluster.switches.push(Switch { enabled: true, phase: Phase::Required, step: 1 });
    cluster.hear(0, 0);
    cluster.apply(0);
    assert!(!cluster.delivers(0, 1) && !cluster.delivers(1, 0) && cluster.delivers(1, 2));
}
