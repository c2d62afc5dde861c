//! The newest sample, for everything in the agent that reads usage.

use super::collector::Collector;
use super::figures::Figures;
use super::summary::Summary;
use std::sync::Arc;
use tokio::sync::{Mutex, Notify, watch};

/// The usage of this node.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    pub(super) samples: watch::Sender<Arc<Summary>>,
    pub(super) collector: Arc<Mutex<Collector>>,
    pub(super) figures: Arc<Figures>,
    /// Held while a response for a scraper is built, which bounds the memory and the threads of scrapes.
    pub(super) scrape: Arc<Mutex<()>>,
    /// Notified when a storage figure has changed enough to be published early.
    pub(super) sample_due: Notify,
    /// Notified when containers have started or ended.
    pub(super) storage_due: Notify,
}

impl Stats {
    /// The newest periodic sample; empty before the first, and on hollow nodes that report no usage.
    pub fn latest(&self) -> Arc<Summary> {
        self.samples.borrow().clone()
    }

    /// Receives every periodic sample: one at least every five seconds, and at most every second.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Summary>> {
        self.samples.subscribe()
    }
}
