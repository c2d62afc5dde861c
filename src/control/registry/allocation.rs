//! Cluster IPs and node ports of Services, allocated and released in the transaction that writes the Service.
//! `objects::allocation` chooses them. Nodes get ranges of pod addresses (`pod_ranges.rs`), other kinds nothing.
//!
//! Each address and port has a record that is created on the condition that there is none. So of two masters that
//! choose the same one only the first succeeds, and the other chooses again.
//!
//! The records are IPAddresses, and `nodeports.barque`, which the API does not serve. Masters choose at random, without
//! coordination.

use std::sync::Arc;

use objects::allocation::{
    AddressRange, DEFAULT_RANGE, Family, Holder, Plan, PodRanges, Pool, RANGES, ServiceResource, held, plan,
};
use objects::{CompactSort, Key, Status};
use serde_json::Value;
use state::{Change, Precondition, Refusal, State};
use store::Store;
use tokio::time::Instant;

use crate::transaction::SideChanges;
use crate::{Options, Target, errors, pod_ranges};

/// The allocations for a new object, and the object with them; `None` for an object without any.
///
/// # Errors
/// 422 for a requested address or port that is not available, 500 when none is left, 503 without a quorum.
pub async fn for_create(
    store: &Store,
    options: &Options,
    deadline: Instant,
    target: &Target,
    new: &Value,
) -> Result<(Option<Value>, SideChanges), Status> {
    if !is_service(target) && !is_node(target) {
        return Ok((None, SideChanges::default()));
    }
    // A fresh state, so that addresses that were released through another master are free.
    let state = store.fresh(deadline).await;
    let state = state.map_err(|error| errors::read(error, &target.kind.resource()))?;
    let mut value = new.clone();
    let side = if is_node(target) {
        pod_ranges::allocate(&state, None, &mut value)?
    } else {
        allocate(options, &state, None, &mut value)?
    };
    Ok((Some(value), side))
}

/// The same for an update of `old`, which was read linearizably. `is_deletion` says that the update removes the object.
///
/// # Errors
/// As [`for_create`].
pub fn for_update(
    store: &Store,
    options: &Options,
    target: &Target,
    old: &Value,
    new: &Value,
    is_deletion: bool,
) -> Result<(Option<Value>, SideChanges), Status> {
    if is_deletion {
        return Ok((None, for_delete(store, target, old)));
    }
    if !is_service(target) && !is_node(target) || target.subresource.is_some() {
        return Ok((None, SideChanges::default()));
    }
    let mut value = new.clone();
    let state = store.current();
    let side = if is_node(target) {
        pod_ranges::allocate(&state, Some(old), &mut value)?
    } else {
        allocate(options, &state, Some(old), &mut value)?
    };
    Ok((Some(value), side))
}

/// The release of all allocations of an object that is deleted.
pub fn for_delete(store: &Store, target: &Target, old: &Value) -> SideChanges {
    let mut side = SideChanges::default();
    if is_node(target) {
        return pod_ranges::release(&store.current(), target.name.as_deref().unwrap_or(""), old);
    }
    if is_service(target) {
        let me = Holder { namespace: target.namespace.clone(), name: target.name.clone().unwrap_or_default() };
        let state = store.current();
        held(old).iter().for_each(|resource| side.release(&state, *resource, &me));
    }
    side
}

/// Whether a transaction for the object `own` was refused only because another one took an address, port or range that
/// was chosen for it.
pub fn is_conflict(refusal: &Refusal, own: &Key) -> bool {
    let key = match refusal {
        Refusal::AlreadyExists(key) | Refusal::NotFound(key) | Refusal::Terminating(key) => key,
        Refusal::Changed { key, .. } | Refusal::UidMismatch { key, .. } => key,
        Refusal::Fenced(_) => return false,
    };
    let is_record = ServiceResource::of(key).is_some() || PodRanges::of(key).is_some();
    key != own && (is_record || key.resource.as_str() == RANGES)
}

