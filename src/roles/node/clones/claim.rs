//! An agent's claim to its Node: made before the first pod starts, and defended while the agent runs.

use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use agent::CloneSigns;
use base::Backoff;
use client::{Call, Client};
use http::Method;
use objects::conditions;
use objects::node_claims::{
    CLAIMS, Claimant, Claims, Decision, Location, PROBATION, Presence, REFUSED_CLONE, Registration,
};
use placement::ready_reason;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};

use super::records::Start;
use super::refusal;
use crate::{Error, Settings};

/// How long the masters may take to answer.
const DEADLINE: Duration = Duration::from_secs(3);
/// The same at a mere restart of the agent, during which running pods have no DNS.
const RESTART_DEADLINE: Duration = Duration::from_millis(300);
/// How often an agent that waits reads the Node.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The first and the longest pause between attempts of a running agent.
const RETRY_PAUSE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));
/// How often a write that conflicts with another is tried without a pause.
const ATTEMPTS_MAX: u32 = 5;

/// The claim of this process.
pub(crate) struct NodeClaim<'a> {
    settings: &'a Settings,
    client: Arc<Client>,
    node: String,
    start: Start,
    claimant: Claimant,
}

/// The claims of others that an update drops.
#[derive(Clone, Copy)]
enum Cleanup<'a> {
    Nothing,
    /// All, unless the node is alive: this machine has just joined, and replaces the one that had its name.
    Replaced,
    /// All, if the Node still has these claims at the end of the probation.
    Settled(&'a Claims),
}

/// The outcome of an update.
enum Standing {
    /// The Node does not exist.
    Unregistered,
    /// Nobody has refused this agent.
    Claimed { claims: Claims, registration: Registration, is_written: bool },
    /// The node runs at that location.
    Refused(Location),
}

impl<'a> NodeClaim<'a> {
    pub fn new(settings: &'a Settings, client: Arc<Client>, node: &str) -> Self {
        let start = Start::current(settings);
        let claimant = Claimant::new(new_id(), start.location.clone());
        Self { settings, client, node: node.to_owned(), start, claimant }
    }

    /// Waits until this machine may run the node's pods. Without a master, that is only the machine that ran them last.
    ///
    /// # Errors
    /// [`Error::Cloned`]; [`Error::NameTaken`] when the node stays alive elsewhere under an agent that makes no claims.
    pub async fn acquire(&mut self) -> Result<(), Error> {
        let dir = &self.settings.dir;
        let last = Start::last(dir);
        let is_restart = last.as_ref() == Some(&self.start);
        let has_moved = last.as_ref().is_some_and(|last| last.location != self.start.location);
        let mut needs_master = last.is_some_and(|last| last.location.is_other_machine(&self.start.location));
        let cleanup = if crate::agent_folder(dir).exists() { Cleanup::Nothing } else { Cleanup::Replaced };
        let mut claimed_at = None;
        let mut logged = "";
        loop {
            let deadline = if is_restart && !needs_master { RESTART_DEADLINE } else { DEADLINE };
            let (message, cause) = match self.update(cleanup, deadline).await {
                Ok(Standing::Unregistered) => break,
                Ok(Standing::Refused(original)) => return Err(refusal::record(self.settings, &self.node, original)),
                Ok(Standing::Claimed { claims, registration, .. }) => {
                    let waited = claimed_at.get_or_insert_with(Instant::now).elapsed();
                    if self.claimant.may_start(&claims, &registration, has_moved, waited) {
                        break;
                    }
                    let other = registration.address.map(|address| address.to_string()).unwrap_or_default();
                    let is_blocked = !self.claimant.may_start(&claims, &registration, has_moved, Duration::MAX);
                    if !is_blocked && registration.presence == Presence::Alive {
                        // The wait for an objection is too short for a message.
                        sleep(POLL_INTERVAL).await;
                        continue;
                    }
                    if registration.presence == Presence::Alive && waited >= self.settings.join_deadline {
                        return Err(Error::NameTaken { name: self.node.clone(), other, dir: dir.clone() });
                    }
                    needs_master = true;
                    ("this node may be running on another machine, waiting for it to answer or fail", other)
                }
                Err(error) if needs_master => {
                    // No heartbeat is sent yet, by which a revoked node learns that it must join again.
                    self.client.endpoints().set_unauthorized(error.code() == Some(401));
                    (
                        "this node last ran on another machine, waiting for a master before starting pods",
                        error.to_string(),
                    )
                }
                Err(error) => {
                    warn!(%error, "failed to check for a duplicate node name, continuing");
                    break;
                }
            };
            if logged != message {
                warn!(node = self.node, cause, "{message}");
                logged = message;
            }
            sleep(POLL_INTERVAL).await;
        }
        if !is_restart {
            self.start.save(dir);
        }
        Ok(())
    }

