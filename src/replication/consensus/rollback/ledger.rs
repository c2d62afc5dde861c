//! What this master knows of the progress of all masters, and what follows from it: whom it may vote for, whom it may
//! exchange entries with, and whether it must stop. Pure: time is passed in.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::report::{Mark, Position, Report, Span, exclude_each_other};
use crate::types::LogId;

/// A master whose last report is older does not count as reachable.
const REPORT_LIFETIME: Duration = Duration::from_secs(2);
/// How long a refused clone is shown.
const CLONE_SHOWN: Duration = Duration::from_secs(600);
/// Most tenures that are remembered.
const SPANS_MAX: usize = 128;

/// The part of the ledger that is stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The cluster, with its epoch: a rebuild or a restore voids the record.
    pub cluster: String,
    /// How far each other master was seen to come.
    marks: BTreeMap<u64, Mark>,
    /// The latest tenures that were applied here, oldest first.
    spans: Vec<Span>,
    /// While this master is rolled back: how far it had come.
    pub lost: Option<Mark>,
    /// While it is rolled back: its damaged data was set aside, and a quorum has come as far as `lost`.
    #[serde(skip)]
    pub was_emptied: bool,
}

impl Record {
    /// The latest tenure that was applied here.
    pub fn newest_span(&self) -> Option<Span> {
        self.spans.last().copied()
    }

    /// Ends a rollback.
    pub fn end_rollback(&mut self) {
        (self.lost, self.was_emptied) = (None, false);
    }
}

/// The last report of another master.
struct Heard {
    report: Report,
    at: Instant,
    /// This master has found a contradiction. It holds for as long as the process of the other one runs.
    contradicted: bool,
    /// Either of the two has found one.
    diverged: bool,
}

/// What is wrong with a master.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Condition {
    pub rolled_back: bool,
    pub diverged: bool,
    /// Peer address of a clone of it that was refused lately.
    pub refused_clone: Option<String>,
}

/// The knowledge of one master.
pub struct Ledger {
    id: u64,
    pub record: Record,
    heard: BTreeMap<u64, Heard>,
    /// The last refused clone of each master: its address, and when.
    clones: BTreeMap<u64, (String, Instant)>,
}

impl Ledger {
    /// The ledger of master `id`, with the stored record if that is of this cluster.
    pub fn new(id: u64, cluster: &str, stored: Option<Record>) -> Self {
        let empty = || Record { cluster: cluster.to_owned(), ..Record::default() };
        let record = stored.filter(|record| record.cluster == cluster).unwrap_or_else(empty);
        Self { id, record, heard: BTreeMap::new(), clones: BTreeMap::new() }
    }

    /// Records the progress of another master.
    pub fn record_progress(&mut self, id: u64, mark: Mark) {
        let known = self.record.marks.entry(id).or_default();
        *known = known.merge(mark);
    }

    /// Records entries that were applied here.
    pub fn record_span(&mut self, span: Span) {
        let spans = &mut self.record.spans;
        match spans.last_mut() {
            Some(newest) if newest.is_same_tenure(span) => newest.last = newest.last.max(span.last),
            Some(newest) if newest.first > span.first => {}
            _ => spans.push(span),
        }
        if spans.len() > SPANS_MAX {
            spans.remove(0);
        }
    }

    /// Records that a clone of master `id` was refused.
    pub fn record_clone(&mut self, id: u64, address: String, now: Instant) {
        self.clones.insert(id, (address, now));
    }

    /// Forgets masters that are neither members nor reachable.
    pub fn retain(&mut self, is_member: impl Fn(u64) -> bool, now: Instant) {
        self.heard.retain(|id, heard| is_member(*id) || now < heard.at + REPORT_LIFETIME);
        self.record.marks.retain(|id, _| is_member(*id) || self.heard.contains_key(id));
        self.clones.retain(|_, (_, at)| now < *at + CLONE_SHOWN);
    }

    /// How far master `id` was seen to come.
    pub fn seen(&self, id: u64) -> Mark {
        self.record.marks.get(&id).copied().unwrap_or_default()
    }

    /// Whether the history of a master that has applied this entry, of this tenure, contradicts that of this master.
    pub fn contradicts(&self, own: &Position, applied: Option<LogId>, span: Option<Span>) -> bool {
        own.progress.committed.zip(applied).is_some_and(|(own, other)| exclude_each_other(own, other))
            || span.is_some_and(|other| self.record.spans.iter().any(|own| own.contradicts(other)))
    }

