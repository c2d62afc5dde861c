//! The planner of a node's rules. It keeps what it has decided, so that one change among thousands of Services costs
//! little.
//!
//! Services are divided into sections by their names. Only a section in which something has changed is decided again; the
//! tables share the elements of all others with their predecessors. Services that claim the same address and port are an
//! exception: the first of them has it, so all are decided together while there are such.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use network_model::view::changes::{differences, replace};
use network_model::view::{Protocol, View};

use super::elements::Key;
use super::floating::{self, Floating};
use super::outside::{SparePorts, spare_ports};
use super::side::{Family, Side};
use super::table::Rules;
use super::{Own, host, router};

/// Into how many sections Services are divided.
const SECTIONS: usize = 32;
/// The section of host ports, after those of Services.
const HOST_PORTS: usize = SECTIONS;

/// Decides the content of a node's tables: two for each address family.
#[derive(Default)]
pub struct Planner {
    ipv4: SidePlanner,
    ipv6: SidePlanner,
    floating: Floating,
}

/// Decides the content of the two tables of one address family.
#[derive(Default)]
struct SidePlanner {
    basis: Option<Basis>,
    host_ports: HostPorts,
    /// What the sections were made from.
    view: View,
    overview: Overview,
    sections: Vec<Section>,
    /// In how many sections an address and port is claimed, and how many are in more than one.
    claims: HashMap<Key, usize>,
    disputed: usize,
}

type HostPorts = Vec<(IpAddr, Protocol, u16, SocketAddr)>;

/// What all sections depend on.
#[derive(PartialEq)]
struct Basis {
    /// Without host ports.
    own: Side,
    /// The name of the host's table.
    table: String,
    spare_ports: Arc<SparePorts>,
    node_addresses: Arc<NodeAddresses>,
}

/// By the name of the node.
type NodeAddresses = BTreeMap<String, Vec<IpAddr>>;

/// The facts that depend on all Services or on all nodes. A change of endpoints leaves them as they are.
#[derive(Default)]
struct Overview {
    /// The ports and node ports of all Services.
    named_ports: BTreeSet<(Protocol, u16)>,
    spare_ports: Arc<SparePorts>,
    node_addresses: Arc<NodeAddresses>,
}

/// A part of the Services, with what it adds to the tables.
#[derive(Default)]
struct Section {
    view: View,
    tables: Option<(Rules, Rules)>,
    keys: Vec<Key>,
}

impl Planner {
    /// Sets the floating addresses for the following plans.
    pub fn set_floating(&mut self, floating: Floating) {
        self.floating = floating;
    }

    /// The wanted content of the table `ip barque` in the node's router, and that of the node's own table (`ip TABLE`) in
    /// the host's network namespace.
    pub fn plan(&mut self, view: &View, own: &Own, table: &str) -> (Rules, Rules) {
        self.ipv4.plan(view, &Side::ipv4(own), table, &self.floating)
    }

    /// The same for the tables `ip6`, if the node has IPv6.
    pub fn plan_ipv6(&mut self, view: &View, own: &Own, table: &str) -> Option<(Rules, Rules)> {
        Some(self.ipv6.plan(view, &Side::ipv6(own, view)?, table, &self.floating))
    }

    /// Whether Services of different sections claim the same address and port.
    #[cfg(test)]
    pub(super) fn is_disputed(&self) -> bool {
        self.ipv4.is_disputed()
    }
}