    /// Refuses the claims of clones, and returns only when this machine is refused itself. Reads the Node when the agent's
    /// `signs` change, and once at the end of the probation.
    pub async fn defend(&mut self, mut signs: watch::Receiver<CloneSigns>) -> Error {
        let mut backoff = Backoff::doubling(RETRY_PAUSE.0, RETRY_PAUSE.1);
        let mut lease_conflicts = 0;
        let mut had_address = true;
        // The claims that have stood for the whole probation.
        let mut unopposed: Option<Claims> = None;
        loop {
            let conflicts = signs.borrow_and_update().lease_conflicts;
            let has_address = is_local(self.settings.address);
            if had_address && !has_address {
                // Of two copies of a running VM, the one that was given another address gives way.
                self.claimant = Claimant::new(new_id(), self.start.location.clone());
            } else if conflicts != lease_conflicts {
                self.claimant.change_id(new_id());
            }
            had_address = has_address;
            lease_conflicts = conflicts;

            let cleanup = unopposed.as_ref().map_or(Cleanup::Nothing, Cleanup::Settled);
            let claims = match self.update(cleanup, DEADLINE).await {
                Ok(Standing::Refused(original)) => return refusal::record(self.settings, &self.node, original),
                Ok(Standing::Unregistered) => None,
                Ok(Standing::Claimed { claims, is_written: true, .. }) => Some(claims),
                Ok(Standing::Claimed { .. }) | Err(_) => {
                    backoff.wait().await;
                    continue;
                }
            };
            backoff.reset();
            let is_settled = unopposed == claims;
            unopposed = tokio::select! {
                Ok(()) = signs.changed() => None,
                () = sleep(PROBATION), if !is_settled => claims,
                // The agent has ended.
                else => std::future::pending().await,
            };
        }
    }

    /// Reads the Node, and writes the claims that it should have.
    async fn update(&mut self, cleanup: Cleanup<'_>, deadline: Duration) -> Result<Standing, client::Error> {
        let path = format!("/api/v1/nodes/{}", self.node);
        let mut attempts = 0;
        loop {
            attempts += 1;
            let node = match self.client.json(Call::get(&path).deadline(deadline)).await {
                Err(error) if error.is_not_found() => return Ok(Standing::Unregistered),
                outcome => outcome?,
            };
            let found = Claims::of(&node);
            let registration = registration(&node["status"], &self.start.boot_id);
            let mut claims = match self.claimant.decide(&found, registration.address) {
                Decision::Claim(claims) => claims,
                Decision::Refused(original) => return Ok(Standing::Refused(original)),
            };
            let settles = match cleanup {
                Cleanup::Nothing => false,
                Cleanup::Replaced => registration.presence != Presence::Alive,
                Cleanup::Settled(unopposed) => *unopposed == claims,
            };
            let mut annotations = serde_json::Map::new();
            if settles {
                claims = claims.settled();
                if node["metadata"]["annotations"][REFUSED_CLONE].is_string() {
                    annotations.insert(REFUSED_CLONE.to_owned(), Value::Null);
                }
            }
            if claims != found {
                annotations.insert(CLAIMS.to_owned(), json!(claims.to_annotation()));
            }
            if !annotations.is_empty() {
                let version = &node["metadata"]["resourceVersion"];
                let patch = json!({"metadata": {"resourceVersion": version, "annotations": annotations}});
                let call = Call::new(Method::PATCH, &*path).body("application/merge-patch+json", patch.to_string());
                match self.client.json(call.deadline(deadline).repeatable()).await {
                    Ok(_) => {}
                    Err(error) if error.is_conflict() && attempts < ATTEMPTS_MAX => continue,
                    // A cluster that refuses the write, as by a webhook, must not keep the node from starting.
                    Err(error) => {
                        debug!(%error, "failed to write the claim to the Node, retrying");
                        return Ok(Standing::Claimed { claims, registration, is_written: false });
                    }
                }
            }
            self.claimant.confirm();
            return Ok(Standing::Claimed { claims, registration, is_written: true });
        }
    }
}

/// A new id. It contains the time, because the copy of a running VM draws the same random numbers as its original.
fn new_id() -> String {
    format!("{}{:x}", base::random::suffix(8), base::clock::now().subsec_nanosecond())
}

fn is_local(address: IpAddr) -> bool {
    !UdpSocket::bind((address, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

/// Reads the `status` of a Node on the machine with this `boot_id`.
fn registration(status: &Value, boot_id: &str) -> Registration {
    let address_of_type = |wanted: &str| -> Option<IpAddr> {
        let entry = status["addresses"].as_array()?.iter().find(|entry| entry["type"] == wanted)?;
        entry["address"].as_str()?.parse().ok()
    };
    // A node of a local cluster lists its own address as external.
    let address = address_of_type("ExternalIP").filter(IpAddr::is_loopback).or(address_of_type("InternalIP"));
    let is_silent = !matches!(conditions::field(status, "Ready", "status"), "True" | "False");
    let presence = match conditions::field(status, "Ready", "reason") {
        ready_reason::REBOOTING | ready_reason::AGENT_UNREACHABLE => Presence::ExpectedBack,
        _ if !is_silent => Presence::Alive,
        ready_reason::AGENT_RESTARTING => Presence::AgentStopped,
        _ => Presence::Gone,
    };
    let is_of_other_boot = status["nodeInfo"]["bootID"].as_str().is_some_and(|id| id != boot_id);
    Registration { address, is_of_other_boot, presence }
}
