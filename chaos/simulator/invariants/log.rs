//! Raft's invariants, from the durable writes of all disks.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use bytes::Bytes;
use consensus::inspect::{self, Content, LogId, Vote};
use database::engine::{APPLIED_KEY, Family, PURGED_KEY, VOTE_KEY};

use crate::disk::{Image, Mutation, Mutations};
use crate::outcome::{Checked, Ending, Path, ensure, violation};
use crate::trace::{self, Detail};

/// One set of voters, or the old and the new one during a change.
pub type Voters = Rc<Vec<BTreeSet<u64>>>;

pub fn is_quorum(voters: &[BTreeSet<u64>], masters: &BTreeSet<u64>) -> bool {
    voters.iter().all(|set| 2 * set.intersection(masters).count() > set.len())
}

/// An entry that some disk has held.
struct Entry {
    bytes: Bytes,
    content: Content,
    previous: Option<LogId>,
    /// The voters as of this entry, and the entry that has set them.
    voters: Voters,
    voters_since: LogId,
    /// The masters that have stored it while they were in its term.
    holders: BTreeSet<u64>,
    /// By Raft's rule: those are a quorum, for this entry or for a later one of a log that has it.
    is_committed: bool,
}

/// What a disk has durably.
#[derive(Default)]
pub struct Durable {
    pub vote: Vote,
    /// The last vote whose write has returned, so that the master may have told others.
    promised: Vote,
    pub purged: Option<LogId>,
    pub applied: Option<LogId>,
    log: BTreeMap<u64, LogId>,
}

impl Durable {
    pub fn last(&self) -> Option<LogId> {
        self.log.values().next_back().copied().max(self.purged).max(self.applied)
    }

    /// The id of the entry at an index, if the disk has the entry or a state that ends with it.
    fn id_at(&self, index: u64) -> Option<LogId> {
        let is_there = |id: &LogId| id.index == index;
        self.applied.filter(is_there).or(self.log.get(&index).copied()).or(self.purged.filter(is_there))
    }

