//! Turns the selectors of a policy into groups. Done once for each revision of a policy, and shared by all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::networking::v1::NetworkPolicy;
use network_model::policies::feed::{GroupId, NodePolicy, NodeRule};
use network_model::policies::{Direction, Peer, Policy, Port, Ports, Protocol, Rule};
use objects::selector::Labels;
use sha2::{Digest, Sha256};
use state::Stored;

/// A policy in the form that nodes get.
pub(crate) struct Compiled {
    /// `namespace/name`.
    pub name: String,
    /// The pods of its namespace that it applies to.
    pub pods: Labels,
    pub policy: Arc<NodePolicy>,
    pub groups: BTreeMap<GroupId, Arc<Definition>>,
    /// The number of its rules, peers, exceptions and ports.
    pub entries: usize,
}

/// Which pods belong to a group.
pub(crate) struct Definition {
    pub scope: Scope,
    pub pods: Labels,
    /// As [`network_model::policies::feed::Group::ports`].
    pub ports: Arc<BTreeSet<(String, Protocol)>>,
}

/// The namespaces of a group.
pub(crate) enum Scope {
    One(String),
    Selected(Labels),
}

/// The port names of a group, and their digest.
#[derive(Default)]
struct Names(Arc<BTreeSet<(String, Protocol)>>, u64);

impl Compiled {
    pub fn namespace(&self) -> &str {
        self.name.split_once('/').map_or("", |(namespace, _)| namespace)
    }

    pub fn of(stored: &Stored) -> Arc<Self> {
        stored.summary(|stored| {
            // Stored policies fit their type. One that does not must not open its namespace.
            let policy = Policy::new(&stored.decode::<NetworkPolicy>().unwrap_or_default());
            let mut compiler = Compiler { namespace: &stored.key.namespace, groups: BTreeMap::new() };
            let mut rules = |direction| {
                let all = policy.rules(direction)?;
                Some(all.iter().map(|rule| compiler.rule(rule, direction)).collect())
            };
            let compiled = NodePolicy { ingress: rules(Direction::Ingress), egress: rules(Direction::Egress) };
            let name = format!("{}/{}", stored.key.namespace, stored.key.name);
            let entries = policy.ingress.iter().chain(&policy.egress).flatten().map(entries).sum();
            Self { name, pods: policy.pods.clone(), policy: Arc::new(compiled), groups: compiler.groups, entries }
        })
    }

    /// The policy without its rules: it isolates the same pods, and allows nothing.
    pub fn without_rules(&self) -> Self {
        let emptied = |rules: &Option<Vec<NodeRule>>| rules.as_ref().map(|_| Vec::new());
        let policy = NodePolicy { ingress: emptied(&self.policy.ingress), egress: emptied(&self.policy.egress) };
        let (name, pods) = (self.name.clone(), self.pods.clone());
        Self { name, pods, policy: Arc::new(policy), groups: BTreeMap::new(), entries: 0 }
    }
}

fn entries(rule: &Rule) -> usize {
    let peers = rule.peers.iter().flatten().map(|peer| match peer {
        Peer::Block(block) => 1 + block.except.len(),
        Peer::Pods { .. } => 1,
    });
    1 + peers.sum::<usize>() + rule.ports.as_ref().map_or(0, Vec::len)
}

struct Compiler<'a> {
    namespace: &'a str,
    groups: BTreeMap<GroupId, Arc<Definition>>,
}

impl Compiler<'_> {
    fn rule(&mut self, rule: &Rule, direction: Direction) -> NodeRule {
        let mut compiled =
            NodeRule { all_peers: rule.peers.is_none(), ports: rule.ports.clone(), ..NodeRule::default() };
        // The names of an ingress rule are those of the node's own pods.
        let names = compiled.ports.as_mut().filter(|_| direction == Direction::Egress).and_then(take_names);
        let has_ports = compiled.ports.as_ref().is_none_or(|ports| !ports.is_empty());
        for peer in rule.peers.iter().flatten() {
            match peer {
                Peer::Block(block) => compiled.blocks.push(block.clone()),
                Peer::Pods { namespaces, pods } => {
                    if has_ports {
                        compiled.groups.extend(self.group(namespaces.as_ref(), pods, &Names::default()));
                    }
                    if let Some(names) = &names {
                        compiled.named.extend(self.group(namespaces.as_ref(), pods, names));
                    }
                }
            }
        }
        if let Some(names) = &names {
            let all = Labels::everything();
            if compiled.all_peers {
                compiled.named.extend(self.group(Some(&all), &all, names));
            } else if !compiled.blocks.is_empty() {
                compiled.named_in_blocks = self.group(Some(&all), &all, names);
            }
        }
        for groups in [&mut compiled.groups, &mut compiled.named] {
            groups.sort_unstable();
            groups.dedup();
        }
        compiled
    }

    /// Defines a group; `None` if it can have no members.
    fn group(&mut self, namespaces: Option<&Labels>, pods: &Labels, names: &Names) -> Option<GroupId> {
        if pods.is_nothing() || namespaces.is_some_and(Labels::is_nothing) {
            return None;
        }
        let (scope, text) = match namespaces {
            None => (Scope::One(self.namespace.to_owned()), format!("in {}", self.namespace)),
            Some(selector) => (Scope::Selected(selector.clone()), format!("where {}", selector.to_text())),
        };
        let id = digest(&format!("{text:?} {:?} {}", pods.to_text(), names.1));
        let definition = || Arc::new(Definition { scope, pods: pods.clone(), ports: Arc::clone(&names.0) });
        self.groups.entry(id).or_insert_with(definition);
        Some(id)
    }
}

/// Removes the named ports from a list; `None` if it has none.
fn take_names(ports: &mut Vec<Port>) -> Option<Names> {
    let mut names = BTreeSet::new();
    ports.retain(|port| match &port.ports {
        Ports::Named(name) => {
            names.insert((name.clone(), port.protocol));
            false
        }
        Ports::Range(..) => true,
    });
    let text: String = names.iter().map(|(name, protocol)| format!("{name}/{} ", protocol.as_str())).collect();
    (!names.is_empty()).then(|| Names(Arc::new(names), digest(&text)))
}

/// A cryptographic digest, so that a tenant cannot give its group the id of another's.
fn digest(text: &str) -> u64 {
    Sha256::digest(text.as_bytes()).iter().take(8).fold(0, |id, byte| (id << 8) | u64::from(*byte))
}
