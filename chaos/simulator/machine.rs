//! A simulated machine and the process of its master. The process is a tokio runtime with a paused clock, which runs
//! one millisecond at a time: a crash drops it, and a freeze skips it.

use std::sync::Arc;
use std::time::Duration;

use consensus::{
    Applicant, Clearance, Consensus, Denial, LastKnown, Leadership, Member, Options, Salvage, Status, Timers,
};
use futures::{FutureExt, TryFutureExt};
use identity::Authority;
use rand::RngExt;
use registry::Registry;
use store::{Liveness, Proposer, Replica, Store};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;

use crate::control::process::Configuration;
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
    pub liveness: Arc<Liveness>,
    /// `None` in a run without nodes.
    pub registry: Option<Arc<Registry>>,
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
    /// It has found this damage. The next process asks for a repair.
    Damaged(String),
    /// It has lost files, and writes them again from memory.
    Salvaged(Box<Salvage>),
    /// It has asked, and may replace its data.
    Cleared(Clearance),
    /// It has asked, and cannot be repaired now.
    NotRepaired,
}

impl From<consensus::Error> for Exit {
    fn from(error: consensus::Error) -> Self {
        use consensus::Error::{Cloned, Diverged, Forked};
        match error.damage() {
            Some(reason) => Self::Damaged(reason),
            None if matches!(error, Cloned(_) | Diverged(_) | Forked) => Self::Halted(error),
            None => Self::Failed(error.to_string()),
        }
    }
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
    pub has_ever_moved: bool,
    /// What its master has stored for a repair.
    pub last_known: LastKnown,
    /// The damage with which its last process ended.
    pub found_damage: Option<String>,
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
            has_ever_moved: false,
            last_known: LastKnown::default(),
            found_damage: None,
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

    /// Starts the process. `other_masters` is as in [`Options`]. With the cluster's keys it has a control plane.
    pub fn start(&mut self, other_masters: Vec<String>, authority: Option<&Arc<Authority>>) -> Checked {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build();
        let runtime =
            runtime.map_err(|error| violation("simulator", format_args!("failed to make a runtime: {error}")))?;
        let (reports, stop) = (Shared::<Reports>::default(), Arc::new(Notify::new()));
        let endpoint = Endpoint { network: self.network.clone(), machine: self.number, id: self.id };
        self.network.lock().power_on(self.number);
        let main = match self.found_damage.take() {
            Some(reason) => {
                let (cluster, address, last_known) = (CLUSTER.into(), self.member().peer, self.last_known.clone());
                let dialer = Arc::new(endpoint);
                let mut applicant = Applicant { cluster, id: self.id, address, other_masters, dialer, last_known };
                if let Ok(storage) = disk::open(self.disk()) {
                    applicant.last_known.update_from(&storage);
                }
                ask_for_repair(applicant, reason, Arc::clone(&stop)).boxed()
            }
            None => {
                let (fatal, failures) = mpsc::channel(1);
                let options = self.options(endpoint, other_masters, fatal);
                let control = authority.map(|authority| Configuration::new(authority, self.settings.node_grace));
                let control = control.transpose().map_err(|error| violation("simulator", error))?;
                let main = run(options, control, self.disk().clone(), reports.clone(), Arc::clone(&stop), failures);
                main.unwrap_or_else(Exit::from).boxed()
            }
        };
        let ending = reports.clone();
        runtime.spawn(main.map(move |exit| ending.lock().exit = Some(exit)));
        self.process = Some(Process { master: None, running_since: now(), missed: 0, reports, stop, runtime });
        Ok(())
    }

    fn options(&self, endpoint: Endpoint, other_masters: Vec<String>, fatal: mpsc::Sender<String>) -> Options {
        Options {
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
            repair: consensus::RepairOptions::default(),
            // The first reason counts.
            fatal: Arc::new(move |reason| drop(fatal.try_send(reason))),
        }
    }

    /// Changes the limits of its master, and of its later processes.
    pub fn restore_message_limits(&mut self) {
        self.settings.restore_message_limits();
        self.with_master(|master| master.consensus.set_message_limits(self.settings.limits()));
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
        // The limits may have changed while it was starting.
        started.iter().for_each(|master| master.consensus.set_message_limits(self.settings.limits()));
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

/// The main task of a process: what the crate `master` does with consensus and with tenures.
async fn run(
    mut options: Options,
    control: Option<Configuration>,
    disk: Shared<Disk>,
    reports: Shared<Reports>,
    stop: Arc<Notify>,
    mut failures: mpsc::Receiver<String>,
) -> Result<Exit, consensus::Error> {
    let is_founder = options.id == 1;
    let opening = disk.clone();
    let opened = base::spawn_blocking(move || disk::open(&opening)).await;
    let storage = opened.map_err(|error| consensus::Error::Stopped(error.to_string()))??;
    if let Some(control) = &control {
        options.sealer = Some(control.data_keys.clone());
    }
    let liveness = Arc::new(Liveness::default());
    let (consensus, replica) = Consensus::start(options, storage, Arc::clone(&liveness)).await?;
    if is_founder {
        consensus.initialize().await?;
    }
    let store = Store::new(Arc::clone(&replica), Arc::clone(&consensus) as Arc<dyn Proposer>);
    let tenures = control.map(|control| control.start(&consensus, &store, Arc::clone(&liveness)));
    reports.lock().started = Some(Master {
        store,
        liveness,
        registry: tenures.as_ref().map(|tenures| Arc::clone(&tenures.registry)),
        replica,
        leadership: consensus.leadership(),
        applied: consensus.applied(),
        consensus: Arc::clone(&consensus),
    });
    let exit = tokio::select! {
        () = stop.notified() => Exit::Stopped,
        reason = failures.recv() => consensus.corruption().map_or(Exit::Failed(reason.unwrap_or_default()), Exit::from),
        error = consensus.halted() => error.into(),
        () = consensus.removed() => Exit::Removed,
    };
    if let Some(tenures) = tenures {
        tenures.stop().await;
    }
    if matches!(exit, Exit::Stopped) {
        // After a failure the others hold an election.
        let _ = consensus.transfer_leadership(Instant::now() + TRANSFER_DEADLINE).await;
    }
    let has_lost_files = disk.lock().has_lost_files;
    let is_corrupted = consensus.corruption().is_some();
    let may_salvage = (has_lost_files || is_corrupted) && matches!(exit, Exit::Damaged(_) | Exit::Failed(_));
    if (may_salvage || matches!(exit, Exit::Stopped))
        && let Some(salvage) = consensus.shutdown().await
    {
        return Ok(Exit::Salvaged(Box::new(salvage)));
    }
    Ok(exit)
}

/// The main task of a process whose predecessor has found damage.
async fn ask_for_repair(applicant: Applicant, reason: String, stop: Arc<Notify>) -> Exit {
    tokio::select! {
        () = stop.notified() => Exit::Stopped,
        answer = applicant.wait_for_clearance(&reason, Instant::now()) => match answer {
            Ok(clearance) => Exit::Cleared(clearance),
            Err(Denial::Impossible(_)) => Exit::NotRepaired,
            Err(Denial::Removed) => Exit::Removed,
            Err(Denial::Halted(error)) => Exit::Halted(error),
        },
    }
}
