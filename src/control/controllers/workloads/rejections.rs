//! Pods that their node has rejected. A pod with a `nodeName` that does not fit is rejected as fast as it is created, so
//! ReplicaSets and StatefulSets replace such pods with a back-off. DaemonSets and Jobs have one for all failed pods.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use state::Stored;
use tokio::time::Instant;

use super::backoff::PodBackoff;

/// The longest time for which a replica stays missing after its node has room again.
const DELAY_MAX: Duration = Duration::from_secs(60);

/// Whether a pod's node has rejected it, and it is not being deleted yet. The message is the same as the kubelet's.
pub(super) fn is_rejected(pod: &Stored) -> bool {
    struct Rejected(bool);
    if pod.meta().deleting || pod.meta().field("status.phase") != "Failed" {
        return false;
    }
    let read = |pod: &Stored| {
        let message = pod.decode::<Pod>().ok().and_then(|pod| pod.status?.message);
        Rejected(message.is_some_and(|message| message.starts_with("Pod was rejected")))
    };
    pod.summary(read).0
}

/// The back-offs of a controller's sets.
pub(super) struct Rejections(Mutex<PodBackoff>);

impl Rejections {
    pub fn new() -> Self {
        Self(Mutex::new(PodBackoff::up_to(DELAY_MAX)))
    }

    /// The time until the rejected pods of a set may be replaced; `None` if they may be now, which counts as a
    /// replacement. A change of the set's spec ends the back-off.
    pub fn delay(&self, set: &Stored) -> Option<Duration> {
        let key = format!("{}/{}", set.meta().uid, set.meta().generation);
        self.0.lock().unwrap_or_else(PoisonError::into_inner).delay(&key, Instant::now())
    }
}
