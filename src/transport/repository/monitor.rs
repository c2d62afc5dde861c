//! The progress and the first error of a job, shared by its threads.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use backup_model::{JobError, Progress};

/// What a job has done so far.
#[derive(Debug, Default)]
pub struct Monitor {
    bytes: AtomicU64,
    total: AtomicU64,
    steps: AtomicU64,
    awaits_dump: AtomicBool,
    error: OnceLock<JobError>,
}

impl Monitor {
    /// The bytes that the job has read or written, and their total.
    pub fn progress(&self) -> Progress {
        Progress { bytes: self.bytes.load(Relaxed), total: self.total.load(Relaxed), ..Progress::default() }
    }

    /// A number that grows while the job is not stuck.
    pub(crate) fn steps(&self) -> u64 {
        self.steps.load(Relaxed)
    }

    /// Counts a step that has read or written this many bytes of files.
    pub(crate) fn advance(&self, bytes: u64) {
        self.bytes.fetch_add(bytes, Relaxed);
        self.steps.fetch_add(1, Relaxed);
    }

    /// Waits for the output of a dump command, which may be silent for as long as its own timeout allows.
    pub(crate) fn await_dump<T>(&self, read: impl FnOnce() -> T) -> T {
        self.awaits_dump.store(true, Relaxed);
        let result = read();
        self.awaits_dump.store(false, Relaxed);
        result
    }

    /// Whether the job has done nothing since it had taken this many [steps](Self::steps), although it could have.
    pub(crate) fn is_idle_since(&self, steps: u64) -> bool {
        self.steps() == steps && !self.awaits_dump.load(Relaxed)
    }

    pub(crate) fn set_total(&self, bytes: u64) {
        self.total.store(bytes, Relaxed);
    }

    /// Fails the job, unless it has failed before. From then on nothing is written to the store.
    pub(crate) fn fail(&self, error: impl Into<JobError>) {
        self.error.get_or_init(|| error.into());
    }

    pub(crate) fn check(&self) -> Result<(), JobError> {
        self.error.get().cloned().map_or(Ok(()), Err)
    }
}
