//! The node that holds each floating address.
//!
//! A key is a record, or a node and stands for all addresses that it holds: those of a failed node move together.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;

use backup_model::SETTINGS;
use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Service;
use network_model::floating;
use network_model::floating::{
    ADDRESS_CONFLICT, Candidate, NO_ELIGIBLE_NODE, Problem, RECORDS, Record, RecordStatus, WITHDRAWN, choose_holder,
};
use objects::{Key, Resource};
use registry::Draft;
use serde_json::json;
use state::{Event, State, Stored};

use super::views::{Machine, changes, is_enabled, record_of, service_key};
use crate::framework::indexes::Indexes;
use crate::framework::relations::{Relation, is_local};
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::reachability::{changes_cut_off, is_cut_off};
use crate::service::{SERVICE_NAME, endpoint_slices, nodes_of, services};
use crate::{Context, Error};

const COMPONENT: &str = "floating-address-controller";
/// Most records that one sync writes.
const BATCH: usize = 128;

/// The controller.
pub(crate) struct AddressHolders {
    context: Context,
    indexes: Arc<Indexes>,
}

impl AddressHolders {
    pub fn new(context: Context, indexes: Arc<Indexes>) -> Self {
        Self { context, indexes }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        if !is_enabled(&state) {
            return Ok(Requeue::Never);
        }
        let records = match key.resource.as_str() {
            RECORDS => state.get(key).into_iter().collect(),
            _ => self.indexes.find(&state, &Relation::HeldBy(key.name.to_string())),
        };
        let mut chooser = Chooser { state: &state, loads: None };
        let (mut draft, mut moves, mut written) = (Draft::new(), Vec::new(), 0);
        for stored in records {
            let Some(record) = record_of(stored) else { continue };
            let status = chooser.status_for(&record)?;
            if status == record.status {
                continue;
            }
            draft.allow_split();
            draft.edit(stored, |value| value["status"] = json!(status))?;
            if let Some(holder) = status.holder.filter(|holder| record.status.holder.as_ref() != Some(holder)) {
                moves.push((record, holder));
            }
            written += 1;
            if written == BATCH {
                break;
            }
        }
        draft.commit(&self.context.store).await?;
        for (record, holder) in moves {
            let (address, previous) = (record.spec.address, record.status.holder.as_deref());
            tracing::info!(%address, %holder, previous, "assigned floating address to node");
            for service in record.spec.services.iter().filter_map(|service| state.get(&service_key(service))) {
                let message = format!("The node {holder} holds {address}");
                self.context.record_event(COMPONENT, service, false, "NodeAssigned", message);
            }
        }
        Ok(if written == BATCH { Requeue::Now } else { Requeue::Never })
    }
}

/// Chooses the holders of several addresses by one state.
struct Chooser<'a> {
    state: &'a State,
    /// The number of addresses by holder, with the choices so far; counted when the first address has to move.
    loads: Option<HashMap<String, usize>>,
}

impl Chooser<'_> {
    /// The status that a record should have.
    fn status_for(&mut self, record: &Record) -> Result<RecordStatus, Error> {
        let (state, address, current) = (self.state, record.spec.address, record.status.holder.as_deref());
        let mut status = record.status.clone();
        if record.spec.services.is_empty() {
            status.assign(None, state.revision().0);
            return Ok(status);
        }
        // Agents of every release give up an address that has no holder.
        if let Some(withdrawal) = registry::backups::withdrawal(state) {
            let message = format!("{}, so no node announces {address}: see `barque status`", withdrawal.cause());
            status.report(Some(Problem::new(WITHDRAWN, message)));
            status.assign(None, state.revision().0);
            return Ok(status);
        }
        let node = |name: &str| state.get(&Key::new("nodes", "", name));
        let serving = serving_nodes(state, record)?;
        let holder: Vec<Candidate> =
            current.and_then(node).and_then(|one| candidate(one, serving.as_ref(), 0)).into_iter().collect();
        let mut choice = choose_holder(address, current, &holder);
        if !choice.is_available {
            let nodes: Vec<&Arc<Stored>> = match &serving {
                Some(serving) => serving.iter().map(String::as_str).chain(current).filter_map(node).collect(),
                None => state.list(&"nodes".into()).collect(),
            };
            let loads = self.loads.get_or_insert_with(|| count_loads(state));
            let load = |node: &Stored| loads.get(&*node.key.name).copied().unwrap_or(0);
            let candidates: Vec<Candidate> =
                nodes.into_iter().filter_map(|node| candidate(node, serving.as_ref(), load(node))).collect();
            choice = choose_holder(address, current, &candidates);
            if let Some(holder) = choice.holder.clone().filter(|_| choice.is_available) {
                *loads.entry(holder).or_default() += 1;
            }
        }
        status.report(if choice.is_available {
            choice.holder.as_deref().and_then(node).and_then(|holder| conflict(record, holder))
        } else {
            let needs = if serving.is_some() { " and a ready pod of the Service" } else { "" };
            let message = format!(
                "No node can announce {address}: it needs a Ready node with an interface in its subnet{needs}, which is \
                 neither excluded from load balancers nor cut off from the pod network"
            );
            Some(Problem::new(NO_ELIGIBLE_NODE, message))
        });
        let is_move = choice.holder.as_deref().is_some_and(|holder| current != Some(holder));
        status.assign(choice.holder, state.revision().0);
        if is_move {
            status.former_holder_address = current.and_then(node).and_then(|former| working_address(former, address));
        }
        Ok(status)
    }
}

