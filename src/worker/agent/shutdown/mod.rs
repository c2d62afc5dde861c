//! The planned shutdown of the machine: the node becomes NotReady, its pods leave their Services, and then ordinary pods
//! and after them critical ones are stopped. The rest of the agent keeps running meanwhile, with DNS and routing.
//!
//! Every wait has a deadline: the machine also goes down without masters.
//!
//! The shutdown is the stop of the agent's unit, which systemd orders before Docker and the master. An inhibitor lock,
//! as a kubelet takes, would need logind, D-Bus and a higher `InhibitDelayMaxSec`.

pub(crate) mod state;

use crate::context::Context;
use crate::limits::{SHUTDOWN_NODE_DEADLINE, SHUTDOWN_RECHECK, SHUTDOWN_REPORT_DEADLINE, SHUTDOWN_STOP_MARGIN};
use crate::pod::shutdown::{Group, Progress, eviction};
use k8s_openapi::api::core::v1::Pod;
use pods::view;
use state::PlannedShutdown;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Waits until the machine goes down, and returns when the agent has done its part.
pub(crate) async fn run(context: &Context) {
    let mut requests = context.options.machine_stop.subscribe();
    let requested = requests.wait_for(Option::is_some).await.ok().and_then(|cause| *cause);
    // The options keep the sender.
    let Some(cause) = requested else { return };
    let shutdown = PlannedShutdown { cause, group: None, pods: BTreeMap::new(), announced: None };
    context.shutdown.0.send_replace(Some(Box::new(shutdown)));
    // First, so that no replacement is scheduled here.
    if !until(context, SHUTDOWN_NODE_DEADLINE, |shutdown| shutdown.announced.is_some()).await {
        tracing::warn!("timed out announcing the shutdown; stopping pods nevertheless");
    }
    context.network.announcements.hand_over().await;
    if let Ok(Err(error)) = timeout(SHUTDOWN_NODE_DEADLINE, context.runtime.ping()).await {
        return tracing::warn!(%error, "cannot stop pods for the shutdown");
    }
    for group in [Group::Ordinary, Group::Critical] {
        stop(context, group).await;
    }
    volumes::stop_replicas(&context.volumes).await;
    // The leader detaches only volumes that the Node no longer lists.
    let in_use = context.volumes.in_use().borrow().clone();
    until(context, SHUTDOWN_NODE_DEADLINE, |it| it.announced.as_ref().is_none_or(|listed| *listed == in_use)).await;
    tracing::info!("pods are stopped for the shutdown");
}

/// Stops the pods of a group, and waits until the cluster knows.
async fn stop(context: &Context, group: Group) {
    let grace_seconds = context.options.shutdown.grace_seconds_of(group);
    let members =
        || -> Vec<Arc<Pod>> { context.pods().into_iter().filter(|pod| Group::of(Some(&**pod)) == group).collect() };
    let uid = |pod: &Pod| pod.metadata.uid.clone().unwrap_or_default();
    tracing::info!(?group, pods = members().len(), "stopping pods for the shutdown");
    // Before their turn: a Job's pod that exits with 0 on its signal has not succeeded.
    for pod in members() {
        if let Some(eviction) = eviction(&pod, grace_seconds.into()) {
            context.evict(&uid(&pod), eviction);
        }
    }
    context.shutdown.update(|shutdown| shutdown.group.replace(group) != Some(group));
    for pod in members() {
        // The next snapshot wakes its worker.
        context.runtime_cache.request_relist(&uid(&pod));
    }
    let stop_deadline = Duration::from_secs(grace_seconds.into()) + SHUTDOWN_STOP_MARGIN;
    for (wanted, deadline) in [(Progress::Stopped, stop_deadline), (Progress::Reported, SHUTDOWN_REPORT_DEADLINE)] {
        let late = |shutdown: &PlannedShutdown| -> Vec<String> {
            let late = members().into_iter().filter(|pod| shutdown.pods.get(&uid(pod)).copied() < Some(wanted));
            late.map(|pod| view::pod_ref(&pod).to_string()).collect()
        };
        if !until(context, deadline, |shutdown| late(shutdown).is_empty()).await {
            let pods = current(context).map(|shutdown| late(&shutdown).join(" "));
            tracing::warn!(?wanted, pods, "timed out waiting for pods; the shutdown goes on");
        }
    }
}

/// A copy, so that no lock is held while others are taken.
fn current(context: &Context) -> Option<Box<PlannedShutdown>> {
    context.shutdown.0.borrow().clone()
}

/// Waits until `holds`, and returns whether that was before the `deadline`.
async fn until(context: &Context, deadline: Duration, holds: impl Fn(&PlannedShutdown) -> bool) -> bool {
    let mut changes = context.shutdown.0.subscribe();
    let waiting = async {
        while !current(context).is_some_and(|shutdown| holds(&shutdown)) {
            // A pod that disappears reports nothing.
            let _ = timeout(SHUTDOWN_RECHECK, changes.changed()).await;
        }
    };
    timeout(deadline, waiting).await.is_ok()
}
