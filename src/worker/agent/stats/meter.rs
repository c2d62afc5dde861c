//! CPU rates from readings of a counter. Pure.

use super::summary::{Cpu, CpuRate};
use std::time::{Duration, Instant};

/// A shorter window would show the periods of CPU limits (100 ms) rather than the load.
const WINDOW_MIN: Duration = Duration::from_millis(900);

/// The age at which a reading becomes the start of the window: a little less than the interval of samples.
const WINDOW: Duration = Duration::from_secs(4);

/// The readings of one counter that rates need. Additional samples do not shorten the window.
#[derive(Debug, Clone, Copy)]
pub(super) struct Meter {
    start: (Instant, u64),
    next_start: (Instant, u64),
    last: u64,
}

impl Meter {
    pub fn new(now: Instant, total_nanos: u64) -> Self {
        Self { start: (now, total_nanos), next_start: (now, total_nanos), last: total_nanos }
    }

    /// The last reading.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Adds a reading.
    pub fn read(&mut self, now: Instant, total_nanos: u64) -> Cpu {
        if total_nanos < self.last {
            *self = Self::new(now, total_nanos);
        }
        self.last = total_nanos;
        if now.saturating_duration_since(self.next_start.0) >= WINDOW {
            self.start = std::mem::replace(&mut self.next_start, (now, total_nanos));
        }
        let window = now.saturating_duration_since(self.start.0);
        let rate = (window >= WINDOW_MIN).then(|| {
            let nano_cores = u128::from(total_nanos - self.start.1) * 1_000_000_000 / window.as_nanos();
            CpuRate { nano_cores: u64::try_from(nano_cores).unwrap_or(u64::MAX), window }
        });
        Cpu { total_nanos, rate }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_rate_window_is_independent_of_the_read_frequency() {
        let start = Instant::now();
        let mut meter = Meter::new(start, 7_000_000_000);
        // Milliseconds since the start, milliseconds of CPU time, and the expected millicores and window.
        for (at, used, expected) in [
            (0, 7000, None),
            (500, 7250, None),
            (1000, 7500, Some((500, 1000))),
            (5000, 9500, Some((500, 5000))),
            (5100, 9550, Some((500, 5100))),
            (10_000, 17_000, Some((1500, 5000))),
            // The counter was reset.
            (15_000, 100, None),
            (16_000, 200, Some((100, 1000))),
        ] {
            let rate = meter.read(start + Duration::from_millis(at), used * 1_000_000).rate;
            assert_eq!(rate.map(|rate| (rate.nano_cores / 1_000_000, rate.window.as_millis())), expected, "{at}");
        }
    }
}
