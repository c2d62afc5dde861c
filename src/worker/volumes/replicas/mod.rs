//! This node's replicas of volumes: one task for each, which wakes when its PersistentVolume or a DRBD device changes.
//! See `docs/design/replicated-volumes.md`.

mod host;
mod replica;
mod saved;
mod worker;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::Stopping;
use client::{Reflector, RevisionFloor};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use k8s_openapi::api::core::v1::PersistentVolume;
use placement::claims::replicas;
use replica_model::api::{Message, Report};
use tokio::sync::watch;

use crate::context::Context;
use crate::drbd;
use crate::local::LocalVolume;
use crate::reclaim::watch_volumes;
pub use host::ReplicaHost;
use replica::Replica;
use worker::{CHECK_INTERVAL, Hint, Worker};

/// How often `/proc/drbd` is read while the node has replicas.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How often a machine without DRBD is checked again.
const PROBE_INTERVAL: Duration = Duration::from_secs(60);
/// How long a shutdown waits for the devices to be removed.
const STOP_DEADLINE: Duration = Duration::from_secs(8);

/// Runs the replicas. `primaries` are the volumes whose data the API has on this node.
pub(crate) async fn run(
    context: Arc<Context>,
    host: Arc<dyn ReplicaHost>,
    primaries: Reflector<PersistentVolume>,
    floor: RevisionFloor,
    stopping: Stopping,
) {
    let on_disk = || context.local.folder().map(saved::names).unwrap_or_default();
    while context.drbd.borrow().is_none() && on_disk().is_empty() {
        tokio::time::sleep(PROBE_INTERVAL).await;
        context.probe_drbd().await;
    }
    let lists = [primaries, watch_volumes(&context, replicas::SECONDARY_LABEL, floor, &stopping)];
    let [mut first, mut second] = lists.each_ref().map(Reflector::subscribe);
    let (mut workers, mut running) = (BTreeMap::<String, watch::Sender<Hint>>::new(), FuturesUnordered::new());
    let (mut devices, mut stops) = (Arc::default(), context.stops_replicas.subscribe());
    let (mut probes, mut ticks) = (tokio::time::interval(PROBE_INTERVAL), tokio::time::interval(POLL_INTERVAL));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let (mut names, mut revisions) =
            (BTreeMap::from_iter(on_disk().into_iter().map(|it| (it.clone(), it))), BTreeMap::new());
        for list in lists.iter().map(Reflector::snapshot) {
            for (name, volume) in list.objects.iter() {
                let Some(Ok(local)) = LocalVolume::of(volume) else { continue };
                names.extend(replicas::active(volume).map(|_| (local.name.clone(), name.clone())));
                let revision = (list.epoch.number(), volume.metadata.resource_version.clone().unwrap_or_default());
                // During a takeover both watches can show it, and a change in either has to count.
                revisions.entry(local.name).or_insert_with(|| (revision.0, String::new())).1 += &revision.1;
            }
        }
        for (name, volume) in names {
            workers.entry(name.clone()).or_insert_with(|| {
                let (hints, receiver) = watch::channel(Hint::default());
                running.push(Box::pin(serve(&context, &host, name, volume, receiver)));
                hints
            });
        }
        for (name, hints) in &workers {
            let hint =
                Hint { revision: revisions.remove(name), devices: Arc::clone(&devices), is_stopping: *stops.borrow() };
            hints.send_if_modified(|known| std::mem::replace(known, hint.clone()) != hint);
        }
        let device_change = async {
            loop {
                ticks.tick().await;
                if let Some(found) = drbd::devices().ok().filter(|found| *found != *devices) {
                    return found;
                }
            }
        };
        tokio::select! {
            Some(name) = running.next() => drop(workers.remove(&name)),
            found = device_change, if !workers.is_empty() => devices = Arc::new(found),
            Ok(()) = first.changed() => {}
            Ok(()) = second.changed() => {}
            Ok(()) = stops.changed() => {}
            _ = probes.tick(), if context.drbd.borrow().is_none() => context.probe_drbd().await,
        }
    }
}

/// Runs the replica with the handle `name`, and returns that.
async fn serve(
    context: &Arc<Context>,
    host: &Arc<dyn ReplicaHost>,
    name: String,
    volume: String,
    hints: watch::Receiver<Hint>,
) -> String {
    match Replica::open(context, host, &name, &volume).await {
        Ok(replica) => Worker::new(replica).run(hints).await,
        Err(error) => {
            tracing::warn!(volume, error, "failed to open a replica, retrying");
            let _ = report_failure(context, volume, error).await;
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
    // A watch may still show a volume that is gone.
    tokio::time::sleep(POLL_INTERVAL).await;
    name
}

/// Reports a replica without a saved state. Restored masters would take that for having no newer record, so they get none.
async fn report_failure(context: &Context, volume: String, error: String) -> Result<(), String> {
    let report = Some(Report { failure: Some(error), ..Report::default() });
    let message = Message { volume, report, ..Message::default() };
    let answer = worker::send(context, &message).await?;
    if let Some(found) =
        answer.volume.as_ref().and_then(replicas::active).filter(|it| it.record.is_verified(answer.epoch))
    {
        worker::send(context, &Message { uid: found.uid, epoch: answer.epoch, ..message }).await?;
    }
    Ok(())
}

/// Detaches all replicas for a shutdown of the machine, so that only changes are copied after the next boot.
pub async fn stop_replicas(context: &Context) {
    context.stops_replicas.send_replace(true);
    if tokio::time::timeout(STOP_DEADLINE, context.attached_replicas.closed()).await.is_err() {
        tracing::warn!("timed out detaching replicas; all their blocks are compared after the next boot");
    }
}
