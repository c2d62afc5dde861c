//! Ranges of pod addresses for Nodes that lack some, and the records of these ranges.
//!
//! The API writes a Node and the records of its ranges in one transaction. A Node lacks one if an older release wrote it,
//! or if it is older than the cluster's IPv6 ranges. A record lacks its Node after a garbage collection.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::allocation::{Family, POD_RANGES, POD_RANGES_IPV6, PodRanges, pod_ranges, set_pod_ranges};
use objects::{Key, Resource};
use registry::{Draft, network, range_holder, value_of};
use state::{Event, EventKind, Precondition, State, Stored};

use crate::framework::indexes::Indexes;
use crate::framework::relations::Relation;
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::{Context, Error};

const COMPONENT: &str = "node-ipam-controller";

/// The controller. Its keys are Nodes and records.
pub(crate) struct NodeRanges {
    context: Context,
    indexes: Arc<Indexes>,
}

impl NodeRanges {
    pub fn new(context: Context, indexes: Arc<Indexes>) -> Self {
        Self { context, indexes }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let Some(stored) = state.get(key) else { return Ok(Requeue::Never) };
        let draft = match PodRanges::of(key) {
            Some(_) => free(&state, stored)?,
            None => self.complete(&state, stored)?,
        };
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }

    /// Gives a Node the ranges that it lacks, and records those that it has.
    fn complete(&self, state: &State, node: &Stored) -> Result<Draft, Error> {
        let (mut draft, name) = (Draft::new(), &*node.key.name);
        let holder = |key: &Key| range_holder(state, key);
        let ranges = PodRanges { network: network(state), holder: &holder, draw: base::random::u128() };
        let known = pod_ranges(&value_of(node)?);
        if !known.iter().all(|range| ranges.includes(range)) {
            return Ok(draft);
        }
        let mut all = known.clone();
        for family in ranges.families().skip(known.len()) {
            let Some(range) = ranges.free(family, name) else {
                let of = if family == Family::V6 { " IPv6 pod" } else { " pod" };
                let message = format!("All{of} CIDRs are allocated: delete Nodes whose machines no longer exist");
                self.context.record_event(COMPONENT, node, true, "CIDRNotAvailable", message);
                break;
            };
            all.push(range);
        }
        for range in &all {
            let (key, is_new) = (PodRanges::key(range), !known.contains(range));
            match (state.get(&key), holder(&key)) {
                (Some(record), Some(holder)) if holder == name => {
                    if is_new {
                        draft.require_unchanged(record);
                    }
                }
                (Some(_), holder) => {
                    let message = format!("Node {} also has the CIDR {range}", holder.unwrap_or_default());
                    self.context.record_event(COMPONENT, node, true, "CIDRAlreadyAllocated", message);
                }
                (None, _) => {
                    draft.require_unchanged(node);
                    draft.record(key, PodRanges::record(range, name, &base::random::uid(), base::clock::now())?);
                }
            }
        }
        if all.len() > known.len() {
            draft.edit(node, |value| set_pod_ranges(value, &all))?;
        }
        Ok(draft)
    }
}

/// Deletes a record whose Node is gone or has another range.
fn free(state: &State, record: &Stored) -> Result<Draft, Error> {
    let mut draft = Draft::new();
    let node = Key::new("nodes", "", &range_holder(state, &record.key).unwrap_or_default());
    match state.get(&node) {
        None => draft.require(Precondition::Absent(node)),
        Some(node) if pod_ranges(&value_of(node)?).iter().any(|range| PodRanges::key(range) == record.key) => {
            return Ok(draft);
        }
        Some(node) => draft.require_unchanged(node),
    }
    draft.forget(record);
    Ok(draft)
}

/// The Nodes that lack a range.
fn without_range(state: &State, indexes: &Indexes) -> Vec<Key> {
    let wanted = if network(state).is_some_and(|network| network.ipv6.is_some()) { 2 } else { 1 };
    keys_of((0..wanted).flat_map(|count| indexes.find(state, &Relation::RangeCount(count))))
}

impl Controller for NodeRanges {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn resources(&self) -> Vec<Resource> {
        vec!["nodes".into(), POD_RANGES.into(), POD_RANGES_IPV6.into()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        keys_of(self.resources().iter().flat_map(|resource| state.list(resource)))
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        match (PodRanges::of(key).is_some(), event.kind) {
            (true, EventKind::Deleted) => without_range(state, &self.indexes),
            (true, _) | (false, EventKind::Updated) => vec![key.clone()],
            // Also the records that a Node of this name had before.
            (false, _) => {
                let own = self.indexes.find(state, &Relation::RangeOf(key.name.to_string()));
                keys_of(own).into_iter().chain([key.clone()]).collect()
            }
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
