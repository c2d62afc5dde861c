//! The end of connections with pods of dead machines: the rules reset those that send something, and this those that
//! only wait.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use router::kernel::Error;
use tokio::sync::watch;

use crate::Routed;

/// The pause between calls for many connections, and after a failure.
const PAUSE: Duration = Duration::from_secs(1);
/// How often a failed call is repeated.
const ATTEMPTS: usize = 5;

/// Ends the connections with all pods that join `gone`, which holds what the router's rules refuse already.
pub(crate) async fn end(routed: Arc<Routed>, mut gone: watch::Receiver<BTreeSet<Ipv4Addr>>) {
    let (mut known, mut is_able) = (BTreeSet::new(), true);
    while is_able {
        let pods = gone.borrow_and_update().clone();
        let new: BTreeSet<Ipv4Addr> = pods.difference(&known).copied().collect();
        known = pods;
        if !new.is_empty() {
            is_able = end_all(&routed, &new).await;
        }
        if gone.changed().await.is_err() {
            return;
        }
    }
}

/// Ends connections, many of them in several calls; says whether the kernel can do so.
async fn end_all(routed: &Routed, pods: &BTreeSet<Ipv4Addr>) -> bool {
    let mut failures = 0;
    while failures < ATTEMPTS {
        match routed.router.end_connections(pods.clone()).await {
            Ok(false) => return true,
            Ok(true) => {}
            Err(error @ Error::Endless) => {
                tracing::warn!("{error}");
                return false;
            }
            Err(error) => {
                if failures == 0 {
                    tracing::warn!(%error, "failed to reset connections to unreachable node, retrying");
                }
                failures += 1;
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    true
}
