//! A simulated disk.
//!
//! The product's calls block, and a simulator has one thread. So a call takes effect at once for readers, and is queued
//! for the disk, which completes one operation after the other in virtual time. The caller gets its result when the
//! disk has completed all that it issued (see `base::host`). A crash drops what is still queued, so it can fall between
//! any two calls of one piece of work.

mod handle;
mod image;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::path::PathBuf;
use std::task::{Context, Poll, Waker};

use rand::RngExt;
use rand::rngs::SmallRng;

pub use handle::open;
pub use image::{Content, Image, Mutation, Mutations};

use crate::plan::Moment;
use crate::shared::{Shared, now};

/// The text of every injected error.
pub const INJECTED_ERROR: &str = "injected disk error";

/// The faults of a disk.
#[derive(Debug, Clone, Copy, Default)]
pub struct Condition {
    /// Most time that is added to each sync.
    pub slower_by: u64,
    /// No write completes.
    pub hangs: bool,
    /// Every write fails, as on a full or broken disk.
    pub fails: bool,
}

/// What the observers of a disk learn.
pub enum Event {
    Reached(Moment),
    /// A write has returned to the master.
    Returned(Mutations),
    /// A write will survive a power cut.
    Durable(Mutations),
}

enum Operation {
    Write { mutations: Mutations, synced: bool },
    Create(PathBuf, Shared<Content>),
    Sync(Shared<Content>, usize),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
}

/// What was read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Read {
    Entry(u64),
    /// The end of a file.
    File(PathBuf),
}

pub struct Disk {
    pub condition: Condition,
    /// What the process reads.
    visible: Image,
    /// What survives a power cut.
    durable: Image,
    /// Writes that have completed, and are not synced.
    cached: Vec<Mutations>,
    queue: VecDeque<Operation>,
    /// When the first operation of the queue completes.
    due: Option<u64>,
    completed: u64,
    /// Number of the last operation of the blocking work that is running.
    ticket: Option<u64>,
    waiting: Vec<Waker>,
    /// Grows with each crash; the handles of an earlier process write nothing.
    session: u64,
    /// Whether the present process has met an injected error.
    pub has_failed: bool,
    /// Whether the files that the present process has open were deleted.
    pub has_lost_files: bool,
    pub events: Vec<Event>,
    /// How often things were read since the last time that this was taken.
    pub reads: BTreeMap<Read, u32>,
    sync_time: u64,
    random: SmallRng,
}

impl Disk {
    pub fn new(image: Image, sync_time: u64, random: SmallRng) -> Shared<Self> {
        Shared::new(Self {
            condition: Condition::default(),
            visible: image.clone(),
            durable: image,
            cached: Vec::new(),
            queue: VecDeque::new(),
            due: None,
            completed: 0,
            ticket: None,
            waiting: Vec::new(),
            session: 0,
            has_failed: false,
            has_lost_files: false,
            events: Vec::new(),
            reads: BTreeMap::new(),
            sync_time,
            random,
        })
    }

    pub fn durable(&self) -> &Image {
        &self.durable
    }

    pub fn visible(&self) -> &Image {
        &self.visible
    }

    /// Whether every write of the present process has completed.
    pub fn has_written_all(&self) -> bool {
        self.queue.is_empty() && !self.has_failed
    }

    /// Makes all completed writes durable, and returns the result.
    pub fn synced(&mut self) -> &Image {
        self.sync(self.cached.len());
        &self.durable
    }

    /// Changes the content behind the back of the master.
    pub fn alter(&mut self, change: impl Fn(&mut Image)) {
        change(&mut self.durable);
        change(&mut self.visible);
    }

    /// Completes the operations that are due.
    pub fn advance(&mut self) {
        while !self.condition.hangs
            && let Some(operation) = self.queue.front()
        {
            let syncs = matches!(
                operation,
                Operation::Write { synced: true, .. } | Operation::Sync(..) | Operation::Rename(..)
            );
            let due = self.due.unwrap_or_else(|| now() + if syncs { self.draw_sync_time() } else { 0 });
            self.due = Some(due);
            if due > now() {
                return;
            }
            self.due = None;
            if let Some(operation) = self.queue.pop_front() {
                self.complete(operation);
            }
            self.completed += 1;
            self.waiting.drain(..).for_each(Waker::wake);
        }
    }

    /// Now and then a sync takes several times as long, so that a leader's can outlast the round trip to a follower.
    fn draw_sync_time(&mut self) -> u64 {
        let usual = self.sync_time.max(1) * if self.random.random_bool(0.1) { 6 } else { 1 };
        self.random.random_range(1..=usual + self.condition.slower_by)
    }

