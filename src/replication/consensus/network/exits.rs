//! Detects that the process of another master has ended, sooner than a timeout could.
//!
//! Its kernel closes the connections in both directions and refuses new ones. A reset alone is no such evidence, because
//! the next attempt to connect succeeds; nor is a firewall that rejects one direction, because the other stays open.

use std::collections::BTreeMap;

use tokio::sync::watch;

/// What the connections with each master show.
#[derive(Default)]
pub struct Exits(watch::Sender<BTreeMap<u64, Evidence>>);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Evidence {
    /// Open connections from that master.
    incoming: usize,
    /// The connection to it was lost, and the last attempt to connect again was refused.
    is_refusing: bool,
}

impl Evidence {
    fn shows_exit(self) -> bool {
        self.is_refusing && self.incoming == 0
    }
}

/// Counts an incoming connection until it is dropped.
pub struct IncomingGuard<'a>(&'a Exits, u64);

/// Records the attempts to connect to a master. They are forgotten when it is dropped.
pub struct Attempts<'a>(&'a Exits, u64);

impl Exits {
    /// Records that a master has connected to this one.
    pub fn incoming(&self, id: u64) -> IncomingGuard<'_> {
        self.change(id, |evidence| evidence.incoming += 1);
        IncomingGuard(self, id)
    }

    /// Begins to record the attempts to connect to a master.
    pub fn attempts(&self, id: u64) -> Attempts<'_> {
        Attempts(self, id)
    }

    /// Whether the process of a master has ended.
    pub fn has_exited(&self, id: u64) -> bool {
        self.0.borrow().get(&id).is_some_and(|evidence| evidence.shows_exit())
    }

    /// Changes with each exit.
    pub fn subscribe(&self) -> watch::Receiver<impl Send + Sync + use<>> {
        self.0.subscribe()
    }

    fn change(&self, id: u64, edit: impl FnOnce(&mut Evidence)) {
        self.0.send_if_modified(|all| {
            let mut evidence = all.remove(&id).unwrap_or_default();
            let had_exited = evidence.shows_exit();
            edit(&mut evidence);
            if evidence != Evidence::default() {
                all.insert(id, evidence);
            }
            evidence.shows_exit() && !had_exited
        });
    }
}

impl Drop for IncomingGuard<'_> {
    fn drop(&mut self) {
        self.0.change(self.1, |evidence| evidence.incoming -= 1);
    }
}

impl Attempts<'_> {
    /// Records the outcome of an attempt to connect again.
    pub fn record(&self, was_refused: bool) {
        self.0.change(self.1, |evidence| evidence.is_refusing = was_refused);
    }
}

impl Drop for Attempts<'_> {
    fn drop(&mut self) {
        self.record(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_needs_both_directions_and_is_forgotten_with_the_peer() {
        let exits = Exits::default();
        let (incoming, attempts) = (exits.incoming(1), exits.attempts(1));
        attempts.record(true);
        assert!(!exits.has_exited(1));
        drop(incoming);
        assert!(exits.has_exited(1));
        drop(attempts);
        assert!(exits.0.borrow().is_empty());
    }
}
