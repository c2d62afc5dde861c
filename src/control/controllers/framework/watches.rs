//! The watches of one controller, and a cursor for controllers that keep derived state.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use objects::Resource;
use state::{Event, Revision, State};
use store::{FencedStore, Watch};

/// The interval at which a watch without events moves its position, so that compaction does not overtake it.
const REFRESH: Duration = Duration::from_secs(2);

type Batch = Result<Vec<Arc<Event>>, store::Error>;

/// Watches of many resources. An event polls only the watch of its resource.
#[derive(Default)]
pub(crate) struct Watches {
    /// The revision up to which the events of each resource were returned.
    positions: Vec<(Resource, Revision)>,
    /// Each with the index of its position.
    waiting: FuturesUnordered<BoxFuture<'static, (usize, Watch, Batch)>>,
}

impl Watches {
    /// Watches a resource from a revision on, unless it is watched already.
    pub fn add(&mut self, store: &FencedStore, resource: Resource, since: Revision) {
        if self.positions.iter().all(|(known, _)| *known != resource) {
            self.wait(self.positions.len(), store.watch(resource.clone(), since));
            self.positions.push((resource, since));
        }
    }

    /// The revision up to which the events of each resource were returned.
    pub fn positions(&self) -> &[(Resource, Revision)] {
        &self.positions
    }

    /// The next events, all of one resource. Safe to cancel.
    pub async fn next(&mut self) -> Batch {
        let Some((index, watch, batch)) = self.waiting.next().await else { return std::future::pending().await };
        self.positions[index].1 = watch.position();
        self.wait(index, watch);
        batch
    }

    fn wait(&mut self, index: usize, mut watch: Watch) {
        let next = async move {
            loop {
                if let Ok(batch) = tokio::time::timeout(REFRESH, watch.next()).await {
                    return (index, watch, batch);
                }
            }
        };
        self.waiting.push(next.boxed());
    }
}

/// Hands each event to derived state exactly once and in order: when the watch delivers it, or earlier when a sync needs
/// the derived state to match the state that it decides by.
#[derive(Debug, Default)]
pub(crate) struct Cursor {
    start: Revision,
    read: HashMap<Resource, Revision>,
}

impl Cursor {
    /// A cursor for watches that start at this state.
    pub fn at(state: &State) -> Self {
        Self { start: state.revision(), read: HashMap::new() }
    }

    /// Moves past an event of a watch; returns whether it was unread.
    pub fn pass(&mut self, event: &Event) -> bool {
        self.advance(&event.key().resource, event.revision()) < event.revision()
    }

    /// Moves to `state`, and returns the unread events of a resource. `None` if some may have been compacted: what was
    /// derived from the resource must then be read again.
    pub fn unread(&mut self, state: &State, resource: &Resource) -> Option<Vec<Arc<Event>>> {
        let read = self.advance(resource, state.revision());
        Some(state.events_after(resource, read)?.cloned().collect())
    }

    /// Returns the position before.
    fn advance(&mut self, resource: &Resource, to: Revision) -> Revision {
        let read = self.read.entry(resource.clone()).or_insert(self.start);
        std::mem::replace(read, to.max(*read))
    }
}
