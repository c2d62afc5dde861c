//! The list of revoked nodes on its way to an agent. An administrator revokes one node after another, and the agent
//! asks a random master each time, with the code that answers heartbeats.

use std::collections::BTreeSet;
use std::sync::Arc;

use access_model::{Certificate, MemberRevocations, Revocation};
use identity::names;
use jiff::Timestamp;
use registry::Registry;
use registry::access::records;
use state::Origin;
use tokio::time::{Duration, Instant};

use super::connection::Connection;
use crate::host::EPOCH_MS;
use crate::machine::Machine;
use crate::outcome::{Checked, ensure};
use crate::plan::Settings;
use crate::shared::{Shared, now, random_stream};

const REVOKE_EVERY: u64 = 700;
const HEARTBEAT_EVERY: u64 = 200;
const REVOCATIONS_MAX: u64 = 24;
/// Longer than any run, and shorter than most jumps of a clock: no revocation may expire.
const CERTIFICATE_LIFE: Duration = Duration::from_hours(6);

pub struct Revocations {
    administrator: Connection,
    agent: Connection,
    attempts: u64,
    acknowledged: Shared<BTreeSet<u64>>,
    /// The response to the last heartbeat. An agent ignores those to heartbeats that it has given up.
    response: Shared<Option<Arc<MemberRevocations>>>,
    enforced: Arc<MemberRevocations>,
}

impl Revocations {
    pub fn new(settings: &Settings) -> Self {
        Self {
            administrator: Connection::new(REVOKE_EVERY, random_stream(settings.schedule, "revocations")),
            agent: Connection::new(HEARTBEAT_EVERY, random_stream(settings.schedule, "revocation lists")),
            attempts: 0,
            acknowledged: Shared::default(),
            response: Shared::default(),
            enforced: Arc::default(),
        }
    }

    /// Revokes the next node, if that is due.
    pub fn revoke(&mut self, machines: &[Machine]) {
        if now().is_multiple_of(REVOKE_EVERY) && self.attempts < REVOCATIONS_MAX {
            let (node, acknowledged) = (self.attempts, self.acknowledged.clone());
            self.attempts += 1;
            self.administrator.call(machines, move |registry| async move {
                revoke(&registry, node).await && acknowledged.lock().insert(node)
            });
        }
    }

    /// Takes the last response and sends the next heartbeat, if that is due.
    pub fn follow(&mut self, machines: &[Machine]) -> Checked {
        if !now().is_multiple_of(HEARTBEAT_EVERY) {
            return Ok(());
        }
        if let Some(list) = std::mem::take(&mut self.response).lock().take() {
            for node in (0..self.attempts).filter(|node| covers(&self.enforced, *node)) {
                ensure!(covers(&list, node), "revocation-taken-back", "the agent accepts {} again", user(node));
            }
            self.enforced = list;
        }
        let (known, response) = (self.enforced.version.clone(), self.response.clone());
        self.agent.call(machines, |registry| async move {
            let deadline = Instant::now() + Duration::from_millis(HEARTBEAT_EVERY);
            let list = registry.revoked_members.update(&registry.store, &known, deadline).await;
            *response.lock() = list;
            // Fails over, to meet masters that lag.
            false
        });
        Ok(())
    }

    /// Whether the agent enforces every acknowledged revocation.
    pub fn are_delivered(&self) -> bool {
        self.acknowledged.lock().iter().all(|node| covers(&self.enforced, *node))
    }

    /// Whether the agent enforces any.
    pub fn is_enforcing(&self) -> bool {
        !self.enforced.version.is_empty()
    }
}

async fn revoke(registry: &Registry, node: u64) -> bool {
    // As in `barque revoke`, the record lasts until the certificate expires, and for all of its life by this master's clock.
    let issued = Timestamp::from_millisecond(EPOCH_MS).unwrap_or_default();
    let at = base::clock::now().max(Timestamp::UNIX_EPOCH);
    let expires = at.max(issued) + CERTIFICATE_LIFE;
    let revocation = Revocation { user: user(node), at, expires, ..Revocation::default() };
    let Ok(change) = records::put(&revocation) else { return false };
    let deadline = Instant::now() + Duration::from_millis(REVOKE_EVERY);
    registry.store.transact(Origin::Client("administrator".into()), Vec::new(), vec![change], deadline).await.is_ok()
}

fn user(node: u64) -> String {
    names::node_user(&format!("revoked-{node}"))
}

fn covers(list: &MemberRevocations, node: u64) -> bool {
    list.covers(&Certificate { user: user(node), ..Certificate::default() })
}
