//! Turns the model into what the kernel enforces. Pure. Only the groups that have changed are recomputed.
//!
//! The addresses of this node's pods come from its sandboxes and never from the masters, who learn of them later. So a
//! local peer is allowed from its first packet on, and an address that is reused inherits nothing.
//!
//! Other nodes learn an address from the pod's status, which is written as soon as the sandbox exists if the cluster
//! has policies.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;

use ipnet::IpNet;
use network_model::policies;
use network_model::policies::feed::{GroupId, Member, NodePolicy, NodeRule, OwnPod};
use network_model::policies::{NamedPort, Port, Protocol};
use router::policy::{Builtin, Enforcement, Isolation, Peer, PodPort, Policy, Ports, Rule};

use super::model::{Changed, Model};

/// The pods that have the node's addresses, by IPv4 address.
pub(super) type Holders = BTreeMap<Ipv4Addr, Holder>;

/// The pod that has an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Holder {
    pub uid: String,
    pub ipv6: Option<Ipv6Addr>,
}

/// The addresses around a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Site {
    /// The ranges of the node's pods.
    pub ranges: Vec<IpNet>,
    /// The cluster IP of the name server.
    pub dns: Option<IpAddr>,
    /// The endpoints of the Service `kubernetes`.
    pub masters: Vec<SocketAddr>,
}

/// Keeps an [`Enforcement`] up to date.
#[derive(Default)]
pub(super) struct Resolver {
    enforcement: Enforcement,
    site: Site,
    /// The pods with policies or groups, by their addresses.
    locals: BTreeMap<Ipv4Addr, Local>,
}

#[derive(PartialEq, Eq)]
struct Local {
    addresses: Vec<IpAddr>,
    pod: Arc<OwnPod>,
}

impl Resolver {
    /// The enforcement for a model that differs from that of the last call in `changed`.
    pub fn resolve(&mut self, model: &Model, mut changed: Changed, holders: &Holders, site: &Site) -> &Enforcement {
        if self.site != *site {
            self.site.clone_from(site);
            changed = Changed::all(model);
        }
        let moved = self.update_locals(model, holders, &mut changed.groups);
        if changed.policies {
            self.update_policies(model);
        }
        if changed.policies || moved {
            self.update_pods(model);
        }
        for id in changed.groups {
            self.update_group(model, id);
        }
        &self.enforcement
    }

    /// Returns whether a local pod has changed, and adds the groups that this concerns.
    fn update_locals(&mut self, model: &Model, holders: &Holders, groups: &mut BTreeSet<GroupId>) -> bool {
        let local = |(address, holder): (&Ipv4Addr, &Holder)| {
            let pod = model.pods.get(&holder.uid).filter(|pod| !pod.policies.is_empty() || !pod.groups.is_empty())?;
            let addresses = std::iter::once(IpAddr::V4(*address)).chain(holder.ipv6.map(IpAddr::V6)).collect();
            Some((*address, Local { addresses, pod: Arc::clone(pod) }))
        };
        let before = std::mem::replace(&mut self.locals, holders.iter().filter_map(local).collect());
        let mut moved = false;
        for (these, others) in [(&before, &self.locals), (&self.locals, &before)] {
            for (_, local) in these.iter().filter(|(address, local)| others.get(*address) != Some(*local)) {
                groups.extend(&local.pod.groups);
                moved = true;
            }
        }
        moved
    }

    fn update_policies(&mut self, model: &Model) {
        let resolved = model.policies.iter().map(|(name, policy)| {
            let policy = resolve_policy(policy, model, &self.site);
            let same = self.enforcement.policies.get(name).filter(|known| ***known == policy).cloned();
            (name.clone(), same.unwrap_or_else(|| Arc::new(policy)))
        });
        let resolved = resolved.collect();
        replace(&mut self.enforcement.policies, resolved);
        let used: BTreeSet<String> =
            model.groups.keys().map(|id| group_key(*id)).chain(ingress_names(model).map(port_key)).collect();
        retain(&mut self.enforcement.groups, &used);
        retain(&mut self.enforcement.named_ports, &used);
    }

