//! The node's part in encryption: it follows the cluster's switch, and reports its key and its progress on its Node.
//!
//! The decisions are in `network_model::pod_encryption::follow`. This file gathers their input from the machine and the
//! router.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use network_model::pod_encryption::follow::{self, Peer};
use network_model::pod_encryption::{PORT, Phase, Report, Switch};
use network_model::view::View;
use router::encryption::{PeerKey, PublicKey};
use router::kernel::{Encryption, EncryptionStatus, KeyPair, Router, Unreached};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The file of the private key, beside that of the other network state.
const KEY_FILE: &str = "wireguard.key";
/// How often the router is asked for handshakes while they are expected.
const HANDSHAKE_INTERVAL: Duration = Duration::from_millis(250);
/// How often the router, or a machine that lacks WireGuard, is checked otherwise.
const CHECK_INTERVAL: Duration = Duration::from_secs(4);
/// How long a peer may stay silent before it is reported. WireGuard repeats a handshake after five seconds.
const HANDSHAKE_DEADLINE: Duration = Duration::from_secs(12);
/// How long the check of the machine may delay an update of the router. It may have to load the kernel module.
const PROBE_DEADLINE: Duration = Duration::from_secs(20);
/// How many silent peers a report names.
const UNREACHED_MAX: usize = 5;

/// What an agent saves, so that it starts in the same phase without masters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    switch: Switch,
    phase: Phase,
    /// Reported in the phase Required even if the key cannot be loaded, because the link may still work.
    public_key: Option<PublicKey>,
}

/// Follows the switch. Each update of the router begins with [`Follower::plan`], and ends with [`Follower::observe`].
pub(crate) struct Follower {
    node: String,
    key_file: PathBuf,
    progress: Progress,
    /// When the machine was last checked, and what it lacks.
    missing: Option<(Instant, String)>,
    /// A check of the machine that missed its deadline. No other starts before it ends.
    late_probe: Option<JoinHandle<Option<String>>>,
    /// What the router is to apply.
    planned: Encryption,
    observed: Option<Observation>,
    /// Since when each unreached peer has been silent.
    silent: BTreeMap<String, Instant>,
    /// When the router has to be updated although nothing else has changed.
    due: Option<Instant>,
}

/// The status of the router after it had applied something.
struct Observation {
    at: Instant,
    applied: Encryption,
    status: EncryptionStatus,
}

impl Follower {
    /// A follower that keeps its key beside `state_file`.
    pub fn new(node: &str, state_file: &Path) -> Self {
        Self {
            node: node.to_owned(),
            key_file: state_file.with_file_name(KEY_FILE),
            progress: Progress::default(),
            missing: None,
            late_probe: None,
            planned: Encryption::default(),
            observed: None,
            silent: BTreeMap::new(),
            due: None,
        }
    }

    pub fn progress(&self) -> Progress {
        self.progress
    }

    pub fn restore(&mut self, progress: Progress) {
        self.progress = progress;
    }

    /// Returns when the router has to be updated, because handshakes are expected.
    pub async fn due(&self) {
        match self.due {
            Some(due) => tokio::time::sleep_until(due).await,
            None => std::future::pending().await,
        }
    }

    /// What the router is to apply, given the latest switch received from a master.
    pub async fn plan(&mut self, received: Switch, view: &View) -> &Encryption {
        let switch = follow::newer(self.progress.switch, received);
        if !switch.enabled && switch.phase.min(self.progress.phase) == Phase::Off {
            // The next attempt checks the machine again.
            (self.planned.key, self.missing) = (None, None);
        } else if self.planned.key.is_none()
            && self.missing.as_ref().is_none_or(|(at, _)| at.elapsed() >= CHECK_INTERVAL)
        {
            self.load_key().await;
        }
        self.decide(switch, view);
        &self.planned
    }

    /// What the machine lacks for WireGuard.
    async fn probe(&mut self) -> Option<String> {
        if self.late_probe.as_ref().is_none_or(JoinHandle::is_finished) {
            let mut probe = tokio::task::spawn_blocking(Router::encryption_missing);
            match tokio::time::timeout(PROBE_DEADLINE, &mut probe).await {
                Ok(missing) => return missing.unwrap_or_default(),
                Err(_) => self.late_probe = Some(probe),
            }
        }
        Some("timed out creating a WireGuard link: check that `modprobe wireguard` works".to_owned())
    }

