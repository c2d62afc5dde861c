//! Disk pressure: the disk for pods is checked periodically. While it is full, the node's condition DiskPressure keeps
//! further pods away, and a pod whose files alone fill the disk is evicted.

use crate::context::Context;
use crate::data_folder::DiskSpace;
use crate::limits::{DISK_CHECK_HEARTBEATS, DISK_FREE_MIN};
use crate::pod::termination::Eviction;
use base::Stopping;
use base::blocking;
use k8s_openapi::api::core::v1::Pod;
use pods::view;
use std::path::Path;
use std::sync::Arc;

/// Checks the disk until `stopping`.
pub(crate) async fn watch_disk_pressure(context: Arc<Context>, stopping: Stopping) {
    loop {
        if let Some(space) = check_disk(&context).await
            && context.disk_pressure.borrow().is_some()
        {
            evict(&context, space).await;
        }
        if !stopping.sleep(context.options.heartbeat * DISK_CHECK_HEARTBEATS).await {
            return;
        }
    }
}

/// Measures the disk, and sets or clears the condition.
pub(crate) async fn check_disk(context: &Context) -> Option<DiskSpace> {
    let folder = context.data_folder.clone();
    let space = blocking(move || folder.disk_space())
        .await
        .inspect_err(|error| tracing::warn!(error, "failed to read free disk space, retrying"))
        .ok()?;
    context.disk_pressure.send_if_modified(|pressure| {
        let message = disk_pressure(space, &context.options.dir, pressure.is_some());
        let changed = message.is_some() != pressure.is_some();
        if changed {
            match &message {
                Some(message) => tracing::warn!("{message}"),
                None => tracing::info!("disk pressure cleared"),
            }
            *pressure = message;
        }
        changed
    });
    Some(space)
}

/// Evicts the pod that fills the disk, if one does. No other pod is evicted while an evicted one still has files.
async fn evict(context: &Context, space: DiskSpace) {
    let folder = context.data_folder.clone();
    let Ok(usage) = blocking(move || Ok::<_, String>(folder.pod_usage())).await else { return };
    if usage.iter().any(|(uid, bytes)| *bytes > 0 && context.eviction(uid).is_some()) {
        return;
    }
    let critical: Vec<String> =
        context.pods().iter().filter(|pod| is_critical(pod)).filter_map(|pod| pod.metadata.uid.clone()).collect();
    if let Some((uid, bytes)) = pod_to_evict(usage.into_iter().filter(|(uid, _)| !critical.contains(uid)), space) {
        let message = format!(
            "The node was low on resource: ephemeral-storage. The pod's volumes and files used {bytes} bytes of the \
             disk, of which {} were free.",
            space.free_bytes
        );
        tracing::warn!(uid, bytes, "evicting pod due to disk pressure");
        context.evict(&uid, Eviction::immediate(message));
    }
}

/// Whether a pod is critical, by its priority (upstream's `SystemCriticalPriority` in pkg/apis/scheduling).
fn is_critical(pod: &Pod) -> bool {
    view::spec(pod).priority.is_some_and(|priority| priority >= 2_000_000_000)
}

/// The pod with the highest disk usage, if its eviction alone frees enough space.
fn pod_to_evict(usage: impl Iterator<Item = (String, u64)>, space: DiskSpace) -> Option<(String, u64)> {
    let lacking = (2 * free_min(space)).saturating_sub(space.free_bytes);
    usage.max_by_key(|(_, bytes)| *bytes).filter(|(_, bytes)| lacking > 0 && *bytes >= lacking)
}

/// The free bytes below which a disk counts as full.
fn free_min(space: DiskSpace) -> u64 {
    DISK_FREE_MIN.min(space.bytes / 20)
}

/// The message for the condition DiskPressure if the disk of `folder` is full. After it was full, twice as much space
/// must be free, so that the condition does not flap.
fn disk_pressure(space: DiskSpace, folder: &Path, was_full: bool) -> Option<String> {
    let factor = if was_full { 2 } else { 1 };
    let mebibytes = |bytes: u64| bytes / (1024 * 1024);
    let what = if space.free_bytes < factor * free_min(space) {
        format!("{} of {} MiB are free", mebibytes(space.free_bytes), mebibytes(space.bytes))
    } else if space.free_inodes.saturating_mul(100) < factor * space.inodes {
        format!("{} inodes are free", space.free_inodes)
    } else {
        return None;
    };
    Some(format!("the disk of {} is full: {what}; delete pods or files to free up space", folder.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_is_full_below_the_limit_and_until_twice_that_is_free() {
        let (mebibyte, gibibyte) = (1024 * 1024, 1024 * 1024 * 1024);
        for (bytes, free_bytes, inodes, free_inodes, was_full, full) in [
            (100 * gibibyte, 0, 0, 0, false, true),
            (100 * gibibyte, 511 * mebibyte, 0, 0, false, true),
            (100 * gibibyte, 600 * mebibyte, 0, 0, false, false),
            (100 * gibibyte, 600 * mebibyte, 0, 0, true, true),
            (100 * gibibyte, gibibyte, 0, 0, true, false),
            // On a small disk a twentieth of its size must be free.
            (100 * mebibyte, 6 * mebibyte, 0, 0, false, false),
            (100 * mebibyte, 4 * mebibyte, 0, 0, false, true),
            (100 * gibibyte, gibibyte, 1000, 9, false, true),
            (100 * gibibyte, gibibyte, 1000, 15, false, false),
            (100 * gibibyte, gibibyte, 1000, 15, true, true),
        ] {
            let space = DiskSpace { bytes, free_bytes, inodes, free_inodes };
            let message = disk_pressure(space, Path::new("/pods"), was_full);
            assert_eq!(message.is_some(), full, "{space:?} {was_full}: {message:?}");
        }
    }

    #[test]
    fn only_a_pod_that_frees_enough_space_is_evicted() {
        let space = DiskSpace { bytes: 2000, free_bytes: 50, inodes: 0, free_inodes: 0 };
        let evicted = |usage: &[(&str, u64)]| {
            pod_to_evict(usage.iter().map(|(uid, bytes)| ((*uid).to_owned(), *bytes)), space).map(|(uid, _)| uid)
        };
        assert_eq!(evicted(&[("a", 150), ("b", 1500)]).as_deref(), Some("b"));
        assert_eq!(evicted(&[("a", 149), ("b", 100)]), None, "something else fills it");
        assert_eq!(evicted(&[]), None);
    }
}
