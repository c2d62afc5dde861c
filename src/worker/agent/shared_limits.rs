//! The limits that the hollow nodes of one process share, because they share its CPUs.

use crate::limits::{HOLLOW_EVENT_POSTS_PARALLEL, HOLLOW_POD_STARTS_PARALLEL};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Limits the concurrent work of hollow nodes. Clones share the limits.
#[derive(Debug, Clone)]
pub struct SharedLimits {
    /// A new pod holds a permit until it has its first status.
    pub(crate) pod_starts: Arc<Semaphore>,
    /// Permits for posting events.
    pub(crate) event_posts: Arc<Semaphore>,
}

impl Default for SharedLimits {
    fn default() -> Self {
        Self {
            pod_starts: Arc::new(Semaphore::new(HOLLOW_POD_STARTS_PARALLEL)),
            event_posts: Arc::new(Semaphore::new(HOLLOW_EVENT_POSTS_PARALLEL)),
        }
    }
}
