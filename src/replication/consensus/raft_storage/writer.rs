//! Writer thread: the only one that writes to the disk. Jobs that wait while an fsync runs share the next one.
//!
//! Nobody waits for rows of the state. Those that follow a synced write do not wake the thread: they are written with
//! the next job, or after [`ROWS_DELAY_MAX`]. The order of jobs is kept.
//!
//! An entry's rows, the last applied index and the membership are one batch in the same write-ahead log as the entry,
//! so they need no sync of their own.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use base::{Blocker, DedicatedThread};
use database::{Batch, Storage};
use openraft::storage::IOFlushed;
use state::{Row, Write};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::counters::Counters;
use crate::formats;
use crate::raft_storage::durability::Durability;
use crate::types::{DiskError, Entry, LogId, TypeConfig};

/// Most queued jobs. Each is at most one append or one apply, so this bounds memory; senders wait when the queue is
/// full.
const JOBS_MAX: usize = 256;
/// Bytes in one write; further jobs go into the next one.
const BATCH_BYTES: usize = 8 << 20;
/// How long after a synced write rows may wait for another job. Longer than the round trip of a client that writes
/// continuously.
const ROWS_DELAY_MAX: Duration = Duration::from_millis(5);

/// A write to disk.
pub enum Job {
    /// Entries of the log.
    Append {
        entries: Vec<Entry>,
        last: LogId,
        /// Called when they are on disk.
        flushed: IOFlushed<TypeConfig>,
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

impl Job {
    /// Whether the job must be written without delay.
    fn is_urgent(&self) -> bool {
        !matches!(self, Self::Rows { .. })
    }
}

/// Notified when a job is on disk; dropped when it never will be.
pub type Done = oneshot::Sender<()>;

/// Sender of jobs to the thread, which ends with the last sender.
#[derive(Clone)]
pub struct Writer {
    jobs: mpsc::Sender<Job>,
    /// Number of urgent jobs in the queue.
    urgent: Arc<AtomicUsize>,
    thread: DedicatedThread,
    durability: Arc<Durability>,
}

/// The receiving end of a [`Writer`].
struct Queue {
    jobs: mpsc::Receiver<Job>,
    urgent: Arc<AtomicUsize>,
}

impl Queue {
    /// Waits for a job; `None` when all senders are gone and the queue is empty.
    async fn recv(&mut self) -> Option<Job> {
        self.jobs.recv().await.inspect(|job| self.count_received(job))
    }

    fn try_recv(&mut self) -> Option<Job> {
        self.jobs.try_recv().ok().inspect(|job| self.count_received(job))
    }

    fn count_received(&self, job: &Job) {
        self.urgent.fetch_sub(usize::from(job.is_urgent()), Ordering::SeqCst);
    }

    /// Waits until an urgent job is queued, or for `timeout`.
    async fn wait_for_urgent(&self, thread: &Blocker, timeout: Duration) {
        let began = Instant::now();
        while self.urgent.load(Ordering::SeqCst) == 0
            && let Some(left) = timeout.checked_sub(began.elapsed()).filter(|left| !left.is_zero())
        {
            thread.park_timeout(left).await;
        }
    }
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
        let urgent = Arc::new(AtomicUsize::new(0));
        let queue = Queue { jobs: received, urgent: Arc::clone(&urgent) };
        let durability = Arc::clone(&context.durability);
        let thread = DedicatedThread::spawn("log-writer", |thread| Box::pin(run(context, queue, thread)))?;
        Ok(Self { jobs, urgent, thread, durability })
    }

    /// Queues a job; waits while the queue is full.
    pub async fn send(&self, job: Job) -> Result<(), DiskError> {
        let permit = self.jobs.reserve().await.map_err(|_| self.durability.error())?;
        let is_urgent = job.is_urgent();
        // Counted before it is sent, so that the receiver never subtracts first.
        self.urgent.fetch_add(usize::from(is_urgent), Ordering::SeqCst);
        permit.send(job);
        if is_urgent {
            self.thread.unpark();
        }
        Ok(())
    }

    /// Queues a job and waits until it is on disk.
    pub async fn complete(&self, job: impl FnOnce(Done) -> Job) -> Result<(), DiskError> {
        let (done, waiting) = oneshot::channel();
        self.send(job(done)).await?;
        waiting.await.map_err(|_| self.durability.error())
    }
}

/// Reports the end of the thread, also after a panic.
struct Ending<'a>(&'a Durability);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.end();
    }
}

