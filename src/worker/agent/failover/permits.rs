//! The permits of leased pods: until when each may run. Pure; times are durations since the machine booted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use pods::view;
use serde::{Deserialize, Serialize};

/// Whether the leader asks for a lease for this pod.
pub(crate) fn is_requested(pod: &Pod) -> bool {
    pod.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(placement::failover::REQUESTED))
}

/// The permit of one pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Permit {
    pub namespace: String,
    pub name: String,
    /// When its containers get SIGTERM.
    pub expires: Duration,
    /// How much later they are killed.
    pub grace: Duration,
}

impl Permit {
    /// A permit with the pod's own grace period, but at most `grace_max`.
    pub fn new(pod: &Pod, expires: Duration, grace_max: Duration) -> Self {
        let (reference, grace) = (view::pod_ref(pod), Duration::from_secs(view::grace_seconds(pod).unsigned_abs()));
        Self { namespace: reference.namespace, name: reference.name, expires, grace: grace.min(grace_max) }
    }

    pub fn is_valid(&self, now: Duration) -> bool {
        now < self.expires
    }

    /// What is left of the grace period.
    pub fn grace_left(&self, now: Duration) -> Duration {
        (self.expires + self.grace).saturating_sub(now)
    }
}

/// The permits of all pods that the node's Lease may name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Permits {
    /// The id of the boot that the times belong to.
    pub boot: String,
    /// By pod uid.
    pub pods: BTreeMap<String, Permit>,
}

/// What a committed write of the Lease shows.
#[derive(Debug, Clone, Default)]
pub(super) struct Confirmation {
    /// The pods that it named.
    pub named: BTreeSet<String>,
    /// The time at which it was sent, plus the duration of the lease.
    pub expires: Duration,
    /// The pods that certainly were not handed over before it.
    pub retained: BTreeSet<String>,
    /// The pods of which nothing is left on this node.
    pub removed: BTreeSet<String>,
}

impl Permits {
    /// The saved permits as they apply in this boot. Those of another boot have expired.
    pub fn in_boot(mut self, boot: &str) -> Self {
        if self.boot != boot || boot.is_empty() {
            boot.clone_into(&mut self.boot);
            self.limit(Duration::ZERO, Duration::ZERO);
        }
        self
    }

    /// Shortens all permits to these bounds.
    pub fn limit(&mut self, expires: Duration, grace: Duration) {
        for permit in self.pods.values_mut() {
            (permit.expires, permit.grace) = (permit.expires.min(expires), permit.grace.min(grace));
        }
    }

    /// Whether the pod has a permit within these bounds.
    pub fn covers(&self, uid: &str, expires: Duration, grace: Duration) -> bool {
        self.pods.get(uid).is_some_and(|permit| permit.expires <= expires && permit.grace <= grace)
    }

    /// Extends the permits of the pods that a write has named, and releases the others. A pod that may have been handed
    /// over keeps its expired permit, so that nothing starts it again.
    pub fn confirm(&mut self, write: &Confirmation) {
        self.pods.retain(|uid, permit| {
            let (is_named, is_retained) = (write.named.contains(uid), write.retained.contains(uid));
            if is_named && is_retained {
                permit.expires = write.expires;
            }
            is_named || !(is_retained || write.removed.contains(uid))
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    fn permits(expires: u64, grace: i64) -> Permits {
        let spec = json!({"containers": [], "terminationGracePeriodSeconds": grace});
        let pod: Pod = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
        Permits { boot: "b".into(), pods: [("u".to_owned(), Permit::new(&pod, seconds(expires), seconds(5)))].into() }
    }

    #[test]
    fn failover_lease_of_a_possibly_replaced_pod_is_neither_renewed_nor_released() {
        for (named, retained, removed, expected) in [
            (true, true, false, Some(70)),
            (true, false, false, Some(20)),
            (false, true, false, None),
            (false, false, false, Some(20)),
            (false, false, true, None),
        ] {
            let set = |has: bool| has.then(|| "u".to_owned()).into_iter().collect();
            let mut permits = permits(20, 30);
            let (expires, named, retained, removed) = (seconds(70), set(named), set(retained), set(removed));
            let write = Confirmation { named, expires, retained, removed };
            permits.confirm(&write);
            assert_eq!(permits.pods.get("u").map(|permit| permit.expires.as_secs()), expected, "{write:?}");
        }
    }

    #[test]
    fn grace_period_is_capped_and_counts_from_failover_lease_expiry() {
        for (grace, now, valid, left) in
            [(3600, 19, true, 6), (3600, 20, false, 5), (3600, 23, false, 2), (3600, 99, false, 0), (1, 20, false, 1)]
        {
            let permits = permits(20, grace);
            let found = (permits.pods["u"].is_valid(seconds(now)), permits.pods["u"].grace_left(seconds(now)));
            assert_eq!(found, (valid, seconds(left)), "{grace} at {now}");
        }
    }

    #[test]
    fn failover_lease_survives_an_agent_restart_but_not_a_reboot() {
        for (boot, valid) in [("b", true), ("other", false), ("", false)] {
            assert_eq!(permits(20, 30).in_boot(boot).pods["u"].is_valid(seconds(1)), valid, "{boot:?}");
        }
    }

    #[test]
    fn failover_lease_must_be_shortened_before_it_meets_a_shorter_stop_deadline() {
        let mut permits = permits(20, 30);
        assert!(!permits.covers("u", seconds(10), seconds(5)) && !permits.covers("u", seconds(20), seconds(1)));
        permits.limit(seconds(10), seconds(1));
        assert!(permits.covers("u", seconds(10), seconds(1)) && !permits.covers("other", seconds(10), seconds(1)));
    }
}