    async fn load_key(&mut self) {
        let loaded = match self.probe().await {
            Some(missing) => Err(missing),
            None => KeyPair::load_or_create(&self.key_file).await.map_err(|error| error.to_string()),
        };
        match loaded {
            Ok(key) => (self.planned.key, self.missing) = (Some(key), None),
            Err(reason) => {
                if self.missing.as_ref().is_none_or(|(_, known)| *known != reason) {
                    tracing::warn!(reason, "this node cannot encrypt pod traffic");
                }
                self.missing = Some((Instant::now(), reason));
            }
        }
    }

    fn decide(&mut self, switch: Switch, view: &View) {
        let is_idle = !switch.enabled && self.progress.phase == Phase::Off;
        let peers = if is_idle { Vec::new() } else { self.peers(view) };
        let phase = follow::phase(switch, self.progress.phase, self.planned.key.is_some(), &peers);
        if phase != self.progress.phase {
            tracing::info!(%phase, "changing the phase of encryption");
        }
        let keys = peers.iter().filter(|_| phase > Phase::Off).filter_map(|Peer { name, member, .. }| {
            let key = member.public_key()?.parse().ok()?;
            Some(((*name).to_owned(), PeerKey { key, accepts: member.prefers_wireguard() }))
        });
        (self.planned.phase, self.planned.peers) = (phase, keys.collect());
        let public_key = self.planned.key.as_ref().map(KeyPair::public).or(self.progress.public_key);
        self.progress = Progress { switch, phase, public_key };
    }

    fn peers<'a>(&self, view: &'a View) -> Vec<Peer<'a>> {
        let observed = self.observed.as_ref().filter(|observed| observed.status.problem.is_none());
        let is_reached = |name: &str| {
            observed
                .is_some_and(|seen| seen.applied.peers.contains_key(name) && !seen.status.unreached.contains_key(name))
        };
        let others = view.nodes.values().filter(|node| node.name != self.node);
        others
            .map(|node| Peer { name: &node.name, member: &node.encryption, is_reached: is_reached(&node.name) })
            .collect()
    }

    /// The report after the router has applied the plan; `None` in a cluster whose switch was never turned.
    pub async fn observe(&mut self, router: &Router, view: &View) -> Option<Report> {
        if self.progress.switch.step == 0 {
            return None;
        }
        let now = Instant::now();
        // Reading the status runs a program, so not every change of a Service does it.
        let is_current = |seen: &Observation| seen.applied == self.planned && now < seen.at + CHECK_INTERVAL;
        if !self.observed.as_ref().is_some_and(is_current) || self.due.is_some_and(|due| due <= now) {
            let status = router.encryption_status().await;
            self.observed = Some(Observation { at: now, applied: self.planned.clone(), status });
        }
        Some(self.report(view, now))
    }

    fn report(&mut self, view: &View, now: Instant) -> Report {
        let Progress { switch, phase, public_key } = self.progress;
        let status = self.observed.as_ref().map(|observed| &observed.status);
        let missing = self.missing.as_ref().map(|(_, reason)| reason.clone());
        let missing = missing.or_else(|| status?.problem.clone());
        let peers = if missing.is_none() && follow::is_testing(switch) { self.peers(view) } else { Vec::new() };
        let check = follow::check(switch, &peers);
        let since = |name: &&str| ((*name).to_owned(), self.silent.get(*name).copied().unwrap_or(now));
        self.silent = check.unreached.iter().map(since).collect();
        let overdue = self.silent.iter().filter(|(_, since)| now >= **since + HANDSHAKE_DEADLINE);
        let unreached: Vec<String> = overdue.map(|(name, _)| name.clone()).take(UNREACHED_MAX).collect();
        let is_usual = |cause: &&Unreached| matches!(cause, Unreached::NoHandshake(address) if address.port() == PORT);
        let cause = unreached.first().and_then(|name| status?.unreached.get(name)).filter(|cause| !is_usual(cause));

        let is_expected = self.silent.values().any(|since| now < *since + HANDSHAKE_DEADLINE);
        let can_advance = follow::phase(switch, phase, self.planned.key.is_some(), &peers) > phase && missing.is_none();
        self.due =
            (is_expected || can_advance).then(|| self.due.filter(|due| *due > now).unwrap_or(now + HANDSHAKE_INTERVAL));
        // Without the key, peers fall back to VXLAN. In Required they cannot, so it would only cut the node off.
        let public_key = public_key.filter(|_| phase == Phase::Required || (phase > Phase::Off && missing.is_none()));
        Report {
            step: switch.step,
            phase,
            public_key: public_key.map(|key| key.to_string()),
            missing,
            checking: check.is_pending,
            unreached,
            cause: cause.map(Unreached::to_string),
        }
    }
}