impl SidePlanner {
    fn plan(&mut self, view: &View, own: &Side, table: &str, addresses: &Floating) -> (Rules, Rules) {
        self.overview.update(&self.view, view, own.family);
        // Busy ports that no Service names come and go with every program that asks something over UDP.
        let mut busy_ports = own.busy_ports.clone();
        busy_ports.retain(|(_, protocol, port)| self.overview.named_ports.contains(&(*protocol, *port)));
        let basis = Basis {
            own: Side { host_ports: Vec::new(), pod_ports: BTreeSet::new(), busy_ports, ..own.clone() },
            table: table.to_owned(),
            spare_ports: Arc::clone(&self.overview.spare_ports),
            node_addresses: Arc::clone(&self.overview.node_addresses),
        };
        let mut changed = self.divide(view);
        if self.host_ports != own.host_ports {
            self.host_ports.clone_from(&own.host_ports);
            changed.insert(HOST_PORTS);
        }
        if self.basis.as_ref() != Some(&basis) {
            changed = (0..=SECTIONS).collect();
        }
        for number in changed {
            self.decide(number, view, &basis);
        }

        let (mut inside, mut outside) = (router::frame(view, own), host::frame(view, own, &basis.spare_ports, table));
        floating::chains(&mut outside, own, addresses);
        if self.is_disputed() {
            let (rules, _) = router::section(view, own, &basis.spare_ports);
            inside.merge(&rules);
            outside.merge(&host::section(view, own, &basis.spare_ports, table));
        } else {
            for (rules, hosts) in self.sections.iter().filter_map(|section| section.tables.as_ref()) {
                inside.merge(rules);
                outside.merge(hosts);
            }
        }
        self.basis = Some(basis);
        (inside, outside)
    }

    /// Whether Services of different sections claim the same address and port.
    fn is_disputed(&self) -> bool {
        self.disputed > 0
    }

    /// Brings the sections' objects up to date; returns the sections that have others than before.
    fn divide(&mut self, view: &View) -> BTreeSet<usize> {
        self.sections.resize_with(SECTIONS + 1, Section::default);
        let old = std::mem::replace(&mut self.view, view.clone());
        let (sections, mut changed) = (&mut self.sections, BTreeSet::new());
        for (key, _, is) in differences(&old.services, &view.services) {
            replace(&mut sections[section_of(key)].view.services, key, is);
            changed.insert(section_of(key));
        }
        for (key, was, is) in differences(&old.slices, &view.slices) {
            // A slice can pass from one Service to another.
            for (slice, now) in [(was, None), (is, is)] {
                let Some(number) = slice.map(|slice| section_of(&slice.service)) else { continue };
                replace(&mut sections[number].view.slices, key, now);
                changed.insert(number);
            }
        }
        changed
    }

    /// Decides what a section adds to the tables.
    fn decide(&mut self, number: usize, view: &View, basis: &Basis) {
        let Basis { own, table, spare_ports, .. } = basis;
        let section = &mut self.sections[number];
        section.view.nodes = view.nodes.clone();
        let with_ports = (number == HOST_PORTS).then(|| Side { host_ports: self.host_ports.clone(), ..own.clone() });
        let own = with_ports.as_ref().unwrap_or(own);
        let mut keys = Vec::new();
        // Sets and chains that are always there come with the host ports.
        section.tables = (number == HOST_PORTS || !section.view.services.is_empty()).then(|| {
            let (inside, claimed) = router::section(&section.view, own, spare_ports);
            keys = claimed;
            (inside, host::section(&section.view, own, spare_ports, table))
        });
        for key in std::mem::replace(&mut section.keys, keys) {
            match self.claims.get_mut(&key) {
                Some(count) if *count > 1 => {
                    *count -= 1;
                    self.disputed -= usize::from(*count == 1);
                }
                _ => drop(self.claims.remove(&key)),
            }
        }
        for key in &section.keys {
            let count = self.claims.entry(*key).or_default();
            *count += 1;
            self.disputed += usize::from(*count == 2);
        }
    }
}

impl Overview {
    fn update(&mut self, old: &View, view: &View, family: Family) {
        if !Arc::ptr_eq(&old.services, &view.services) {
            self.named_ports.clear();
            for port in view.services.values().flat_map(|service| &service.ports) {
                self.named_ports.insert((port.protocol, port.port));
                self.named_ports.extend(port.node_port.map(|number| (port.protocol, number)));
            }
            self.spare_ports = Arc::new(spare_ports(view, family));
        }
        if !Arc::ptr_eq(&old.nodes, &view.nodes) {
            let addresses = view.nodes.iter().map(|(name, node)| (name.clone(), node.addresses.clone()));
            self.node_addresses = Arc::new(addresses.collect());
        }
    }
}

/// The section of a Service by its key.
fn section_of(service: &str) -> usize {
    service.bytes().fold(0, |sum: usize, byte| sum.wrapping_mul(31).wrapping_add(byte.into())) % SECTIONS
}
