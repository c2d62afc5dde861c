//! The audit log of one master: a thread that writes the lines, and a bounded queue of lines before it.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use base::LogLimit;
use base::metrics::Exposition;
use rbac::{Attributes, User};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};
use tracing::{error, warn};

use crate::audit::rotating_file::RotatingFile;
use crate::audit::{Error, Policy, RequestAuditConfig};

/// Most KiB that wait to be written: some ten thousand lines.
const WAITING_KIB_MAX: u32 = 16 * 1024;
/// Most bytes of one write to the file.
const BATCH_BYTES: usize = 1024 * 1024;
/// How long lines are gathered before they are written, where no request waits for them: waking the thread for each
/// line costs more than writing it.
const GATHERING: Duration = Duration::from_millis(10);
/// How long the process waits at its end until the last lines are written.
const END_PATIENCE: Duration = Duration::from_secs(1);

/// What happens when lines cannot be written, or not fast enough; upstream's `--audit-log-mode`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Mode {
    /// Lines are lost: they are counted, and the master's own log says so.
    #[default]
    BestEffort,
    /// Requests wait for their lines; a write whose line cannot be written is refused before it is done.
    Blocking,
}

/// Options of an audit log.
#[derive(Debug, Clone, PartialEq)]
pub struct Options {
    /// Which requests are logged.
    pub policy: Policy,
    /// The file.
    pub path: PathBuf,
    /// What happens when it cannot be written.
    pub mode: Mode,
    /// Bytes after which a new file is begun.
    pub bytes_max: u64,
    /// How many older files are kept.
    pub files_max: u32,
}

impl Options {
    /// The default policy and `audit.log` in a folder, which includes at most some 320 MiB.
    pub fn in_folder(folder: &Path) -> Self {
        Self {
            policy: Policy::default(),
            path: folder.join("audit.log"),
            mode: Mode::default(),
            bytes_max: 64 * 1024 * 1024,
            files_max: 4,
        }
    }
}

/// An open audit log. Dropping it waits up to a second until the last lines are written.
pub struct Log {
    policy: Policy,
    mode: Mode,
    space: Arc<Semaphore>,
    lines: Option<mpsc::Sender<Line>>,
    ended: Mutex<mpsc::Receiver<()>>,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    written: AtomicU64,
    lost: AtomicU64,
    /// Limits how often the master's own log reports lost lines.
    told: LogLimit,
}

struct Line {
    text: Vec<u8>,
    /// Receives whether the line is in the file.
    done: Option<oneshot::Sender<bool>>,
    _space: OwnedSemaphorePermit,
}

impl Log {
    /// Opens the file and starts the thread that writes it.
    ///
    /// # Errors
    /// [`Error::Open`] when it cannot be opened.
    pub fn open(options: Options) -> Result<Arc<Self>, Error> {
        let Options { policy, path, mode, bytes_max, files_max } = options;
        let refused = |source| Error::Open { path: path.clone(), source };
        let file = RotatingFile::open(path.clone(), bytes_max, files_max).map_err(refused)?;
        let (lines, waiting) = mpsc::channel();
        let (ending, ended) = mpsc::channel::<()>();
        let counts = Arc::new(Counts::default());
        let gathering = if mode == Mode::BestEffort { GATHERING } else { Duration::ZERO };
        let writer = Writer { file, gathering, counts: Arc::clone(&counts), fails: false };
        let writing = move || {
            writer.run(&waiting);
            drop(ending);
        };
        thread::Builder::new().name("audit-log".into()).spawn(writing).map_err(refused)?;
        let space = Arc::new(Semaphore::new(WAITING_KIB_MAX as usize));
        Ok(Arc::new(Self { policy, mode, space, lines: Some(lines), ended: Mutex::new(ended), counts }))
    }

    /// How much of a request is logged.
    pub fn evaluate(&self, user: &User<'_>, wanted: &Attributes<'_>) -> RequestAuditConfig {
        self.policy.evaluate(user, wanted)
    }

    /// Whether requests wait for their lines.
    pub fn is_blocking(&self) -> bool {
        self.mode == Mode::Blocking
    }

    /// Queues a line without waiting. When the queue is full, the line is lost and counted.
    pub fn enqueue(&self, text: Vec<u8>) {
        match Arc::clone(&self.space).try_acquire_many_owned(kib(&text)) {
            Ok(space) => self.send(Line { text, done: None, _space: space }),
            Err(_) => self.counts.lose("the queue is full"),
        }
    }

    /// Queues a line and waits until it is in the file. An empty line only checks whether the previous ones could be
    /// written.
    ///
    /// # Errors
    /// [`Error::Lost`] when it is not in the file by `deadline`.
    pub async fn write(&self, text: Vec<u8>, deadline: Instant) -> Result<(), Error> {
        let (done, written) = oneshot::channel();
        let writing = async {
            let space = Arc::clone(&self.space).acquire_many_owned(kib(&text)).await.ok()?;
            self.send(Line { text, done: Some(done), _space: space });
            written.await.ok()
        };
        match timeout_at(deadline, writing).await {
            Ok(Some(true)) => Ok(()),
            _ => Err(Error::Lost),
        }
    }