    /// The report for master `to`, without samples.
    pub fn report(&self, to: u64, position: Position) -> Report {
        let own = self.condition(self.id);
        let contradicted = self.heard.get(&to).filter(|heard| heard.contradicted);
        Report {
            position,
            rolled_back: own.rolled_back,
            refused_clone: own.refused_clone,
            seen: self.seen(to),
            contradicts: contradicted.map(|heard| heard.report.position.incarnation),
            samples: None,
        }
    }

    /// Takes the report of master `from`. `samples_differ` says that an entry here differs from one with its id there.
    pub fn receive(&mut self, from: u64, report: Report, samples_differ: bool, own: &Position, now: Instant) {
        let other = &report.position;
        let before = self.heard.get(&from).filter(|heard| heard.report.position.incarnation == other.incarnation);
        let contradicted = samples_differ
            || before.is_some_and(|heard| heard.contradicted)
            || self.contradicts(own, other.progress.committed, other.span);
        let diverged = contradicted || report.contradicts == Some(own.incarnation);
        if !diverged {
            self.record_progress(from, other.progress);
        }
        self.heard.insert(from, Heard { report, at: now, contradicted, diverged });
    }

    /// Records that master `id` sent an entry that contradicts the applied ones; `false` when it is not known to send
    /// reports, like a master of an earlier release.
    pub fn record_contradiction(&mut self, id: u64, now: Instant) -> bool {
        let Some(heard) = self.heard.get_mut(&id).filter(|heard| now < heard.at + REPORT_LIFETIME) else {
            return false;
        };
        (heard.contradicted, heard.diverged) = (true, true);
        true
    }

    /// Records that this master, now in `term`, had come as far as `seen`; returns whether that is news.
    pub fn record_rollback(&mut self, seen: Mark, term: u64) -> bool {
        let before = self.record.lost;
        // A leader that went back must not go on in its term: it would use log ids again.
        self.record.lost = Some(seen.merge(before.unwrap_or(Mark { term, committed: None })));
        before.is_none()
    }

    /// Whether this master was rolled back, and holding `committed`, all that the leader of `term` has committed, ends
    /// that. Only an entry of the leader's own term proves that nothing is missing before it.
    pub fn has_caught_up(&self, term: u64, committed: LogId) -> bool {
        self.record.lost.is_some_and(|lost| committed.leader_id.term == term && lost.is_reached(term, Some(committed)))
    }

    /// Ends a rollback if this master [has caught up](Self::has_caught_up); returns whether it did.
    pub fn end_rollback(&mut self, term: u64, committed: LogId) -> bool {
        let has_caught_up = self.has_caught_up(term, committed);
        if has_caught_up {
            self.record.end_rollback();
        }
        has_caught_up
    }

    /// Whether this master may act as a candidate or a leader in `term`.
    pub fn may_lead(&self, term: u64) -> bool {
        self.record.lost.is_none_or(|lost| term > lost.term)
    }

    /// Whether this master may vote for a candidate, also itself, in `term` whose last entry is `last`.
    pub fn supports(&self, term: u64, last: Option<LogId>, own: &Position, now: Instant) -> bool {
        let agreeing = || self.reachable(now).filter(|(_, heard)| !heard.diverged);
        let positions = || agreeing().map(|(id, heard)| (id, &heard.report.position));
        // A learner cannot be elected, so waiting for its entries would never end.
        let voters = || positions().filter(|(id, other)| other.voters.contains(id)).map(|(_, other)| other);
        if voters().any(|other| other.progress.committed > last) {
            return false;
        }
        let Some(lost) = self.record.lost else { return true };
        let newest = voters().fold(own, |newest, other| if other.last > newest.last { other } else { newest });
        // An earlier part of the log has fewer voters, at first only the founder.
        if self.record.was_emptied && newest.last < lost.committed {
            return false;
        }
        let answers = |voter: &u64| *voter == self.id || agreeing().any(|(id, _)| id == *voter);
        self.may_lead(term) && last >= newest.last && newest.voters.iter().all(answers)
    }