    /// Updates which pods are isolated, and their named ports.
    fn update_pods(&mut self, model: &Model) {
        let isolated = self.locals.iter().filter(|(_, local)| !local.pod.policies.is_empty());
        let isolations = isolated.clone().map(|(address, local)| {
            // A policy that is missing allows nothing.
            let with = |has: fn(&NodePolicy) -> bool| -> BTreeSet<String> {
                let names = local.pod.policies.iter();
                names.filter(|name| model.policies.get(*name).is_none_or(|policy| has(policy))).cloned().collect()
            };
            (*address, Isolation { ingress: with(|it| it.ingress.is_some()), egress: with(|it| it.egress.is_some()) })
        });
        replace(&mut self.enforcement.pods, isolations.collect());
        let mut named: BTreeMap<String, BTreeSet<PodPort>> =
            ingress_names(model).map(|name| (port_key(name), BTreeSet::new())).collect();
        for (_, local) in isolated {
            for port in &local.pod.ports {
                if let Some(all) = named.get_mut(&port_key((&port.name, port.protocol))) {
                    all.extend(local.addresses.iter().map(|address| (*address, protocol(port.protocol), port.port)));
                }
            }
        }
        for (key, ports) in named {
            put(&mut self.enforcement.named_ports, key, ports);
        }
    }

    fn update_group(&mut self, model: &Model, id: GroupId) {
        let Some((group, counted)) = model.groups.get(&id) else { return };
        let is_remote = |member: &&Member| !self.site.ranges.iter().any(|range| range.contains(&member.address));
        let locals = self.locals.values().filter(|local| local.pod.groups.contains(&id));
        let members = counted.0.keys().filter(is_remote).copied();
        let members = members.chain(locals.flat_map(|local| group.members(&local.addresses, &local.pod.ports)));
        if group.ports.is_empty() {
            put(&mut self.enforcement.groups, group_key(id), members.map(|member| member.address).collect());
        } else {
            let ports = members.filter_map(|member| member.port.map(|(of, port)| (member.address, protocol(of), port)));
            put(&mut self.enforcement.named_ports, group_key(id), ports.collect());
        }
    }
}

/// The port names in all ingress rules.
fn ingress_names(model: &Model) -> impl Iterator<Item = (&str, Protocol)> {
    let rules = model.policies.values().flat_map(|policy| policy.ingress.iter().flatten());
    rules.flat_map(|rule| rule.ports.iter().flatten()).filter_map(|port| match &port.ports {
        policies::Ports::Named(name) => Some((name.as_str(), port.protocol)),
        policies::Ports::Range(..) => None,
    })
}

fn resolve_policy(policy: &NodePolicy, model: &Model, site: &Site) -> Policy {
    let egress = || policy.egress.iter().flatten();
    let allows = |builtin: &Builtin| {
        egress().any(|rule| match builtin {
            Builtin::DnsUdp => allows_dns(rule, Protocol::Udp, model, site),
            Builtin::DnsTcp => allows_dns(rule, Protocol::Tcp, model, site),
            Builtin::Api => allows_api(rule, site),
        })
    };
    Policy {
        ingress: policy.ingress.iter().flatten().flat_map(resolve_rule).collect(),
        egress: egress().flat_map(resolve_rule).collect(),
        builtins: [Builtin::DnsUdp, Builtin::DnsTcp, Builtin::Api].into_iter().filter(allows).collect(),
    }
}

