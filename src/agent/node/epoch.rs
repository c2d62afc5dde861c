//! The newest epoch of the cluster, saved for the next start: an agent that restarts while only masters of an older epoch
//! answer must not follow them.

use crate::context::Context;
use crate::limits::WRITE_PAUSE;
use base::blocking;
use base::{Backoff, Stopping};
use std::sync::Arc;

/// Saves each newer epoch until `stopping`.
pub(crate) async fn save_epoch(context: Arc<Context>, stopping: Stopping) {
    let mut seen = context.client.epoch().subscribe();
    let mut saved = context.data_folder.epoch();
    let mut pause = Backoff::doubling(WRITE_PAUSE.0, WRITE_PAUSE.1);
    loop {
        let newest = seen.borrow_and_update().clone();
        if newest != saved {
            let (folder, epoch) = (context.data_folder.clone(), newest.clone());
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
