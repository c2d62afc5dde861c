//! The protocol of backup runs, with the real decisions and a model of executors and store.
//!
//! For one claim: executors fail, fall silent and report late or twice; the volume moves; leaders change; the clock jumps;
//! the store is damaged; restores pin backups; runs are cancelled; and the claim is deleted and comes back. After the
//! faults, a backup and its drill must succeed.
//!
//! For one node: the claims of several pods and namespaces share it, and the hooks of some namespaces never end.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use backup_model::schedule::{Holder, Joining, Situation, Timetable, advance, join};
use backup_model::sharing::{self, WORKING_MAX, group_of};
use backup_model::{Backup, JobError, LEADER, Outcome, Record, Retention, Run, Settings, Subject, Summary, Task};
use jiff::{SignedDuration, Timestamp};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

const FAULTY_STEPS: usize = 600;
const HEALTHY_STEPS: usize = 40;

/// Runs seeds, and returns whether all invariants held.
pub fn search(from: u64, seeds: u64) -> bool {
    for seed in from..from.saturating_add(seeds) {
        if let Err(violation) = run(seed) {
            println!("seed {seed}: {violation}");
            return false;
        }
    }
    println!("{seeds} seeds from {from}: no violation");
    true
}

fn run(seed: u64) -> Result<(), String> {
    World::new(seed).run()?;
    Node::new(seed).run()?;
    crate::succession::run(seed)
}

struct World {
    random: SmallRng,
    settings: Settings,
    record: Record,
    holder: Holder,
    now: Timestamp,
    silence: Duration,
    /// Every run that was started, with the record as its executor read it. Revoked ones keep working.
    started: Vec<(Run, Record)>,
    /// The complete snapshots in the store, with their generations.
    store: BTreeSet<(u32, String)>,
    pinned: BTreeSet<String>,
}

impl World {
    fn new(seed: u64) -> Self {
        let (mut random, mut settings) =
            (SmallRng::seed_from_u64(seed), Settings { enabled: true, ..Settings::default() });
        let [last, hourly, daily, weekly, monthly] = [(); 5].map(|()| random.random_range(0..3));
        settings.policy.retention = Retention { last, hourly, daily, weekly, monthly };
        settings.policy.deleted_days = random.random_range(0..3);
        let (record, holder) = (Record::new(Subject::from_id("shop_data_1"), ""), Holder::Executor("a".into()));
        let (silence, started, store, pinned) = Default::default();
        let now = Timestamp::UNIX_EPOCH + SignedDuration::from_hours(500_000);
        Self { random, settings, record, holder, now, silence, started, store, pinned }
    }

    fn run(mut self) -> Result<(), String> {
        for _ in 0..FAULTY_STEPS {
            self.disturb();
            self.decide()?;
        }
        self.set_holder(Holder::Executor("a".into()));
        self.settings.enabled = true;
        // A cancelled task waits for up to a day.
        let last_cancellation = self.record.cancelled.values().copied().fold(self.now, Timestamp::max);
        self.now = last_cancellation + SignedDuration::from_hours(24);
        let healed = self.now;
        for _ in 0..HEALTHY_STEPS {
            self.now += SignedDuration::from_mins(10);
            self.decide()?;
            self.work(self.started.len().saturating_sub(1), None);
        }
        let is_fresh = self.record.parent().is_some_and(|newest| (healed..=self.now).contains(&newest.time));
        let is_healthy = is_fresh && self.record.drill.is_some() && self.record.failures.is_empty();
        if is_healthy { Ok(()) } else { Err(format!("no recovery after the faults: {:?}", self.record)) }
    }

    fn disturb(&mut self) {
        let (random, newest) = (&mut self.random, self.started.len().saturating_sub(1));
        let any = random.random_range(0..=newest);
        match random.random_range(0..27) {
            0 => self.set_holder(Holder::Unavailable("down".into())),
            1..=3 => {
                let node = if random.random() { "a" } else { "b" };
                self.set_holder(Holder::Executor(node.into()));
            }
            4 => self.settings.enabled = random.random_bool(0.8),
            5 => self.now += SignedDuration::from_hours(random.random_range(-9_000..9_000)),
            6 => self.silence += Duration::from_secs(60),
            // A new leader.
            7 => self.silence = Duration::ZERO,
            8 => self.record.requested.extend([Task::Backup, Task::Drill, Task::Prune].choose(random)),
            9 => self.pinned = self.record.backups.choose(random).map(|it| it.snapshot.clone()).into_iter().collect(),
            10 => self.work(newest, Some("the store is away".to_owned().into())),
            11 if random.random_bool(0.2) => self.work(newest, Some(JobError::damage("a pack"))),
            12 | 13 => self.work(any, None),
            14..=17 => self.now += SignedDuration::from_mins(random.random_range(0..600)),
            18 => drop(self.record.cancel(self.now)),
            19 if random.random_bool(0.5) => self.set_holder(Holder::Deleted),
            _ => self.work(newest, None),
        }
    }

