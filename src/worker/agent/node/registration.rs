//! The registration of the Node object: it is created when it is missing, and its status is written when it changes,
//! when the cluster has marked the node as unreachable, and every few minutes.

use super::status::{
    NodeFacts, NodeProblems, acknowledged_number, acknowledged_until, is_marked_unreachable, rollback_message, version,
};
use super::{annotations, device_resources};
use crate::context::Context;
use crate::data_folder::STOP;
use crate::limits::{NODE_STATUS_INTERVAL, STATUS_DEADLINE, WRITE_PAUSE};
use crate::managed_fields::without_managed_fields;
use crate::runtime_class::default_handler_pods;
use crate::status_patch::CONTENT_TYPE;
use base::{Backoff, Stopping, blocking};
use client::{Call, Error, ListWatch, PatchKind, Reflector, RevisionFloor};
use http::Method;
use objects::node_claims::Claims;
use objects::runtime_handlers::DEFAULT_HANDLER_PODS;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::Ipv6Addr;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;

/// What the last written status was made of: problems, the IPv6 address, volumes in use, runtime handlers.
type Reported = (NodeProblems, Option<Ipv6Addr>, BTreeSet<String>, Vec<String>);

/// Keeps the Node registered until `stopping`, and sends its uid to `uid`.
pub(crate) async fn keep_registered(
    context: Arc<Context>,
    mut facts: NodeFacts,
    floor: RevisionFloor,
    uid: watch::Sender<Option<String>>,
    stopping: Stopping,
) {
    let path = format!("/api/v1/nodes?fieldSelector=metadata.name%3D{}", facts.options.node);
    let source = ListWatch { path, floor };
    let reflector = Reflector::start((*context.client).clone(), source, &stopping, |node: Value| {
        Ok::<Value, !>(without_managed_fields(node))
    });
    let (mut changes, mut snapshots) = (reflector.subscribe(), context.runtime_cache.subscribe());
    let (mut pressure, mut ipv6) = (context.pressure.subscribe(), context.network.subscribe_host_ipv6());
    let (mut network, mut attached) = (context.network.changes(), context.volumes.in_use());
    let (mut unknown, mut policies) = (context.unknown_pods.subscribe(), context.network.policy_problem());
    let (mut reservation, mut shutdown) = (context.reservation_problem.subscribe(), context.shutdown.0.subscribe());
    let mut annotated = context.network.announcements.annotations();
    let mut encryption = context.network.encryption_changes();
    let mut ports = context.network.port_annotations();
    let mut images = context.images.listed.subscribe();
    let mut probes = context.network.probe_annotation();
    let (mut handlers, mut drbd) = (context.runtime_handlers.subscribe(), context.volumes.drbd());
    let mut device_changes = context.devices.changes();
    // Simulated containers have no network that could be missing.
    let is_real = facts.info.engine == "docker";
    let mut pause = Backoff::doubling(WRITE_PAUSE.0, WRITE_PAUSE.1);
    let mut written: Option<(Instant, Reported)> = None;
    let mut written_version = Value::Null;
    // The version of the Node in the reflector before the last write.
    let mut handled_version = Value::Null;
    // Whether a clone may have written the status since this agent did.
    let mut is_disputed = false;
    // Whether `facts` has images that the status lacks.
    let mut has_new_images = false;
    // Whether the devices may have changed since the last write.
    let mut are_devices_changed = false;
    loop {
        let runtime = context.runtime_cache.snapshot().error.clone();
        let connected = network.borrow_and_update().connected().filter(|_| is_real);
        let seen = reflector.get(&facts.options.node);
        if let Some(node) = seen.as_deref() {
            if context.options.clone_signs.send_if_modified(|signs| signs.observe(node)) {
                is_disputed |= Claims::of(node).has_refusals();
            }
            stop_unknown_pods(&context, node).await;
        }
        let problems = NodeProblems {
            containers_survive: runtime.is_some() && has_running_sandbox(&context),
            runtime,
            pressure: pressure.borrow_and_update().clone(),
            network: connected,
            policies: policies.borrow_and_update().clone(),
            unknown_pods: unknown.borrow_and_update().message(&facts.options.node),
            rollback: unacknowledged_rollback(&context, seen.as_deref()),
            reservation: reservation.borrow_and_update().clone(),
            shutdown: context.shutdown.cause(),
        };
        let missing = reflector.snapshot().synced && seen.is_none();
        // A taint stays for a moment after the status was written. Writing it again would only delay the leader.
        let is_marked =
            |node: &Value| node["metadata"]["resourceVersion"] != written_version && is_marked_unreachable(node);
        let marked =
            seen.as_deref().is_some_and(is_marked) && problems.runtime.is_none() && problems.shutdown.is_none();
        facts.ipv6 = *ipv6.borrow_and_update();
        // It changes together with `connected`.
        facts.local_address = context.network.local_address().map(Into::into);
        {
            // While it is borrowed no pod adds a volume, which would take an outdated listing for its own.
            let in_use = attached.borrow_and_update();
            context.volumes.retain_listed(&in_use);
            facts.volumes_in_use.clone_from(&in_use);
        }
        if let Some(current) = &*handlers.borrow_and_update() {
            facts.info.handlers.clone_from(current);
        }
        let listed_images = images.borrow_and_update().clone();
        has_new_images |= facts.images != listed_images;
        facts.images = listed_images;
        let state = (problems, facts.ipv6, facts.volumes_in_use.clone(), facts.info.handlers.clone());
        let due = written.as_ref().is_none_or(|(at, last)| *last != state || at.elapsed() >= NODE_STATUS_INTERVAL)
            || !context.volumes.are_listed(&facts.volumes_in_use);
        let seen_version = seen.as_deref().map_or(&Value::Null, |node| &node["metadata"]["resourceVersion"]);
        are_devices_changed |= device_changes.borrow_and_update().has_changed();
        let is_outdated = seen.as_deref().is_some_and(|node| device_resources::is_outdated(&context.devices, node));
        let resources_changed = is_outdated && (*seen_version != handled_version || are_devices_changed);
        if due || has_new_images || is_disputed || missing || marked || resources_changed {
            match stopping.unless(Box::pin(write(&context, &facts, &state.0))).await {
                None => return,
                Some(Ok(node)) => {
                    pause.reset();
                    is_disputed = false;
                    has_new_images = false;
                    are_devices_changed = false;
                    context.volumes.set_listed(facts.volumes_in_use.clone());
                    if state.0.shutdown.is_some() {
                        context.shutdown.record_announcement(&facts.volumes_in_use);
                    }
                    written_version = node["metadata"]["resourceVersion"].clone();
                    handled_version = seen_version.clone();
                    let found = node["metadata"]["uid"].as_str().map(str::to_owned);
                    uid.send_if_modified(|known| {
                        let changed = *known != found;
                        *known = found;
                        changed
                    });
                    let is_first = written.is_none();
                    if is_first {
                        if !facts.options.hollow {
                            tracing::info!(node = facts.options.node, "the node is registered");
                        }
                        facts.options.registered.send_replace(true);
                    }
                    written = Some((Instant::now(), state));
                    // The reflector receives this write only a little later.
                    if (is_first || missing || marked || resources_changed) && !stopping.sleep(WRITE_PAUSE.0).await {
                        return;
                    }
                }
                Some(Err(error)) => {
                    tracing::warn!(%error, "failed to register node, retrying");
                    if stopping.unless(pause.wait()).await.is_none() {
                        return;
                    }
                    continue;
                }
            }
        }
        let (mut wanted, mut is_annotated) = (annotated.borrow_and_update().clone(), true);
        encryption.mark_unchanged();
        wanted.extend(context.network.encryption_annotation());
        wanted.extend(ports.borrow_and_update().clone());
        wanted.extend(probes.borrow_and_update().clone());
        wanted.insert(placement::claims::replicas::DRBD, drbd.borrow_and_update().clone());
        if !facts.options.hollow {
            wanted.insert(backup_model::sharing::AGENT_ANNOTATION, Some(version()));
            wanted.insert(image_model::api::CAPABLE_ANNOTATION, Some("true".to_owned()));
        }
        wanted.insert(DEFAULT_HANDLER_PODS, default_handler_pods(&context));
        if let Some(node) = seen.as_deref()
            && let Err(error) = Box::pin(annotations::update(&context.client, &facts.options.node, node, &wanted)).await
        {
            tracing::warn!(%error, "failed to annotate node, retrying");
            is_annotated = false;
        }
        tokio::select! {
            () = pause.wait(), if !is_annotated => {}
            changed = annotated.changed() => if changed.is_err() { return },
            changed = ports.changed() => if changed.is_err() { return },
            changed = probes.changed() => if changed.is_err() { return },
            changed = encryption.changed() => if changed.is_err() { return },
            () = stopping.stopped() => return,
            changed = changes.changed() => if changed.is_err() { return },
            changed = snapshots.changed() => if changed.is_err() { return },
            changed = pressure.changed() => if changed.is_err() { return },
            changed = handlers.changed() => if changed.is_err() { return },
            changed = images.changed() => if changed.is_err() { return },
            Ok(()) = device_changes.changed() => are_devices_changed = true,
            changed = drbd.changed() => if changed.is_err() { return },
            changed = ipv6.changed() => if changed.is_err() { return },
            changed = network.changed() => if changed.is_err() { return },
            changed = policies.changed() => if changed.is_err() { return },
            changed = attached.changed() => if changed.is_err() { return },
            changed = reservation.changed() => if changed.is_err() { return },
            changed = shutdown.changed() => if changed.is_err() { return },
            changed = unknown.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(NODE_STATUS_INTERVAL) => {}
        }
    }
}

