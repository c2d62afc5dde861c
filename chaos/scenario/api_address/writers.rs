//! Loops of `kubectl create configmap` through the API address. Each write is a new process with a new connection.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use harness::fixture::run;
use harness::{Error, kubectl_binary, wait};

use super::site::{PATIENCE, Site, through_address};

/// With one, the gap would always include the start of a kubectl.
const WRITERS: usize = 2;
const PAUSE: Duration = Duration::from_millis(30);

struct Write {
    name: String,
    began: Instant,
    acknowledged: Instant,
}

#[derive(Default)]
struct Shared {
    stop: AtomicBool,
    /// In the order of their acknowledgements.
    writes: Mutex<Vec<Write>>,
}

impl Shared {
    fn writes(&self) -> MutexGuard<'_, Vec<Write>> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// They write until they are finished or dropped.
pub struct Writers {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Writers {
    pub fn start(site: &Site) -> Self {
        let shared = Arc::new(Shared::default());
        let spawn = |writer: usize| {
            let (shared, kubeconfig, binary) = (Arc::clone(&shared), site.kubeconfig(), kubectl_binary());
            std::thread::spawn(move || {
                for number in (0_u64..).take_while(|_| !shared.stop.load(Ordering::SeqCst)) {
                    let (name, began) = (format!("write-{writer}-{number}"), Instant::now());
                    if run(through_address(Command::new(&binary), &kubeconfig).args(["create", "configmap", &name]))
                        .is_ok()
                    {
                        let mut writes = shared.writes();
                        writes.push(Write { name, began, acknowledged: Instant::now() });
                    }
                    std::thread::sleep(PAUSE);
                }
            })
        };
        let threads = (0..WRITERS).map(spawn).collect();
        Self { shared, threads }
    }

    /// Waits for a write that begins after this call, and returns when it was acknowledged.
    pub async fn next_write(&self) -> Result<Instant, Error> {
        let now = Instant::now();
        let find = || self.shared.writes().iter().find(|write| write.began > now).map(|write| write.acknowledged);
        wait("a write through the API address", PATIENCE, async || Ok(find())).await
    }

    /// The longest time without an acknowledgement between two of them.
    pub fn longest_gap(&self, first: Instant, last: Instant) -> Duration {
        let writes = self.shared.writes();
        let times: Vec<Instant> =
            writes.iter().map(|write| write.acknowledged).filter(|at| (first..=last).contains(at)).collect();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    /// Stops, and returns the names of all acknowledged ConfigMaps.
    pub fn finish(self) -> Vec<String> {
        let shared = Arc::clone(&self.shared);
        drop(self);
        let writes = std::mem::take(&mut *shared.writes());
        writes.into_iter().map(|write| write.name).collect()
    }
}

impl Drop for Writers {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::SeqCst);
        for thread in self.threads.drain(..) {
            // A panic has been printed already.
            let _ = thread.join();
        }
    }
}
