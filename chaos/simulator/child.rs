//! Each run has a process of its own, in which `getrandom` is seeded. That also isolates statics, panics and hangs.

use std::io::{self, Read, Write};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::ValueEnum;

use crate::outcome::{Outcome, violation};
use crate::plan::Plan;
use crate::shared::{now, plan_time};
use crate::trace::Detail;

/// Real time that one virtual millisecond may take; after that, some task never yields.
const STEP_DEADLINE: Duration = Duration::from_secs(30);

/// Runs a plan in a new process.
pub fn run(plan: &Plan, detail: Detail) -> io::Result<Outcome> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg("child").args(detail.to_possible_value().iter().map(|value| value.get_name()));
    command.env("LD_PRELOAD", env!("SEEDED_RANDOM")).env("SIMULATOR_SCHEDULE", plan.settings.schedule.to_string());
    let trace = if detail == Detail::Off { Stdio::piped() } else { Stdio::inherit() };
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(trace).spawn()?;
    child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?.write_all(plan.to_string().as_bytes())?;
    let output = child.wait_with_output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    if errors.contains("LD_PRELOAD") {
        return Err(io::Error::other(format!(
            "failed to seed the process of a run; build the simulator again: {errors}"
        )));
    }
    Ok(serde_json::from_slice(&output.stdout).unwrap_or_else(|_| Outcome {
        ending: Some(violation("crash", format_args!("the run ended with {}: {}", output.status, errors.trim()))),
        ..Outcome::default()
    }))
}

/// The other side of [`run`]: reads a plan, runs it, and prints the outcome.
pub fn serve(detail: Detail) -> io::Result<()> {
    let mut text = String::new();
    io::stdin().read_to_string(&mut text)?;
    let plan: Plan = text.parse().map_err(io::Error::other)?;
    std::thread::spawn(|| {
        let times = std::iter::repeat_with(|| (now(), std::thread::sleep(STEP_DEADLINE)).0);
        times.take_while(|before| *before != now()).for_each(drop);
        // `eprintln!` would panic if the parent has died, and the run would go on for ever.
        let _ = writeln!(io::stderr(), "the simulation made no progress at {} ms", plan_time());
        std::process::exit(1);
    });
    Ok(serde_json::to_writer(io::stdout(), &crate::run::run(&plan, detail))?)
}

/// Calls `work` for the items on all cores, until it returns `false` or fails.
pub fn on_all_cores<T>(
    items: impl Iterator<Item = T> + Send,
    work: impl Fn(T) -> io::Result<bool> + Sync,
) -> io::Result<()> {
    let (items, is_over) = (Mutex::new(items), AtomicBool::new(false));
    let next = || items.lock().ok().filter(|_| !is_over.load(Ordering::Relaxed))?.next();
    let worker = || {
        while let Some(item) = next() {
            let goes_on = work(item);
            is_over.fetch_or(!matches!(goes_on, Ok(true)), Ordering::Relaxed);
            goes_on?;
        }
        Ok(())
    };
    let cores = std::thread::available_parallelism()?.get();
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(worker)).collect();
        workers
            .into_iter()
            .try_for_each(|worker| worker.join().unwrap_or_else(|_| Err(io::Error::other("a worker panicked"))))
    })
}
