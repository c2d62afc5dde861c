//! What a scenario found: a line of the table for each part, and whether it kept its bounds.

use std::time::Duration;

use harness::figures::table;

use super::steady::Tally;

/// When requests may fail.
#[derive(Debug, Clone, Copy)]
pub(super) enum Allowed {
    /// None may.
    None,
    /// Those that begin so soon after the fault.
    Within(Duration),
}

/// The lines of all parts.
#[derive(Debug, Default)]
pub(super) struct Summary {
    rows: Vec<Vec<String>>,
    broken: bool,
}

impl Summary {
    /// Adds what became of the requests of a part.
    pub fn add(&mut self, what: &str, tally: &Tally, allowed: Allowed) {
        let (held, bound) = match allowed {
            Allowed::None => (tally.failed == 0, "none".to_owned()),
            Allowed::Within(time) => (tally.until() <= time, format!("within {} s", time.as_secs())),
        };
        // Without requests nothing is shown.
        let held = held && tally.count > 0;
        if !held {
            println!("BROKEN: {what}: {tally}");
            tally.faults.iter().for_each(|fault| println!("  {fault}"));
        }
        self.broken |= !held;
        let span = tally.span.map_or_else(
            || "-".to_owned(),
            |(first, last)| format!("{:.1} to {:.1}", first.as_secs_f64(), last.as_secs_f64()),
        );
        self.rows.push(vec![
            what.to_owned(),
            tally.count.to_string(),
            tally.failed.to_string(),
            span,
            format!("{:.0}", tally.slowest.as_secs_f64() * 1_000.0),
            bound,
        ]);
    }

    /// Adds something that has to hold.
    pub fn check(&mut self, held: bool, what: &str) {
        if !held {
            println!("BROKEN: {what}");
        }
        self.broken |= !held;
    }

    /// Prints the table; says whether all bounds were kept.
    pub fn print(&self) -> bool {
        let header = ["what", "requests", "failed", "failed begun, s after", "slowest other, ms", "may fail"];
        println!("{}", table(&header, &self.rows));
        !self.broken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenario_passes_only_if_requests_ran_and_none_failed_after_the_allowed_time() {
        let seconds = Duration::from_secs;
        let tally = |count, failed, last| Tally {
            count,
            failed,
            span: (failed > 0).then_some((seconds(1), seconds(last))),
            ..Tally::default()
        };
        for (tally, allowed, holds) in [
            (tally(9, 0, 0), Allowed::None, true),
            (tally(9, 1, 1), Allowed::None, false),
            (tally(9, 3, 6), Allowed::Within(seconds(6)), true),
            (tally(9, 3, 7), Allowed::Within(seconds(6)), false),
            (tally(0, 0, 0), Allowed::None, false),
        ] {
            let mut summary = Summary::default();
            summary.add("part", &tally, allowed);
            assert_eq!(summary.print(), holds, "{tally:?} {allowed:?}");
        }
    }
}
