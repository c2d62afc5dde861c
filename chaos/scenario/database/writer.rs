//! The client of the database: inserts one number after the other and notes which were acknowledged. It speaks to the
//! container itself, so that it needs neither masters nor agents.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use harness::{Cluster, Error};

use super::POD;

/// How long the writer waits when there is no database.
const PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
struct Progress {
    acknowledged: Mutex<Vec<(u64, Instant)>>,
    stopping: AtomicBool,
}

/// A running writer. Dropping it stops it.
#[derive(Debug)]
pub struct Writer {
    progress: Arc<Progress>,
}

impl Writer {
    /// Starts to write to the database of this cluster.
    pub fn start(cluster: String) -> Self {
        let progress = Arc::new(Progress::default());
        let own = Arc::clone(&progress);
        std::thread::spawn(move || {
            let mut next = 0;
            while !own.stopping.load(Ordering::Relaxed) {
                // The database may be away; what counts is what it acknowledges.
                let _ = write(&cluster, &own, &mut next);
                std::thread::sleep(PAUSE);
            }
        });
        Self { progress }
    }

    /// The acknowledged numbers.
    pub fn acknowledged(&self) -> Vec<u64> {
        self.rows().iter().map(|(number, _)| *number).collect()
    }

    /// The longest time between two acknowledged rows since then.
    pub fn pause_since(&self, since: Instant) -> Duration {
        let rows = self.rows();
        let times: Vec<Instant> =
            std::iter::once(since).chain(rows.iter().map(|(_, at)| *at).filter(|at| *at > since)).collect();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// Waits until so many more rows are acknowledged.
    pub fn wait(&self, cluster: &Cluster, more: usize, patience: Duration) -> Result<(), Error> {
        let wanted = self.rows().len() + more;
        cluster.wait("acknowledged rows", patience, || Ok((self.rows().len() >= wanted).then_some(())))
    }

    /// Forgets the rows that were acknowledged since then. The database must be away.
    pub fn forget_since(&self, since: Instant) {
        self.progress.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).retain(|(_, at)| *at < since);
    }

    fn rows(&self) -> Vec<(u64, Instant)> {
        self.progress.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.progress.stopping.store(true, Ordering::Relaxed);
    }
}

/// Writes until the connection ends. A number whose insertion was not acknowledged is not used again.
fn write(cluster: &str, progress: &Progress, next: &mut u64) -> std::io::Result<()> {
    let labels = [format!("cluster={cluster}"), format!("pod.name={POD}"), "container.name=main".to_owned()];
    let filters = labels.iter().flat_map(|label| ["--filter".to_owned(), format!("label=io.barque.{label}")]);
    let listed = Command::new("docker").args(["ps", "-q"]).args(filters).output()?.stdout;
    let listed = String::from_utf8_lossy(&listed).into_owned();
    let Some(container) = listed.lines().next() else { return Ok(()) };
    let mut client = Command::new("docker")
        .args(["exec", "-i", container, "psql", "-h", "/tmp", "-U", "postgres", "-X"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::null())
        .spawn()?;
    let (input, output) = (client.stdin.take(), client.stdout.take());
    if let (Some(mut input), Some(output)) = (input, output) {
        let mut answers = BufReader::new(output).lines();
        while !progress.stopping.load(Ordering::Relaxed) {
            let number = *next;
            *next += 1;
            if writeln!(input, "INSERT INTO rows VALUES ({number});").is_err() {
                break;
            }
            match answers.next() {
                Some(Ok(answer)) if answer == "INSERT 0 1" => {
                    progress.acknowledged.lock().unwrap_or_else(PoisonError::into_inner).push((number, Instant::now()));
                }
                _ => break,
            }
        }
    }
    // It ends with its input.
    client.wait().map(drop)
}
