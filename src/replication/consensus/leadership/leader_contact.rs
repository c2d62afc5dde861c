//! Last contact with a leader, and since when its silence counts towards an election.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

/// Last contact with a leader; updated by each of its messages that openraft accepted.
pub struct LeaderContact {
    last: Mutex<Last>,
    /// Longest extension of a silence before it counts.
    grace: Duration,
    pre_voting: AtomicBool,
    /// This master holds no election before this time.
    abstains_until: Mutex<Instant>,
}

#[derive(Debug, Clone, Copy)]
struct Last {
    /// Last message of a leader, or part of a long one.
    heard: Instant,
    /// Last complete one.
    complete: Instant,
    /// Time from which on its silence counts.
    counts: Instant,
    /// The leader is known to have lost leadership, so nothing extends the silence.
    lost: bool,
}

impl LeaderContact {
    /// As if a leader had been heard from now: after its start, a master first gives a leader the time to contact it.
    pub fn new(grace: Duration) -> Self {
        let now = Instant::now();
        Self {
            last: Mutex::new(Last { heard: now, complete: now, counts: now, lost: false }),
            grace,
            pre_voting: AtomicBool::new(false),
            abstains_until: Mutex::new(now),
        }
    }

    /// Records a message of a leader, or a vote given to a candidate.
    pub fn record_message(&self) {
        let now = Instant::now();
        *self.last() = Last { heard: now, complete: now, counts: now, lost: false };
    }

    /// Records that a long message is arriving. It may have left a master that no longer leads.
    pub fn record_part(&self) {
        let (mut last, now) = (self.last(), Instant::now());
        if !last.lost {
            (last.heard, last.counts) = (now, now);
        }
    }

    /// Records that the leader answered a probe at this time, though it sends no heartbeats: its processors may be
    /// busy. Limited by the grace period, because a process that lives and no longer leads would answer for ever.
    pub fn record_probe(&self, at: Instant) {
        let mut last = self.last();
        if !last.lost {
            last.counts = last.counts.max(at.min(last.heard + self.grace));
        }
    }

    /// Records that the leader has lost leadership: its silence counts from its last message.
    pub fn record_loss(&self) {
        let mut last = self.last();
        (last.counts, last.lost) = (last.heard, true);
    }

    /// Records that this process did not run for so long: messages of the leader may still wait in the socket.
    pub fn record_pause(&self, late: Duration) {
        let mut last = self.last();
        if !last.lost {
            last.counts = (last.counts + late).min(Instant::now());
        }
    }

    /// Time of the last complete message of a leader.
    pub fn last_complete_message(&self) -> Instant {
        self.last().complete
    }

    /// Time of the last message of a leader, or of the last part of a long one.
    pub fn last_message(&self) -> Instant {
        self.last().heard
    }

    /// Time from which on its silence counts.
    pub fn silent_since(&self) -> Instant {
        self.last().counts
    }

    /// Whether this master is asking for pre-votes now.
    pub fn is_pre_voting(&self) -> bool {
        self.pre_voting.load(Ordering::SeqCst)
    }

    /// Marks that this master asks for pre-votes, until the guard is dropped.
    pub fn pre_voting(&self) -> PreVoting<'_> {
        self.pre_voting.store(true, Ordering::SeqCst);
        PreVoting(&self.pre_voting)
    }

    /// Records that this master holds no election for so long.
    pub fn abstain(&self, time: Duration) {
        let mut until = self.abstains_until.lock().unwrap_or_else(PoisonError::into_inner);
        *until = (*until).max(Instant::now() + time);
    }

    /// Whether that time is still running.
    pub fn is_abstaining(&self) -> bool {
        Instant::now() < *self.abstains_until.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn last(&self) -> MutexGuard<'_, Last> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Guard of [`LeaderContact::pre_voting`].
pub struct PreVoting<'a>(&'a AtomicBool);

impl Drop for PreVoting<'_> {
    fn drop(&mut self) {
        self.0.store(false, Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn probes_and_pauses_extend_the_leader_contact_timeout_up_to_a_limit() {
        let ms = Duration::from_millis;
        let contact = LeaderContact::new(ms(1_000));
        let silence = || contact.silent_since().elapsed();
        let heard = Instant::now();
        tokio::time::advance(ms(300)).await;
        contact.record_probe(heard + ms(250));
        assert_eq!((contact.last_message(), silence()), (heard, ms(50)));
        contact.record_probe(heard + ms(100));
        assert_eq!(silence(), ms(50), "an older probe changes nothing");
        contact.record_pause(ms(20));
        assert_eq!(silence(), ms(30));
        contact.record_pause(ms(5_000));
        assert_eq!(silence(), ms(0), "never beyond now");
        tokio::time::advance(ms(2_000)).await;
        contact.record_probe(Instant::now());
        assert_eq!(silence(), ms(1_300), "the extension is limited");
        contact.record_loss();
        contact.record_pause(ms(100));
        contact.record_probe(Instant::now());
        contact.record_part();
        assert_eq!(silence(), ms(2_300), "nothing extends the silence after the loss of leadership");
        contact.record_message();
        assert_eq!((contact.last_message(), silence()), (Instant::now(), ms(0)));
        tokio::time::advance(ms(5_000)).await;
        contact.record_part();
        assert_eq!((contact.last_complete_message().elapsed(), silence()), (ms(5_000), ms(0)));
    }
}
