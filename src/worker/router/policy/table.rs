//! The content of the policy table, and the transaction that leads from one content to another.

use super::model::PodPort;
use crate::kernel::pod_link;
use crate::rules::{ElementGroup, Key, Value};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// An address family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Family {
    Ipv4,
    Ipv6,
}

/// Chains and sets by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Table {
    pub(super) chains: BTreeMap<String, Chain>,
    pub(super) sets: BTreeMap<String, Set>,
}

/// A chain. Its name determines its hook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Chain {
    pub hook: Option<&'static str>,
    pub rules: Arc<Vec<String>>,
}

/// A set or map. Its name determines its type.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Set {
    /// The addresses of one family in a peer group.
    Addresses(Family, Arc<BTreeSet<IpAddr>>),
    /// Likewise for a named port.
    Ports(Family, Arc<BTreeSet<PodPort>>),
    /// Links to pods.
    Links(BTreeSet<Ipv4Addr>),
    /// Links to pods, each as both input and output.
    Hairpins(BTreeSet<Ipv4Addr>),
    /// A verdict for each link to a pod.
    Verdicts(BTreeMap<Ipv4Addr, Value>),
    /// A set that rules fill, with its declaration.
    Dynamic(String),
}

/// The key of an element.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Element {
    /// An address, or an address with protocol and port.
    Plain(Key),
    /// The link to the pod with this address.
    Link(Ipv4Addr),
    /// That link twice.
    Hairpin(Ipv4Addr),
}

/// The difference between two tables.
#[derive(Debug, Default)]
pub(crate) struct Change<'a> {
    pub(super) new_sets: Vec<(&'a str, &'a Set)>,
    /// New and rewritten chains.
    pub(super) chains: Vec<(&'a str, &'a Chain)>,
    pub(super) elements: Vec<ElementGroup<'a, Element>>,
    pub(super) old_chains: Vec<&'a str>,
    pub(super) old_sets: Vec<&'a str>,
}

impl Family {
    pub const ALL: [Self; 2] = [Self::Ipv4, Self::Ipv6];

    pub fn of(address: IpAddr) -> Self {
        if address.is_ipv6() { Self::Ipv6 } else { Self::Ipv4 }
    }

    /// Its keyword in rules, and the suffix of its sets.
    pub fn keyword(self) -> &'static str {
        match self {
            Self::Ipv4 => "ip",
            Self::Ipv6 => "ip6",
        }
    }

    /// The type of its addresses in sets.
    pub fn address_type(self) -> &'static str {
        match self {
            Self::Ipv4 => "ipv4_addr",
            Self::Ipv6 => "ipv6_addr",
        }
    }
}

impl Chain {
    /// A chain without a hook.
    pub fn new(rules: Vec<String>) -> Self {
        Self { hook: None, rules: Arc::new(rules) }
    }
}

impl Set {
    fn declaration(&self) -> String {
        match self {
            Self::Addresses(family, _) => format!("type {};", family.address_type()),
            Self::Ports(family, _) => format!("type {} . inet_proto . inet_service;", family.address_type()),
            Self::Links(_) => "type ifname;".to_owned(),
            Self::Hairpins(_) => "type ifname . ifname;".to_owned(),
            Self::Verdicts(_) => "type ifname : verdict;".to_owned(),
            Self::Dynamic(declaration) => declaration.clone(),
        }
    }

    /// Its elements, sorted by key.
    fn elements(&self) -> Box<dyn Iterator<Item = (Element, &Value)> + '_> {
        let member = |element| (element, &Value::Member);
        match self {
            Self::Addresses(family, all) => {
                let own = all.iter().filter(move |address| Family::of(**address) == *family);
                Box::new(own.map(|address| Element::Plain(Key::Address(*address))).map(member))
            }
            Self::Ports(family, all) => {
                let own = all.iter().filter(move |port| Family::of(port.0) == *family);
                Box::new(own.map(|port| Element::Plain(Key::Port(port.0, port.1, port.2))).map(member))
            }
            Self::Links(pods) => Box::new(pods.iter().copied().map(Element::Link).map(member)),
            Self::Hairpins(pods) => Box::new(pods.iter().copied().map(Element::Hairpin).map(member)),
            Self::Verdicts(pods) => Box::new(pods.iter().map(|(pod, verdict)| (Element::Link(*pod), verdict))),
            Self::Dynamic(_) => Box::new(std::iter::empty()),
        }
    }
}

