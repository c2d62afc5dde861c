//! Scores: each gives a feasible node 0 to 100, and the highest weighted sum wins.
//!
//! Weights follow `apis/config/v1/default_plugins.go`; topology spread weighs a little more, because replicas that share
//! a node fail together.

mod balanced_allocation;
mod image_locality;
mod least_allocated;
mod node_affinity;
mod taint_toleration;

use std::cmp::Reverse;

use image_locality::Images;

use crate::counts::Counts;
use crate::pod::PodInfo;
use crate::snapshot::Snapshot;

/// The highest score.
const SCORE_MAX: i64 = 100;

/// The order among nodes whose relative scores are equal; the greatest is the best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// The sum of the scores that do not depend on other nodes, each with weight 1.
    points: i64,
    /// Of nodes with equal scores the one with the fewest pods wins.
    pods: Reverse<u32>,
    /// Then the first by name, so that a plan is reproducible.
    position: Reverse<u32>,
}

/// A feasible node with the scores that follow from the node and its pods alone.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate {
    /// Index of the node.
    pub node: usize,
    pub rank: Rank,
    /// Raw score: the weights of the preferred node affinity terms that match.
    pub node_affinity: i64,
    /// Raw score: the `PreferNoSchedule` taints that are not tolerated.
    pub taints: i64,
}

/// Scores nodes for one pod.
pub(crate) struct Scorer<'a> {
    pod: &'a PodInfo,
    snapshot: &'a Snapshot,
    /// The position of each node in order of name.
    positions: &'a [u32],
    images: Images<'a>,
}

impl<'a> Scorer<'a> {
    pub fn new(pod: &'a PodInfo, snapshot: &'a Snapshot, positions: &'a [u32]) -> Self {
        Self { pod, snapshot, positions, images: Images::of(&pod.template, snapshot) }
    }

    pub fn score(&self, index: usize) -> Candidate {
        let (template, node) = (&*self.pod.template, &self.snapshot.nodes[index]);
        let points = least_allocated::score(template, node)
            + balanced_allocation::score(template, node)
            + self.images.score(node);
        Candidate {
            node: index,
            rank: Rank { points, pods: Reverse(node.pods.len() as u32), position: Reverse(self.positions[index]) },
            node_affinity: node_affinity::raw(template, node),
            taints: taint_toleration::raw(self.pod, node),
        }
    }
}

/// The index of the best node among the candidates that `counts` does not exclude.
pub(crate) fn best(candidates: impl Iterator<Item = Candidate>, counts: &Counts) -> Option<usize> {
    // Lower raw values are better for the last two, so their weights are negative.
    const WEIGHTS: [i64; 4] = [2, 2, -3, -3];
    let (mut low, mut high) = ([i64::MAX; 4], [i64::MIN; 4]);
    let mut feasible = Vec::new();
    for candidate in candidates.filter(|candidate| counts.check(candidate.node).is_none()) {
        let (pod_affinity, spread) = counts.scores(candidate.node);
        let raw = [candidate.node_affinity, pod_affinity, candidate.taints, spread];
        for (at, value) in raw.into_iter().enumerate() {
            (low[at], high[at]) = (low[at].min(value), high[at].max(value));
        }
        feasible.push((candidate, raw));
    }
    // Relative scores are scaled to 0..=100 between the lowest and the highest raw value.
    let relative = |raw: &[i64; 4]| -> i64 {
        let scaled = |at: usize| (raw[at] - low[at]).saturating_mul(SCORE_MAX) / (high[at] - low[at]);
        (0..4).filter(|at| high[*at] > low[*at]).map(|at| WEIGHTS[at] * scaled(at)).sum()
    };
    let winner = feasible.iter().max_by_key(|(one, raw)| Rank { points: one.rank.points + relative(raw), ..one.rank });
    winner.map(|(candidate, _)| candidate.node)
}