/// A node's own address in the subnet of a floating address, if the node can still serve its open connections.
fn working_address(node: &Stored, floating_address: IpAddr) -> Option<IpAddr> {
    let machine = Machine::of(node);
    if !machine.is_reachable || is_cut_off(node) {
        return None;
    }
    let network = machine.networks.iter().find(|network| floating::is_host_of(network, floating_address))?;
    Some(network.addr())
}

/// The nodes with ready endpoints, if the address's Services need one on the holder. Those that share it have one selector.
fn serving_nodes(state: &State, record: &Record) -> Result<Option<BTreeSet<String>>, Error> {
    match record.spec.services.iter().find_map(|service| state.get(&service_key(service))) {
        Some(service) if is_local(&*service.typed::<Service>()?) => nodes_of(state, &service.key).map(Some),
        _ => stranded_holder(state, record),
    }
}

/// The holder, if it is cut off and has all ready endpoints: no other node could reach them.
fn stranded_holder(state: &State, record: &Record) -> Result<Option<BTreeSet<String>>, Error> {
    let holder = record.status.holder.as_ref().and_then(|name| state.get(&Key::new("nodes", "", name)));
    let Some(holder) = holder.filter(|node| is_cut_off(node)) else { return Ok(None) };
    let mut serving = BTreeSet::new();
    for service in &record.spec.services {
        serving.extend(nodes_of(state, &service_key(service))?);
    }
    Ok((serving.len() == 1 && serving.contains(&*holder.key.name)).then_some(serving))
}

fn candidate(node: &Stored, serving: Option<&BTreeSet<String>>, load: usize) -> Option<Candidate> {
    let machine = Machine::of(node);
    (!machine.is_excluded && !machine.networks.is_empty()).then(|| Candidate {
        name: node.key.name.to_string(),
        networks: machine.networks.clone(),
        available: machine.is_available && serving.is_none_or(|serving| serving.contains(&*node.key.name)),
        cut_off: is_cut_off(node),
        load,
    })
}

fn count_loads(state: &State) -> HashMap<String, usize> {
    let mut loads = HashMap::new();
    for holder in state.list(&RECORDS.into()).filter_map(|stored| record_of(stored)?.status.holder.clone()) {
        *loads.entry(holder).or_default() += 1;
    }
    loads
}

/// The holder's report that another host answers for an address.
fn conflict(record: &Record, holder: &Stored) -> Option<Problem> {
    let address = record.spec.address;
    Machine::of(holder).conflicts.get(&address).map(|mac| {
        let message = format!(
            "Another host ({mac}) answers for {address}, so the node {} does not: give that host another address, or \
             request another one for the Service and remove this one from the pool",
            holder.key.name
        );
        Problem::new(ADDRESS_CONFLICT, message)
    })
}

impl Controller for AddressHolders {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn concurrency(&self) -> usize {
        // Each choice counts the earlier ones.
        1
    }

    fn is_paced(&self) -> bool {
        true
    }

    fn resources(&self) -> Vec<Resource> {
        vec![RECORDS.into(), "nodes".into(), services(), endpoint_slices(), SETTINGS.into()]
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        // Most clusters have no floating address, and then no Node is decoded.
        if state.count(&RECORDS.into()) == 0 {
            return Vec::new();
        }
        let key = event.key();
        let addresses_of = |service: Key| keys_of(self.indexes.find(state, &Relation::AddressOf(service)));
        match key.resource.as_str() {
            RECORDS => vec![key.clone()],
            SETTINGS => self.all_keys(state),
            "nodes" if changes(event, Machine::of) || changes_cut_off(event) => {
                let machine = Machine::of(&event.current);
                let may_take = |record: Arc<Record>| {
                    machine.networks.iter().any(|network| floating::is_host_of(network, record.spec.address))
                };
                let unserved = self.indexes.find(state, &Relation::Unserved).into_iter();
                let unserved =
                    unserved.filter(|stored| machine.is_available && record_of(stored).is_some_and(may_take));
                [key.clone()].into_iter().chain(keys_of(unserved)).collect()
            }
            "nodes" => Vec::new(),
            "services" => addresses_of(key.clone()),
            _ => {
                let service = event.current.meta().label(SERVICE_NAME);
                service.map(|name| addresses_of(Key::new(services(), &key.namespace, name))).unwrap_or_default()
            }
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
