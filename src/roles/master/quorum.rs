//! The loss of the quorum in this master's log: once when it is lost, once when it is back.

use std::sync::Arc;
use std::time::Duration;

use base::Stopping;
use consensus::Consensus;
use tracing::{info, warn};

/// Interval between checks.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// Logs the loss of the quorum and its return, until `stopping`.
pub async fn watch(consensus: Arc<Consensus>, stopping: Stopping) {
    let mut logged = None;
    while stopping.sleep(CHECK_EVERY).await {
        let missing = consensus.missing_quorum();
        if missing == logged {
            continue;
        }
        match &missing {
            Some(reason) => warn!(
                "{reason}. Until another master is back, API requests fail, except reads with resourceVersion=0; \
                 containers keep running"
            ),
            None => info!("quorum restored"),
        }
        logged = missing;
    }
}