    /// A claim that comes back inherits the backups. If none is left, it begins with a record and a repository of its own.
    fn set_holder(&mut self, holder: Holder) {
        if self.holder == Holder::Deleted && holder != Holder::Deleted {
            let uid = self.random.random::<u64>().to_string();
            if self.record.backups.is_empty() {
                self.record = Record::new(Subject { uid, ..self.record.subject.clone() }, "");
                self.started.clear();
                self.store.clear();
            } else {
                self.record.pass_to(&uid);
            }
        }
        self.holder = holder;
    }

    /// Lets the executor of a run finish and report.
    fn work(&mut self, position: usize, error: Option<JobError>) {
        let Some((run, read)) = self.started.get(position) else { return };
        let is_current = self.record.run_of(&run.id, &run.executor).is_some();
        let result = match (run.task, error) {
            (_, Some(error)) => Err(error),
            (Task::Backup, None) => {
                let snapshot = format!("{position:064x}");
                // Masters write snapshots only for the current run, unless that is cancelled.
                let has_access = is_current && self.record.run.as_ref().is_some_and(|run| !run.is_cancelled);
                self.store.extend(has_access.then(|| (read.generation, snapshot.clone())));
                Ok(Outcome::BackedUp(Backup { snapshot, ..Backup::default() }, None))
            }
            (Task::Prune, None) => {
                // A deposed leader has the credentials, so nothing stops its prune.
                self.store.retain(|(generation, id)| {
                    !read.expired.contains(id) && !read.unused_generations().contains(generation)
                });
                Ok(Outcome::Done)
            }
            (_, None) => Ok(Outcome::Drilled { millis: 1, written: true }),
        };
        if is_current {
            self.record.finish(result, self.now);
        }
    }

    fn decide(&mut self) -> Result<(), String> {
        let situation = Situation {
            settings: &self.settings,
            timetable: Timetable::of_state(self.now),
            holder: self.holder.clone(),
            jumps: objects::time::Jumps::NONE,
            is_busy: &|_| false,
            pinned: self.pinned.clone(),
            silence: self.silence,
            run_id: self.started.len().to_string(),
            now: self.now,
        };
        let before = self.record.clone();
        advance(&mut self.record, &situation);
        let record = &self.record;
        let begun = record.run.as_ref().filter(|run| run.id == situation.run_id);
        if let Some(run) = begun {
            self.started.push((run.clone(), record.clone()));
            self.silence = Duration::ZERO;
        }
        let mut repeated = record.clone();
        advance(&mut repeated, &Situation { silence: self.silence, ..situation });
        let is_listed = |id: &String| record.backups.iter().any(|backup| backup.snapshot == *id);
        let is_stored = |backup: &Backup| self.store.contains(&(backup.generation, backup.snapshot.clone()));
        let has_executor = |run: &Run| match run.task {
            Task::Prune => run.executor == LEADER,
            _ => self.holder == Holder::Executor(run.executor.clone()),
        };
        let is_deleted = self.holder == Holder::Deleted;
        let is_drilled = |backup: &&Backup| record.drill.as_ref().is_some_and(|it| it.snapshot == backup.snapshot);
        let keeps_drilled = before.backups.iter().filter(is_drilled).all(|backup| is_listed(&backup.snapshot));
        let was_just_cancelled =
            |run: &Run| before.cancelled.get(&run.task) == Some(&self.now) && !before.requested.contains(&run.task);
        let invariants = [
            ("every backup of the catalog is complete in the store", record.backups.iter().all(is_stored)),
            ("the newest backup is kept", is_deleted || record.backups.last() == before.backups.last()),
            ("the last drilled backup is kept", is_deleted || keeps_drilled),
            ("a cancelled task does not begin again by itself", !begun.is_some_and(was_just_cancelled)),
            ("a backup that is being restored is kept", self.pinned.iter().all(is_listed)),
            ("only the leader prunes, and only the claim's node reads", record.run.iter().all(has_executor)),
            ("nothing runs while backups are disabled", self.settings.enabled || record.run.is_none()),
            ("a repeated decision writes nothing", repeated == *record),
        ];
        invariants
            .iter()
            .find(|(_, holds)| !holds)
            .map_or(Ok(()), |(name, _)| Err(format!("violated: {name}: {record:?}")))
    }
}

/// The namespaces of [`Node`], with the behavior of their hooks.
const TENANTS: [(&str, Hooks); 5] =
    [("a", Hooks::Quick), ("b", Hooks::Quick), ("c", Hooks::Silent), ("d", Hooks::Silent), ("e", Hooks::Endless)];
/// Each namespace has two pods with two claims each.
const CLAIMS_OF_TENANT: usize = 4;

#[derive(Clone, Copy, PartialEq)]
enum Hooks {
    Quick,
    /// They hang without output, which the node reports.
    Silent,
    /// They print forever on a node that is short of memory, and so keep their place.
    Endless,
}

/// One node. The claims at the positions 2n and 2n + 1 belong to one pod.
struct Node {
    random: SmallRng,
    settings: Settings,
    records: Vec<Record>,
    now: Timestamp,
    decisions: usize,
}

