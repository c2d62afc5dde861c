//! Compacted events that a master keeps in memory, so that heavy writes of one resource do not expire the watches and page
//! tokens of others.
//!
//! The replicated history is compacted up to one revision for all resources. When that happens early, because of its
//! size, the events of resources with few changes move here until they have reached their age.
//!
//! This is a cache. It is in no row, snapshot or digest, no result of `apply` depends on it, and a restart loses it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use imbl::OrdMap;
use objects::Resource;

use crate::{Event, Revision};

/// Events of one resource, with their total weight.
#[derive(Clone, Default)]
pub(crate) struct Events {
    by_revision: OrdMap<Revision, Arc<Event>>,
    weight: u64,
}

impl Events {
    pub fn weight(&self) -> u64 {
        self.weight
    }

    pub fn get(&self, revision: &Revision) -> Option<&Arc<Event>> {
        self.by_revision.get(revision)
    }

    pub fn insert(&mut self, event: Arc<Event>) {
        self.weight += event.weight();
        self.by_revision.insert(event.revision(), event);
    }

    /// Removes the oldest event, unless it is newer than `until`.
    pub fn pop_until(&mut self, until: Revision) -> Option<Arc<Event>> {
        let oldest = self.by_revision.get_min().map(|(revision, _)| *revision).filter(|oldest| *oldest <= until)?;
        self.by_revision.remove(&oldest).inspect(|event| self.weight -= event.weight())
    }

    /// Those after a revision, oldest first.
    pub fn after(&self, revision: Revision) -> impl DoubleEndedIterator<Item = &Arc<Event>> {
        self.by_revision.range(Revision(revision.0.saturating_add(1))..).map(|(_, event)| event)
    }
}

/// Of each resource, all compacted events after [`Retained::start`].
#[derive(Clone, Default)]
pub(crate) struct Retained {
    /// Revisions up to this one have expired for all resources.
    expired: Revision,
    /// The newest event of a resource that was discarded for lack of space.
    discarded: BTreeMap<Resource, Revision>,
    events: BTreeMap<Resource, Events>,
    /// The revision and time of the newest event of each compaction, oldest first.
    compactions: VecDeque<(Revision, u64)>,
}

impl Retained {
    /// An empty one for a history that is compacted up to this revision.
    pub fn new(expired: Revision) -> Self {
        Self { expired, ..Self::default() }
    }

    /// The revision after which no event of a resource is missing.
    pub fn start(&self, resource: &Resource) -> Revision {
        self.discarded.get(resource).map_or(self.expired, |discarded| self.expired.max(*discarded))
    }

    pub fn events(&self, resource: &Resource) -> Option<&Events> {
        self.events.get(resource)
    }

    /// Takes the events of one compaction, oldest first, except those of `heavy` resources. Events from before
    /// `oldest_ms` expire; beyond `bytes_max`, the largest resources lose theirs.
    pub fn add(&mut self, compacted: Vec<Arc<Event>>, heavy: &[Resource], oldest_ms: u64, bytes_max: u64) {
        self.compactions.extend(compacted.last().map(|event| (event.revision(), event.at_ms)));
        for event in compacted {
            let resource = event.key().resource.clone();
            if heavy.contains(&resource) {
                self.discard(resource, event.revision());
            } else {
                self.events.entry(resource).or_default().insert(event);
            }
        }
        self.expire(oldest_ms);
        while self.events.values().map(Events::weight).sum::<u64>() > bytes_max
            && let Some((resource, events)) = self.events.iter().max_by_key(|(_, events)| events.weight)
            && let Some((newest, _)) = events.by_revision.get_max()
        {
            let (resource, newest) = (resource.clone(), *newest);
            self.discard(resource, newest);
        }
    }

    fn discard(&mut self, resource: Resource, newest: Revision) {
        self.events.remove(&resource);
        self.discarded.insert(resource, newest);
    }

    fn expire(&mut self, oldest_ms: u64) {
        while let Some(&(revision, _)) = self.compactions.front().filter(|(_, at_ms)| *at_ms < oldest_ms) {
            self.expired = revision;
            self.compactions.pop_front();
        }
        self.discarded.retain(|_, newest| *newest > self.expired);
        self.events.retain(|_, events| {
            while events.pop_until(self.expired).is_some() {}
            events.weight > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use objects::Key;

    use super::*;
    use crate::tests::{put, reloaded, transaction};
    use crate::{Change, Command, HistoryLimits, State, Transaction};

    /// Writes an object several times at a time of the log, and compacts as the leader does. Returns the revision before.
    fn write(state: &mut State, resource: &str, times: usize, bytes: usize, at_ms: u64) -> Revision {
        let (before, versions) = (state.revision(), ["a", "b"].map(|text| put("o", &text.repeat(bytes))));
        for version in versions.iter().cycle().take(times) {
            let Change::Put { object, .. } = version.clone() else { unreachable!() };
            let changes = vec![Change::Put { key: Key::new(resource, "d", "o"), object }];
            let write = Transaction { at_ms, ..transaction(state.revision().0.into(), vec![], changes) };
            state.apply(1, &Command::Transact(vec![write])).unwrap();
        }
        if let Some(until) = state.compaction_due(at_ms, HistoryLimits::default()) {
            // A compaction whose outcome was unknown is repeated.
            (0..2).for_each(|_| drop(state.apply(1, &Command::Compact { until }).unwrap()));
        }
        before
    }

    fn revisions(state: &State, resource: &str, after: Revision) -> Option<Vec<u64>> {
        Some(state.events_after(&resource.into(), after)?.map(|event| event.revision().0).collect())
    }

    #[test]
    fn heavy_writes_expire_only_their_own_resource_until_the_others_are_old() {
        let (mut state, first) = (State::default(), Revision(1));
        write(&mut state, "pods", 4, 10, 0);
        write(&mut state, "configmaps", 80, 1_000_000, 1_000);
        write(&mut state, "pods", 2, 10, 2_000);
        assert_eq!(revisions(&state, "configmaps", first), None);
        assert_eq!(revisions(&state, "pods", first).unwrap(), [2, 3, 4, 85, 86]);
        assert_eq!(revisions(&state, "secrets", first), Some(Vec::new()));
        let found = (1..=86).filter(|at| state.event(&"pods".into(), Revision(*at)).is_some());
        assert_eq!(found.collect::<Vec<u64>>(), [1, 2, 3, 4, 85, 86]);
        let then = state.at(&"pods".into(), first).unwrap();
        assert_eq!(then.get(&Key::new("pods", "d", "o")).unwrap().revision, first);

        let restarted = reloaded(&state);
        assert_eq!((restarted.digest(), revisions(&restarted, "pods", first)), (state.digest(), None));
        let mut restored = state.clone();
        restored.go_on_from(0);
        // With and without further heavy writes.
        let aged = [1_000_000, 10].map(|bytes| {
            let mut state = state.clone();
            write(&mut state, "leases", 4, bytes, 301_500);
            state
        });
        for state in aged.iter().chain([&restored]) {
            assert_eq!([revisions(state, "pods", first), revisions(state, "secrets", first)], [None, None]);
        }
    }

    #[test]
    fn largest_resource_loses_its_retained_events_first() {
        let mut state = State::default();
        let starts = [("a", 2), ("b", 12), ("c", 8), ("heavy", 70)]
            .map(|(resource, times)| (resource, write(&mut state, resource, times, 1_000_000, 0)));
        let kept = starts.map(|(resource, start)| revisions(&state, resource, start).map(|all| all.len()));
        assert_eq!(kept, [Some(2), None, Some(8), None]);
    }
}
