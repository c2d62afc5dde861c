//! Steady requests, each on a new connection, from several places at once; and a record of when each began and how it
//! ended.

use std::fmt::{self, Display};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use harness::Error;
use harness::network::place::enter;

/// A request; an error says what went wrong.
pub(super) type Ask = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// Where requests come from, and what they ask.
pub(super) struct Way {
    /// What people call it.
    pub name: String,
    /// The machine that they leave.
    pub from: u8,
    /// The machine that they name, if they name one; they fail when it is gone.
    pub to: Option<u8>,
    /// The network namespace of the client.
    pub place: PathBuf,
    pub ask: Ask,
    /// Requests a second.
    pub rate: f64,
}

/// One request.
#[derive(Debug, Clone)]
pub(super) struct Visit {
    /// The position of its way.
    pub way: usize,
    pub began: Instant,
    pub took: Duration,
    /// What went wrong.
    pub fault: Option<String>,
}

/// Clients of all ways at work. Dropping it ends them.
pub(super) struct Steady {
    ways: Vec<Way>,
    done: Arc<AtomicBool>,
    clients: Vec<JoinHandle<Result<Vec<Visit>, Error>>>,
}

/// All requests, in the order of their begin.
pub(super) struct Log {
    pub ways: Vec<Way>,
    pub visits: Vec<Visit>,
}

impl Steady {
    /// Starts so many clients for each way, which share its rate.
    pub fn start(ways: Vec<Way>, clients: u32) -> Result<Self, Error> {
        let mut steady = Self { ways, done: Arc::default(), clients: Vec::new() };
        let (ready, entered) = mpsc::channel();
        for (way, Way { place, ask, rate, .. }) in steady.ways.iter().enumerate() {
            let interval = Duration::from_secs_f64(f64::from(clients) / rate);
            for client in 0..clients {
                let (place, ask, done, ready) = (place.clone(), ask.clone(), steady.done.clone(), ready.clone());
                // They take turns.
                let delay = interval * client / clients;
                steady.clients.push(std::thread::spawn(move || {
                    enter(&place)?;
                    // Who starts it waits for this.
                    let _ = ready.send(());
                    drop(ready);
                    Ok(work(way, &ask, Instant::now() + delay, interval, &done))
                }));
            }
        }
        drop(ready);
        // Ends when all have entered their places, or failed to.
        if entered.iter().count() < steady.clients.len() {
            steady.finish()?;
            return Err(Error::Answer("not all clients could start".to_owned()));
        }
        Ok(steady)
    }

    /// Ends all clients after their current request.
    pub fn finish(mut self) -> Result<Log, Error> {
        self.done.store(true, Ordering::Relaxed);
        let mut visits = Vec::new();
        for client in std::mem::take(&mut self.clients) {
            visits.extend(client.join().unwrap_or_else(|_| Err(Error::Answer("a client panicked".to_owned())))?);
        }
        visits.sort_by_key(|visit| visit.began);
        Ok(Log { ways: std::mem::take(&mut self.ways), visits })
    }
}

impl Drop for Steady {
    fn drop(&mut self) {
        self.done.store(true, Ordering::Relaxed);
        for client in self.clients.drain(..) {
            let _ = client.join();
        }
    }
}

/// Asks at each interval until `done`. What a slow answer has held up is not made up for.
fn work(way: usize, ask: &Ask, mut next: Instant, interval: Duration, done: &AtomicBool) -> Vec<Visit> {
    let mut visits = Vec::new();
    while !done.load(Ordering::Relaxed) {
        std::thread::sleep(next.saturating_duration_since(Instant::now()));
        let began = Instant::now();
        let fault = ask().err();
        visits.push(Visit { way, began, took: began.elapsed(), fault });
        next = (next + interval).max(Instant::now());
    }
    visits
}

impl Log {
    /// The requests of a time.
    pub fn during(&self, from: Instant, to: Instant) -> impl Iterator<Item = &Visit> {
        self.visits.iter().filter(move |visit| (from..to).contains(&visit.began))
    }
}