    fn complete(&mut self, operation: Operation) {
        match operation {
            Operation::Write { mutations, synced } => {
                self.events.push(Event::Returned(mutations.clone()));
                self.reach(&mutations, 1);
                self.cached.push(mutations);
                if synced {
                    self.sync(self.cached.len());
                }
            }
            Operation::Create(path, content) => drop(self.durable.files.insert(path, content)),
            Operation::Sync(content, length) => content.lock().synced = length,
            Operation::Rename(from, to) => {
                if let Some(content) = self.durable.files.remove(&from) {
                    self.durable.files.insert(to, content);
                }
                self.events.push(Event::Reached(Moment::AfterSnapshot));
            }
            Operation::Remove(path) => drop(self.durable.files.remove(&path)),
        }
    }

    /// Reports the moments before (0) or after (1) these changes.
    fn reach(&mut self, mutations: &Mutations, which: usize) {
        let moments = mutations.iter().filter_map(|(family, mutation)| image::moments(*family, mutation));
        self.events.extend(moments.map(|moments| Event::Reached(moments[which])));
    }

    /// Makes the first cached writes durable.
    fn sync(&mut self, count: usize) {
        for mutations in self.cached.drain(..count) {
            self.durable.apply(&mutations);
            self.events.push(Event::Durable(mutations));
        }
    }

    fn issue(&mut self, session: u64, operation: Operation) -> io::Result<()> {
        self.check_writable(session)?;
        match &operation {
            Operation::Write { mutations, .. } => {
                self.visible.apply(mutations);
                self.reach(mutations, 0);
            }
            Operation::Create(path, content) => drop(self.visible.files.insert(path.clone(), content.clone())),
            Operation::Sync(..) => {}
            Operation::Rename(from, to) => {
                let content = self.visible.files.remove(from).ok_or(io::ErrorKind::NotFound)?;
                self.visible.files.insert(to.clone(), content);
                self.events.push(Event::Reached(Moment::BeforeSnapshot));
            }
            Operation::Remove(path) => drop(self.visible.files.remove(path).ok_or(io::ErrorKind::NotFound)?),
        }
        self.queue.push_back(operation);
        self.ticket = Some(self.completed + self.queue.len() as u64);
        self.advance();
        Ok(())
    }

    fn check_writable(&mut self, session: u64) -> io::Result<()> {
        if session != self.session {
            return Err(io::Error::other("the process has ended"));
        }
        self.has_failed |= self.condition.fails;
        if self.condition.fails { Err(io::Error::other(INJECTED_ERROR)) } else { Ok(()) }
    }

    /// The number of the last operation that was issued since the last call.
    pub fn take_ticket(&mut self) -> u64 {
        self.ticket.take().unwrap_or(0)
    }

    /// Whether the operation with this number has completed.
    pub fn poll_ticket(&mut self, ticket: u64, context: &Context<'_>) -> Poll<()> {
        if self.completed >= ticket {
            return Poll::Ready(());
        }
        self.waiting.push(context.waker().clone());
        Poll::Pending
    }

    /// The process has ended. The write that it was making may have reached the page cache.
    pub fn end_process(&mut self) {
        if let Some(Operation::Write { mutations, .. }) = self.queue.pop_front()
            && self.random.random_bool(0.5)
        {
            self.cached.push(mutations);
        }
        self.queue.clear();
        self.waiting.clear();
        self.reads.clear();
        (self.due, self.ticket, self.has_failed) = (None, None, false);
        self.session += 1;
    }

    /// The power fails after the end of the process: a random prefix of the unsynced writes survives.
    pub fn cut_power(&mut self) {
        let kept = if self.random.random_bool(0.5) { 0 } else { self.random.random_range(0..=self.cached.len()) };
        self.sync(kept);
        self.restore(&self.durable.clone());
    }

    /// Replaces the content, while no process runs.
    pub fn restore(&mut self, image: &Image) {
        self.cached.clear();
        self.durable = image.without_cache();
    }

    /// Flips a bit of the newest snapshot.
    pub fn damage_snapshot(&mut self) {
        if let Some(content) = self.durable.newest_snapshot().and_then(|path| self.durable.files.get(&path)) {
            let bytes = &mut content.lock().bytes;
            if !bytes.is_empty() {
                let at = self.random.random_range(0..bytes.len());
                bytes[at] ^= 1;
            }
        }
    }

    /// Removes all snapshots.
    pub fn lose_snapshots(&mut self) {
        while let Some(path) = self.durable.newest_snapshot() {
            self.durable.files.remove(&path);
            self.visible.files.remove(&path);
        }
    }
}
