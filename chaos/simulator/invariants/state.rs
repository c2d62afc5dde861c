//! The invariants of the state: each master's copy, in memory and on disk, equals a reference at the same index. The
//! reference applies the committed log once, and never restarts.

use std::collections::BTreeSet;

use check::history::Watching;
use consensus::inspect::{self, Content};
use state::{Command, Origin, Refusal, RequestId, Row, State, Token};

use super::cluster::Cluster;
use super::log::Logs;
use crate::clients;
use crate::disk::{self, Disk, Image};
use crate::outcome::{Checked, Path, ensure, violation};
use crate::shared::{Shared, random_stream};

pub struct Reference {
    /// The state after each entry.
    states: Vec<State>,
    /// Every change, as a watcher that misses nothing.
    pub watching: Watching,
    requests: BTreeSet<RequestId>,
    /// The index of the last entry that began a tenure.
    tenure: Option<Token>,
    /// The invariants of the control plane, in a run that has one.
    pub cluster: Option<Cluster>,
    pub reached: BTreeSet<Path>,
}

impl Reference {
    pub fn new(cluster: Option<Cluster>) -> Self {
        let watching = clients::watching("of the log".into(), 0, 0);
        Self {
            states: Vec::new(),
            watching,
            requests: BTreeSet::new(),
            tenure: None,
            cluster,
            reached: BTreeSet::new(),
        }
    }

    pub fn newest(&self) -> State {
        self.states.last().cloned().unwrap_or_default()
    }

    pub fn at(&self, index: u64) -> Option<&State> {
        self.states.get(index as usize)
    }

    /// Applies the entries that masters have applied since the last call.
    pub fn follow(&mut self, logs: &Logs) -> Checked {
        for id in &logs.applied[self.states.len()..] {
            let mut state = self.newest();
            match logs.content(*id) {
                Some(Content::Command(command)) => self.apply(&mut state, id.index, command)?,
                Some(Content::Voters(sets)) if sets.len() > 1 && self.watching.until > 0 => {
                    self.reached.insert(Path::JointMembership);
                }
                _ => {}
            }
            self.states.push(state);
        }
        Ok(())
    }

    fn apply(&mut self, state: &mut State, index: u64, command: &Command) -> Checked {
        let applied = state.apply(index, command).map_err(|error| violation("unreadable-record", error))?;
        self.watching.events.extend(applied.events.iter().filter_map(|event| clients::recorded(event)));
        self.watching.until = state.revision().0;
        if let Command::Lead { .. } = command {
            self.tenure = Some(Token(index));
            self.cluster.iter_mut().try_for_each(|cluster| cluster.check_fence(state.clone(), index))?;
        }
        let Command::Transact(transactions) = command else { return Ok(()) };
        for (transaction, answer) in transactions.iter().zip(&applied.answers) {
            if !self.requests.insert(transaction.id) {
                self.reached.insert(Path::RepeatedRequest);
            } else if let Origin::Leader(token) = transaction.origin
                && Some(token) != self.tenure
            {
                let is_fenced = matches!(answer, Err(Refusal::Fenced(_)));
                ensure!(is_fenced, "write-after-tenure", "entry {index} has a write of the ended tenure {}", token.0);
            }
        }
        self.cluster.as_mut().map_or(Ok(()), |cluster| cluster.follow(transactions, &applied))
    }

    /// Compares the state that a master serves. The hash chain covers all changes that it has applied.
    pub fn check_served(&self, master: u64, index: u64, served: &State) -> Checked {
        let summary = |state: &State| {
            (
                state.revision(),
                state.compacted(),
                state.tenure(),
                state.len(),
                state.bytes(),
                state.history_size(),
                state.chain(),
            )
        };
        let (found, expected) = (summary(served), self.at(index).map(summary));
        ensure!(Some(found) == expected, "states-differ", "at entry {index} m{master} has {found:?}, not {expected:?}");
        Ok(())
    }

    /// Loads the state from a disk as a master would, and compares every row.
    pub fn check_stored(&self, master: u64, image: &Image) -> Checked {
        let loaded = disk::open(&scratch_disk(image)).map_err(Into::into).and_then(|storage| inspect::state(&storage));
        let (applied, state) =
            loaded.map_err(|error| violation("unreadable-record", format_args!("m{master}: {error}")))?;
        let Some(index) = applied.map(|id| id.index) else { return Ok(()) };
        // A master that was killed at once may have been the only one to apply it.
        let Some(expected) = self.at(index) else { return Ok(()) };
        check_rows(&format!("the disk of m{master} at entry {index}"), &state, expected)
    }
}

/// A disk with a copy of this content, on which everything completes when it is asked to.
pub fn scratch_disk(image: &Image) -> Shared<Disk> {
    Disk::new(image.without_cache(), 1, random_stream(0, "scratch"))
}

/// Checks that two states have the same rows.
pub fn check_rows(what: &str, found: &State, expected: &State) -> Checked {
    let rows = |state: &State| {
        state.rows().collect::<Result<Vec<Row>, _>>().map_err(|error| violation("unreadable-record", error))
    };
    let (found, expected) = (rows(found)?, rows(expected)?);
    let first =
        expected.iter().zip(&found).find(|(expected, found)| expected != found).map(|(row, _)| (row.table, &row.key));
    ensure!(
        found == expected,
        "states-differ",
        "{what} has {} rows in place of {}; the first that differs is {first:?}",
        found.len(),
        expected.len()
    );
    Ok(())
}
