//! The newest epoch of the cluster, saved for the next start: an agent that restarts while only masters of an older epoch
//! answer must not follow them.

use crate::data_folder::DataFolder;
use crate::limits::WRITE_PAUSE;
use base::{Backoff, Stopping, blocking};
use client::NewestEpoch;

/// Saves each newer epoch until `stopping`.
pub(crate) async fn save_epoch(epoch: NewestEpoch, folder: DataFolder, stopping: Stopping) {
    let mut seen = epoch.subscribe();
    let mut saved = folder.epoch();
    let mut pause = Backoff::doubling(WRITE_PAUSE.0, WRITE_PAUSE.1);
    loop {
        let newest = seen.borrow_and_update().clone();
        if newest != saved {
            let (folder, epoch) = (folder.clone(), newest.clone());
            match blocking(move || folder.save_epoch(&epoch)).await {
                Ok(()) => {
                    tracing::info!(epoch = %newest, "cluster was rebuilt or restored, rejecting masters of earlier epochs");
                    saved = newest;
                    pause.reset();
                }
                Err(error) => {
                    tracing::warn!(error, "failed to save cluster epoch, retrying");
                    if !stopping.sleep(pause.next_delay()).await {
                        return;
                    }
                    continue;
                }
            }
        }
        if !matches!(stopping.unless(seen.changed()).await, Some(Ok(()))) {
            return;
        }
    }
}
