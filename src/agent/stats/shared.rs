//! The newest sample, for everything in the agent that reads usage.

use super::summary::Summary;
use std::sync::Arc;
use tokio::sync::watch;

/// The usage of this node.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    pub(super) samples: watch::Sender<Arc<Summary>>,
}

impl Stats {
    /// The newest sample; empty before the first, and on hollow nodes.
    pub fn latest(&self) -> Arc<Summary> {
        self.samples.borrow().clone()
    }

    /// Receives every sample: one at least every five seconds.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Summary>> {
        self.samples.subscribe()
    }
}