    /// Whether the cluster goes on with masters from which this one has diverged.
    pub fn is_outvoted(&self, own: &Position, now: Instant) -> bool {
        let diverged = || self.reachable(now).filter(|(_, heard)| heard.diverged);
        let is_majority =
            |voters: &BTreeSet<u64>| 2 * diverged().filter(|(id, _)| voters.contains(id)).count() > voters.len();
        // A master that went back to the time of fewer voters must not outvote those who know all of them.
        let mut informed =
            diverged().map(|(_, heard)| &heard.report.position).filter(|other| other.voters.is_superset(&own.voters));
        is_majority(&own.voters) || informed.any(|other| other.leads || is_majority(&other.voters))
    }

    /// Whether this master, rather than those from which it has diverged, is known to be the one that went back.
    pub fn went_back(&self, own: &Position) -> bool {
        let index = |mark: Mark| mark.committed.map(|id| id.index);
        let saw_more = |heard: &Heard| heard.diverged && index(heard.report.seen) > index(own.progress);
        self.record.lost.is_some() || self.heard.values().any(saw_more)
    }

    /// What is wrong with a master, also with this one.
    pub fn condition(&self, id: u64) -> Condition {
        let refused_clone = self.clones.get(&id).map(|(address, _)| address.clone());
        match self.heard.get(&id) {
            Some(heard) => Condition {
                rolled_back: heard.report.rolled_back,
                diverged: heard.diverged,
                refused_clone: refused_clone.or_else(|| heard.report.refused_clone.clone()),
            },
            None => {
                Condition { rolled_back: id == self.id && self.record.lost.is_some(), diverged: false, refused_clone }
            }
        }
    }

    /// Whether the log of master `id` contradicts this one.
    pub fn has_diverged(&self, id: u64) -> bool {
        self.heard.get(&id).is_some_and(|heard| heard.diverged)
    }

    /// Whether master `id` has reported voters that do not include this master.
    pub fn is_unknown_to(&self, id: u64) -> bool {
        self.heard.get(&id).is_some_and(|heard| !heard.report.position.voters.contains(&self.id))
    }

