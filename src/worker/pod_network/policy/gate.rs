//! Holds a pod back until the rules for it are in the kernel.
//!
//! A sandbox waits until its pod is in the masters' stream, because the pod comes with policies from the same state.
//! Without policies this costs one short line per pod.

use super::resolve::{Holder, Holders};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr};
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::timeout;

/// How long a new sandbox waits for the masters, and then for the kernel. Afterwards it is tried again later.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// What pod workers and the enforcer share.
#[derive(Default)]
pub(crate) struct Gate {
    /// Whether the master of the last heartbeat serves policies; `None` before the first.
    pub(super) served: watch::Sender<Option<bool>>,
    /// The addresses that were given to new sandboxes, until their pods are gone.
    pub(super) admitted: watch::Sender<Holders>,
    pub(super) progress: watch::Sender<Progress>,
    /// Why policies are not enforced, or not completely.
    pub(super) problem: watch::Sender<Option<String>>,
    /// Notified when a pod has waited in vain: the stream may be from a master that has lost its quorum.
    pub(super) stalled: Notify,
}

/// The state of the stream from the masters.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Link {
    /// The node goes on with what it knows.
    #[default]
    Down,
    /// The node is up to date.
    Up,
    /// The masters serve no policies, or the kernel cannot enforce any.
    Unused,
}

/// How far the enforcer has come.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(super) link: Link,
    /// Whether the cluster has policies.
    pub(super) in_use: bool,
    /// Whether the saved policies are lost, and no master has sent any since.
    pub(super) is_lost: bool,
    /// The uids of the pods whose policies are known.
    pub(super) known: BTreeSet<String>,
    /// The addresses whose rules are in the kernel, with the uids of their pods.
    pub(super) cleared: BTreeMap<Ipv4Addr, String>,
    /// Why the kernel is not up to date.
    pub(super) error: Option<String>,
}

impl Progress {
    /// Whether a pod's policies are known. An isolated pod is saved before it first starts, so without masters an unknown
    /// one that `has_run` here is not isolated, unless what was saved is lost.
    fn knows(&self, uid: &str, has_run: bool) -> bool {
        self.link == Link::Unused || self.known.contains(uid) || (has_run && self.link == Link::Down && !self.is_lost)
    }

    /// Whether the kernel has the rules for this pod at this address.
    pub fn is_cleared(&self, uid: &str, address: Ipv4Addr) -> bool {
        self.cleared.get(&address).is_some_and(|holder| holder == uid)
    }
}

impl Gate {
    /// Notes from the response to a heartbeat whether its master serves policies.
    pub fn set_served(&self, is_served: bool) {
        self.served.send_if_modified(|known| known.replace(is_served) != Some(is_served));
    }

    /// Waits until the policies of a pod are known, for a while.
    pub async fn wait_until_known(&self, uid: &str, has_run: bool) {
        let mut progress = self.progress.subscribe();
        let known = async { progress.wait_for(|progress| progress.knows(uid, has_run)).await.is_ok() };
        if timeout(WAIT_MAX, known).await.is_err() {
            self.stalled.notify_waiters();
        }
    }

    /// Gives a pod its addresses, and returns once its rules are in the kernel.
    ///
    /// # Errors
    /// Why the pod must not have a network yet.
    pub async fn admit(
        &self,
        uid: &str,
        has_run: bool,
        address: Ipv4Addr,
        ipv6: Option<Ipv6Addr>,
    ) -> Result<(), String> {
        let mut progress = self.progress.subscribe();
        if !progress.borrow().knows(uid, has_run) {
            return Err(
                "no master has sent the pod's NetworkPolicies yet: check that this node reaches the masters".into()
            );
        }
        self.admitted.send_modify(|admitted| {
            admitted.retain(|_, holder| holder.uid != uid);
            admitted.insert(address, Holder { uid: uid.to_owned(), ipv6 });
        });
        // A pod that is deleted meanwhile is forgotten, and its address would be cleared without rules.
        let is_ready = |progress: &Progress| progress.knows(uid, has_run) && progress.is_cleared(uid, address);
        let cleared = async { progress.wait_for(is_ready).await.is_ok() };
        if timeout(WAIT_MAX, cleared).await == Ok(true) {
            return Ok(());
        }
        let error = self.progress.borrow().error.clone();
        Err(error.unwrap_or_else(|| "timed out applying the pod's NetworkPolicies".to_owned()))
    }

    /// Forgets the address of a pod that is gone.
    pub fn release(&self, uid: &str) {
        self.admitted.send_if_modified(|admitted| {
            let before = admitted.len();
            admitted.retain(|_, holder| holder.uid != uid);
            admitted.len() != before
        });
    }

    /// The enforcer's progress, now and after each change.
    pub fn subscribe(&self) -> watch::Receiver<Progress> {
        self.progress.subscribe()
    }

    /// Whether the cluster has policies.
    pub fn is_in_use(&self) -> bool {
        self.progress.borrow().in_use
    }

    /// Why policies are not enforced, now and after each change.
    pub fn problem(&self) -> watch::Receiver<Option<String>> {
        self.problem.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[test]
    fn unknown_pod_starts_only_if_it_ran_here_before_and_masters_are_down() {
        for (link, uid, has_run, expected) in [
            (Link::Up, "known", false, true),
            (Link::Up, "new", false, false),
            (Link::Up, "new", true, false),
            (Link::Down, "known", false, true),
            (Link::Down, "new", false, false),
            (Link::Down, "new", true, true),
            (Link::Unused, "new", false, true),
        ] {
            let progress = Progress { link, known: BTreeSet::from(["known".to_owned()]), ..Progress::default() };
            assert_eq!(progress.knows(uid, has_run), expected, "{link:?} {uid} {has_run}");
        }
        assert!(!Progress { is_lost: true, ..Progress::default() }.knows("new", true));
    }

    #[tokio::test(start_paused = true)]
    async fn pod_waits_until_policy_rules_for_its_address_are_installed() {
        let (gate, address) = (Gate::default(), Ipv4Addr::new(10, 244, 1, 2));
        assert!(gate.admit("a", false, address, None).await.unwrap_err().contains("no master"));
        gate.progress.send_modify(|progress| {
            progress.known.insert("a".to_owned());
            progress.cleared.insert(address, "former".to_owned());
            progress.error = Some("refused".to_owned());
        });
        assert_eq!(gate.admit("a", false, address, None).await, Err("refused".to_owned()));
        let mut admitting = Box::pin(gate.admit("a", false, address, None));
        assert_eq!((&mut admitting).now_or_never(), None);
        gate.progress.send_modify(|progress| progress.cleared = BTreeMap::from([(address, "a".to_owned())]));
        assert_eq!(admitting.await, Ok(()));
    }
}
