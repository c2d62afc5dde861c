//! The child process of [`bucket::job::run`].

use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use backup_model::JobError;
use backup_model::job::{Job, Message, Output};
use nix::sched::{CpuSet, sched_getaffinity, sched_setaffinity};
use nix::unistd::Pid;

use crate::monitor::Monitor;

/// How often progress is written. The write fails when the parent has died, which ends this process too.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);
/// A job that does nothing for this long has failed.
const STALL_MAX: Duration = Duration::from_secs(1_800);
/// The library starts threads, each with its buffers, for every CPU that it may use.
const CPUS_MAX: usize = 4;
const NICE: i32 = 10;

/// Runs the job on standard input. Call it before any thread is started: threads inherit the priority.
pub fn serve() -> ExitCode {
    limit_resources();
    let result = supervise();
    let is_done = result.is_ok();
    if send(&Message::Finished(result)).is_ok() && is_done { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The parent's priority and its protection from the OOM killer are for heartbeats. The job runs even if this fails.
fn limit_resources() {
    let _ = rustix::process::setpriority_process(None, NICE);
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let (own, mut chosen) = (Pid::from_raw(0), CpuSet::new());
    let _ = sched_getaffinity(own).and_then(|allowed| {
        let cpus: Vec<usize> = (0..CpuSet::count()).filter(|cpu| allowed.is_set(*cpu) == Ok(true)).collect();
        cpus.iter()
            .cycle()
            .skip(base::random::below(cpus.len()))
            .take(CPUS_MAX)
            .try_for_each(|cpu| chosen.set(*cpu))?;
        sched_setaffinity(own, &chosen)
    });
}

fn supervise() -> Result<Output, JobError> {
    let (monitor, (sender, finished)) = (Arc::new(Monitor::default()), mpsc::channel());
    // A panic in one of the library's threads could leave the others waiting.
    let (panicked, working) = (Arc::clone(&monitor), Arc::clone(&monitor));
    std::panic::set_hook(Box::new(move |panic| panicked.fail(format!("the backup process {panic}"))));
    let thread = std::thread::Builder::new().stack_size(8 << 20).spawn(move || sender.send(work(&working)).is_ok());
    thread.map_err(|error| format!("failed to start a thread: {error}"))?;
    let mut last = (0, Instant::now());
    loop {
        if let Ok(result) = finished.recv_timeout(REPORT_INTERVAL) {
            return result;
        }
        monitor.check()?;
        if !monitor.is_idle_since(last.0) {
            last = (monitor.steps(), Instant::now());
        } else if last.1.elapsed() > STALL_MAX {
            return Err("no progress for 30 minutes: check the store, and the volume's disk or server"
                .to_owned()
                .into());
        }
        send(&Message::Progress(monitor.progress())).map_err(|error| error.to_string())?;
    }
}

fn work(monitor: &Arc<Monitor>) -> Result<Output, JobError> {
    let mut line = String::new();
    let job = io::stdin().read_line(&mut line).ok().and_then(|_| serde_json::from_str::<Job>(&line).ok());
    let job = job.ok_or_else(|| "invalid job: this command is for masters and agents".to_owned())?;
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let runtime = runtime.map_err(|error| format!("failed to start the runtime: {error}"))?;
    let files = runtime.block_on(async { bucket::connect(job.access) })?;
    crate::execute(files, &job.repository, job.operation, Box::new(io::stdin()), (runtime.handle().clone(), monitor))
}

fn send(message: &Message) -> io::Result<()> {
    writeln!(io::stdout(), "{}", serde_json::to_string(message)?)
}
