//! A simulated machine and the process of its master. The process is a tokio runtime with a paused clock, which runs
//! one millisecond at a time: a crash drops it, and a freeze skips it.

use std::sync::Arc;
use std::time::Duration;

use consensus::{Consensus, Leadership, Member, Options, Status, Timers};
use rand::Rng;
use store::{Liveness, Proposer, Replica, Store};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

use crate::disk::{self, Disk, Image};
use crate::host::Host;
use crate::network::{Endpoint, Network};
use crate::outcome::{Checked, violation};
use crate::plan::Settings;
use crate::shared::{Shared, now, random_stream};
use crate::trace;

pub const CLUSTER: &str = "simulated";
/// As in the crate `master`.
const TRANSFER_DEADLINE: Duration = Duration::from_secs(2);

/// A master that has started.
#[derive(Clone)]
pub struct Master {
    pub consensus: Arc<Consensus>,
    pub replica: Arc<Replica>,
    pub store: Store,
    pub leadership: watch::Receiver<Leadership>,
    pub applied: watch::Receiver<u64>,
}

/// Why a process has ended by itself.
#[derive(Debug)]
pub enum Exit {
    Stopped,
    Removed,
    /// An error at the start, or a fatal one later.
    Failed(String),
    /// It must not be started again: it is a clone, or has another history.
    Halted(consensus::Error),
}

/// What the main task of a process reports.
#[derive(Default)]
struct Reports {
    started: Option<Master>,
    exit: Option<Exit>,
}

pub struct Process {
    /// `None` while it is starting or stopping.
    pub master: Option<Master>,
    /// Since when it has run without a freeze.
    pub running_since: u64,
    /// Time that has passed for its clock while it was frozen.
    missed: u64,
    reports: Shared<Reports>,
    stop: Arc<Notify>,
    runtime: Runtime,
}

pub struct Machine {
    /// Its position among all machines.
    pub number: usize,
    pub id: u64,
    /// The name of its master.
    pub name: String,
    /// It listens on the second of its two addresses.
    pub has_moved: bool,
    /// It never runs again.
    pub is_retired: bool,
    /// Its process is not started before this time.
    pub start_at: u64,
    /// When its last process ended.
    pub ended_at: u64,
    pub host: Arc<Host>,
    pub process: Option<Process>,
    settings: Settings,
    network: Shared<Network>,
}

/// One of the two peer addresses of a machine.
pub fn address(machine: usize, has_moved: bool) -> String {
    format!("m{}:{}", machine + 1, if has_moved { 7444 } else { 6444 })
}

impl Machine {
    pub fn new(number: usize, settings: Settings, network: Shared<Network>, image: Image) -> Self {
        let random = |owner: &str| random_stream(settings.schedule, (owner, number));
        let sync_time = settings.sync_time + random("sync time").random_range(0..=settings.sync_spread);
        let disk = Disk::new(image, sync_time, random("disk"));
        Self {
            number,
            id: number as u64 + 1,
            name: format!("m{}", number + 1),
            has_moved: false,
            is_retired: false,
            start_at: 0,
            ended_at: 0,
            host: Arc::new(Host { disk, clock_offset_ms: 0.into(), random: Shared::new(random("threads")) }),
            process: None,
            settings,
            network,
        }
    }

    pub fn disk(&self) -> &Shared<Disk> {
        &self.host.disk
    }

    pub fn member(&self) -> Member {
        Member { name: self.name.clone(), peer: address(self.number, self.has_moved), api: String::new() }
    }

    /// Calls `work` with the master as one of its own tasks would, if it runs.
    pub fn with_master<T>(&self, work: impl FnOnce(&Master) -> T) -> Option<T> {
        let process = self.process.as_ref()?;
        let _entered = (self.enter(), process.runtime.enter());
        process.master.as_ref().map(work)
    }

    pub fn status(&self) -> Option<Status> {
        self.with_master(|master| master.consensus.status())
    }

