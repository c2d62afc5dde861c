//! Snapshots of this node's local volumes: taken when the API asks for them, and deleted with their VolumeSnapshotContent.

use std::sync::Arc;
use std::time::Duration;

use base::Stopping;
use client::{ListWatch, PatchKind, Reflector, RevisionFloor};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolume;
use objects::time;
use placement::claims;
use placement::claims::{DATA_FINALIZER, SnapshotData};
use serde_json::{Value, json};

use crate::claimed::ClaimedVolumes;
use crate::context::Context;
use crate::local::{LocalVolume, Uncopied};

const CONTENTS: &str = "/apis/snapshot.storage.k8s.io/v1/volumesnapshotcontents";
/// How often failed steps are retried.
const INTERVAL: Duration = Duration::from_secs(30);

/// Takes and deletes snapshots until `stopping`. A node that never had a volume has none, and need not ask for them.
pub(crate) async fn keep_snapshots(
    context: Arc<Context>,
    volumes: Reflector<PersistentVolume>,
    floor: RevisionFloor,
    stopping: Stopping,
) {
    let mut known = volumes.subscribe();
    while !volumes.snapshot().synced || volumes.snapshot().objects.is_empty() && !context.local.has_snapshots() {
        if !matches!(stopping.unless(known.changed()).await, Some(Ok(()))) {
            return;
        }
    }
    let label = claims::NODE_LABEL.replace('/', "%2F");
    let path = format!("{CONTENTS}?labelSelector={label}%3D{}", context.node);
    let reflector = Reflector::start((*context.client).clone(), ListWatch { path, floor }, &stopping, Ok::<Value, !>);
    let (mut changes, mut releases) = (reflector.subscribe(), context.local.releases());
    loop {
        let list = reflector.snapshot();
        let all: Vec<SnapshotData> = list.objects.values().filter_map(|content| SnapshotData::of(content)).collect();
        let reserved = all.iter().filter(|data| data.is_granted && data.room > 0).map(|data| data.handle.clone());
        context.local.set_reserved_snapshots(reserved.collect());
        for content in list.objects.values() {
            if let Err(reason) = keep(&context, &volumes, content).await {
                let name = content["metadata"]["name"].as_str().unwrap_or_default();
                tracing::debug!(name, reason, "failed to reconcile snapshot, retrying");
            }
        }
        tokio::select! {
            () = stopping.stopped() => return,
            changed = changes.changed() => if changed.is_err() { return },
            changed = releases.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(INTERVAL) => {}
        }
    }
}

/// Takes a snapshot, or deletes it.
async fn keep(context: &Context, volumes: &Reflector<PersistentVolume>, content: &Value) -> Result<(), String> {
    let Some(data) = SnapshotData::of(content) else { return Ok(()) };
    let path = format!("{CONTENTS}/{}", data.content);
    if !content["metadata"]["deletionTimestamp"].is_null() {
        return end(context, content, &data, &path).await;
    }
    if data.is_ready || data.volume.is_some() && !data.is_granted {
        return Ok(());
    }
    // Data that a person has registered are there already.
    let volume = data.volume.clone().unwrap_or_default();
    let folder = context.folders.clone();
    let in_use = move || ClaimedVolumes::in_use(&folder);
    let known = volumes.snapshot();
    let source = known.objects.values().filter_map(|one| LocalVolume::of(one)?.ok()).find(|one| one.name == volume);
    let taken = if let Some(damage) = source.and_then(|source| context.local.damage(&source)) {
        Err(Uncopied::Failed(damage))
    } else if claims::is_file_name(&data.handle) {
        context.local.take_snapshot(&volume, &data.handle, in_use, data.room > 0).await
    } else {
        let reason = "is no name of a snapshot: use letters, digits and hyphens";
        Err(Uncopied::Failed(format!("snapshotHandle {:?} {reason}", data.handle)))
    };
    context.local.set_awaited(&volume, taken == Err(Uncopied::InUse));
    let status = match taken {
        Ok(taken) => {
            let at = Timestamp::try_from(taken.at).map_or(0, Timestamp::as_nanosecond);
            json!({"readyToUse": true, "snapshotHandle": data.handle, "restoreSize": taken.bytes,
                "creationTime": i64::try_from(at).unwrap_or(0), "error": null})
        }
        Err(reason) => {
            let message = match reason {
                Uncopied::InUse => format!(
                    "the file system of {} cannot snapshot a volume that is in use: the snapshot is taken when its pod \
                     stops; scale a Deployment to zero for that. Put volumesDir on XFS for immediate snapshots",
                    context.node
                ),
                Uncopied::Failed(reason) => reason,
            };
            if content["status"]["error"]["message"] == message.as_str() {
                return Ok(());
            }
            json!({"readyToUse": false, "error": {"message": message, "time": time::format(base::clock::now())}})
        }
    };
    let patch = json!({"status": status});
    context
        .client
        .patch(&format!("{path}/status"), PatchKind::Merge, &patch)
        .await
        .map_err(|error| error.to_string())?;
    Ok(())
}

/// Deletes the data of a snapshot that is being deleted in the API, which then forgets it.
async fn end(context: &Context, content: &Value, data: &SnapshotData, path: &str) -> Result<(), String> {
    let finalizers = content["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
    if finalizers.is_empty() || finalizers.iter().any(|one| one != DATA_FINALIZER) {
        return Ok(());
    }
    if let Some(volume) = &data.volume {
        context.local.set_awaited(volume, false);
    }
    // With the policy Retain the data stay, for whoever registers them again.
    if content["spec"]["deletionPolicy"] == "Delete" && claims::is_file_name(&data.handle) {
        context.local.delete_snapshot(&data.handle).await?;
    }
    let patch = json!({"metadata": {"uid": content["metadata"]["uid"], "finalizers": null}});
    match context.client.patch(path, PatchKind::Merge, &patch).await {
        Ok(_) => Ok(()),
        Err(error) if error.is_not_found() => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}
