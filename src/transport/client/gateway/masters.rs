//! The gateway's table of masters: the health of each, and the connections to it.

use super::choice::choose;
use crate::Address;
use base::{Shutdown, Stopping};
use jiff::Timestamp;
use serde::Serialize;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long a former leader may leave a probe unanswered once another master leads: a healthy one answers within
/// milliseconds.
const DEPOSED_ANSWERS_WITHIN: Duration = Duration::from_millis(200);

/// How long a master may be not ready while another one is ready: longer than an election takes. After that it is cut
/// off from the others, and its clients get no new data.
const UNREADY_MAX: Duration = Duration::from_secs(15);

/// The health of a master, by its probes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase", tag = "state")]
pub enum Health {
    /// It was not probed yet.
    Unknown,
    /// It answers and is ready.
    Ready {
        /// It says that it leads: a write through it takes one hop less, and no follower's fault reaches it.
        leads: bool,
    },
    /// It answers, but takes no work: starting, draining or without a leader. Connections to it stay for a while.
    NotReady {
        /// What it answered.
        reason: String,
    },
    /// It missed a probe, perhaps by chance, or is slow while no other one answers. Connections to it stay, new ones go elsewhere.
    Suspect {
        /// How many in a row.
        misses: u32,
        /// What was seen.
        reason: String,
    },
    /// It does not answer. All connections to it were reset.
    Down {
        /// What was seen.
        reason: String,
    },
}

/// One master in a report.
#[derive(Debug, Clone, Serialize)]
pub struct MasterHealth {
    /// Where it listens.
    pub url: Address,
    /// How it answers.
    #[serde(flatten)]
    pub health: Health,
    /// How many connections lead to it.
    pub connections: usize,
    /// When it last answered that it is ready.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_ready: Option<Timestamp>,
}

/// The gateway in a report.
#[derive(Debug, Clone, Serialize)]
pub struct GatewayView {
    /// The master that new connections go to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<Address>,
    /// When that changed last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub switched_at: Option<Timestamp>,
    /// Why it changed last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub switched_because: Option<String>,
    /// Every master.
    pub masters: Vec<MasterHealth>,
}

/// The table. Clones are the same one.
#[derive(Debug, Clone)]
pub(super) struct MasterTable {
    state: Arc<Mutex<State>>,
    changed: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct State {
    masters: Vec<Entry>,
    current: Option<Address>,
    switched: Option<(Timestamp, String)>,
}

#[derive(Debug)]
struct Entry {
    address: Address,
    health: Health,
    connections: usize,
    last_ready: Option<Timestamp>,
    // When the probe was sent that is not answered yet.
    probe_sent: Option<Instant>,
    // Since when it takes no work.
    unready: Option<Instant>,
    // Ends the connections that exist now; replaced each time it is used.
    reset: Shutdown,
}

/// A connection to a master that is counted until this is dropped.
#[derive(Debug)]
pub(super) struct CountedConnection {
    table: MasterTable,
    address: Address,
    frozen: Stopping,
}

impl CountedConnection {
    pub(super) fn address(&self) -> &Address {
        &self.address
    }

    /// Ends when the master stops answering.
    pub(super) fn frozen(&self) -> &Stopping {
        &self.frozen
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        let mut state = self.table.state();
        if let Some(entry) = state.entry(&self.address) {
            entry.connections = entry.connections.saturating_sub(1);
        }
    }
}

impl MasterTable {
    pub(super) fn new(addresses: &[Address]) -> Self {
        let table = Self { state: Arc::default(), changed: watch::Sender::new(0) };
        table.set_masters(addresses);
        table
    }

    /// Wakes after every change of a master's health.
    pub(super) fn subscribe(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }

    /// Takes over a new list. Connections to a master that left it are reset: without probes it could freeze unnoticed.
    pub(super) fn set_masters(&self, addresses: &[Address]) {
        let mut state = self.state();
        state.masters.retain(|entry| {
            let stays = addresses.contains(&entry.address);
            if !stays {
                entry.reset.trigger();
            }
            stays
        });
        for address in addresses {
            if state.entry(address).is_none() {
                state.masters.push(Entry {
                    address: address.clone(),
                    health: Health::Unknown,
                    connections: 0,
                    last_ready: None,
                    probe_sent: None,
                    unready: None,
                    reset: Shutdown::new(),
                });
            }
        }
        state.update_current();
        drop(state);
        self.changed.send_modify(|count| *count += 1);
    }

    /// The health of a master as last reported.
    pub(super) fn health(&self, address: &Address) -> Health {
        self.state().entry(address).map_or(Health::Unknown, |entry| entry.health.clone())
    }

    /// Whether another master than this one answers its probes.
    pub(super) fn another_answers(&self, address: &Address) -> bool {
        let answers = |entry: &Entry| matches!(entry.health, Health::Ready { .. } | Health::NotReady { .. });
        self.state().masters.iter().any(|entry| &entry.address != address && answers(entry))
    }

    /// Notes that a probe is on its way.
    pub(super) fn probe_sent(&self, address: &Address) {
        if let Some(entry) = self.state().entry(address) {
            entry.probe_sent = Some(Instant::now());
        }
    }

    /// Notes what a probe found; resets connections when the master is down.
    pub(super) fn report(&self, address: &Address, health: Health) {
        let mut state = self.state();
        // A late answer proves nothing about the others: they may be the same slow master at another address.
        let sent = state.entry(address).and_then(|entry| entry.probe_sent);
        let is_prompt = sent.is_none_or(|sent| sent.elapsed() <= DEPOSED_ANSWERS_WITHIN);
        let any_reset =
            is_prompt && matches!(health, Health::Ready { leads: true }) && state.reset_deposed_leaders(address);
        let another_serves = state.masters.iter().any(|entry| matches!(entry.health, Health::Ready { .. }));
        let Some(entry) = state.entry(address) else { return };
        entry.probe_sent = None;
        entry.unready = matches!(health, Health::NotReady { .. }).then(|| entry.unready.unwrap_or_else(Instant::now));
        if another_serves && entry.connections > 0 && entry.unready.is_some_and(|since| since.elapsed() > UNREADY_MAX) {
            entry.reset_connections();
        }
        if matches!(health, Health::Ready { .. }) {
            entry.last_ready = Some(base::clock::now());
        }
        if entry.health == health && !any_reset {
            return;
        }
        let before = std::mem::replace(&mut entry.health, health);
        if matches!(entry.health, Health::Down { .. }) && !matches!(before, Health::Down { .. }) {
            entry.reset_connections();
        } else if matches!(entry.health, Health::Ready { .. }) && !matches!(before, Health::Ready { .. }) {
            tracing::info!(master = %address, "master is ready");
        }
        state.update_current();
        drop(state);
        self.changed.send_modify(|count| *count += 1);
    }

    /// A master for a new connection, none of `excluded`.
    pub(super) fn take(&self, excluded: &[Address]) -> Option<CountedConnection> {
        let mut state = self.state();
        let address = state.choose(excluded)?;
        let entry = state.entry(&address)?;
        entry.connections += 1;
        let frozen = entry.reset.stopping();
        Some(CountedConnection { table: self.clone(), address, frozen })
    }

    /// The masters that have not answered a probe yet, and are not known to be down.
    pub(super) fn never_answered(&self) -> Vec<Address> {
        let is_silent = |entry: &&Entry| {
            matches!(entry.health, Health::Unknown | Health::Suspect { .. }) && entry.last_ready.is_none()
        };
        self.state().masters.iter().filter(is_silent).map(|entry| entry.address.clone()).collect()
    }