fn resolve_rule(rule: &NodeRule) -> Vec<Rule> {
    let blocks = || rule.blocks.iter().map(|block| Peer::Block { cidr: block.cidr, except: block.except.clone() });
    let groups = rule.groups.iter().map(|id| Peer::Group(group_key(*id)));
    let mut rules = Vec::new();
    if rule.ports.as_ref().is_none_or(|ports| !ports.is_empty()) {
        rules.push(Rule {
            peers: (!rule.all_peers).then(|| groups.chain(blocks()).collect()),
            ports: rule.ports.as_ref().map(|ports| ports.iter().map(resolve_port).collect()),
        });
    }
    let named = |id: &GroupId| Ports::Named(group_key(*id));
    if !rule.named.is_empty() {
        // These sets have only the addresses of the rule's peers.
        rules.push(Rule { peers: None, ports: Some(rule.named.iter().map(named).collect()) });
    }
    if let Some(id) = &rule.named_in_blocks {
        rules.push(Rule { peers: Some(blocks().collect()), ports: Some(vec![named(id)]) });
    }
    rules
}

fn resolve_port(port: &Port) -> Ports {
    match &port.ports {
        policies::Ports::Range(first, last) => {
            Ports::Range { protocol: protocol(port.protocol), first: *first, last: *last }
        }
        policies::Ports::Named(name) => Ports::Named(port_key((name, port.protocol))),
    }
}

fn allows_dns(rule: &NodeRule, protocol: Protocol, model: &Model, site: &Site) -> bool {
    let dns = policies::Pod::dns(Vec::new());
    let Some(NamedPort { name, port, .. }) = dns.ports.into_iter().find(|port| port.protocol == protocol) else {
        return false;
    };
    let with_dns = |id: &GroupId| model.groups.get(id).map(|(group, _)| group).filter(|group| group.dns);
    let names_it = |id: &GroupId| with_dns(id).is_some_and(|group| group.ports.contains(&(name.clone(), protocol)));
    let in_blocks = site.dns.is_some_and(|address| has_address(rule, address));
    let is_peer = rule.all_peers || in_blocks || rule.groups.iter().any(|id| with_dns(id).is_some());
    (is_peer && has_port(rule, protocol, port))
        || rule.named.iter().any(names_it)
        || (in_blocks && rule.named_in_blocks.as_ref().is_some_and(names_it))
}

fn allows_api(rule: &NodeRule, site: &Site) -> bool {
    let allows = |master: &SocketAddr| {
        (rule.all_peers || has_address(rule, master.ip())) && has_port(rule, Protocol::Tcp, master.port())
    };
    (rule.all_peers && rule.ports.is_none()) || site.masters.iter().any(allows)
}

fn has_address(rule: &NodeRule, address: IpAddr) -> bool {
    rule.blocks.iter().any(|block| block.contains(address))
}

fn has_port(rule: &NodeRule, protocol: Protocol, port: u16) -> bool {
    rule.ports.as_ref().is_none_or(|ports| ports.iter().any(|one| one.matches(protocol, port, &[])))
}

fn group_key(id: GroupId) -> String {
    format!("{id:016x}")
}

/// The key of the local pods' ports with one name.
fn port_key((name, protocol): (&str, Protocol)) -> String {
    format!("{name}/{}", protocol.as_str())
}

/// The same protocol as the crate `router` names it.
pub(super) fn protocol(protocol: Protocol) -> network_model::view::Protocol {
    match protocol {
        Protocol::Tcp => network_model::view::Protocol::Tcp,
        Protocol::Udp => network_model::view::Protocol::Udp,
        Protocol::Sctp => network_model::view::Protocol::Sctp,
    }
}

// These three leave a pointer as it is when its content stays the same.

fn replace<T: PartialEq>(shared: &mut Arc<T>, value: T) {
    if **shared != value {
        *shared = Arc::new(value);
    }
}

fn put<T: PartialEq>(map: &mut Arc<BTreeMap<String, Arc<T>>>, key: String, value: T) {
    if map.get(&key).is_none_or(|known| **known != value) {
        Arc::make_mut(map).insert(key, Arc::new(value));
    }
}

fn retain<T>(map: &mut Arc<BTreeMap<String, Arc<T>>>, keys: &BTreeSet<String>) {
    if map.keys().any(|key| !keys.contains(key)) {
        Arc::make_mut(map).retain(|key, _| keys.contains(key));
    }
}
