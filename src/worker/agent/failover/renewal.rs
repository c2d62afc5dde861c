//! The part of a write of the node's Lease that concerns failover: which pods it names, and what follows from it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use placement::failover::{PODS, RENEW_TIME, STOPPED_AFTER_MS};
use pods::view;
use serde_json::{Value, json};

use super::guard::{FailoverGuard, lock, try_uptime};
use super::permits::{Confirmation, is_requested};
use crate::context::Context;

/// The interval at which the Lease has to be renewed; `None` while no pod depends on it.
pub(crate) fn renewal_interval(context: &Context) -> Option<Duration> {
    let guard = context.options.failover.as_ref()?;
    let is_wanted = || guard.stopped_after().is_ok() && context.pods().iter().any(|pod| wants_lease(pod));
    (guard.holds_pods() || is_wanted()).then(|| guard.options.interval())
}

/// Whether a pod gets a lease, or keeps it.
fn wants_lease(pod: &Pod) -> bool {
    is_requested(pod) && !view::is_terminal(pod)
}

fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

/// A write of the Lease that is about to be sent.
pub(crate) struct Renewal {
    guard: Arc<FailoverGuard>,
    write: Confirmation,
    /// The promised time, or why there is none.
    stopped_after: Result<Duration, String>,
    /// The pods that want a lease.
    wanting: Vec<Arc<Pod>>,
}

impl Renewal {
    /// Saves the permits that the write needs; `None` if no pod has or wants one. Only a write that `is_conditional` on
    /// the Lease's revision names pods.
    pub async fn prepare(context: &Context, is_conditional: bool) -> Option<Self> {
        let guard = context.options.failover.clone()?;
        let (held, pods) = (guard.held(), context.pods());
        let wanting: Vec<Arc<Pod>> = pods.iter().filter(|pod| wants_lease(pod)).cloned().collect();
        if held.is_empty() && wanting.is_empty() {
            return None;
        }
        // An agent that has just started knows a pod only by its folder or its containers.
        let snapshot = context.runtime_cache.snapshot();
        let unknown = held.iter().filter(|held| !pods.iter().any(|pod| uid(pod) == *held)).cloned();
        let (kept, removed): (BTreeSet<String>, BTreeSet<String>) = unknown
            .partition(|uid| snapshot.covers == 0 || snapshot.pods.contains_key(uid) || guard.pod_dir(uid).exists());
        drop(snapshot);
        let now = try_uptime();
        let expires = now.unwrap_or_default() + guard.options.lease;
        let mut write = Confirmation { expires, removed, ..Confirmation::default() };
        let mut stopped_after = now.ok_or("its agent cannot read /proc/uptime".to_owned()).and(guard.stopped_after());
        if stopped_after.is_ok() && is_conditional {
            let new: Vec<Arc<Pod>> = wanting.iter().filter(|pod| !view::is_deleted(pod)).cloned().collect();
            match guard.grant(&new, expires).await {
                Ok(saved) => {
                    let all = wanting.iter().map(|pod| uid(pod).to_owned()).chain(kept);
                    write.named = all.filter(|uid| saved.covers(uid, expires, guard.options.grace)).collect();
                }
                Err(reason) => stopped_after = Err(reason),
            }
        }
        Some(Self { guard, write, stopped_after, wanting })
    }

    /// The annotations for a merge patch of the Lease with this `renewTime`.
    pub fn annotations(&self, renew_time: &str) -> Value {
        match &self.stopped_after {
            Ok(after) if !self.write.named.is_empty() => {
                let pods = self.write.named.iter().map(String::as_str).collect::<Vec<_>>().join(",");
                json!({PODS: pods, STOPPED_AFTER_MS: after.as_millis().to_string(), RENEW_TIME: renew_time})
            }
            _ => json!({PODS: null, STOPPED_AFTER_MS: null, RENEW_TIME: null}),
        }
    }

    /// To be called when the write was committed.
    pub async fn confirm(self, context: &Context) {
        self.report(context);
        self.guard.confirm(&context.client, self.write.clone()).await;
    }

    /// Tells each pod once whether it has a lease.
    fn report(&self, context: &Context) {
        let mut reported = lock(&self.guard.reported);
        reported.retain(|known, _| self.wanting.iter().any(|pod| uid(pod) == known));
        let (node, lease) = (&context.options.node, self.guard.options.lease.as_secs_f64());
        for pod in &self.wanting {
            let (reason, message) = match &self.stopped_after {
                Ok(after) if self.write.named.contains(uid(pod)) => {
                    let after = after.as_secs_f64();
                    let message = format!(
                        "If {node} loses the masters, the pod is stopped after {lease} s, and replaced after {after} s"
                    );
                    ("FailoverLeaseAcquired", message)
                }
                Ok(_) => continue,
                Err(reason) => {
                    ("FailoverUnavailable", format!("The pod will not leave {node} if that fails, because {reason}"))
                }
            };
            if reported.insert(uid(pod).to_owned(), message.clone()).as_ref() != Some(&message) {
                context.record_event(&view::pod_ref(pod), None, self.stopped_after.is_err(), reason, message);
            }
        }
    }
}
