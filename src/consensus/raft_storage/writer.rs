//! Writer thread: the only one that writes to the disk. Jobs that wait while an fsync runs share the next one.

use std::sync::Arc;
use std::thread;
use std::time::Instant;

use openraft::storage::LogFlushed;
use state::{Row, Write};
use storage::{Batch, Storage};
use tokio::sync::{mpsc, oneshot};

use crate::codec;
use crate::counters::Counters;
use crate::raft_storage::durability::Durability;
use crate::types::{DiskError, Entry, LogId, TypeConfig, gone};

/// Most queued jobs. Each is at most one append or one apply, so this bounds memory; senders wait when the queue is
/// full.
const JOBS_MAX: usize = 256;
/// Bytes in one write; further jobs go into the next one.
const BATCH_BYTES: usize = 8 << 20;

/// A write to disk.
pub enum Job {
    /// Entries of the log.
    Append {
        entries: Vec<Entry>,
        last: LogId,
        /// Called when they are on disk; absent when openraft was called before.
        flushed: Option<LogFlushed<TypeConfig>>,
    },
    /// Rows of the state; not synced by themselves.
    Rows { writes: Vec<Write>, applied: Vec<u8> },
    /// The record of `rollback`.
    Progress { record: Vec<u8>, synced: bool },
    /// The vote.
    Vote(Vec<u8>, Done),
    /// Removes entries from an index on.
    Truncate(u64, Done),
    /// Removes entries up to an index.
    Purge(u64, Vec<u8>, Done),
    /// Nothing to write; done when all jobs before it are.
    Barrier(Done),
}

/// Notified when a job is on disk; dropped when it never will be.
pub type Done = oneshot::Sender<()>;

/// Sender of jobs to the thread, which ends with the last sender.
#[derive(Clone)]
pub struct Writer {
    jobs: mpsc::Sender<Job>,
}

/// What the writer thread needs.
pub struct WriterContext {
    pub storage: Storage,
    pub durability: Arc<Durability>,
    pub counters: Arc<Counters>,
    pub fatal: Arc<dyn Fn(String) + Send + Sync>,
}

impl Writer {
    /// Starts the thread.
    pub fn start(context: WriterContext) -> Result<Self, std::io::Error> {
        let (jobs, received) = mpsc::channel(JOBS_MAX);
        thread::Builder::new().name("log-writer".into()).spawn(move || run(&context, received))?;
        Ok(Self { jobs })
    }

    /// Queues a job; waits while the queue is full.
    pub async fn send(&self, job: Job) -> Result<(), DiskError> {
        self.jobs.send(job).await.map_err(|_| gone("the log writer"))
    }

    /// Queues a job and waits until it is on disk.
    pub async fn complete(&self, job: impl FnOnce(Done) -> Job) -> Result<(), DiskError> {
        let (done, waiting) = oneshot::channel();
        self.send(job(done)).await?;
        waiting.await.map_err(|_| gone("the log writer"))
    }
}

/// Reports the end of the thread, also after a panic.
struct Ending<'a>(&'a Durability);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.end();
    }
}

fn run(context: &WriterContext, mut jobs: mpsc::Receiver<Job>) {
    let _ending = Ending(&context.durability);
    while let Some(first) = jobs.blocking_recv() {
        let mut step = Step::default();
        let written = step.add(first).and_then(|()| {
            while step.bytes < BATCH_BYTES {
                match jobs.try_recv() {
                    Ok(job) => step.add(job)?,
                    Err(_) => break,
                }
            }
            step.write(context)
        });
        if let Err(reason) = written {
            // The reason is logged first, in one line: the errors that openraft reports afterwards say less.
            (context.fatal)(reason.clone());
            step.fail(&reason);
            // The callers that wait are notified by the closed channel.
            return;
        }
        step.finish(context);
    }
}

/// Jobs that are written together.
#[derive(Default)]
struct Step {
    batch: Batch,
    bytes: usize,
    synced: bool,
    entries: u64,
    /// Changes of the durability that follow from the jobs, in their order.
    effects: Vec<Effect>,
    flushed: Vec<LogFlushed<TypeConfig>>,
    done: Vec<Done>,
}

enum Effect {
    Synced(LogId),
    Truncated(u64),
}

impl Step {
    fn add(&mut self, job: Job) -> Result<(), String> {
        match job {
            Job::Append { entries, last, flushed } => {
                for entry in entries {
                    let bytes = codec::encode("a log entry", &entry).map_err(|error| error.to_string())?;
                    self.bytes += bytes.len();
                    self.entries += 1;
                    self.batch.append(entry.log_id.index, bytes);
                }
                self.synced = true;
                self.effects.push(Effect::Synced(last));
                self.flushed.extend(flushed);
            }
            Job::Rows { writes, applied } => {
                for write in writes {
                    match write {
                        Write::Put(Row { table, key, value }) => {
                            self.bytes += key.len() + value.len();
                            self.batch.put(table_of(table), key, value);
                        }
                        Write::Delete { table, key } => self.batch.delete(table_of(table), key),
                    }
                }
                self.batch.applied(applied);
            }
            Job::Progress { record, synced } => {
                self.batch.progress(record);
                self.synced |= synced;
            }
            Job::Vote(vote, done) => {
                self.batch.vote(vote);
                self.synced = true;
                self.done.push(done);
            }
            Job::Truncate(from, done) => {
                self.batch.truncate(from);
                self.synced = true;
                self.effects.push(Effect::Truncated(from));
                self.done.push(done);
            }
            Job::Purge(upto, last, done) => {
                self.batch.purge(upto, last);
                self.synced = true;
                self.done.push(done);
            }
            Job::Barrier(done) => self.done.push(done),
        }
        Ok(())
    }

    fn write(&self, context: &WriterContext) -> Result<(), String> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let durability = if self.synced { storage::Durability::Synced } else { storage::Durability::Ordered };
        let began = Instant::now();
        context.storage.write(&self.batch, durability).map_err(|error| error.to_string())?;
        if self.synced {
            context.counters.fsync(began.elapsed());
        }
        Ok(())
    }

    fn finish(self, context: &WriterContext) {
        context.counters.entries.fetch_add(self.entries, std::sync::atomic::Ordering::Relaxed);
        for effect in self.effects {
            match effect {
                Effect::Synced(last) => context.durability.synced(last),
                Effect::Truncated(from) => context.durability.truncated(from),
            }
        }
        for flushed in self.flushed {
            flushed.log_io_completed(Ok(()));
        }
        for done in self.done {
            // The caller may have been dropped.
            let _ = done.send(());
        }
    }

    fn fail(self, reason: &str) {
        for flushed in self.flushed {
            flushed.log_io_completed(Err(std::io::Error::other(reason.to_owned())));
        }
    }
}

/// Translates a table of the state into one of the storage.
pub fn table_of(table: state::Table) -> storage::Table {
    match table {
        state::Table::Objects => storage::Table::Objects,
        state::Table::History => storage::Table::History,
        state::Table::Requests => storage::Table::Requests,
        state::Table::Machine => storage::Table::Machine,
    }
}

/// Translates a table of the storage into one of the state.
pub fn table_from(table: storage::Table) -> state::Table {
    match table {
        storage::Table::Objects => state::Table::Objects,
        storage::Table::History => state::Table::History,
        storage::Table::Requests => state::Table::Requests,
        storage::Table::Machine => state::Table::Machine,
    }
}