    pub(super) fn view(&self) -> GatewayView {
        let state = self.state();
        GatewayView {
            current: state.current.clone(),
            switched_at: state.switched.as_ref().map(|(at, _)| *at),
            switched_because: state.switched.as_ref().map(|(_, because)| because.clone()),
            masters: state
                .masters
                .iter()
                .map(|entry| MasterHealth {
                    url: entry.address.clone(),
                    health: entry.health.clone(),
                    connections: entry.connections,
                    last_ready: entry.last_ready,
                })
                .collect(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Entry {
    fn reset_connections(&mut self) {
        let Self { address, connections, health, .. } = self;
        tracing::warn!(master = %address, connections, ?health, "resetting connections to master");
        std::mem::take(&mut self.reset).trigger();
    }
}

impl State {
    /// Resets the connections to a former leader that has not answered its probe since `leader` leads: it is frozen, so
    /// no further misses are awaited. Returns whether there was one.
    fn reset_deposed_leaders(&mut self, leader: &Address) -> bool {
        let mut any_reset = false;
        for entry in self.masters.iter_mut().filter(|entry| &entry.address != leader) {
            let led = matches!(entry.health, Health::Ready { leads: true });
            if led && entry.probe_sent.is_some_and(|sent| sent.elapsed() > DEPOSED_ANSWERS_WITHIN) {
                let reason = format!(
                    "another master is the leader, and this one has not responded for {DEPOSED_ANSWERS_WITHIN:?}"
                );
                entry.health = Health::Down { reason };
                entry.reset_connections();
                any_reset = true;
            }
        }
        any_reset
    }

    fn entry(&mut self, address: &Address) -> Option<&mut Entry> {
        self.masters.iter_mut().find(|entry| &entry.address == address)
    }

    fn choose(&self, excluded: &[Address]) -> Option<Address> {
        let masters = self.masters.iter().map(|entry| (&entry.address, &entry.health));
        choose(masters, self.current.as_ref(), excluded).cloned()
    }

    /// Moves the choice when another master is better now.
    fn update_current(&mut self) {
        let best = self.choose(&[]);
        // Before the first answer no master is chosen, and when none answers any more the last choice stays.
        let known = |address: &Address| {
            self.masters.iter().any(|entry| &entry.address == address && entry.health != Health::Unknown)
        };
        if best == self.current || !best.as_ref().is_some_and(known) {
            return;
        }
        let because = match &self.current {
            None => "it was the first to respond".to_owned(),
            Some(old) => match self.masters.iter().find(|entry| &entry.address == old).map(|entry| &entry.health) {
                Some(Health::Down { reason } | Health::NotReady { reason } | Health::Suspect { reason, .. }) => {
                    format!("{old}: {reason}")
                }
                Some(_) => "it is the new leader".to_owned(),
                None => format!("{old} is no longer a master"),
            },
        };
        if let Some(best) = &best {
            tracing::info!(master = %best, reason = because, "routing new connections to another master");
        }
        self.switched = Some((base::clock::now(), because));
        self.current = best;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn connections_to_a_long_unready_master_close_only_if_another_is_ready() {
        let masters = [1, 2].map(|port| Address::new("m", port).unwrap());
        let table = MasterTable::new(&masters);
        let unready = || Health::NotReady { reason: "no leader is known here".to_owned() };
        table.report(&masters[0], Health::Ready { leads: false });
        let used = table.take(&[]).unwrap();
        assert_eq!(used.address(), &masters[0]);
        // Without a leader nobody is better off elsewhere.
        for other in [unready(), Health::Ready { leads: true }] {
            table.report(&masters[1], other.clone());
            table.report(&masters[0], unready());
            assert!(!used.frozen().is_stopping(), "an election takes a moment");
            tokio::time::advance(UNREADY_MAX + Duration::from_secs(1)).await;
            table.report(&masters[0], unready());
            assert_eq!(used.frozen().is_stopping(), matches!(other, Health::Ready { .. }));
            table.report(&masters[0], Health::Ready { leads: false });
        }
    }
}
