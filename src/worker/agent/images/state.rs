//! What the pulls of a node share.

use super::tag_locks::TagLocks;
use super::under_way::PrivatePulls;
use crate::data_folder::{OwnImages, PrivatePull, PulledImages};
use crate::limits::PULLS_PARALLEL;
use std::sync::{Mutex, PoisonError};
use tokio::sync::Semaphore;

/// The images of a node.
pub(crate) struct Images {
    /// The images that this node has pulled, and for whom.
    pub(super) pulled: Mutex<PulledImages>,
    /// What was saved of them. Locked while it is.
    pub(super) saved: tokio::sync::Mutex<PulledImages>,
    /// The images that this node may remove.
    pub(super) own: Mutex<OwnImages>,
    /// What was saved of them. Locked while it is.
    pub(super) own_saved: tokio::sync::Mutex<OwnImages>,
    /// The pulls with a login that are under way.
    pub(super) private_pulls: PrivatePulls,
    /// Those that the end of the last agent interrupted, until their images are recorded.
    pub(super) interrupted: tokio::sync::Mutex<Vec<PrivatePull>>,
    /// Acquired before a permit, so that pulls that wait for one tag do not block others.
    pub(super) tag_locks: TagLocks,
    /// Permits for pulling.
    pub(super) permits: Semaphore,
}

impl Images {
    /// Starts from the record in the data folder.
    pub fn new(saved: PulledImages, own: OwnImages, interrupted: Vec<PrivatePull>) -> Self {
        Self {
            own: Mutex::new(own.clone()),
            own_saved: tokio::sync::Mutex::new(own),
            pulled: Mutex::new(saved.clone()),
            saved: tokio::sync::Mutex::new(saved),
            private_pulls: PrivatePulls::default(),
            interrupted: tokio::sync::Mutex::new(interrupted),
            tag_locks: TagLocks::default(),
            permits: Semaphore::new(PULLS_PARALLEL),
        }
    }

    /// Whether this node has pulled the image with this id.
    pub fn was_pulled(&self, id: &str) -> bool {
        self.pulled.lock().unwrap_or_else(PoisonError::into_inner).ids().any(|pulled| pulled == id)
    }
}
