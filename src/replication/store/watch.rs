//! Watches: a position in the history, and an inbox with the revisions that are still to be read. A watch holds no
//! events, so a slow reader costs a few kilobytes at most.

use std::sync::Arc;

use objects::Resource;
use state::{Event, Revision, State};

use crate::subscriptions::{Inbox, Unread, before};
use crate::{Error, Filter, Replica};

/// Most events returned at once, so that one reader does not hold a whole burst.
const BATCH_MAX: usize = 500;

/// Most events examined at once by a filtered watch that searches the history.
const SEARCH_MAX: usize = 4096;

/// Changes of one resource, in order and without a gap.
pub struct Watch {
    replica: Arc<Replica>,
    resource: Resource,
    filter: Filter,
    at: Revision,
    inbox: Arc<Inbox>,
    subscription: u64,
}

impl Watch {
    pub(crate) fn new(replica: Arc<Replica>, resource: Resource, filter: Filter, at: Revision) -> Self {
        // Subscribed before the first search, so that no change falls between the two.
        let inbox = Arc::new(Inbox::default());
        inbox.add_all_after(at);
        let subscription = replica.subscriptions().add(&resource, &filter, &inbox);
        Self { replica, resource, filter, at, inbox, subscription }
    }

    /// The revision up to which all events were returned, or did not concern this watch: a bookmark.
    pub fn position(&self) -> Revision {
        self.at
    }

    /// Whether the watch was notified of changes that [`Watch::ready`] has not examined yet.
    pub fn is_behind(&self) -> bool {
        !self.inbox.is_empty()
    }

    /// Events after the position that are available now; empty when there are none. A filtered watch that is far behind
    /// may also return none while it [is behind](Watch::is_behind).
    ///
    /// # Errors
    /// [`Error::Compacted`] when events that may concern this watch were compacted before it read them: list again.
    pub fn ready(&mut self) -> Result<Vec<Arc<Event>>, Error> {
        // Read first: the inbox has received all changes up to this revision.
        let notified = self.replica.notified();
        let (mut events, mut position) = (Vec::new(), notified);
        match self.inbox.take() {
            Unread::Nothing => {}
            Unread::After(revision) => return self.search(self.at.max(revision)),
            Unread::Revisions(revisions) => {
                let state = self.replica.shared();
                for revision in revisions.into_iter().filter(|revision| *revision > self.at) {
                    if revision <= state.history_start(&self.resource) {
                        return Err(self.compacted(&state, before(revision)));
                    }
                    let event = state.event(&self.resource, revision).filter(|event| self.filter.concerns(event));
                    events.extend(event.cloned());
                    position = position.max(revision);
                }
            }
        }
        self.at = self.at.max(position);
        Ok(events)
    }

    /// Marks an event of the last batch, and all later ones, as unread. A reader that cannot handle the whole batch yet
    /// need not keep the rest in memory.
    pub fn put_back(&mut self, first_unread: &Event) {
        self.at = before(first_unread.revision());
        self.inbox.add_all_after(self.at);
    }

    /// Reads one batch from the history.
    fn search(&mut self, after: Revision) -> Result<Vec<Arc<Event>>, Error> {
        let state = self.replica.shared();
        let (mut events, mut position) = (Vec::new(), after.max(state.revision()));
        let unread = state.events_after(&self.resource, after).ok_or_else(|| self.compacted(&state, after))?;
        for (examined, event) in (1..).zip(unread) {
            if self.filter.concerns(event) {
                events.push(Arc::clone(event));
            }
            if events.len() == BATCH_MAX || examined == SEARCH_MAX {
                position = event.revision();
                self.inbox.add_all_after(position);
                break;
            }
        }
        self.at = position;
        Ok(events)
    }

    /// The error for lost events after a revision. They stay unread, so that later calls fail too and do not skip them.
    fn compacted(&self, state: &State, after: Revision) -> Error {
        self.inbox.add_all_after(after);
        Error::Compacted { asked: after, compacted: state.history_start(&self.resource) }
    }

    /// The next events, at least one; waits for them. Safe to drop and call again.
    ///
    /// # Errors
    /// As [`Watch::ready`].
    pub async fn next(&mut self) -> Result<Vec<Arc<Event>>, Error> {
        loop {
            let events = self.ready()?;
            if !events.is_empty() {
                return Ok(events);
            }
            if self.is_behind() {
                tokio::task::yield_now().await;
            } else {
                self.inbox.wake.notified().await;
            }
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.replica.subscriptions().remove(&self.resource, &self.filter, self.subscription);
    }
}