fn is_node(target: &Target) -> bool {
    target.kind.group.is_empty() && target.kind.kind == "Node"
}

fn is_service(target: &Target) -> bool {
    target.kind.group.is_empty() && target.kind.kind == "Service"
}

fn allocate(options: &Options, state: &State, old: Option<&Value>, new: &mut Value) -> Result<SideChanges, Status> {
    let mut side = SideChanges::default();
    let ranges = side.ranges(state, &options.service_ranges);
    let holder =
        |key: &Key| state.get(key).map(|record| record.typed::<Value>().ok().and_then(|one| Holder::named_by(&one)));
    let mut pool =
        Pool { ranges: &ranges, ports: options.node_ports.clone(), holder: &holder, draw: &mut base::random::u128 };
    let Plan { taken, freed } = plan(old, new, &mut pool)?;
    let text = |field: &str| new["metadata"][field].as_str().unwrap_or("").to_owned();
    let me = Holder { namespace: text("namespace"), name: text("name") };
    for resource in taken {
        side.reserve(state, resource, &me)?;
    }
    freed.into_iter().for_each(|resource| side.release(state, resource, &me));
    Ok(side)
}

impl SideChanges {
    /// The address ranges: those of the ServiceCIDRs that are not being deleted, the default one first. Until there are
    /// any, those of the cluster's record, or `default`. Adds preconditions, so that no range is deleted while an
    /// address is allocated from it.
    ///
    /// The default ServiceCIDR says which IP families the cluster has. Others only add addresses of these.
    fn ranges(&mut self, state: &State, default: &[AddressRange]) -> Vec<AddressRange> {
        let mut living: Vec<_> = state.list(&RANGES.into()).filter(|one| !one.meta().deleting).collect();
        if living.is_empty() {
            return pod_ranges::network(state).map_or_else(|| default.to_vec(), |network| network.service_ranges());
        }
        living.compact_sort_by_key(|one| &*one.key.name != DEFAULT_RANGE);
        let mut ranges: Vec<AddressRange> = Vec::new();
        let mut families: Option<Vec<Family>> = None;
        for one in living {
            let Ok(value) = one.typed::<Value>() else { continue };
            let cidrs = value["spec"]["cidrs"].as_array().into_iter().flatten().filter_map(Value::as_str);
            let own: Vec<AddressRange> = cidrs.filter_map(|text| text.parse().ok()).collect();
            if &*one.key.name == DEFAULT_RANGE {
                families = Some(own.iter().map(AddressRange::family).collect());
            }
            let has = |range: &AddressRange| families.as_ref().is_none_or(|all| all.contains(&range.family()));
            ranges.extend(own.into_iter().filter(has));
            self.preconditions.push(Precondition::Active(one.key.clone()));
        }
        ranges
    }

    /// Adds the record of an allocated address or port.
    fn reserve(&mut self, state: &State, resource: ServiceResource, me: &Holder) -> Result<(), Status> {
        let key = resource.key();
        match state.get(&key) {
            // The record of a deleted Service of the same name; no other taken one is chosen.
            Some(record) => self.preconditions.push(Precondition::Unchanged { key, revision: record.revision }),
            None => {
                let record = resource.record(me, &base::random::uid(), base::clock::now()).map_err(Status::internal)?;
                self.preconditions.push(Precondition::Absent(key.clone()));
                self.changes.push(Change::Put { key, object: Arc::new(record) });
            }
        }
        Ok(())
    }

    /// Removes the record of a released address or port, if it belongs to the Service.
    fn release(&mut self, state: &State, resource: ServiceResource, me: &Holder) {
        let key = resource.key();
        let Some(record) = state.get(&key) else { return };
        let holder = record.typed::<Value>().ok().and_then(|one| Holder::named_by(&one));
        if holder.as_ref() == Some(me) {
            self.preconditions.push(Precondition::Unchanged { key: key.clone(), revision: record.revision });
            self.changes.push(Change::Delete { key });
        }
    }
}
