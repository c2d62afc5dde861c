//! The protocol of backup runs for one claim, with the real decisions and a model of executors and store.
//!
//! Executors fail, fall silent and report late or twice; the volume moves; leaders change; the clock jumps; the store is
//! damaged; and restores pin backups. After the faults, a backup and its drill must succeed.

use std::collections::BTreeSet;
use std::time::Duration;

use backup_model::schedule::{Holder, Situation, Timetable, advance};
use backup_model::{Backup, JobError, LEADER, Outcome, Record, Retention, Run, Settings, Subject, Task};
use jiff::{SignedDuration, Timestamp};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

const FAULTY_STEPS: usize = 600;
const HEALTHY_STEPS: usize = 40;

/// Runs seeds, and returns whether all invariants held.
pub fn search(from: u64, seeds: u64) -> bool {
    for seed in from..from.saturating_add(seeds) {
        if let Err(violation) = World::new(seed).run() {
            println!("seed {seed}: {violation}");
            return false;
        }
    }
    println!("{seeds} seeds from {from}: no violation");
    true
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
        (self.holder, self.settings.enabled) = (Holder::Executor("a".into()), true);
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
        match random.random_range(0..24) {
            0 => self.holder = Holder::Unavailable("down".into()),
            1..=3 => self.holder = Holder::Executor(if random.random() { "a" } else { "b" }.into()),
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
            _ => self.work(newest, None),
        }
    }

    /// Lets the executor of a run finish and report.
    fn work(&mut self, position: usize, error: Option<JobError>) {
        let Some((run, read)) = self.started.get(position) else { return };
        let is_current = self.record.run_of(&run.id, &run.executor).is_some();
        let result = match (run.task, error) {
            (_, Some(error)) => Err(error),
            (Task::Backup, None) => {
                let snapshot = format!("{position:064x}");
                // Masters write snapshots only for the current run.
                self.store.extend(is_current.then(|| (read.generation, snapshot.clone())));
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
            is_busy: &|_| false,
            pinned: self.pinned.clone(),
            silence: self.silence,
            run_id: self.started.len().to_string(),
            now: self.now,
        };
        let newest = self.record.backups.last().cloned();
        advance(&mut self.record, &situation);
        let record = &self.record;
        if let Some(run) = record.run.as_ref().filter(|run| run.id == situation.run_id) {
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
        let invariants = [
            ("every backup of the catalog is complete in the store", record.backups.iter().all(is_stored)),
            ("the newest backup is kept", record.backups.last() == newest.as_ref()),
            ("the last drilled backup is kept", record.drill.iter().all(|drill| is_listed(&drill.snapshot))),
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