    /// Runs a task in the process, if the master runs.
    pub fn spawn<F: Future<Output = ()> + Send + 'static>(&self, task: impl FnOnce(Master) -> F) -> bool {
        self.with_master(|master| drop(tokio::spawn(Box::pin(task(master.clone()))))).is_some()
    }

    fn enter(&self) -> base::host::Entered {
        trace::enter(self.number);
        base::host::enter(self.host.clone())
    }

    /// Starts the process. `other_masters` is as in [`Options`].
    pub fn start(&mut self, other_masters: Vec<String>) -> Checked {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime =
            runtime.map_err(|error| violation("simulator", format_args!("failed to make a runtime: {error}")))?;
        let (reports, stop) = (Shared::<Reports>::default(), Arc::new(Notify::new()));
        let (fatal, failures) = mpsc::channel(1);
        let endpoint = Endpoint { network: self.network.clone(), machine: self.number, id: self.id };
        self.network.lock().power_on(self.number);
        let options = Options {
            cluster: CLUSTER.into(),
            id: self.id,
            member: self.member(),
            other_masters,
            listener: endpoint.listen(&self.member().peer),
            dialer: Arc::new(endpoint),
            timers: Timers::default(),
            limits: self.settings.limits(),
            incarnation: base::random::u128(),
            sealer: None,
            announced: Arc::new(|_| Ok(())),
            // The first reason counts.
            fatal: Arc::new(move |reason| drop(fatal.try_send(reason))),
        };
        let main = run(options, self.disk().clone(), reports.clone(), Arc::clone(&stop), failures);
        let ending = reports.clone();
        runtime.spawn(Box::pin(async move {
            let exit = Box::pin(main).await.unwrap_or_else(|error| match error {
                consensus::Error::Cloned(_) => Exit::Halted(error),
                error => Exit::Failed(error.to_string()),
            });
            ending.lock().exit = Some(exit);
        }));
        self.process = Some(Process { master: None, running_since: now(), missed: 0, reports, stop, runtime });
        Ok(())
    }

    /// Runs one millisecond. Returns whether the master has started in it, or why the process has to end.
    pub fn step(&mut self) -> Result<bool, Exit> {
        let _entered = self.enter();
        let Some(process) = &mut self.process else { return Ok(false) };
        let missed = Duration::from_millis(std::mem::take(&mut process.missed));
        process.runtime.block_on(async {
            if !missed.is_zero() {
                tokio::time::advance(missed).await;
            }
            tokio::time::sleep(Duration::from_millis(1)).await;
        });
        let Reports { started, exit } = std::mem::take(&mut *process.reports.lock());
        exit.map_or(Ok(()), Err)?;
        Ok(started.map(|master| process.master = Some(master)).is_some())
    }

    /// Lets one millisecond pass without running. The monotonic clock of a paused virtual machine stands still.
    pub fn skip(&mut self, clock_runs: bool) {
        if let Some(process) = &mut self.process {
            process.missed += u64::from(clock_runs);
            process.running_since = now();
        }
    }

    /// Asks the process to stop in order.
    pub fn stop(&self) {
        if let Some(process) = &self.process {
            process.stop.notify_one();
        }
    }

    /// Ends the process at once.
    pub fn kill(&mut self) {
        let _entered = self.enter();
        self.disk().lock().end_process();
        if self.process.take().is_some() {
            self.ended_at = now();
        }
    }

    pub fn cut_power(&mut self) {
        self.network.lock().power_off(self.number);
        self.kill();
        self.disk().lock().cut_power();
    }
}

/// The main task of a process: what the crate `master` does with consensus.
async fn run(
    options: Options,
    disk: Shared<Disk>,
    reports: Shared<Reports>,
    stop: Arc<Notify>,
    mut failures: mpsc::Receiver<String>,
) -> Result<Exit, consensus::Error> {
    let is_founder = options.id == 1;
    let opened = base::spawn_blocking(move || disk::open(&disk)).await;
    let storage = opened.map_err(|error| consensus::Error::Stopped(error.to_string()))??;
    let (consensus, replica) = Consensus::start(options, storage, Arc::new(Liveness::default())).await?;
    if is_founder {
        consensus.initialize().await?;
    }
    reports.lock().started = Some(Master {
        store: Store::new(Arc::clone(&replica), Arc::clone(&consensus) as Arc<dyn Proposer>),
        replica,
        leadership: consensus.leadership(),
        applied: consensus.applied(),
        consensus: Arc::clone(&consensus),
    });
    let exit = tokio::select! {
        () = stop.notified() => Exit::Stopped,
        reason = failures.recv() => Exit::Failed(reason.unwrap_or_default()),
        error = consensus.halted() => Exit::Halted(error),
        () = consensus.removed() => Exit::Removed,
    };
    if matches!(exit, Exit::Stopped) {
        // After a failure the others hold an election.
        let _ = consensus.transfer_leadership(Instant::now() + TRANSFER_DEADLINE).await;
        consensus.shutdown().await;
    }
    Ok(exit)
}
