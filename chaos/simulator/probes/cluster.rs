//! Nodes that run the real `Prober`, and a leader that runs the real `judge`. Links, watches and heartbeats are models.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use network_model::reachability::{Member, Peers, Prober, judge};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;

/// Time advances in ticks. So many make a second, and a round of probes.
pub const SECOND: u32 = 4;

type Nodes = BTreeMap<String, Member>;

/// What happens to a node besides the fault of the network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trouble {
    /// The machine is off, and then starts a new agent.
    Reboot,
    /// As `Reboot`, and its Node is deleted.
    Rejoin,
    /// Only the agent is down, and then starts again.
    Restart,
    /// The agent sends heartbeats, and does nothing else.
    Freeze,
    /// The agent's own probes all time out.
    Starve,
    /// It loses all packets of pods for a moment, as when its router is repaired or its tunnel changes.
    Blip,
}

pub struct Node {
    pub name: String,
    /// Whether its agent is too old to probe.
    pub is_old: bool,
    pub trouble: Option<(Trouble, Range<u32>)>,
    prober: Prober,
    /// The tick within a second at which it probes, and by how many ticks its watch lags.
    phase: u32,
    lag: usize,
    seen: Rc<Nodes>,
    peers: Peers,
    heartbeat: u32,
}

#[derive(Default)]
pub struct Cluster {
    pub now: u32,
    pub nodes: Vec<Node>,
    /// The senders and receivers whose packets are dropped.
    pub dropped: Vec<Vec<bool>>,
    /// Until when no master answers.
    pub masters_return: u32,
    pub state: Rc<Nodes>,
    /// The states of the last ticks, newest first.
    history: Vec<Rc<Nodes>>,
    grace: u32,
    pub writes: usize,
    /// The most probes that a node has sent in one round.
    pub probes_max: usize,
    pub trace: Vec<String>,
}

impl Cluster {
    pub fn new(size: usize, random: &mut SmallRng) -> Self {
        let grace = random.random_range(3..40) * SECOND;
        let node = |number| Node {
            name: format!("n{number:02}"),
            is_old: false,
            trouble: None,
            prober: Prober::new(random.random()),
            phase: random.random_range(0..SECOND),
            lag: random.random_range(0..3),
            seen: Rc::default(),
            peers: Peers::default(),
            heartbeat: 0,
        };
        let (nodes, dropped) = ((0..size).map(node).collect(), vec![vec![false; size]; size]);
        Self { nodes, dropped, grace, history: vec![Rc::default(); 3], ..Self::default() }
    }

    pub fn log(&mut self, text: &str) {
        self.trace.push(format!("{:7.2} {text}", f64::from(self.now) / f64::from(SECOND)));
    }

    pub fn member(&self, node: usize) -> Member {
        self.state.get(&self.nodes[node].name).cloned().unwrap_or_default()
    }

    /// Whether packets are dropped in either direction.
    pub fn is_broken(&self, one: usize, other: usize) -> bool {
        self.dropped[one][other] || self.dropped[other][one]
    }

    /// Advances by a tick. Fails if the leader's verdicts keep changing each other.
    pub fn tick(&mut self, random: &mut SmallRng) -> Result<(), String> {
        self.now += 1;
        let mut judged = self.writes;
        for node in 0..self.nodes.len() {
            if self.now % SECOND == self.nodes[node].phase {
                self.run_agent(node, random);
            }
        }
        for _ in 0..10 {
            if judged == self.writes {
                self.history.pop();
                self.history.insert(0, self.state.clone());
                return Ok(());
            }
            judged = self.writes;
            let mut order: Vec<usize> = (0..self.nodes.len()).collect();
            order.shuffle(random);
            for node in order {
                let member = self.member(node);
                let verdict = judge(&self.nodes[node].name, &member, |peer| self.state.get(peer).cloned());
                self.write(node, Member { fault: verdict.map(|verdict| verdict.fault), ..member });
            }
        }
        Err("verdicts-do-not-settle".to_owned())
    }

    fn trouble(&self, node: usize) -> Option<Trouble> {
        self.nodes[node].trouble.as_ref().filter(|(_, time)| time.contains(&self.now)).map(|(trouble, _)| *trouble)
    }

    fn answers(&self, from: usize, to: usize) -> bool {
        !self.is_broken(from, to)
            && self.trouble(from).is_none()
            && !matches!(self.trouble(to), Some(Trouble::Reboot | Trouble::Rejoin | Trouble::Blip))
    }

    fn run_agent(&mut self, node: usize, random: &mut SmallRng) {
        let (trouble, mut member) = (self.trouble(node), self.member(node));
        if matches!(trouble, Some(Trouble::Reboot | Trouble::Rejoin | Trouble::Restart)) {
            self.nodes[node].prober = Prober::new(random.random());
            // A new leader gives every node a new grace period.
            member.active &= self.now < self.nodes[node].heartbeat.max(self.masters_return) + self.grace;
            return self.write(node, if trouble == Some(Trouble::Rejoin) { Member::default() } else { member });
        }
        let own = &mut self.nodes[node];
        (own.heartbeat, member.active) = (self.now, true);
        if !own.is_old && trouble != Some(Trouble::Freeze) {
            if !Rc::ptr_eq(&own.seen, &self.history[own.lag]) {
                own.seen = self.history[own.lag].clone();
                own.peers = Peers::new(&own.name, own.seen.iter());
            }
            let targets = own.prober.targets(&own.peers);
            self.probes_max = self.probes_max.max(targets.len());
            let probe = |name: String| {
                let answers = name[1..].parse().is_ok_and(|peer| self.answers(node, peer));
                (name, answers)
            };
            let results: Vec<(String, bool)> = targets.into_iter().map(probe).collect();
            let own = &mut self.nodes[node];
            member.report = own.prober.record(&own.peers, &results).or(member.report);
        }
        self.write(node, member);
    }

    fn write(&mut self, node: usize, member: Member) {
        if self.now >= self.masters_return && member != self.member(node) {
            let name = self.nodes[node].name.clone();
            self.log(&format!("{name} {member:?}"));
            Rc::make_mut(&mut self.state).insert(name, member);
            self.writes += 1;
        }
    }
}
