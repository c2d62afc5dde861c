//! The CPUs of each zone, and the Services whose hints depend on them. Kept up to date from events.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Service};
use objects::Key;
use placement::Amounts;
use state::{Event, EventKind, State, Stored};

use super::hints::{Capacity, Mode, Obstacle};
use super::services;

/// The label with a node's zone.
pub(super) const ZONE: &str = "topology.kubernetes.io/zone";
/// Labels of nodes whose CPUs do not count.
const CONTROL_PLANE: [&str; 2] = ["node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/master"];

/// What a node adds to its zone.
#[derive(Debug, PartialEq, Eq)]
enum Contribution {
    /// It is not Ready, or belongs to the control plane.
    Nothing,
    Millicores(String, i128),
    Unknown(Obstacle),
}

impl Contribution {
    fn of(node: &Stored) -> Arc<Self> {
        node.summary(|node| {
            let (meta, name) = (node.meta(), || node.key.name.to_string());
            let typed = node.typed::<Node>().ok();
            let Some(status) = typed.as_ref().and_then(|node| node.status.as_ref()) else { return Self::Nothing };
            let is_ready = status.conditions.iter().flatten().any(|one| one.type_ == "Ready" && one.status == "True");
            if !is_ready || CONTROL_PLANE.into_iter().any(|label| meta.label(label).is_some()) {
                return Self::Nothing;
            }
            match (meta.label(ZONE), Amounts::of(status.allocatable.as_ref()).cpu_milli) {
                (None | Some(""), _) => Self::Unknown(Obstacle::NodeWithoutZone(name())),
                (_, ..=0) => Self::Unknown(Obstacle::NodeWithoutCpu(name())),
                (Some(zone), cpu) => Self::Millicores(zone.to_owned(), cpu.into()),
            }
        })
    }
}

/// The outcome of the last sync of a Service, by address type.
type Outcomes = BTreeMap<&'static str, Result<(), Obstacle>>;

/// The zones of the cluster.
#[derive(Default)]
pub(super) struct Zones {
    millicores: BTreeMap<String, i128>,
    /// The nodes that prevent hints, by name.
    unknown: BTreeMap<String, Obstacle>,
    /// The Services in [`Mode::Auto`].
    services: HashMap<Key, Outcomes>,
}

impl Zones {
    /// Reads all nodes and Services.
    pub fn read(state: &State) -> Self {
        let mut zones = Self::default();
        state.list(&"nodes".into()).for_each(|node| zones.add(node));
        let auto = state.list(&services()).filter(|service| is_auto(service));
        zones.services = auto.map(|service| (service.key.clone(), Outcomes::new())).collect();
        zones
    }

    pub fn capacity(&self) -> Capacity {
        match self.unknown.values().next() {
            Some(obstacle) => Err(obstacle.clone()),
            None if self.millicores.len() < 2 => Err(Obstacle::OneZone),
            None => Ok(self.millicores.clone()),
        }
    }

    /// Records a change of a Service.
    pub fn update_service(&mut self, event: &Event) {
        if event.kind != EventKind::Deleted && is_auto(&event.current) {
            self.services.entry(event.key().clone()).or_default();
        } else {
            self.services.remove(event.key());
        }
    }

    /// Records a change of a node, and returns the Services whose hints it can affect.
    pub fn update_node(&mut self, event: &Event) -> Vec<Key> {
        let (old, new) = (event.previous.as_deref(), (event.kind != EventKind::Deleted).then_some(&*event.current));
        if old.map(Contribution::of) == new.map(Contribution::of) {
            return Vec::new();
        }
        let before = self.capacity();
        if let Some(node) = old {
            self.remove(node);
        }
        if let Some(node) = new {
            self.add(node);
        }
        if self.capacity() == before { Vec::new() } else { self.services.keys().cloned().collect() }
    }

    /// Records the outcome of a sync, and returns whether it differs from the last one.
    pub fn record_outcome(
        &mut self,
        service: &Key,
        address_type: &'static str,
        outcome: &Result<(), Obstacle>,
    ) -> bool {
        // Without an entry the Service's event is still to come, and causes another sync.
        let Some(outcomes) = self.services.get_mut(service) else { return false };
        outcomes.insert(address_type, outcome.clone()).as_ref() != Some(outcome)
    }

    fn add(&mut self, node: &Stored) {
        match &*Contribution::of(node) {
            Contribution::Nothing => {}
            Contribution::Millicores(zone, cpu) => *self.millicores.entry(zone.clone()).or_default() += cpu,
            Contribution::Unknown(obstacle) => drop(self.unknown.insert(node.key.name.to_string(), obstacle.clone())),
        }
    }

    fn remove(&mut self, node: &Stored) {
        self.unknown.remove(&*node.key.name);
        if let Contribution::Millicores(zone, cpu) = &*Contribution::of(node)
            && let Some(sum) = self.millicores.get_mut(zone)
        {
            *sum -= cpu;
            if *sum == 0 {
                self.millicores.remove(zone);
            }
        }
    }
}

fn is_auto(service: &Stored) -> bool {
    service.typed::<Service>().is_ok_and(|service| Mode::of(&service) == Mode::Auto)
}
