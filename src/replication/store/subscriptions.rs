//! Routes each change to the inboxes of the watches that it concerns. An inbox holds a bounded number of revisions; the
//! events themselves stay in the history.
//!
//! A topic is a namespace, and a name, node or label. A watch that resumes from an older revision, or whose inbox has
//! overflowed, searches the history instead.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use objects::Resource;
use state::{Event, Revision};
use tokio::sync::Notify;

use crate::filter::{self, Filter, Topic};

/// Most revisions in an inbox. A watch that falls further behind searches the history instead.
pub(crate) const INBOX_MAX: usize = 500;

/// What a watch has not read yet.
#[derive(Debug, Default)]
pub(crate) enum Unread {
    #[default]
    Nothing,
    /// Exactly these changes, in order; at least one.
    Revisions(Vec<Revision>),
    /// Any change after this revision.
    After(Revision),
}

/// The unread changes of one watch, and its wake-up.
#[derive(Default)]
pub(crate) struct Inbox {
    unread: Mutex<Unread>,
    pub wake: Notify,
}

impl Inbox {
    /// Empties the inbox.
    pub fn take(&self) -> Unread {
        std::mem::take(&mut *self.lock())
    }

    /// Whether there is nothing to read.
    pub fn is_empty(&self) -> bool {
        matches!(*self.lock(), Unread::Nothing)
    }

    /// Marks all changes after a revision as unread.
    pub fn add_all_after(&self, revision: Revision) {
        let mut unread = self.lock();
        let oldest = match &*unread {
            Unread::Nothing => {
                self.wake.notify_one();
                revision
            }
            Unread::Revisions(revisions) => revisions.first().map_or(revision, |first| before(*first)),
            Unread::After(known) => *known,
        };
        *unread = Unread::After(oldest.min(revision));
    }

    /// Marks one change as unread. Changes arrive in order, and the same one may be repeated.
    fn add(&self, revision: Revision) {
        let mut unread = self.lock();
        match &mut *unread {
            Unread::Nothing => {
                *unread = Unread::Revisions(vec![revision]);
                self.wake.notify_one();
            }
            Unread::Revisions(revisions) if revisions.last() == Some(&revision) => {}
            Unread::Revisions(revisions) if revisions.len() < INBOX_MAX => revisions.push(revision),
            Unread::Revisions(revisions) => *unread = Unread::After(before(revisions[0])),
            Unread::After(known) => *known = before(revision).min(*known),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Unread> {
        self.unread.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The revision before another.
pub(crate) fn before(revision: Revision) -> Revision {
    Revision(revision.0.saturating_sub(1))
}

/// Inboxes by the ID of their subscription.
type Inboxes = HashMap<u64, Arc<Inbox>>;

/// The watches of one resource.
#[derive(Default)]
struct Watchers {
    unfiltered: Inboxes,
    /// The newest revision of the last batch that `unfiltered` was notified of.
    notified: Revision,
    by_topic: HashMap<Topic, Inboxes>,
}

/// All watches of a replica.
#[derive(Default)]
pub(crate) struct Subscriptions {
    by_resource: HashMap<Resource, Watchers>,
    last_id: u64,
}

impl Subscriptions {
    /// Adds a watch, and returns the ID for [`Self::remove`].
    pub fn add(&mut self, resource: &Resource, filter: &Filter, inbox: &Arc<Inbox>) -> u64 {
        self.last_id += 1;
        let watchers = self.by_resource.entry(resource.clone()).or_default();
        match filter.topics() {
            None => drop(watchers.unfiltered.insert(self.last_id, Arc::clone(inbox))),
            Some(topics) => {
                for topic in topics {
                    watchers.by_topic.entry(topic).or_default().insert(self.last_id, Arc::clone(inbox));
                }
            }
        }
        self.last_id
    }

    /// Removes a watch.
    pub fn remove(&mut self, resource: &Resource, filter: &Filter, id: u64) {
        let Some(watchers) = self.by_resource.get_mut(resource) else { return };
        watchers.unfiltered.remove(&id);
        for topic in filter.topics().into_iter().flatten() {
            if let Some(inboxes) = watchers.by_topic.get_mut(&topic) {
                inboxes.remove(&id);
                if inboxes.is_empty() {
                    watchers.by_topic.remove(&topic);
                }
            }
        }
        if watchers.unfiltered.is_empty() && watchers.by_topic.is_empty() {
            self.by_resource.remove(resource);
        }
    }

    /// Notifies the watches that a batch of changes concerns.
    pub fn notify(&mut self, events: &[Arc<Event>]) {
        let Some(newest) = events.last().map(|event| event.revision()) else { return };
        for event in events {
            let Some(watchers) = self.by_resource.get_mut(&event.key().resource) else { continue };
            // Once per batch: these watches read all changes after the first from the history.
            if std::mem::replace(&mut watchers.notified, newest) != newest {
                watchers.unfiltered.values().for_each(|inbox| inbox.add_all_after(before(event.revision())));
            }
            if !watchers.by_topic.is_empty() {
                filter::for_each_topic(event, |topic| {
                    let inboxes = watchers.by_topic.get(&topic).into_iter().flat_map(HashMap::values);
                    inboxes.for_each(|inbox| inbox.add(event.revision()));
                });
            }
        }
    }

    /// Makes every watch search the history after a revision.
    pub fn notify_all(&mut self, after: Revision) {
        for watchers in self.by_resource.values_mut() {
            watchers.notified = Revision::default();
            let groups = watchers.by_topic.values().chain([&watchers.unfiltered]);
            groups.flat_map(HashMap::values).for_each(|inbox| inbox.add_all_after(after));
        }
    }

    /// Whether there are no watches.
    #[cfg(test)]
    pub fn is_empty(&self) -> bool {
        self.by_resource.is_empty()
    }
}