    fn reachable(&self, now: Instant) -> impl Iterator<Item = (u64, &Heard)> {
        self.heard.iter().filter(move |(_, heard)| now < heard.at + REPORT_LIFETIME).map(|(id, heard)| (*id, heard))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(term: u64, index: u64) -> LogId {
        LogId::new_term_index(term, index)
    }

    /// A master that has applied all of its log.
    fn position(last: LogId, voters: &[u64]) -> Position {
        let progress = Mark { term: last.leader_id.term, committed: Some(last) };
        Position { progress, last: Some(last), voters: voters.iter().copied().collect(), ..Position::default() }
    }

    /// The ledger of master 1 after reports of these masters.
    fn ledger(own: &Position, others: &[(u64, &Position)], now: Instant) -> Ledger {
        let mut ledger = Ledger::new(1, "c", None);
        for (id, other) in others {
            ledger.receive(*id, Report { position: (*other).clone(), ..Report::default() }, false, own, now);
        }
        ledger
    }

    #[test]
    fn candidate_needs_all_entries_that_reachable_voters_know_as_committed() {
        let (now, own) = (Instant::now(), position(at(3, 10), &[1, 2, 3]));
        let ahead = position(at(3, 20), &[1, 2, 3]);
        let known = ledger(&own, &[(2, &ahead)], now);
        assert!(!known.supports(4, Some(at(3, 19)), &own, now) && known.supports(4, Some(at(3, 20)), &own, now));
        assert!(known.supports(4, own.last, &own, now + REPORT_LIFETIME), "it is no longer reachable");
        assert!(ledger(&own, &[(4, &ahead)], now).supports(4, own.last, &own, now), "a learner");
    }

    #[test]
    fn a_rolled_back_master_votes_only_when_all_voters_answer() {
        let (now, own) = (Instant::now(), position(at(3, 10), &[1, 2, 3]));
        let second = position(at(3, 20), &[1, 2, 3]);
        let third = Position { last: Some(at(3, 25)), ..second.clone() };
        let supports = |others: &[(u64, &Position)], term, index| {
            let mut known = ledger(&own, others, now);
            assert!(known.record_rollback(Mark { term: 5, committed: Some(at(3, 20)) }, 3));
            known.supports(term, Some(at(3, index)), &own, now)
        };
        assert!(!supports(&[(2, &second)], 6, 25), "the third one may know better");
        let all = [(2, &second), (3, &third)];
        assert!(supports(&all, 6, 25));
        assert!(!supports(&all, 6, 24), "it may have acknowledged the last entry");
        assert!(!supports(&all, 5, 25), "it has voted in this term");
        let five = position(at(3, 25), &[1, 2, 3, 4, 5]);
        assert!(!supports(&[(2, &second), (3, &five)], 6, 25), "voters were added since");
    }

    #[test]
    fn emptied_founder_that_has_only_the_first_entries_does_not_elect_itself() {
        let (now, own) = (Instant::now(), position(at(1, 2), &[1]));
        let mut known = ledger(&own, &[], now);
        known.record_rollback(Mark { term: 5, committed: Some(at(5, 20)) }, 5);
        known.record.was_emptied = true;
        assert!(!known.supports(6, own.last, &own, now));
        assert!(known.end_rollback(5, at(5, 20)) && !known.record.was_emptied);
    }

    #[test]
    fn rolled_back_flag_clears_only_after_catching_up_with_a_current_leaders_commit() {
        let mut known = Ledger::new(1, "c", None);
        known.record_rollback(Mark { term: 5, committed: Some(at(5, 20)) }, 3);
        for (term, committed) in [(4, at(4, 30)), (5, at(5, 19)), (6, at(5, 30))] {
            assert!(!known.end_rollback(term, committed), "{term} {committed}");
        }
        assert!(Ledger::new(1, "c", Some(known.record.clone())).condition(1).rolled_back, "after a restart");
        assert!(!Ledger::new(1, "c.2", Some(known.record.clone())).condition(1).rolled_back, "after a rebuild");
        assert!(known.end_rollback(5, at(5, 20)) && !known.condition(1).rolled_back);
    }

    #[test]
    fn divergence_with_equal_log_ids_is_detected_by_tenure_records() {
        let (now, own) = (Instant::now(), position(at(3, 30), &[1, 2, 3]));
        let mut known = Ledger::new(1, "c", None);
        known.record_span(Span { first: 22, last: 30, incarnation: 7 });
        for (id, incarnation) in [(2, 7), (3, 8)] {
            let position = Position { span: Some(Span { first: 22, last: 30, incarnation }), ..own.clone() };
            known.receive(id, Report { position, ..Report::default() }, false, &own, now);
        }
        assert!(!known.has_diverged(2) && known.has_diverged(3));
        assert_eq!((known.report(2, own.clone()).contradicts, known.report(3, own).contradicts), (None, Some(0)));
    }

    #[test]
    fn diverged_master_counts_as_rolled_back_if_peers_saw_a_higher_commit_index() {
        let (now, own) = (Instant::now(), position(at(3, 30), &[1, 2, 3]));
        for (index, went_back) in [(30, false), (31, true)] {
            let mut known = Ledger::new(1, "c", None);
            let seen = Mark { term: 3, committed: Some(at(3, index)) };
            known.receive(2, Report { seen, ..Report::default() }, true, &own, now);
            assert_eq!(known.went_back(&own), went_back);
        }
    }

    #[test]
    fn only_the_minority_side_of_a_divergence_stops() {
        let now = Instant::now();
        let outvoted = |voters: &[u64], others: &[u64], their_voters: &[u64], leads| {
            let (own, other) = (position(at(3, 30), voters), Position { leads, ..position(at(4, 25), their_voters) });
            let others: Vec<_> = others.iter().map(|id| (*id, &other)).collect();
            ledger(&own, &others, now).is_outvoted(&own, now)
        };
        let (three, five) = ([1, 2, 3], [1, 2, 3, 4, 5]);
        assert!(outvoted(&three, &[2, 3], &three, false) && outvoted(&three, &[2], &three, true));
        assert!(!outvoted(&three, &[2], &three, false) && !outvoted(&five, &[2, 3], &five, false));
        assert!(outvoted(&[1], &[2, 3], &three, false), "it went back to the time before the others joined");
        assert!(!outvoted(&three, &[2], &[2], true) && !outvoted(&five, &[2, 3], &three, true), "the others did");
        assert!(outvoted(&[2], &[2], &[2], false) && !outvoted(&[1], &[2], &[1], false), "a learner");
    }
}
