//! The probes between nodes under seeded faults: a scope of its own, without the log.
//!
//! A run breaks the network in one way, troubles some nodes meanwhile, and heals it. The checks know which links are
//! broken, and share no code with the protocol.
//!
//! A run has 2 to 30 nodes. It cuts off one node, half of them or all, splits the cluster, breaks one link, or breaks
//! nothing. Meanwhile nodes reboot, join, freeze, miss their deadlines or lose packets for up to six seconds; masters
//! fail; and an agent is old, restarted or downgraded.
//!
//! `false-alarm`: only a node with a broken link has the condition, and only if the agents at both ends probe.
//!
//! `wrong-node-cut-off`, `cut-off-without-a-healthy-node`: the reason `CutOff` needs a node without working links, and
//! other nodes that reach each other.
//!
//! `healthy-node-marked`: one cut-off node among three or more gives no other node the condition.
//!
//! `wrong-verdict`, `verdicts-do-not-settle`: every node has the right reason after 15 s if one node is cut off, and
//! otherwise after 20 s and one more second for each node.
//!
//! `no-recovery`: no condition is left three seconds after the network heals.
//!
//! `steady-cost`: nothing is written while nothing changes. A node sends two probes a second, and at most 17 during a
//! fault.

mod cluster;

use network_model::reachability::Fault;
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;

use crate::shared::random_stream;
use cluster::{Cluster, SECOND, Trouble};

/// Which links are broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cut {
    Nothing,
    /// All packets to or from so many nodes.
    Nodes(usize),
    Everything,
    Halves,
    Link,
}

/// Runs seeds, and prints each violation. Returns whether there was none.
pub fn search(from: u64, seeds: u64) -> bool {
    let mut failed = 0;
    for seed in from..from.saturating_add(seeds) {
        let mut run = Run::new(seed);
        let outcome = run.play();
        if seeds == 1 {
            println!("{}", run.cluster.trace.join("\n"));
        }
        if let Err(violation) = outcome {
            println!("VIOLATION {violation}; to see its trace: make simulate SCOPE=probes SEED={seed}");
            failed += 1;
        }
    }
    println!("{failed} of {seeds} seeds from {from} on broke an invariant");
    failed == 0
}

struct Run {
    random: SmallRng,
    cluster: Cluster,
    cut: Cut,
    /// The nodes in random order. A cut affects the first ones.
    order: Vec<usize>,
    trouble: Option<Trouble>,
    /// For each node: whether it has had a broken link to a node that probes, and whether all its links were broken.
    affected: Vec<bool>,
    alone: Vec<bool>,
}