/// Whether a sandbox of the last successful list still has its network namespace. Does not need the runtime.
fn has_running_sandbox(context: &Context) -> bool {
    let snapshot = context.runtime_cache.snapshot();
    let mut sandboxes = snapshot.pods.values().filter_map(|(_, observed)| observed.sandbox());
    sandboxes.any(|sandbox| sandbox.namespace.as_ref().is_some_and(|path| path.exists()))
}

/// The message about the last rollback, until it is acknowledged in the `node`. The agent remembers that, because a Node
/// that is deleted and registered again has no annotations.
fn unacknowledged_rollback(context: &Context, node: Option<&Value>) -> Option<String> {
    if let Some(until) = node.and_then(acknowledged_until) {
        let now = u64::try_from(base::clock::now().as_second()).unwrap_or(0);
        let number = context.floor.seen().rollback.map_or(0, |rollback| rollback.number);
        context.floor.acknowledge(acknowledged_number(until, number, now));
    }
    context.floor.seen().rollback.and_then(rollback_message)
}

/// Has the pods stopped that the cluster does not know, if an administrator asks for it, and takes the request back.
async fn stop_unknown_pods(context: &Context, node: &Value) {
    let Some(value) = node["metadata"]["annotations"][STOP].as_str() else { return };
    context.unknown_pods.send_if_modified(|unknown| unknown.stop(value));
    let path = format!("/api/v1/nodes/{}", context.options.node);
    let patch = json!({"metadata": {"annotations": {STOP: null}}});
    if let Err(error) = context.client.patch(&path, PatchKind::Merge, &patch).await {
        tracing::debug!(%error, "failed to remove the stop-unknown-pods annotation from the Node, retrying");
    }
}

