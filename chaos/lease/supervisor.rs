//! A supervisor for one agent that does what systemd does with `Type=notify`, `WatchdogSec` and `Restart=always`.

use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use harness::Error;
use harness::fixture::Process;
use nix::sys::signal::Signal;

/// The pause before an agent that has ended is started again.
const RESTART: Duration = Duration::from_secs(1);
/// The interval at which the agent is checked.
const TICK: Duration = Duration::from_millis(50);

/// Dropping it kills the agent.
pub(super) struct Supervisor(Arc<Mutex<Service>>);

struct Service {
    command: Command,
    log: PathBuf,
    watchdog: Duration,
    process: Option<Process>,
    /// When the agent is killed unless it pings; `None` until it is ready.
    deadline: Option<Instant>,
    /// The earliest time of the next start.
    start_at: Instant,
    restarts: bool,
}

impl Supervisor {
    /// Starts `command`. Its log and the socket are named after `base`.
    pub fn start(mut command: Command, base: &Path, watchdog: Duration) -> Result<Self, Error> {
        let path = base.with_extension("notify");
        let socket = UnixDatagram::bind(&path).map_err(Error::system("bind a notification socket"))?;
        socket.set_read_timeout(Some(TICK)).map_err(Error::system("set a timeout"))?;
        command.env("NOTIFY_SOCKET", path).env("WATCHDOG_USEC", watchdog.as_micros().to_string());
        command.env("BARQUE_RESTART_SECONDS", RESTART.as_secs().to_string()).env_remove("WATCHDOG_PID");
        let log = base.with_extension("log");
        let process = Some(Process::start(&mut command, &log)?);
        let service =
            Service { command, log, watchdog, process, deadline: None, start_at: Instant::now(), restarts: true };
        let service = Arc::new(Mutex::new(service));
        let watched = Arc::downgrade(&service);
        std::thread::spawn(move || supervise(&watched, &socket));
        Ok(Self(service))
    }

    /// Sends a signal to the agent, if it runs.
    pub fn signal(&self, signal: Signal) -> Result<(), Error> {
        lock(&self.0).process.as_ref().map_or(Ok(()), |process| process.signal(signal))
    }

    /// Sets whether an agent that ends is started again.
    pub fn set_restarts(&self, restarts: bool) {
        lock(&self.0).restarts = restarts;
    }

    /// The process id of the agent, if it runs and is ready.
    pub fn ready_pid(&self) -> Option<i32> {
        let service = lock(&self.0);
        service.deadline.and(service.process.as_ref()).map(Process::pid)
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        let mut service = lock(&self.0);
        (service.restarts, service.process) = (false, None);
    }
}

fn supervise(service: &Weak<Mutex<Service>>, socket: &UnixDatagram) {
    let mut buffer = [0; 256];
    loop {
        let length = socket.recv(&mut buffer).unwrap_or(0);
        let Some(service) = service.upgrade() else { break };
        lock(&service).step(&buffer[..length]);
    }
}

impl Service {
    fn step(&mut self, message: &[u8]) {
        let now = Instant::now();
        let Some(process) = &mut self.process else {
            if self.restarts && now >= self.start_at {
                self.process = Process::start(&mut self.command, &self.log).ok();
            }
            return;
        };
        if message == b"READY=1" || (message == b"WATCHDOG=1" && self.deadline.is_some()) {
            self.deadline = Some(now + self.watchdog);
        }
        if self.deadline.is_some_and(|deadline| now > deadline) || !matches!(process.ended(), Ok(None)) {
            (self.process, self.deadline, self.start_at) = (None, None, now + RESTART);
        }
    }
}

fn lock(service: &Mutex<Service>) -> MutexGuard<'_, Service> {
    service.lock().unwrap_or_else(PoisonError::into_inner)
}
