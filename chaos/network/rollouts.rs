//! Rollouts under steady new connections from every node, of which none may fail, although the pods have no `preStop` hook.

use std::path::Path;
use std::time::{Duration, Instant};

use harness::Error;

use super::site::{CALM, Site, home};
use super::steady::{Steady, Tally};
use super::summary::{Allowed, Summary};

const REPLICAS: u8 = 3;
/// Clients of each way, so that a slow answer does not hold up the others.
const CLIENTS: u32 = 3;
/// The part of the wanted requests that have to be made, or else the machine does not carry them.
const CARRIED: f64 = 0.9;

/// Replaces all pods of a Deployment so many times, under so many requests a second.
///
/// # Errors
/// [`Error`] when the cluster cannot be driven, which is not a finding.
pub fn rollouts(barque: &Path, rounds: u16, rate: f64) -> Result<bool, Error> {
    let mut site = Site::start(barque, None)?;
    let held = under_load(&site, rounds, rate)?;
    if held {
        site.machines.forget_logs();
    }
    Ok(held)
}

fn under_load(site: &Site, rounds: u16, rate: f64) -> Result<bool, Error> {
    let doors = site.serve("Deployment", "rolling", Some(REPLICAS))?;
    let before = site.pods("app=rolling")?;
    let steady = Steady::start(doors.ways(&home(), rate), CLIENTS)?;
    let began = Instant::now();
    std::thread::sleep(CALM);
    let mut longest = Duration::ZERO;
    for round in 1..=rounds {
        let started = Instant::now();
        site.kubectl("rollout restart deployment/rolling")?;
        site.kubectl("rollout status deployment/rolling --timeout=120s")?;
        longest = longest.max(started.elapsed());
        eprintln!("  rollout {round} of {rounds} took {:.1} s", started.elapsed().as_secs_f64());
    }
    // The last pods are still ending.
    std::thread::sleep(CALM);
    let (ended, log) = (Instant::now(), steady.finish()?);
    let after = site.pods("app=rolling")?;

    let mut summary = Summary::default();
    for (what, is_node_port) in [("by cluster IP", false), ("by node port", true)] {
        let visits = log.visits.iter().filter(|visit| log.ways[visit.way].to.is_some() == is_node_port);
        summary.add(what, &Tally::of(visits, began, &log.ways), Allowed::None);
    }
    let real = log.visits.len() as f64 / (ended - began).as_secs_f64();
    println!(
        "{rounds} rollouts of {REPLICAS} pods, the longest in {:.1} s; {real:.0} requests a second.",
        longest.as_secs_f64()
    );
    summary.check(real >= CARRIED * rate, &format!("this machine carries {rate:.0} requests a second"));
    let replaced = before.iter().all(|old| after.iter().all(|new| new.name != old.name));
    summary.check(replaced, "all pods were replaced");
    Ok(summary.print())
}
