//! The history of a replica's connections, and the back-off from a link that is only partly broken.
//!
//! DRBD's pings are small. So with a wrong MTU it keeps a connection on which no write arrives, and it reconnects at once
//! after its timeout. Each new attempt stops the pod's writes again.

use std::time::Duration;

use crate::drbd::Connection;

/// The pause before the next pairing, after the first failure. It triples with each further one.
const BACKOFF_MIN: Duration = Duration::from_secs(15);
const BACKOFF_MAX: Duration = Duration::from_secs(300);
/// A connection that has lasted this long shows that the link works again. DRBD gives up a stalled one after 30 s.
const PROVEN_AFTER: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum State {
    /// This process has not connected, or has disconnected.
    #[default]
    Closed,
    Waiting,
    Established,
    /// The connection has ended without this node's doing.
    Lost,
}

/// The connections to one peer. Times are readings of a monotonic clock.
#[derive(Debug, Default)]
pub struct Link {
    peer: String,
    state: State,
    /// The connections that have stalled, or ended before the copies were in sync.
    failures: u32,
    has_stalled: bool,
    was_refused: bool,
    next_pairing: Option<Duration>,
    established_at: Duration,
}

impl Link {
    /// Forgets the history if the peer is another one.
    pub fn set_peer(&mut self, peer: &str) {
        if self.peer != peer {
            *self = Self { peer: peer.to_owned(), ..Self::default() };
        }
    }

    /// Notes that the node has told DRBD to connect.
    pub fn note_connect(&mut self) {
        self.state = State::Waiting;
    }

    /// Notes that the node tells DRBD to disconnect.
    pub fn note_disconnect(&mut self) {
        self.state = State::Closed;
    }

    /// Notes that the node disconnects because its packets do not arrive.
    pub fn note_stall(&mut self, now: Duration) {
        self.has_stalled = true;
        self.back_off(now);
    }

    /// Notes the device's connection. `is_in_sync` says whether the record has both copies as current.
    pub fn observe(&mut self, connection: Connection, is_in_sync: bool, now: Duration) {
        match (self.state, connection) {
            (State::Closed | State::Waiting, Connection::Connected) => {
                self.state = State::Established;
                self.established_at = now;
                self.was_refused = false;
            }
            (State::Waiting, Connection::StandAlone) => {
                self.state = State::Closed;
                self.was_refused = true;
            }
            (State::Established, Connection::Connecting | Connection::StandAlone) => {
                self.state = State::Lost;
                if !is_in_sync {
                    self.back_off(now);
                }
            }
            (State::Lost, Connection::StandAlone) => self.state = State::Closed,
            (State::Established, Connection::Connected) if is_in_sync || now >= self.established_at + PROVEN_AFTER => {
                self.failures = 0;
                self.has_stalled = false;
                self.next_pairing = None;
            }
            _ => {}
        }
    }

    fn back_off(&mut self, now: Duration) {
        let pause = BACKOFF_MIN.saturating_mul(3_u32.saturating_pow(self.failures));
        self.next_pairing = Some(now + pause.min(BACKOFF_MAX));
        self.failures = self.failures.saturating_add(1);
    }

    /// Whether a primary is to end its pairing, and to begin no other yet.
    pub fn is_avoided(&self, now: Duration) -> bool {
        self.state == State::Lost || self.next_pairing.is_some_and(|time| now < time)
    }

    /// The peer, if the link to it counts as broken. A single lost connection can have any cause.
    pub fn broken_peer(&self) -> Option<String> {
        (self.has_stalled || self.failures > 1).then(|| self.peer.clone())
    }

    /// Whether DRBD has given up the last connection during its handshake.
    pub fn was_refused(&self) -> bool {
        self.was_refused
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn established(link: &mut Link, is_in_sync: bool, now: Duration) {
        link.note_connect();
        link.observe(Connection::Connected, is_in_sync, now);
    }

    #[test]
    fn connections_that_break_before_the_copies_are_in_sync_back_off() {
        let mut now = Duration::ZERO;
        let mut link = Link::default();
        link.set_peer("b");
        for seconds in [15, 45, 135, 300, 300] {
            established(&mut link, false, now);
            link.observe(Connection::Connecting, false, now);
            link.note_disconnect();
            now += Duration::from_secs(seconds);
            assert!(link.is_avoided(now - Duration::from_secs(1)) && !link.is_avoided(now), "{seconds}");
            assert_eq!(link.broken_peer().is_some(), seconds > 15);
        }
        established(&mut link, false, now);
        link.observe(Connection::Connected, false, now + PROVEN_AFTER / 2);
        assert!(link.broken_peer().is_some());
        link.observe(Connection::Connected, false, now + PROVEN_AFTER);
        assert_eq!(link.broken_peer(), None, "a long synchronization is no failure");
    }

    #[test]
    fn lost_connection_ends_the_pairing_even_if_drbd_reconnects() {
        let now = Duration::ZERO;
        let mut link = Link::default();
        established(&mut link, true, now);
        link.observe(Connection::Connecting, true, now);
        link.observe(Connection::Connected, true, now);
        assert!(link.is_avoided(now));
        link.note_disconnect();
        assert!(!link.is_avoided(now), "copies that were in sync pair again at once");
    }

    #[test]
    fn only_a_handshake_that_drbd_ends_is_a_refusal() {
        let now = Duration::ZERO;
        let mut link = Link::default();
        link.note_connect();
        link.note_disconnect();
        link.observe(Connection::StandAlone, false, now);
        assert!(!link.was_refused());
        link.note_connect();
        link.observe(Connection::StandAlone, false, now);
        assert!(link.was_refused());
    }
}
