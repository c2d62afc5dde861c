//! Pauses between polls that start programs.
//!
//! One call of kubectl takes about 0.1 s of CPU time. A test that repeats it at once uses a whole core while it waits, and
//! slows down what it waits for. Polls within the process are not delayed, nor are those of benchmarks.

use std::time::Duration;

/// A pause is this many times the CPU time of the poll before it.
const FACTOR: u32 = 5;
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The unit of times in `/proc`.
const TICK: Duration = Duration::from_millis(10);

/// The CPU time of this process's children at the end of the last poll; `None` outside of a test run.
pub struct ChildCost(Option<Duration>);

impl ChildCost {
    pub fn start() -> Self {
        Self(std::env::var_os("NEXTEST").and_then(|_| children_cpu_time()))
    }

    /// The pause after the poll that has just ended.
    pub fn pause(&mut self) -> Duration {
        let Some(before) = self.0 else { return Duration::ZERO };
        self.0 = children_cpu_time();
        (self.0.unwrap_or(before).saturating_sub(before) * FACTOR).min(PAUSE_MAX)
    }
}

/// `cutime` and `cstime` of proc_pid_stat(5).
fn children_cpu_time() -> Option<Duration> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    let ticks = stat.rsplit_once(')')?.1.split_whitespace().skip(13).take(2).map(|field| field.parse::<u32>().ok());
    Some(TICK * ticks.sum::<Option<u32>>()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_poll_that_ran_a_program_is_followed_by_a_pause() {
        let mut cost = ChildCost(children_cpu_time());
        assert_eq!(cost.pause(), Duration::ZERO);
        // The kernel ends it after one second of CPU time.
        std::process::Command::new("sh").args(["-c", "ulimit -t 1; while :; do :; done"]).status().unwrap();
        assert_eq!((cost.pause(), cost.pause()), (PAUSE_MAX, Duration::ZERO));
    }
}
