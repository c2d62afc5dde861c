//! The life of a router's WireGuard link, and how far encryption works.
//!
//! A failure of WireGuard is no failure of the router: pods of the node still start and reach each other. It is reported
//! in [`EncryptionStatus`], and each check tries again.

use super::names::WIREGUARD;
use super::programs::ip;
use super::state::{Plan, State};
use super::tunnels::{Remote, Tunnels, Unreached};
use super::wireguard::{self, Device};
use super::{Error, Inner, Known, Router, missing, plan, settings};
use crate::encryption::Phase;
use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

/// How far encryption works on a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EncryptionStatus {
    /// The phase of its links and routes; `None` before the first [`Router::set_peers`], and after a failed one.
    pub phase: Option<Phase>,
    /// Why WireGuard does not work on this node, with the remedy.
    pub problem: Option<String>,
    /// Nodes on other machines with which there is no session. Empty while encryption is off.
    pub unreached: BTreeMap<String, Unreached>,
}

impl Router {
    /// Why this machine cannot encrypt, with the remedy; `None` if it can. Starts programs and waits for them.
    pub fn encryption_missing() -> Option<String> {
        missing::wireguard_missing()
    }

    /// How far encryption works now. Starts `wg` unless encryption is off.
    pub async fn encryption_status(&self) -> EncryptionStatus {
        let known = self.0.known.lock().await;
        let Some(tunnels) = &known.tunnels else { return EncryptionStatus::default() };
        let (phase, mut problem) = (Some(tunnels.phase), known.wireguard_problem.clone());
        if !tunnels.needs_wireguard() {
            return EncryptionStatus { phase, problem, unreached: BTreeMap::new() };
        }
        let device = Device::read(&self.0.names).await.unwrap_or_else(|error| {
            problem.get_or_insert(error.to_string());
            Device::default()
        });
        // Handshakes have the system's time.
        let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
        let unreached = |Remote { peer, endpoint, key }: &Remote| match key {
            Ok(known) if device.has_session(&known.key, now) => None,
            Ok(_) => Some((peer.name.clone(), Unreached::NoHandshake(*endpoint))),
            Err(reason) => Some((peer.name.clone(), *reason)),
        };
        EncryptionStatus { phase, problem, unreached: tunnels.remotes.iter().filter_map(unreached).collect() }
    }

    /// Reconciles the WireGuard link if it is needed, and records a failure. Returns whether anything was changed.
    pub(super) async fn settle_wireguard(&self, known: &mut Known, tunnels: &Tunnels, router: &State) -> bool {
        let outcome = if tunnels.needs_wireguard() { self.set_up(known, tunnels, router).await } else { Ok(false) };
        let problem = outcome.as_ref().err().map(Error::to_string);
        if let Some(error) = problem.as_ref().filter(|_| problem != known.wireguard_problem) {
            tracing::warn!(error, phase = %tunnels.phase, "failed to set up WireGuard, retrying");
        }
        known.wireguard_problem = problem;
        outcome.unwrap_or(false)
    }

    /// Restores the link's key and peers, for which the kernel sends no notifications.
    pub(super) async fn check_wireguard(&self, known: &Known) -> Result<bool, Error> {
        match (&known.tunnels, &known.encryption.key) {
            (Some(tunnels), Some(key)) if tunnels.needs_wireguard() => {
                wireguard::configure(&self.0.names, key, tunnels.port, &tunnels.wireguard_peers()).await
            }
            _ => Ok(false),
        }
    }

    async fn set_up(&self, known: &Known, tunnels: &Tunnels, router: &State) -> Result<bool, Error> {
        let Inner { setup, names, path, .. } = &*self.0;
        let key = known.encryption.key.as_ref().ok_or(Error::NoKey)?;
        let is_new = router.link(WIREGUARD).is_none();
        if is_new {
            let mtu = plan::mtu(setup, &State::default(), router);
            wireguard::create(names, mtu).await.map_err(|error| Error::NoWireGuard(error.to_string()))?;
        }
        let configure = async {
            // The reverse path filter can be loose only on a link with an IPv4 address.
            let links = plan::tunnel_links(router).chain(is_new.then_some(WIREGUARD));
            let links = links.map(|link| (link.to_owned(), vec![setup.own.router.into()])).collect();
            let commands = Plan { links, ..Plan::default() }.commands(router);
            ip(Some(path), &commands).await?;
            let changed = !commands.is_empty() | settings::router(path, known.ipv6.is_some()).await?;
            Ok::<_, Error>(changed | wireguard::configure(names, key, tunnels.port, &tunnels.wireguard_peers()).await?)
        };
        let outcome = configure.await;
        // Routes follow the link, so one that never worked must not stay.
        if is_new && outcome.is_err() {
            self.remove_wireguard(known).await?;
        }
        outcome.map_err(|error| match error {
            Error::Program { said, .. } if said.contains("in use") => Error::PortInUse(tunnels.port),
            other => other,
        })
    }

    /// Deletes the link, and makes the reverse path filter of VXLAN strict again. The VXLAN link keeps its address:
    /// the kernel would remove its routes with it.
    pub(super) async fn remove_wireguard(&self, known: &Known) -> Result<(), Error> {
        ip(Some(&self.0.path), &format!("link delete dev {WIREGUARD}\n")).await?;
        settings::router(&self.0.path, known.ipv6.is_some()).await.map(drop)
    }
}
