//! The nodes in order of merit for one template, kept up to date while pods are added and removed.
//!
//! One pod changes the spread score of every node in its zone, so a single heap would not do. Nodes are therefore divided
//! into cells: the nodes of a cell always have equal counts and equal relative scores, so only its best node can win. A
//! change of a pod moves only its own node, and a decision compares one node per cell.
//!
//! The first pod of a template filters and scores every node. A change of a node discards all rankings, and a pod with
//! claims always looks at every node.

use std::collections::{BTreeMap, BinaryHeap};

use crate::counts::{Counts, Topologies};
use crate::filters::fits;
use crate::pod::PodInfo;
use crate::scores::{self, Candidate, Rank, Scorer};
use crate::snapshot::Snapshot;

/// Changes that are always cheaper to follow than to start over, however few nodes there are.
const CHANGES_MIN: usize = 16;

/// A node in a cell. It is outdated once the node has a newer version.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    rank: Rank,
    node: u32,
    version: u32,
}

/// Valid for one epoch of a snapshot.
#[derive(Debug)]
pub(crate) struct Ranking {
    pub counts: Counts,
    /// Nodes that pass [`fits`], by their raw scores for node affinity and taints followed by their [`Counts::sign`].
    cells: BTreeMap<Vec<i64>, BinaryHeap<Entry>>,
    versions: Vec<u32>,
    /// The position in the snapshot's log up to which changes are applied.
    position: u64,
    /// The number of changes applied, which bounds the outdated entries.
    applied: usize,
}

impl Ranking {
    /// Filters and scores all nodes.
    pub fn new(pod: &PodInfo, snapshot: &Snapshot, scorer: &Scorer<'_>, topologies: &mut Topologies) -> Self {
        let mut ranking = Self {
            counts: Counts::of(pod, snapshot, topologies),
            cells: BTreeMap::new(),
            versions: vec![0; snapshot.nodes.len()],
            position: snapshot.log_position(),
            applied: 0,
        };
        let mut key = Vec::new();
        for (index, node) in snapshot.nodes.iter().enumerate() {
            if fits(pod, node).is_ok() {
                ranking.insert(scorer.score(index), &mut key);
            }
        }
        ranking
    }

    /// Applies the changes since the last call, and returns their number. `None` means that the ranking has to be replaced,
    /// because that is cheaper or because it is no longer valid.
    pub fn update(&mut self, pod: &PodInfo, snapshot: &Snapshot, scorer: &Scorer<'_>) -> Option<usize> {
        let changes = snapshot.changes_since(self.position)?;
        let (number, nodes) = (changes.len(), snapshot.nodes.len());
        self.applied += number;
        if number > nodes / 2 + CHANGES_MIN || self.applied > 2 * (nodes + CHANGES_MIN) {
            return None;
        }
        let mut key = Vec::new();
        for change in changes {
            if !self.counts.apply(change, &snapshot.namespaces) {
                return None;
            }
            self.versions[change.node] += 1;
            if fits(pod, &snapshot.nodes[change.node]).is_ok() {
                self.insert(scorer.score(change.node), &mut key);
            }
        }
        self.position = snapshot.log_position();
        Some(number)
    }

    /// The index of the best feasible node.
    pub fn best(&mut self) -> Option<usize> {
        self.cells.retain(|_, cell| {
            while cell.peek().is_some_and(|entry| entry.version != self.versions[entry.node as usize]) {
                cell.pop();
            }
            !cell.is_empty()
        });
        let candidates = self.cells.iter().filter_map(|(key, cell)| {
            let entry = cell.peek()?;
            Some(Candidate { node: entry.node as usize, rank: entry.rank, node_affinity: key[0], taints: key[1] })
        });
        scores::best(candidates, &self.counts)
    }

    /// `key` is a buffer that is reused between calls.
    fn insert(&mut self, candidate: Candidate, key: &mut Vec<i64>) {
        key.clear();
        key.extend([candidate.node_affinity, candidate.taints]);
        self.counts.sign(candidate.node, key);
        let entry = Entry { rank: candidate.rank, node: candidate.node as u32, version: self.versions[candidate.node] };
        match self.cells.get_mut(key.as_slice()) {
            Some(cell) => cell.push(entry),
            None => {
                self.cells.insert(key.clone(), BinaryHeap::from([entry]));
            }
        }
    }
}
