//! The growth and the end of this node's local volumes: a volume that is given more capacity in the API grows, also while pods
//! use it, and the data of one that is deleted there are put away.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::Stopping;
use client::{ListWatch, PatchKind, Reflector, RevisionFloor};
use k8s_openapi::api::core::v1::PersistentVolume;
use placement::claims;
use serde_json::json;
use tokio::time::Instant;

use crate::context::Context;
use crate::local::LocalVolume;
use crate::provide::record_size;

/// How often deleted volumes are looked at, and failed steps retried.
const INTERVAL: Duration = Duration::from_secs(60);
/// How often volumes that are plain folders are measured.
const MEASURE_INTERVAL: Duration = Duration::from_secs(300);

/// The volumes that name this node in a label.
pub(crate) fn watch_volumes(
    context: &Context,
    label: &str,
    floor: RevisionFloor,
    stopping: &Stopping,
) -> Reflector<PersistentVolume> {
    let label = label.replace('/', "%2F");
    let path = format!("/api/v1/persistentvolumes?labelSelector={label}%3D{}", context.node);
    Reflector::start((*context.client).clone(), ListWatch { path, floor }, stopping, views::from_value)
}

/// Puts away the data of deleted volumes until `stopping`.
pub(crate) async fn reclaim(context: Arc<Context>, reflector: Reflector<PersistentVolume>, stopping: Stopping) {
    let (mut changes, mut replicas) = (reflector.subscribe(), context.local.replica_changes());
    let mut measured: Option<Instant> = None;
    let mut ages = None;
    let mut aged_at = Instant::now();
    loop {
        let list = reflector.snapshot();
        if list.synced {
            let reserved = list.objects.values().filter(|volume| claims::reserved_bytes(volume) > 0);
            let names = reserved.filter_map(|volume| Some(LocalVolume::of(volume)?.ok()?.name));
            context.local.set_reserved(names.collect());
        }
        for volume in list.objects.values() {
            let name = volume.metadata.name.as_deref().unwrap_or_default();
            if let Some(damage) = LocalVolume::of(volume).and_then(|local| context.local.damage(&local.ok()?)) {
                crate::moves::record(&context, volume, true, "VolumeDamaged", damage);
            }
            if let Err(reason) = grow(&context, volume).await {
                tracing::debug!(
                    volume = name,
                    reason,
                    "failed to expand volume online, deferring to the next pod start"
                );
            }
            if let Err(reason) = end(&context, volume).await {
                tracing::debug!(volume = name, reason, "failed to delete volume, retrying");
            }
        }
        if list.synced {
            let known = list.objects.values().filter_map(|volume| Some(LocalVolume::of(volume)?.ok()?.name)).collect();
            put_moved_away(&context, &known).await;
        }
        if context.local.unlimited_because().is_some() && measured.is_none_or(|at| at.elapsed() > MEASURE_INTERVAL) {
            measured = Some(Instant::now());
            for volume in list.objects.values() {
                measure(&context, volume).await;
            }
        }
        let passed = aged_at.elapsed();
        aged_at += passed;
        ages = context.local.remove_expired(ages, passed).await;
        tokio::select! {
            () = stopping.stopped() => return,
            changed = changes.changed() => if changed.is_err() { return },
            Ok(()) = replicas.changed() => {}
            () = tokio::time::sleep(INTERVAL) => {}
        }
    }
}

/// Writes down how much is in a volume that is a plain folder, for its claim to say so.
async fn measure(context: &Context, volume: &PersistentVolume) {
    let Some(Ok(local)) = LocalVolume::of(volume) else { return };
    let Some(used) = context.local.measure(&local.name).await else { return };
    let path = format!("/api/v1/persistentvolumes/{}", volume.metadata.name.as_deref().unwrap_or_default());
    let patch = json!({"metadata": {"uid": volume.metadata.uid, "annotations": {claims::USED: used.to_string()}}});
    if let Err(error) = context.client.patch(&path, PatchKind::Merge, &patch).await {
        tracing::debug!(%error, volume = local.name, "failed to report volume usage, retrying later");
    }
}

/// Lets a volume in use grow if it was given more capacity. The data of one that was created again are brought back.
async fn grow(context: &Context, volume: &PersistentVolume) -> Result<(), String> {
    let Some(Ok(local)) = LocalVolume::of(volume).filter(|_| volume.metadata.deletion_timestamp.is_none()) else {
        return Ok(());
    };
    // An older image among the deleted ones must not take the place of a replica's.
    if claims::replicas::active(volume).is_none_or(|it| it.record.phase == replica_model::Phase::Adopting) {
        let has_data = context.local.keep(&local).await?;
        // `barque restore --volume` creates a volume with a size that is not marked as made, and waits for this answer.
        if has_data && !local.is_made && local.recorded_bytes > 0 {
            return record_size(context, volume, local.recorded_bytes).await.map(drop);
        }
    }
    if local.is_growing && context.local.grow(&local).await? {
        record_size(context, volume, local.bytes).await?;
    }
    Ok(())
}

/// Puts the data of volumes away that this node has given to another one. What only the cluster says is not enough: it may have been
/// restored to a moment before they came here.
async fn put_moved_away(context: &Context, known: &BTreeSet<String>) {
    for name in context.local.names().difference(known).filter(|name| context.local.moved_to(name).is_some()) {
        let found = context.client.get(&format!("/api/v1/persistentvolumes/{name}")).await;
        let Ok(Ok(volume)) = found.map(views::from_value::<PersistentVolume>) else { continue };
        let is_elsewhere = claims::local_node(&volume).is_some_and(|node| node != context.node);
        let comes = claims::move_of(&volume).is_some_and(|(to, _)| to == context.node);
        if let Some(Ok(local)) =
            LocalVolume::of(&volume).filter(|_| is_elsewhere && !comes && context.local.moved_to(name).is_some())
        {
            context.local.forget_sent(name);
            match context.local.soft_delete(local).await {
                Ok(()) => {
                    tracing::info!(volume = name, "deleted local copy of moved volume")
                }
                Err(reason) => {
                    tracing::debug!(volume = name, reason, "failed to delete local copy of moved volume")
                }
            }
        }
    }
}

/// Puts the data of a volume away if it is being deleted, and says so in the API, which then forgets it.
async fn end(context: &Context, volume: &PersistentVolume) -> Result<(), String> {
    let finalizers = volume.metadata.finalizers.as_deref().unwrap_or_default();
    let is_last = finalizers.iter().all(|finalizer| finalizer == claims::DATA_FINALIZER);
    // Others may still need it: the claim that is bound to it, or a snapshot.
    if volume.metadata.deletion_timestamp.is_none() || finalizers.is_empty() || !is_last {
        return Ok(());
    }
    if claims::replicas::active(volume).is_some() {
        return Err("its replication has not ended yet".to_owned());
    }
    let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    match LocalVolume::of(volume) {
        // With the policy Retain the data stay where they are, for whoever creates the volume again.
        Some(Ok(local)) if policy != Some("Retain") => context.local.soft_delete(local).await?,
        _ => {}
    }
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let patch = json!({"metadata": {"uid": volume.metadata.uid, "finalizers": null}});
    match context.client.patch(&format!("/api/v1/persistentvolumes/{name}"), PatchKind::Merge, &patch).await {
        Ok(_) => Ok(()),
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}
