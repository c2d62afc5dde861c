//! CPU time and memory of processes, from `/proc`.

use std::time::Duration;

use harness::{Cluster, Error};
use tokio::time::{Instant, sleep};

/// The unit of CPU times in `/proc`, which is the same on all Linux systems.
const TICKS_PER_SECOND: f64 = 100.0;
/// Processes that together use fewer cores than this are idle.
const IDLE_CORES: f64 = 0.25;
/// How long masters must be idle before their CPU time is measured.
const IDLE_WINDOW: Duration = Duration::from_secs(3);
const IDLE_DEADLINE: Duration = Duration::from_secs(300);

/// The CPU time of these processes so far, in seconds.
pub fn cpu_seconds(pids: &[i32]) -> f64 {
    pids.iter().filter_map(|pid| cpu_ticks(&read(*pid, "stat"))).sum::<u64>() as f64 / TICKS_PER_SECOND
}

/// The CPU time of a process so far, with that of its children that have exited, in seconds.
pub fn cpu_seconds_with_children(pid: i32) -> f64 {
    let stat = read(pid, "stat");
    // `utime`, `stime`, `cutime` and `cstime`.
    let ticks = fields(&stat).skip(11).take(4).filter_map(|field| field.parse::<u64>().ok());
    ticks.sum::<u64>() as f64 / TICKS_PER_SECOND
}

/// The resident memory of these processes, in MB.
pub fn memory_mb(pids: &[i32]) -> f64 {
    pids.iter().filter_map(|pid| number(&read(*pid, "status"), "VmRSS:")).sum::<u64>() as f64 * 1_024.0 / 1e6
}

/// The resident memory of a process without the pages of files, such as its program, which processes share. In MB.
pub fn own_memory_mb(pid: i32) -> f64 {
    let status = read(pid, "status");
    ["RssAnon:", "RssShmem:"].iter().filter_map(|field| number(&status, field)).sum::<u64>() as f64 * 1_024.0 / 1e6
}

/// The number of a process's threads.
pub fn threads(pid: i32) -> u64 {
    number(&read(pid, "status"), "Threads:").unwrap_or_default()
}

/// Whether a process has not exited.
pub fn is_running(pid: i32) -> bool {
    base::process::stat(pid).is_some_and(|stat| !stat.dying)
}

/// The cores that these processes use on average during the next `window`.
pub async fn cores(pids: &[i32], window: Duration) -> f64 {
    let (before, began) = (cpu_seconds(pids), Instant::now());
    sleep(window).await;
    (cpu_seconds(pids) - before) / began.elapsed().as_secs_f64()
}

/// Waits until the processes are idle for one `window`. Returns false if they are still busy after `limit`.
pub async fn wait_until_idle(pids: &[i32], window: Duration, limit: Duration) -> bool {
    let end = Instant::now() + limit;
    while Instant::now() < end {
        if cores(pids, window).await < IDLE_CORES {
            return true;
        }
    }
    false
}

/// The process ids of the masters, once they are idle.
pub async fn idle_masters(cluster: &Cluster) -> Result<Vec<i32>, Error> {
    let pids: Vec<i32> = cluster.masters()?.iter().map(|master| master.pid).collect();
    // The nodes report their pods' events for a while after the pods are ready.
    if !wait_until_idle(&pids, IDLE_WINDOW, IDLE_DEADLINE).await {
        return Err(Error::Answer("the masters did not become idle: measure while nothing else runs".into()));
    }
    Ok(pids)
}

fn read(pid: i32, file: &str) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/{file}")).unwrap_or_default()
}

/// The fields of `stat` after the command name, which may contain spaces and parentheses.
fn fields(stat: &str) -> impl Iterator<Item = &str> {
    stat.rsplit_once(')').map_or("", |(_, rest)| rest).split_whitespace()
}

/// `utime` plus `stime`.
fn cpu_ticks(stat: &str) -> Option<u64> {
    let mut times = fields(stat).skip(11).map(|field| field.parse::<u64>().ok());
    Some(times.next()?? + times.next()??)
}

/// A field of `status`; memory is in KiB.
fn number(status: &str, field: &str) -> Option<u64> {
    status.lines().find_map(|line| line.strip_prefix(field))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_ticks_and_rss_are_parsed_from_proc_files() {
        assert_eq!(cpu_ticks("7 (a) b) S 1 7 7 0 -1 4194560 900 0 3 0 120 34 5 6 20 0 9"), Some(154));
        assert_eq!(cpu_ticks(""), None);
        assert_eq!(number("VmHWM:\t 9000 kB\nVmRSS:\t  4200 kB\n", "VmRSS:"), Some(4_200));
    }
}
