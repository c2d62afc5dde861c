//! Ranges of pod addresses of Nodes, allocated and released in the transaction that writes the Node.
//! `objects::allocation` chooses them.
//!
//! Each range has a record that is created on the condition that there is none, so that two masters never give one
//! range to two Nodes.

use std::sync::Arc;

use objects::allocation::{Network, PodRanges, pod_ranges};
use objects::{Key, Status};
use serde_json::Value;
use state::{Change, Precondition, State, Stored};

use crate::transaction::SideChanges;

/// The address ranges of the cluster; `None` until its leader has recorded them.
pub fn network(state: &State) -> Option<Network> {
    struct Recorded(Option<Network>);
    let read = |record: &Stored| Recorded(record.decode::<Value>().ok().and_then(|record| Network::recorded(&record)));
    state.get(&Network::key())?.summary(read).0
}

/// The Node that the record with this key names; `None` without a record.
pub fn range_holder(state: &State, key: &Key) -> Option<String> {
    let record = state.get(key)?.decode::<Value>().ok();
    // A record that cannot be read is some Node's.
    Some(record.and_then(|record| PodRanges::named_by(&record).map(str::to_owned)).unwrap_or_default())
}

/// Completes a Node, and returns the records of its ranges; `old` is the Node that it replaces.
///
/// # Errors
/// 422 for a range that is not available.
pub(crate) fn allocate(state: &State, old: Option<&Value>, new: &mut Value) -> Result<SideChanges, Status> {
    let holder = |key: &Key| range_holder(state, key);
    let ranges = PodRanges { network: network(state), holder: &holder, draw: base::random::u128() };
    let mut side = SideChanges::default();
    for range in ranges.plan(old, new)? {
        let key = PodRanges::key(&range);
        match state.get(&key) {
            // The record of a deleted Node of the same name; no other taken one is chosen.
            Some(record) => side.preconditions.push(Precondition::Unchanged { key, revision: record.revision }),
            None => {
                let name = new["metadata"]["name"].as_str().unwrap_or("");
                let record = PodRanges::record(&range, name, &base::random::uid(), base::clock::now());
                let object = Arc::new(record.map_err(Status::internal)?);
                side.preconditions.push(Precondition::Absent(key.clone()));
                side.changes.push(Change::Put { key, object });
            }
        }
    }
    Ok(side)
}

/// Removes the records of the ranges of a deleted Node, if they are this Node's.
pub(crate) fn release(state: &State, name: &str, old: &Value) -> SideChanges {
    let mut side = SideChanges::default();
    for key in pod_ranges(old).iter().map(PodRanges::key) {
        if let Some(record) = state.get(&key)
            && range_holder(state, &key).as_deref() == Some(name)
        {
            side.preconditions.push(Precondition::Unchanged { key: key.clone(), revision: record.revision });
            side.changes.push(Change::Delete { key });
        }
    }
    side
}