impl Node {
    fn new(seed: u64) -> Self {
        let mut records = Vec::new();
        for (namespace, _) in TENANTS {
            let subjects = (0..CLAIMS_OF_TENANT).map(|claim| Subject::from_id(&format!("{namespace}_{claim}_1")));
            records.extend(subjects.map(|subject| Record::new(subject, "")));
        }
        let settings = Settings { enabled: true, ..Settings::default() };
        let now = Timestamp::UNIX_EPOCH + SignedDuration::from_hours(500_000);
        Self { random: SmallRng::seed_from_u64(seed), settings, records, now, decisions: 0 }
    }

    fn run(mut self) -> Result<(), String> {
        for _ in 0..FAULTY_STEPS {
            self.now += SignedDuration::from_mins(self.random.random_range(0..20));
            let claim = self.random.random_range(0..self.records.len());
            match self.random.random_range(0..8) {
                0 => drop(self.records[claim].cancel(self.now)),
                1 => self.records[claim].finish(Err("the store is away".to_owned().into()), self.now),
                2..=4 => self.work(claim),
                _ => self.decide(claim)?,
            }
        }
        let healed = self.now;
        self.now += SignedDuration::from_hours(2);
        for _ in 0..HEALTHY_STEPS {
            // The hooks that hang get the first turns.
            (0..self.records.len()).rev().try_for_each(|claim| self.decide(claim))?;
            (0..self.records.len()).for_each(|claim| self.work(claim));
        }
        for (claim, record) in self.records.iter().enumerate() {
            if hooks_of(claim) == Hooks::Quick && record.parent().is_none_or(|newest| newest.time <= healed) {
                return Err(format!("violated: no hook holds up another namespace: {record:?}"));
            }
        }
        Ok(())
    }

    fn work(&mut self, claim: usize) {
        let record = &mut self.records[claim];
        let Some(run) = &mut record.run else { return };
        let outcome = match (run.task, hooks_of(claim)) {
            _ if run.is_cancelled => Outcome::Done,
            (Task::Backup, Hooks::Quick) => {
                Outcome::BackedUp(Backup { snapshot: format!("{:064x}", self.decisions), ..Backup::default() }, None)
            }
            (Task::Backup, hooks) => {
                run.progress.awaits_hook = hooks == Hooks::Silent;
                return;
            }
            (Task::Drill, _) => Outcome::Drilled { millis: 1, written: true },
            _ => Outcome::Done,
        };
        record.finish(Ok(outcome), self.now);
    }

    /// Decides as the controller does: a backup begins with that of its pod's other claim, or not at all.
    fn decide(&mut self, claim: usize) -> Result<(), String> {
        self.decisions += 1;
        let mut record = self.records[claim].clone();
        let is_node_busy = sharing::is_busy(&record.subject.namespace, &self.assigned());
        let is_busy = |executor: &str| executor != LEADER && is_node_busy;
        let situation = |run_id: String| Situation {
            settings: &self.settings,
            timetable: Timetable::of_state(self.now),
            holder: Holder::Executor("node".into()),
            jumps: objects::time::Jumps::NONE,
            is_busy: &is_busy,
            pinned: BTreeSet::new(),
            silence: Duration::ZERO,
            run_id,
            now: self.now,
        };
        let id = self.decisions.to_string();
        advance(&mut record, &situation(id.clone()));
        if let Some(first) = record.run.as_ref().filter(|run| run.id == id && run.task == Task::Backup) {
            let mut other = self.records[claim ^ 1].clone();
            match join(&mut other, &situation(sharing::member_id(&id, 1)), first, true) {
                Joining::Joined => self.records[claim ^ 1] = other,
                Joining::Busy => return Ok(()),
                Joining::Apart => return Err(format!("violated: a pod's claims begin together: {other:?}")),
            }
        }
        self.records[claim] = record;
        self.check()
    }

    fn assigned(&self) -> Vec<Arc<Summary>> {
        let on_node =
            self.records.iter().filter(|record| record.run.as_ref().is_some_and(|run| run.executor != LEADER));
        on_node.map(|record| Arc::new(Summary::from(record.clone()))).collect()
    }

    fn check(&self) -> Result<(), String> {
        let assigned = self.assigned();
        let mut groups = BTreeSet::new();
        let mut namespaces = BTreeSet::new();
        let mut working = BTreeSet::new();
        for one in &assigned {
            let Some(run) = &one.run else { continue };
            groups.insert(group_of(&run.id));
            namespaces.insert(&one.subject.namespace);
            if !run.progress.awaits_hook && !run.is_cancelled {
                working.insert(group_of(&run.id));
            }
        }
        if groups.len() != namespaces.len() {
            return Err(format!("violated: a namespace has one group on a node: {assigned:?}"));
        }
        if working.len() > WORKING_MAX {
            return Err(format!("violated: a node's load is bounded: {assigned:?}"));
        }
        Ok(())
    }
}

fn hooks_of(claim: usize) -> Hooks {
    TENANTS[claim / CLAIMS_OF_TENANT].1
}
