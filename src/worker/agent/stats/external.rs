//! The measurement of volumes whose server may never respond: each on a thread of its own, which may be left behind.

use std::collections::BTreeMap;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};

use super::figures::{Figure, Figures, Key};
use crate::limits::{EXTERNAL_VOLUME_INTERVAL, EXTERNAL_VOLUME_THREADS_MAX, EXTERNAL_VOLUME_WAIT};
use crate::usage::FileSystem;

/// The requests to external volumes.
#[derive(Debug, Default)]
pub(super) struct ExternalVolumes(BTreeMap<Key, Request>);

#[derive(Debug)]
struct Request {
    started: Instant,
    /// `None` once it was answered.
    pending: Option<Receiver<Option<FileSystem>>>,
}

impl Request {
    /// Waits for the answer and records it. A volume that does not respond has no figure rather than an old one.
    fn collect(&mut self, key: &Key, wait: Duration, now: Instant, figures: &Figures) {
        match self.pending.as_ref().map(|pending| pending.recv_timeout(wait)) {
            None => {}
            Some(Err(RecvTimeoutError::Timeout)) if now < self.started + EXTERNAL_VOLUME_INTERVAL => {}
            Some(Err(RecvTimeoutError::Timeout)) => figures.set(key, None),
            Some(answer) => {
                figures.set(key, answer.ok().flatten().map(Figure::whole));
                self.pending = None;
            }
        }
    }
}

impl ExternalVolumes {
    /// Collects late answers, and measures those of `volumes` that are due, one after the other.
    pub fn measure<F>(&mut self, volumes: Vec<(Key, F)>, now: Instant, figures: &Figures)
    where
        F: FnOnce() -> Option<FileSystem> + Send + 'static,
    {
        self.0.retain(|key, request| {
            request.collect(key, Duration::ZERO, now, figures);
            request.pending.is_some() || now < request.started + EXTERNAL_VOLUME_INTERVAL
        });
        let end = Instant::now() + EXTERNAL_VOLUME_WAIT;
        for (key, measure) in volumes {
            if self.0.contains_key(&key) {
                continue;
            }
            let wait = end.saturating_duration_since(Instant::now());
            let blocked = self.0.values().filter(|request| request.pending.is_some()).count();
            if wait.is_zero() || blocked >= EXTERNAL_VOLUME_THREADS_MAX {
                return;
            }
            let (answer, pending) = mpsc::sync_channel(1);
            // Not on the blocking pool: the agent could not exit while the call blocks.
            let thread = std::thread::Builder::new().name("volume stats".to_owned());
            if let Err(error) = thread.spawn(move || answer.send(measure()).is_ok()) {
                tracing::warn!(%error, "failed to start a thread to measure a volume, retrying");
                return;
            }
            let mut request = Request { started: now, pending: Some(pending) };
            request.collect(&key, wait, now, figures);
            self.0.insert(key, request);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stats::figures::Part;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::{Arc, Mutex};

    #[test]
    fn hung_volume_uses_one_thread_and_does_not_block_stats_of_other_volumes() {
        let key = |uid: &str| (uid.to_owned(), Part::Volume { name: "data".into(), claim: None, is_ephemeral: false });
        let (server, calls) = (Arc::new(Mutex::new(())), Arc::new(AtomicUsize::new(0)));
        let volume = |uid: &'static str| {
            let (server, calls) = (server.clone(), calls.clone());
            (key(uid), move || {
                if uid == "hung" {
                    calls.fetch_add(1, Ordering::SeqCst);
                    drop(server.lock().unwrap());
                }
                Some(FileSystem::default())
            })
        };
        let (figures, mut external, mut now) = (Figures::default(), ExternalVolumes::default(), Instant::now());
        let mut round = || {
            now += EXTERNAL_VOLUME_INTERVAL;
            external.measure(vec![volume("hung"), volume("sound")], now, &figures);
            [key("hung"), key("sound")].map(|key| figures.get(&key).is_some())
        };
        figures.set(&key("hung"), Some(Figure::default()));
        let outage = server.lock().unwrap();
        testkit::until("only the sound volume's figure", || {
            round() == [false, true] && calls.load(Ordering::SeqCst) > 0
        });
        round();
        assert_eq!(calls.load(Ordering::SeqCst), 1);
        drop(outage);
        testkit::until("both figures", || round() == [true, true]);
    }
}