/// The report of an agent that cannot save its progress: it confirms only what a restart would find.
pub(crate) fn unsaved(report: Report, saved: Progress, error: &str) -> Report {
    let missing = Some(format!("failed to save the phase of encryption ({error}): free or repair the node's disk"));
    let public_key = report.public_key.filter(|_| saved.phase > Phase::Off || report.phase == Phase::Required);
    Report { step: saved.switch.step, phase: saved.phase, public_key, missing, ..Report::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use network_model::pod_encryption::{Member, Role};
    use network_model::view::Node;
    use std::sync::Arc;

    const KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";

    /// Node a after it has applied `phase`, and a view in which node b is in the same phase.
    fn follower(phase: Phase, status: EncryptionStatus) -> (Follower, View) {
        let report = Report { step: 1, phase, public_key: Some(KEY.to_owned()), ..Report::default() };
        let encryption = Member { ready: true, role: Role::Router, report: Some(report) };
        let peer = Node { name: "b".to_owned(), encryption, ..Node::default() };
        let view = View { nodes: Arc::new([("b".to_owned(), Arc::new(peer))].into()), ..View::default() };
        let mut follower = Follower::new("a", Path::new("network.json"));
        let (switch, key) = (Switch { enabled: true, phase, step: 1 }, KEY.parse().unwrap());
        follower.restore(Progress { switch, phase, public_key: Some(key) });
        let applied = Encryption { phase, key: None, peers: [("b".to_owned(), PeerKey { key, accepts: true })].into() };
        follower.observed = Some(Observation { at: Instant::now(), applied, status });
        (follower, view)
    }

    #[test]
    fn local_wireguard_error_withdraws_the_public_key_unless_encryption_is_required() {
        for (phase, expected) in [(Phase::Preferred, None), (Phase::Required, Some(KEY))] {
            let status = EncryptionStatus { problem: Some("failed to run wg".to_owned()), ..Default::default() };
            let (mut follower, view) = follower(phase, status);
            let report = follower.report(&view, Instant::now());
            assert_eq!(report.public_key.as_deref(), expected, "{phase}");
            assert_eq!(report.missing.as_deref(), Some("failed to run wg"));
        }
    }

    #[test]
    fn peer_without_a_handshake_is_reported_after_the_deadline_even_if_encryption_is_required() {
        for phase in [Phase::Prepared, Phase::Required] {
            let unreached = [("b".to_owned(), Unreached::DuplicateKey)].into();
            let (mut follower, view) = follower(phase, EncryptionStatus { unreached, ..Default::default() });
            let now = Instant::now();
            assert_eq!(follower.report(&view, now).unreached, [""; 0]);
            assert!(follower.due.is_some());
            let report = follower.report(&view, now + HANDSHAKE_DEADLINE);
            assert_eq!(report.unreached, ["b"]);
            assert_eq!(report.cause, Some(Unreached::DuplicateKey.to_string()));
            assert_eq!(report.checking, phase == Phase::Prepared, "Required is the last phase: nothing waits");
            assert_eq!(follower.due, None, "the periodic check is enough from now on");
        }
    }

    #[test]
    fn encryption_phase_that_fails_to_persist_is_not_confirmed_and_the_error_is_reported() {
        let saved = follower(Phase::Prepared, EncryptionStatus::default()).0.progress();
        let report = Report { step: 2, phase: Phase::Preferred, public_key: Some(KEY.to_owned()), ..Report::default() };
        let report = unsaved(report, saved, "no space left");
        assert_eq!((report.step, report.phase, report.public_key.as_deref()), (1, Phase::Prepared, Some(KEY)));
        assert!(report.missing.unwrap().contains("no space left"));
    }
}