async fn run(context: WriterContext, mut queue: Queue, thread: Blocker) {
    let context = &context;
    let _ending = Ending(&context.durability);
    while let Some(first) = queue.recv().await {
        let mut step = Step::default();
        let written = match step.fill(first, &mut queue) {
            Ok(()) => step.write(context, &thread).await,
            failed => failed,
        };
        if let Err(reason) = written {
            context.durability.fail(&reason);
            // First, because the errors that openraft reports afterwards bury the reason.
            (context.fatal)(reason.clone());
            step.fail(&reason);
            // The callers that wait are notified by the closed channel.
            return;
        }
        let synced = step.synced;
        step.finish(context);
        if synced {
            queue.wait_for_urgent(&thread, ROWS_DELAY_MAX).await;
        }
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
    flushed: Vec<IOFlushed<TypeConfig>>,
    done: Vec<Done>,
}

enum Effect {
    Synced(LogId),
    Truncated(u64),
}

impl Step {
    /// Adds `first`, and as many of the waiting jobs as fit.
    fn fill(&mut self, first: Job, queue: &mut Queue) -> Result<(), String> {
        self.add(first)?;
        while self.bytes < BATCH_BYTES
            && let Some(job) = queue.try_recv()
        {
            self.add(job)?;
        }
        Ok(())
    }

    fn add(&mut self, job: Job) -> Result<(), String> {
        match job {
            Job::Append { entries, last, flushed } => {
                for entry in entries {
                    let bytes = formats::encode("a log entry", &entry).map_err(|error| error.to_string())?;
                    self.bytes += bytes.len();
                    self.entries += 1;
                    self.batch.append(entry.log_id.index, bytes);
                }
                self.synced = true;
                self.effects.push(Effect::Synced(last));
                self.flushed.push(flushed);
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

    async fn write(&self, context: &WriterContext, thread: &Blocker) -> Result<(), String> {
        if self.batch.is_empty() {
            return Ok(());
        }
        let durability = if self.synced { database::Durability::Synced } else { database::Durability::Ordered };
        let began = Instant::now();
        context.durability.set_writing(Some(began));
        thread.block(|| context.storage.write(&self.batch, durability)).await.map_err(|error| error.to_string())?;
        context.durability.set_writing(None);
        if self.synced {
            context.counters.fsync(began.elapsed());
        }
        Ok(())
    }

    fn finish(self, context: &WriterContext) {
        context.counters.entries.fetch_add(self.entries, Ordering::Relaxed);
        for effect in self.effects {
            match effect {
                Effect::Synced(last) => context.durability.synced(last),
                Effect::Truncated(from) => context.durability.truncated(from),
            }
        }
        // Newest first, which covers the others. After two reports in a row openraft would sleep for a timer tick.
        for flushed in self.flushed.into_iter().rev() {
            flushed.io_completed(Ok(()));
        }
        for done in self.done {
            // The caller may have been dropped.
            let _ = done.send(());
        }
    }

    fn fail(self, reason: &str) {
        for flushed in self.flushed {
            flushed.io_completed(Err(std::io::Error::other(reason.to_owned())));
        }
    }
}

/// Translates a table of the state into one of the storage.
pub fn table_of(table: state::Table) -> database::Table {
    match table {
        state::Table::Objects => database::Table::Objects,
        state::Table::History => database::Table::History,
        state::Table::Requests => database::Table::Requests,
        state::Table::Machine => database::Table::Machine,
    }
}

/// Translates a table of the storage into one of the state.
pub fn table_from(table: database::Table) -> state::Table {
    match table {
        database::Table::Objects => state::Table::Objects,
        database::Table::History => state::Table::History,
        database::Table::Requests => state::Table::Requests,
        database::Table::Machine => state::Table::Machine,
    }
}