/// Creates the Node. One that was deleted asks for the ranges of addresses that its pods have. They may be taken, and
/// masters of an older release know only the first.
async fn create(context: &Context, facts: &NodeFacts) -> Result<Value, Error> {
    let ranges = context.network.ranges();
    for count in (1..=ranges.len()).rev() {
        let mut node = facts.node();
        node["spec"]["podCIDR"] = json!(ranges[0]);
        if count > 1 {
            node["spec"]["podCIDRs"] = json!(ranges[..count]);
        }
        match context.client.create("/api/v1/nodes", &node).await {
            Err(error) if error.code() == Some(422) => {}
            outcome => return outcome,
        }
    }
    context.client.create("/api/v1/nodes", &facts.node()).await
}

/// The bytes that local volumes may take; `None` on a hollow node, and when that is not known.
async fn volume_room(context: &Context) -> Option<u64> {
    if context.options.hollow {
        return None;
    }
    let volumes = context.volumes.clone();
    let room = blocking(move || volumes.room()).await;
    room.inspect_err(|error| tracing::warn!(error, "failed to read local volume capacity")).ok()
}

/// Creates the Node if it is missing, and writes its labels and its status.
async fn write(context: &Context, facts: &NodeFacts, problems: &NodeProblems) -> Result<Value, Error> {
    let path = format!("/api/v1/nodes/{}", facts.options.node);
    let node = match context.client.get(&path).await {
        Ok(node) => node,
        Err(error) if error.is_not_found() => match create(context, facts).await {
            Err(error) if error.is_already_exists() || error.is_unknown() => context.client.get(&path).await?,
            outcome => outcome?,
        },
        Err(error) => return Err(error),
    };
    let outdated = facts.labels().into_iter().any(|(key, value)| node["metadata"]["labels"][key] != value);
    if outdated {
        let patch = json!({"metadata": {"labels": facts.labels()}});
        context.client.patch(&path, PatchKind::Merge, &patch).await?;
    }
    let room = volume_room(context).await;
    // After a start the reflector may not have the Node yet, and with it the acknowledgement.
    let rollback = unacknowledged_rollback(context, Some(&node));
    let problems = NodeProblems { rollback, ..problems.clone() };
    let mut patch = facts.patch(&node, &problems, room, base::clock::now());
    let report = device_resources::annotate(context, &node).await?;
    device_resources::add_amounts(&mut patch["status"], &report);
    let call = Call::new(Method::PATCH, format!("{path}/status"))
        .body(CONTENT_TYPE, patch.to_string())
        .deadline(STATUS_DEADLINE)
        .repeatable();
    context.client.json(call).await
}