    fn send(&self, line: Line) {
        let sent = self.lines.as_ref().is_some_and(|lines| lines.send(line).is_ok());
        if !sent {
            self.counts.lose("the writer has stopped");
        }
    }

    /// Counters of written and of lost lines, as OpenMetrics families.
    pub fn exposition(&self) -> String {
        let (written, lost) = (self.counts.written.load(Ordering::Relaxed), self.counts.lost.load(Ordering::Relaxed));
        let mut text = Exposition::default();
        text.counter("apiserver_audit_event_total", "Audit events written", written);
        text.counter("apiserver_audit_error_total", "Audit events that could not be written", lost);
        text.into_families()
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "an audit log ({:?})", self.mode)
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.lines = None;
        // No message comes: the channel closes when the writer has ended.
        let _ = self.ended.lock().unwrap_or_else(PoisonError::into_inner).recv_timeout(END_PATIENCE);
    }
}

impl Counts {
    fn lose(&self, why: &str) {
        self.lost.fetch_add(1, Ordering::Relaxed);
        self.told.line(|left_out| warn!(why, left_out, "dropped audit event"));
    }
}

fn kib(text: &[u8]) -> u32 {
    u32::try_from(text.len() / 1024 + 1).unwrap_or(WAITING_KIB_MAX).min(WAITING_KIB_MAX)
}

/// The state of the writing thread.
struct Writer {
    file: RotatingFile,
    gathering: Duration,
    counts: Arc<Counts>,
    /// Whether the last lines could not be written.
    fails: bool,
}

impl Writer {
    /// Writes until the log is dropped. Lines that arrive while others are gathered or written share one write.
    fn run(mut self, waiting: &mpsc::Receiver<Line>) {
        while let Ok(first) = waiting.recv() {
            thread::sleep(self.gathering);
            let (mut text, mut lines) = (Vec::new(), Vec::new());
            let mut next = Some(first);
            while let Some(line) = next {
                text.extend_from_slice(&line.text);
                lines.push(line);
                next = if text.len() < BATCH_BYTES { waiting.try_recv().ok() } else { None };
            }
            self.write(&text, lines);
        }
    }

    fn write(&mut self, text: &[u8], lines: Vec<Line>) {
        let count = lines.iter().filter(|line| !line.text.is_empty()).count() as u64;
        if !text.is_empty() {
            let outcome = self.file.write(text);
            self.fails = outcome.is_err();
            let counter = if self.fails { &self.counts.lost } else { &self.counts.written };
            counter.fetch_add(count, Ordering::Relaxed);
            if let Err(error) = outcome {
                self.counts.told.line(|left_out| error!(%error, left_out, "failed to write audit log"));
            }
        }
        for done in lines.into_iter().filter_map(|line| line.done) {
            // The request may have timed out.
            let _ = done.send(!self.fails);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn acknowledged_lines_are_in_the_audit_file() {
        let folder = tempfile::tempdir().unwrap();
        let options = Options::in_folder(folder.path());
        let path = options.path.clone();
        let log = Log::open(options).unwrap();
        let soon = Instant::now() + Duration::from_secs(30);
        for number in 0..100 {
            log.enqueue(format!("{number}\n").into_bytes());
        }
        log.write(b"last\n".to_vec(), soon).await.unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!((text.lines().count(), text.lines().last()), (101, Some("last")));
        assert!(log.exposition().contains("apiserver_audit_event_total 101\n"), "{}", log.exposition());
        log.enqueue(b"at the end\n".to_vec());
        drop(log);
        assert!(fs::read_to_string(&path).unwrap().ends_with("at the end\n"));
    }

    #[tokio::test]
    async fn write_failures_are_reported_and_counted() {
        // Writes to this device fail as on a full disk.
        let full = Options { path: "/dev/full".into(), ..Options::in_folder(Path::new("/")) };
        let log = Log::open(full).unwrap();
        let soon = Instant::now() + Duration::from_secs(30);
        assert!(matches!(log.write(b"a\n".to_vec(), soon).await, Err(Error::Lost)));
        log.enqueue(b"b\n".to_vec());
        log.write(Vec::new(), soon).await.unwrap_err();
        assert!(log.exposition().contains("apiserver_audit_error_total 2\n"), "{}", log.exposition());
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("taken"), "").unwrap();
        let options = Options::in_folder(&folder.path().join("taken"));
        let refused = Log::open(options).expect_err("a file is no folder").to_string();
        assert!(refused.contains("taken/audit.log") && refused.contains("audit.path"), "{refused}");
    }
}