    /// Makes a change, without any check.
    fn change(&mut self, family: Family, mutation: &Mutation) -> Checked {
        match (family, mutation) {
            (Family::Log, Mutation::Put(_, bytes)) => {
                let id = decoded(inspect::log_id(bytes))?;
                self.log.insert(id.index, id);
            }
            (Family::Log, Mutation::DeleteRange(from, to)) => {
                self.log.retain(|index, _| index.to_be_bytes()[..] < from[..] || index.to_be_bytes()[..] >= to[..]);
            }
            (Family::Raft, Mutation::Put(key, bytes)) if key == VOTE_KEY => self.vote = decoded(inspect::vote(bytes))?,
            (Family::Raft, Mutation::Put(key, bytes)) if key == PURGED_KEY => {
                self.purged = Some(decoded(inspect::log_id(bytes))?);
            }
            (Family::Meta, Mutation::Put(key, bytes)) if key == APPLIED_KEY => {
                self.applied = decoded(inspect::applied(bytes))?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks that the master could start from this disk: its log continues its state, without a gap.
    fn check(&self, master: u64) -> Checked {
        let [purged, applied] = [self.purged, self.applied].map(|id| id.map(|id| id.index));
        ensure!(purged <= applied, "purged-beyond-applied", "m{master} has purged {purged:?} and applied {applied:?}");
        if let Some((first, last)) = self.log.keys().next().zip(self.log.keys().next_back()) {
            let is_contiguous =
                last - first + 1 == self.log.len() as u64 && *first == purged.map_or(0, |index| index + 1);
            ensure!(
                is_contiguous,
                "gap-in-log",
                "m{master} has {} entries from {first} to {last}, after {purged:?}",
                self.log.len()
            );
        }
        Ok(())
    }
}

fn decoded<T>(result: Result<T, consensus::Error>) -> Checked<T> {
    result.map_err(|error| violation("unreadable-record", error))
}

/// Whether a master may go from one vote to another.
fn may_follow(before: Vote, after: Vote) -> bool {
    after.term > before.term || after.term == before.term && (after.master == before.master || after.won && !before.won)
}

/// All logs of a cluster.
#[derive(Default)]
pub struct Logs {
    disks: BTreeMap<u64, Durable>,
    entries: BTreeMap<LogId, Entry>,
    /// The newest voters in the log of each term's leader, which count for its earlier entries too.
    newest_voters: BTreeMap<u64, (u64, Voters)>,
    /// The winner of each term.
    pub leaders: BTreeMap<u64, u64>,
    /// The entries that any master has applied, by index.
    pub applied: Vec<LogId>,
    pub reached: BTreeSet<Path>,
}

impl Logs {
    pub fn disk(&mut self, master: u64) -> &Durable {
        self.disks.entry(master).or_default()
    }

    pub fn content(&self, id: LogId) -> Option<&Content> {
        self.entries.get(&id).map(|entry| &entry.content)
    }

    /// The voters as of the last applied entry, and as of the end of each of these masters' logs that is ahead of it.
    pub fn possible_voters(&self, masters: impl Iterator<Item = u64>) -> Vec<Voters> {
        let applied = self.applied.last().copied();
        let ends = masters.filter_map(|master| self.disks.get(&master)?.last()).filter(|last| Some(*last) > applied);
        applied.into_iter().chain(ends).filter_map(|id| Some(Rc::clone(&self.entries.get(&id)?.voters))).collect()
    }

    /// Records a disk that was put back to an earlier content.
    pub fn restore(&mut self, master: u64, image: &Image) -> Checked {
        let mut disk = Durable::default();
        image.as_mutations().iter().try_for_each(|(family, mutation)| disk.change(*family, mutation))?;
        self.disks.insert(master, disk);
        Ok(())
    }

    /// Records a disk that its master has written again from memory. It must keep the vote and the end of the log, which
    /// may differ only by writes that had not completed.
    pub fn record_rewrite(&mut self, master: u64, image: &Image, has_written_all: bool) -> Checked {
        let before = self.disks.remove(&master).unwrap_or_default();
        self.restore(master, image)?;
        let after = self.disk(master);
        after.check(master)?;
        let had = (before.vote, before.last());
        let has = (after.vote, after.last());
        ensure!(has == had || !has_written_all, "rewrite-forgets", "m{master} had {had:?}, and has written {has:?}");
        ensure!(
            after.applied >= before.applied,
            "rewrite-forgets",
            "m{master} had applied {:?}, and has written the state of {:?}",
            before.applied,
            after.applied
        );
        if after.vote != before.vote {
            self.record_vote(master, before.vote)?;
        }
        for bytes in image.keys.get(&Family::Log).into_iter().flat_map(BTreeMap::values) {
            let id = decoded(inspect::log_id(bytes))?;
            if before.log.get(&id.index) != Some(&id) {
                self.record_entry(master, bytes)?;
            }
        }
        Ok(())
    }

    /// Records a write that has returned to the master.
    pub fn record_return(&mut self, master: u64, mutations: &Mutations) -> Checked {
        for (family, mutation) in mutations {
            if let (Family::Raft, Mutation::Put(key, bytes)) = (family, mutation)
                && key == VOTE_KEY
            {
                self.disks.entry(master).or_default().promised = decoded(inspect::vote(bytes))?;
            }
        }
        Ok(())
    }

    /// Checks a disk after a power cut.
    pub fn check_vote_survived(&mut self, master: u64) -> Checked {
        let Durable { vote, promised, .. } = *self.disk(master);
        let survived = promised == Vote::default() || may_follow(promised, vote);
        ensure!(survived, "vote-lost", "m{master} had saved {promised:?}, and has {vote:?} after a power cut");
        Ok(())
    }

    /// Records a write that has become durable, in a run without invariants.
    pub fn record_unchecked_write(&mut self, master: u64, mutations: &Mutations) -> Checked {
        let disk = self.disks.entry(master).or_default();
        mutations.iter().try_for_each(|(family, mutation)| disk.change(*family, mutation))?;
        self.leaders.extend(disk.vote.won.then_some((disk.vote.term, disk.vote.master)));
        Ok(())
    }

    /// Records a write that has become durable.
    pub fn record_write(&mut self, master: u64, mutations: &Mutations) -> Checked {
        let machine = Some(master as usize - 1);
        for (family, mutation) in mutations {
            let disk = self.disks.entry(master).or_default();
            let (vote, entries, purged) = (disk.vote, disk.log.len(), disk.purged);
            disk.change(*family, mutation)?;
            match (family, mutation) {
                (Family::Log, Mutation::Put(_, bytes)) => self.record_entry(master, bytes)?,
                (Family::Log, Mutation::DeleteRange(_, to))
                    if **to == u64::MAX.to_be_bytes() && disk.log.len() < entries =>
                {
                    trace::note(machine, format_args!("truncates its log after {:?}", disk.last()));
                    self.reached.insert(Path::Truncation);
                }
                _ if disk.purged != purged => {
                    trace::print(Detail::Writes, machine, format_args!("purges {:?}", disk.purged))
                }
                _ if disk.vote != vote => self.record_vote(master, vote)?,
                _ => {}
            }
        }
        self.disk(master).check(master)
    }

    fn record_vote(&mut self, master: u64, before: Vote) -> Checked {
        let vote = self.disk(master).vote;
        trace::print(Detail::Writes, Some(master as usize - 1), format_args!("saves {vote:?}"));
        ensure!(may_follow(before, vote), "vote-went-back", "m{master} has replaced {before:?} by {vote:?}");
        if vote.won { self.record_leader(vote.term, vote.master) } else { Ok(()) }
    }

    /// Records that a master leads in a term.
    pub fn record_leader(&mut self, term: u64, master: u64) -> Checked {
        let first = *self.leaders.entry(term).or_insert(master);
        ensure!(first == master, "two-leaders", "m{first} and m{master} both lead in term {term}");
        Ok(())
    }

    fn record_entry(&mut self, master: u64, bytes: &Bytes) -> Checked {
        let id = decoded(inspect::log_id(bytes))?;
        let disk = self.disk(master);
        let (previous, term) = (id.index.checked_sub(1).and_then(|index| disk.id_at(index)), disk.vote.term);
        trace::print(Detail::Writes, Some(master as usize - 1), format_args!("stores {id:?} in term {term}"));
        if !self.entries.contains_key(&id) {
            self.add_entry(id, bytes, previous)?;
        }
        let Some(entry) = self.entries.get_mut(&id) else { return Ok(()) };
        let matches = entry.bytes == bytes && entry.previous == previous;
        ensure!(matches, "logs-do-not-match", "m{master} stores {id:?} with another content or predecessor");
        if term == id.term {
            entry.holders.insert(master);
        }
        Ok(())
    }

    fn add_entry(&mut self, id: LogId, bytes: &Bytes, previous: Option<LogId>) -> Checked {
        let content = decoded(inspect::content(bytes))?;
        let inherited = previous.and_then(|id| self.entries.get(&id));
        let (voters, voters_since) = match (&content, inherited) {
            (Content::Voters(voters), _) => (Rc::new(voters.clone()), id),
            (_, Some(entry)) => (Rc::clone(&entry.voters), entry.voters_since),
            (_, None) => (Voters::default(), id),
        };
        let newest = self.newest_voters.entry(id.term).or_default();
        if id.index >= newest.0 {
            *newest = (id.index, Rc::clone(&voters));
        }
        let holders = BTreeSet::new();
        self.entries.insert(
            id,
            Entry { bytes: bytes.clone(), content, previous, voters, voters_since, holders, is_committed: false },
        );
        Ok(())
    }

    /// Whether an entry is committed by Raft's rule: a quorum has stored it, or a later entry of the same log, during
    /// the term of that entry. Counting the copies of an entry of an earlier term is not enough (Figure 8 of the Raft
    /// paper).
    fn is_committed(&mut self, id: LogId) -> bool {
        let open = self.entries.range(self.applied.last().map_or(id, |last| id.min(*last))..);
        for id in open.filter(|(_, entry)| !entry.is_committed).map(|(id, _)| *id).collect::<Vec<_>>() {
            if !self.has_quorum(id) {
                continue;
            }
            let mut next = Some(id);
            while let Some(entry) = next.and_then(|id| self.entries.get_mut(&id)).filter(|entry| !entry.is_committed) {
                (entry.is_committed, next) = (true, entry.previous);
            }
        }
        self.entries.get(&id).is_some_and(|entry| entry.is_committed)
    }

    /// Whether a quorum has stored an entry during its term, by any voters that its leader may have counted.
    fn has_quorum(&self, id: LogId) -> bool {
        let Some(entry) = self.entries.get(&id) else { return false };
        let newest = self.newest_voters.get(&id.term).map(|(_, voters)| voters.as_slice());
        // Once a joint configuration is committed, the leader goes on to its new half, before any disk shows that.
        let is_settled = self.entries.get(&entry.voters_since).is_some_and(|change| change.is_committed);
        let new_half = entry.voters.get(1..).filter(|half| is_settled && !half.is_empty());
        [Some(entry.voters.as_slice()), newest, new_half]
            .into_iter()
            .flatten()
            .any(|voters| is_quorum(voters, &entry.holders))
    }

    /// Records that a master has applied its log up to `index`.
    pub fn record_applied(&mut self, master: u64, index: u64) -> Checked {
        let on_disk = self.disk(master).id_at(index);
        let id = on_disk.ok_or_else(|| not_committed(master, index, "is not on its disk"))?;
        if self.applied.get(index as usize) == Some(&id) {
            return Ok(());
        }
        if !self.is_committed(id) {
            return Err(not_committed(
                master,
                index,
                &format!("no quorum has stored in term {} or followed in a later one", id.term),
            ));
        }
        let (mut new, mut next) = (Vec::new(), Some(id));
        while let Some(id) = next {
            if let Some(known) = self.applied.get(id.index as usize) {
                ensure!(*known == id, "applied-entry-changed", "m{master} has applied {id:?} in place of {known:?}");
                break;
            }
            new.push(id);
            next = self.entries.get(&id).and_then(|entry| entry.previous);
        }
        self.applied.extend(new.into_iter().rev());
        Ok(())
    }
}

fn not_committed(master: u64, index: u64, why: &str) -> Ending {
    violation("applied-before-committed", format_args!("m{master} has applied entry {index}, which {why}"))
}
