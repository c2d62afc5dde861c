//! What follows a change of rules. A client whose first packet to a pod was lost sends it again after a second, and the kernel
//! leads it to the same pod, which may have ended by then. So such clients are led elsewhere before the pod's agent hears that
//! this node sends nothing to the pod any more.

use crate::Routed;
use crate::context::Context;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// How long an answer to a first packet may be on its way; on busy processors it takes longer than on the network.
const HANDSHAKE: Duration = Duration::from_millis(100);

/// Publishes the revision that the rules follow, once nobody waits for an endpoint that they have withdrawn. `changes` has the
/// revision of the last change of the rules.
pub(crate) async fn follow(context: Arc<Context>, routed: Arc<Routed>, mut changes: watch::Receiver<u64>) {
    while changes.changed().await.is_ok() {
        let revision = *changes.borrow_and_update();
        let withdrawn = routed.router.withdrawn();
        if !withdrawn.is_empty() {
            tokio::time::sleep(HANDSHAKE).await;
            if let Err(error) = routed.router.redirect(withdrawn).await {
                tracing::debug!(%error, "failed to redirect pending connections from withdrawn endpoints");
            }
        }
        context.network.applied.send_replace(revision);
    }
}