fn pick<T: Copy>(random: &mut SmallRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

impl Run {
    fn new(seed: u64) -> Self {
        use Cut::{Everything, Halves, Link, Nodes, Nothing};
        use Trouble::{Blip, Freeze, Reboot, Rejoin, Restart, Starve};
        let mut random = random_stream(seed, "probes");
        let size = pick(&mut random, &[2, 2, 3, 3, 3, 3, 4, 4, 5, 6, 9, 30]);
        let mut cluster = Cluster::new(size, &mut random);
        cluster.nodes[0].is_old = random.random_bool(0.2);
        let mut order: Vec<usize> = (0..size).collect();
        order.shuffle(&mut random);
        let cut = pick(&mut random, &[Nothing, Nothing, Nodes(1), Nodes(1), Nodes(size / 2), Everything, Halves, Link]);
        let trouble = pick(&mut random, &[Reboot, Rejoin, Restart, Freeze, Starve, Blip]);
        let trouble = (cut == Nothing || random.random_bool(0.5)).then_some(trouble);
        Self { random, cluster, cut, order, trouble, affected: vec![false; size], alone: vec![false; size] }
    }

    fn play(&mut self) -> Result<(), String> {
        let size = self.order.len();
        self.pass(12)?;
        self.break_links();
        if let Some(trouble) = self.trouble {
            self.cause(trouble);
            self.pass(45)?;
        }
        // Only the walk through all peers finds the links of a node that still reaches others.
        let is_prompt = matches!(self.cut, Cut::Nothing | Cut::Nodes(1));
        self.pass(if is_prompt { 15 } else { 20 + size })?;
        self.check_verdicts()?;
        self.pass(10 + size)?;
        self.check_steady(17)?;
        self.check_verdicts()?;

        // A downgraded agent leaves its last report behind.
        self.cluster.nodes[self.order[0]].is_old |= self.random.random_bool(0.3);
        self.cluster.log("healed");
        self.cluster.dropped = vec![vec![false; size]; size];
        self.pass(3)?;
        self.require("no-recovery", |_, fault| fault.is_none())?;
        let has_stale_report = !self.cluster.member(self.order[0]).unreached().is_empty();
        self.check_steady(2 + usize::from(has_stale_report))
    }

    fn break_links(&mut self) {
        let (size, is_inbound) = (self.order.len(), self.random.random_bool(0.5));
        for (first, second) in (0..size).flat_map(|first| (first + 1..size).map(move |second| (first, second))) {
            let (from, to) = if is_inbound { (second, first) } else { (first, second) };
            self.cluster.dropped[self.order[from]][self.order[to]] = match self.cut {
                Cut::Nothing => false,
                Cut::Nodes(count) => first < count,
                Cut::Everything => true,
                Cut::Halves => first < size / 2 && second >= size / 2,
                Cut::Link => second == 1,
            };
        }
        let cluster = &mut self.cluster;
        cluster.log(&format!("cut {:?} of {:?}", self.cut, self.order));
        for node in (0..size).filter(|node| !cluster.nodes[*node].is_old) {
            self.affected[node] = (0..size).any(|peer| cluster.is_broken(node, peer) && !cluster.nodes[peer].is_old);
            self.alone[node] = (0..size).all(|peer| peer == node || cluster.is_broken(node, peer));
        }
    }

    /// Troubles some nodes within the next 35 seconds, and perhaps takes the masters away.
    fn cause(&mut self, trouble: Trouble) {
        let Self { cluster, random, .. } = self;
        let start = cluster.now + random.random_range(0..15 * SECOND);
        // Two nodes that both lose each other's answers cannot be told from a broken link.
        let count = if trouble == Trouble::Starve { 1 } else { random.random_range(1..=cluster.nodes.len()) };
        for _ in 0..count {
            let node = random.random_range(0..cluster.nodes.len());
            let seconds_max = if trouble == Trouble::Blip { 6 } else { 20 };
            let end = start + random.random_range(SECOND..=seconds_max * SECOND);
            cluster.log(&format!("{trouble:?} of node {node} from {} to {}", start / SECOND, end / SECOND));
            cluster.nodes[node].trouble = Some((trouble, start..end));
        }
        if random.random_bool(0.3) {
            cluster.masters_return = cluster.now + random.random_range(0..35 * SECOND);
            cluster.log(&format!("no masters until {}", cluster.masters_return / SECOND));
        }
    }

    /// Lets time pass, and checks what must hold at every moment.
    fn pass(&mut self, seconds: usize) -> Result<(), String> {
        let has_one_culprit = self.cut == Cut::Nodes(1) && self.order.len() > 2;
        for _ in 0..seconds * SECOND as usize {
            let writes = self.cluster.writes;
            self.cluster.tick(&mut self.random)?;
            if writes == self.cluster.writes {
                continue;
            }
            self.require("false-alarm", |node, fault| fault.is_none() || self.affected[node])?;
            // Trouble can take a node's last working links. It is then cut off too, unless it has only the culprit left.
            if self.trouble.is_none() || has_one_culprit {
                self.require("wrong-node-cut-off", |node, fault| fault != Some(Fault::CutOff) || self.alone[node])?;
            }
            if self.trouble.is_none() && has_one_culprit {
                self.require("healthy-node-marked", |node, fault| fault.is_none() || self.alone[node])?;
            }
            if self.cut == Cut::Everything {
                self.require("cut-off-without-a-healthy-node", |_, fault| fault != Some(Fault::CutOff))?;
            }
        }
        Ok(())
    }

    fn check_verdicts(&self) -> Result<(), String> {
        let has_witness = (0..self.order.len()).any(|node| !self.cluster.nodes[node].is_old && !self.alone[node]);
        let has_culprits = matches!(self.cut, Cut::Nodes(_)) || self.order.len() == 3 && self.cut == Cut::Halves;
        self.require("wrong-verdict", |node, fault| match (self.affected[node], self.alone[node]) {
            (false, _) => fault.is_none(),
            (true, true) if has_witness => fault == Some(Fault::CutOff),
            (true, false) if has_culprits => fault.is_none(),
            (true, _) => fault == Some(Fault::Partitioned),
        })
    }

    /// While the network does not change, nothing is written, and no node sends more than `probes_max` probes a round.
    fn check_steady(&mut self, probes_max: usize) -> Result<(), String> {
        let writes = self.cluster.writes;
        self.cluster.probes_max = 0;
        self.pass(10)?;
        match (self.cluster.writes - writes, self.cluster.probes_max) {
            (0, probes) if probes <= probes_max => Ok(()),
            (writes, probes) => Err(self.describe("steady-cost", &format!("{writes} writes, {probes} probes a round"))),
        }
    }

    fn require(&self, invariant: &str, holds: impl Fn(usize, Option<Fault>) -> bool) -> Result<(), String> {
        let mut faults = (0..self.order.len()).map(|node| (node, self.cluster.member(node).fault));
        let found = faults.find(|(node, fault)| !holds(*node, *fault));
        found.map_or(Ok(()), |(node, fault)| Err(self.describe(invariant, &format!("node {node} has {fault:?}"))))
    }

    fn describe(&self, invariant: &str, detail: &str) -> String {
        let (size, second) = (self.order.len(), self.cluster.now / SECOND);
        format!("{invariant} ({size} nodes, {:?}, {:?}): at {second} s {detail}", self.cut, self.trouble)
    }
}
