//! Updates of a running pod's configMap, secret, downwardAPI and projected volumes.

use crate::context::Context;
use base::blocking;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use pods::CONFIG_AGE;
use pods::config::{Freshness, volume_references};
use pods::view;
use std::sync::Arc;
use tokio::sync::OwnedMutexGuard;

/// The lock of a pod's volume files. While it is held, nobody else updates them.
pub(super) struct FilesLock {
    _guard: OwnedMutexGuard<()>,
}

impl FilesLock {
    /// Waits for the lock of a pod.
    ///
    /// # Errors
    /// With a message, when it stays taken.
    pub async fn acquire(context: &Context, pod: &Pod) -> Result<Self, String> {
        let lock = context.volumes.files_lock(pod.metadata.uid.as_deref().unwrap_or_default());
        let guard = base::within(CONFIG_AGE, "waiting for an update of the pod's volumes", lock.lock_owned()).await;
        guard.map(|guard| Self { _guard: guard }).map_err(|error| error.to_string())
    }

    /// Updates the files from their sources. While no master answers, they stay as they are.
    pub async fn update(&self, context: &Context, pod: &Arc<Pod>, freshness: Freshness) {
        let pod_ref = view::pod_ref(pod);
        let Ok(mut bundle) = context.fetch_config(pod, "", &volume_references(pod), freshness).await else {
            return;
        };
        if let Err(reason) = context.tokens.add_to(&mut bundle, pod).await {
            tracing::warn!(pod = %pod_ref, reason, "failed to renew projected token, retrying");
        }
        if context.options.hollow {
            return;
        }
        // Volumes cannot refer to the pod's addresses.
        let (folder, pod, downward) =
            (context.data_folder.pods.clone(), pod.clone(), context.downward_values(None, None));
        let _permit = context.volume_updates.acquire().await;
        let refreshed = blocking(move || {
            volumes::refresh(&folder, &pod, &downward, &bundle, &stamp(base::clock::now()));
            Ok::<(), String>(())
        });
        let _ = refreshed.await;
    }
}

/// The time for the names of updated volumes' folders.
pub(super) fn stamp(now: Timestamp) -> String {
    now.strftime("%Y_%m_%d_%H_%M_%S.%9f").to_string()
}