/// What became of some requests, after something happened.
#[derive(Debug, Default, Clone)]
pub(super) struct Tally {
    pub count: usize,
    pub failed: usize,
    /// When the first and the last that failed began.
    pub span: Option<(Duration, Duration)>,
    /// The slowest that did not fail.
    pub slowest: Duration,
    /// The first and the last faults.
    pub faults: Vec<String>,
}

/// So many of the first faults are shown, and of the last: they may have another reason.
const SHOWN: usize = 4;

impl Tally {
    pub fn of<'a>(visits: impl Iterator<Item = &'a Visit>, since: Instant, ways: &[Way]) -> Self {
        let mut tally = Self::default();
        for visit in visits {
            tally.count += 1;
            let Some(fault) = &visit.fault else {
                tally.slowest = tally.slowest.max(visit.took);
                continue;
            };
            tally.failed += 1;
            let after = visit.began.saturating_duration_since(since);
            tally.span = Some((tally.span.map_or(after, |(first, _)| first.min(after)), after));
            if tally.faults.len() == 2 * SHOWN {
                tally.faults.remove(SHOWN);
            }
            let way = ways.get(visit.way).map_or("?", |way| way.name.as_str());
            let (after, took) = (after.as_secs_f64(), visit.took.as_secs_f64());
            tally.faults.push(format!("after {after:.2} s, {way}: {fault} (took {took:.2} s)"));
        }
        tally
    }

    /// When the last that failed began; zero if none did.
    pub fn until(&self) -> Duration {
        self.span.map_or(Duration::ZERO, |(_, last)| last)
    }
}

impl Display for Tally {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} of {} failed", self.failed, self.count)?;
        if let Some((first, last)) = self.span {
            write!(out, ", begun {:.1} to {:.1} s after", first.as_secs_f64(), last.as_secs_f64())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::AtomicUsize;

    fn way() -> Way {
        let ask: Ask = Arc::new(|| Ok(()));
        Way { name: "w".to_owned(), from: 1, to: None, place: "/proc/self/ns/net".into(), ask, rate: 100.0 }
    }

    #[test]
    fn tally_records_when_requests_failed() {
        let now = Instant::now();
        let visit = |at: u64, fault: Option<&str>| Visit {
            way: 0,
            began: now + Duration::from_secs(at),
            took: Duration::from_millis(at),
            fault: fault.map(str::to_owned),
        };
        let visits =
            [visit(1, None), visit(2, Some("refused")), visit(3, None), visit(5, Some("late")), visit(9, None)];
        let log = Log { ways: vec![way()], visits: visits.to_vec() };
        let tally = Tally::of(log.during(now, now + Duration::from_secs(9)), now, &log.ways);
        assert_eq!((tally.count, tally.failed, tally.until()), (4, 2, Duration::from_secs(5)));
        assert_eq!(tally.to_string(), "2 of 4 failed, begun 2.0 to 5.0 s after");
        assert_eq!(tally.slowest, Duration::from_millis(3));
        assert_eq!(tally.faults[0], "after 2.00 s, w: refused (took 0.00 s)");
    }

    #[test]
    fn client_sends_no_catch_up_burst_after_a_slow_response() {
        const INTERVAL: Duration = Duration::from_millis(10);
        let (done, asked) = (Arc::new(AtomicBool::new(false)), AtomicUsize::new(0));
        let ends = done.clone();
        let ask: Ask = Arc::new(move || {
            match asked.fetch_add(1, Ordering::Relaxed) {
                0 => std::thread::sleep(INTERVAL * 10),
                5 => ends.store(true, Ordering::Relaxed),
                _ => {}
            }
            Ok(())
        });
        let visits = work(0, &ask, Instant::now(), INTERVAL, &done);
        let (first, rest) = visits.split_first().expect("it asked");
        for (number, visit) in (0..).zip(rest) {
            assert!(visit.began >= first.began + first.took + INTERVAL * number, "request {number} came too early");
        }
        assert_eq!(rest.len(), 5);
    }
}