impl Table {
    /// The commands that create this table under a name that is not in use.
    pub fn create(&self, name: &str) -> String {
        format!("add table inet {name}\n{}", Self::default().change(self).text(name))
    }

    /// What has to change to get from this table to another.
    pub fn change<'a>(&'a self, to: &'a Self) -> Change<'a> {
        let mut change = Change::default();
        for (name, set) in &to.sets {
            let (deleted, added) = match self.sets.get(name) {
                Some(old) if old == set => continue,
                Some(old) => difference(old, set),
                None => {
                    change.new_sets.push((name.as_str(), set));
                    (Vec::new(), set.elements().collect())
                }
            };
            for (adds, elements) in [(false, deleted), (true, added)] {
                if !elements.is_empty() {
                    change.elements.push(ElementGroup { set: name.as_str(), adds, elements });
                }
            }
        }
        let changed = to.chains.iter().filter(|(name, chain)| self.chains.get(*name) != Some(*chain));
        change.chains = changed.map(|(name, chain)| (name.as_str(), chain)).collect();
        change.old_chains = self.chains.keys().map(String::as_str).filter(|it| !to.chains.contains_key(*it)).collect();
        change.old_sets = self.sets.keys().map(String::as_str).filter(|it| !to.sets.contains_key(*it)).collect();
        change
    }
}

type Elements<'a> = Vec<(Element, &'a Value)>;

/// The elements to delete and to add. One whose value changes is in both lists.
fn difference<'a>(old: &'a Set, new: &'a Set) -> (Elements<'a>, Elements<'a>) {
    let (mut old, mut new) = (old.elements().peekable(), new.elements().peekable());
    let (mut deleted, mut added) = (Vec::new(), Vec::new());
    while let (Some(before), Some(after)) = (old.peek().copied(), new.peek().copied()) {
        match before.0.cmp(&after.0) {
            Ordering::Less => deleted.extend(old.next()),
            Ordering::Greater => added.extend(new.next()),
            Ordering::Equal => {
                if before != after {
                    deleted.push(before);
                    added.push(after);
                }
                old.next();
                new.next();
            }
        }
    }
    deleted.extend(old);
    added.extend(new);
    (deleted, added)
}

impl<'a> Change<'a> {
    /// The changed elements, if nothing else changes and there are at most `limit`.
    pub fn only_elements(&self, limit: usize) -> Option<&[ElementGroup<'a, Element>]> {
        let others = self.new_sets.len() + self.chains.len() + self.old_chains.len() + self.old_sets.len();
        let count: usize = self.elements.iter().map(|group| group.elements.len()).sum();
        (others == 0 && count <= limit).then_some(self.elements.as_slice())
    }

    /// The commands for `nft -f`. Chains and sets are added before their first use and deleted after their last.
    pub fn text(&self, table: &str) -> String {
        let mut text = String::new();
        for (name, set) in &self.new_sets {
            let kind = if matches!(set, Set::Verdicts(_)) { "map" } else { "set" };
            text += &format!("add {kind} inet {table} {name} {{ {} }}\n", set.declaration());
        }
        for (name, chain) in &self.chains {
            let hook = chain.hook.map(|hook| format!(" {{ type filter hook {hook}; }}")).unwrap_or_default();
            text += &format!("add chain inet {table} {name}{hook}\nflush chain inet {table} {name}\n");
        }
        for (name, chain) in &self.chains {
            text.extend(chain.rules.iter().map(|rule| format!("add rule inet {table} {name} {rule}\n")));
        }
        for ElementGroup { set, adds, elements } in &self.elements {
            let verb = if *adds { "add" } else { "delete" };
            let shown =
                elements.iter().map(|(key, value)| if *adds { format!("{key}{value}") } else { key.to_string() });
            text += &format!("{verb} element inet {table} {set} {{ {} }}\n", Vec::from_iter(shown).join(", "));
        }
        // Old chains may refer to each other.
        for verb in ["flush", "delete"] {
            text.extend(self.old_chains.iter().map(|name| format!("{verb} chain inet {table} {name}\n")));
        }
        text.extend(self.old_sets.iter().map(|name| format!("delete set inet {table} {name}\n")));
        text
    }
}

impl fmt::Display for Element {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Plain(key) => write!(out, "{key}"),
            Self::Link(pod) => write!(out, "\"{}\"", pod_link(*pod)),
            Self::Hairpin(pod) => write!(out, "\"{0}\" . \"{0}\"", pod_link(*pod)),
        }
    }
}
