//! Backpressure on new pods and workloads, when they arrive faster than the scheduler and the controllers handle them.
//!
//! The backlog consists of pods that the scheduler has not tried to place, and workloads whose latest spec their
//! controller has not seen. Unschedulable pods are not part of it. Every master derives it from its own state.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, TryLockError};

use objects::{Resource, Status, pod_phase};
use serde::Deserialize;
use serde::de::IgnoredAny;
use state::{EventKind, State, Stored, Term};
use store::{Filter, Property, Store, Watch};

use crate::errors;

const PODS: &str = "pods";
/// Workloads that report `status.observedGeneration`.
const WORKLOADS: [&str; 4] = ["deployments.apps", "replicasets.apps", "statefulsets.apps", "daemonsets.apps"];
/// Most batches of events to catch up with; beyond that the backlog is counted again.
const BATCHES_MAX: usize = 16;

/// Limits the backlog, fairly among namespaces.
pub struct Backlog {
    store: Store,
    max: usize,
    workloads: [Resource; 4],
    pods: Resource,
    counts: Mutex<Option<Counts>>,
}

/// The backlog, and the watches that keep it current.
struct Counts {
    watches: Vec<Watch>,
    tally: Tally,
}

#[derive(Default)]
struct Tally {
    all: usize,
    /// Only namespaces that have a backlog.
    by_namespace: HashMap<Arc<str>, usize>,
}

impl Backlog {
    /// Limits the backlog to about `max` objects.
    pub fn new(store: Store, max: usize) -> Self {
        Self { store, max, workloads: WORKLOADS.map(Resource::from), pods: PODS.into(), counts: Mutex::new(None) }
    }

    /// Checks that an object may be created. A namespace may have as much backlog as there is room left, and always a
    /// hundredth of the limit.
    ///
    /// # Errors
    /// 429 for a pod or workload in a namespace that has more.
    pub fn admit(&self, resource: &Resource, namespace: &str) -> Result<(), Status> {
        let makes_pods =
            *resource == self.pods || self.workloads.contains(resource) || resource.as_str() == "jobs.batch";
        if !makes_pods {
            return Ok(());
        }
        let state = self.store.shared();
        let objects: usize = self.workloads.iter().chain([&self.pods]).map(|one| state.count(one)).sum();
        if objects < self.max / 2 {
            return Ok(());
        }
        let mut guard = match self.counts.try_lock() {
            Ok(guard) => guard,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            // Counting can take a while, and the limit need not be exact.
            Err(TryLockError::WouldBlock) => return Ok(()),
        };
        let counts = guard.take().and_then(Counts::updated).unwrap_or_else(|| self.count(&state));
        let tally = &guard.insert(counts).tally;
        let own = tally.by_namespace.get(namespace).copied().unwrap_or(0);
        if own < self.max.saturating_sub(tally.all).max(self.max.div_ceil(100)) {
            return Ok(());
        }
        let mut status = errors::too_many();
        status.message = format!(
            "{own} pods and workloads in namespace {namespace:?} are still waiting for the scheduler or their \
             controller, please try again later"
        );
        Err(status)
    }

    fn count(&self, state: &State) -> Counts {
        let mut tally = Tally::default();
        let workloads = self.workloads.iter().flat_map(|resource| state.list(resource));
        state.find(&self.pods, "", Term::node("")).chain(workloads).for_each(|stored| tally.add(stored));
        let unbound = Filter { property: Property::Field("spec.nodeName", String::new()), ..Filter::default() };
        let mut watches = vec![self.store.watch_filtered(self.pods.clone(), unbound, state.revision())];
        watches.extend(self.workloads.iter().map(|resource| self.store.watch(resource.clone(), state.revision())));
        Counts { watches, tally }
    }
}

impl Counts {
    /// The counts after the changes since the last call; `None` when those are too many, or compacted.
    fn updated(mut self) -> Option<Self> {
        for watch in &mut self.watches {
            for batch in 1.. {
                let events = watch.ready().ok()?;
                for event in &events {
                    if let Some(previous) = &event.previous {
                        self.tally.remove(previous);
                    }
                    if event.kind != EventKind::Deleted {
                        self.tally.add(&event.current);
                    }
                }
                if !watch.is_behind() {
                    break;
                }
                if batch == BATCHES_MAX {
                    return None;
                }
            }
        }
        Some(self)
    }
}

impl Tally {
    fn add(&mut self, stored: &Stored) {
        if is_waiting(stored) {
            self.all += 1;
            *self.by_namespace.entry(Arc::clone(&stored.key.namespace)).or_default() += 1;
        }
    }

    fn remove(&mut self, stored: &Stored) {
        if is_waiting(stored)
            && let Some(count) = self.by_namespace.get_mut(&stored.key.namespace)
        {
            self.all -= 1;
            *count -= 1;
            if *count == 0 {
                self.by_namespace.remove(&stored.key.namespace);
            }
        }
    }
}

/// The fields of a pod or workload that tell whether it was handled.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Progress {
    spec: Spec,
    status: Observed,
}

impl views::View for Progress {}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    scheduler_name: Option<String>,
    scheduling_gates: Vec<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Observed {
    observed_generation: i64,
    conditions: Vec<Condition>,
}

#[derive(Deserialize)]
struct Condition {
    r#type: String,
}

/// Whether a pod or workload is part of the backlog.
fn is_waiting(stored: &Stored) -> bool {
    struct Waiting(bool);
    let (meta, is_pod) = (stored.meta(), stored.key.resource.as_str() == PODS);
    let has_ended = || pod_phase::is_terminal(meta.field("status.phase"));
    if meta.deleting || (is_pod && (!meta.field("spec.nodeName").is_empty() || has_ended())) {
        return false;
    }
    let waits = |Progress { spec, status }: Progress| {
        if !is_pod {
            return status.observed_generation < meta.generation;
        }
        spec.scheduler_name.is_none_or(|name| name == "default-scheduler")
            && spec.scheduling_gates.is_empty()
            && !status.conditions.iter().any(|condition| condition.r#type == "PodScheduled")
    };
    stored.summary(|stored| Waiting(stored.decode::<Progress>().is_ok_and(waits))).0
}
