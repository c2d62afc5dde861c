//! A table of nftables: its chains, and its sets and maps with their elements.

use std::collections::BTreeMap;
use std::fmt::{self, Write};

use super::elements::{ElementGroup, Elements, Key, Value};
use super::side::Family;

/// Elements in one line of text.
const ELEMENTS_PER_LINE: usize = 200;

/// The wanted content of one table of nftables.
#[derive(Debug, Clone)]
pub struct Rules {
    /// Its family.
    pub(super) family: Family,
    /// Its name.
    pub(super) table: String,
    /// Sets and maps.
    pub(super) sets: BTreeMap<String, Set>,
    /// Chains.
    pub(super) chains: BTreeMap<String, Chain>,
}

/// A chain: where packets enter it from the kernel, if they do, and its rules in order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Chain {
    /// Type, hook and priority; empty for a chain that only other chains lead to.
    pub hook: &'static str,
    /// The rules.
    pub rules: Vec<String>,
}

/// A set or map.
#[derive(Debug, Clone)]
pub(super) struct Set {
    /// What its elements are.
    pub kind: Kind,
    /// The elements. Those of [`Kind::Clients`] are the kernel's and not here.
    pub elements: Elements,
}

/// What the elements of a set or map are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// Address, protocol and port, each with a chain or `drop`.
    Verdicts,
    /// Address, protocol and port, each with the address and port that it stands for.
    Targets,
    /// Address, protocol and port.
    Ports,
    /// Addresses, each as source and as destination.
    Pairs,
    /// Addresses.
    Addresses,
    /// Addresses of clients, which the kernel adds and forgets.
    Clients,
}

impl Rules {
    /// An empty table.
    pub(super) fn new(family: Family, table: &str) -> Self {
        Self { family, table: table.to_owned(), sets: BTreeMap::new(), chains: BTreeMap::new() }
    }

    /// Its family in commands for `nft`: `ip` or `ip6`.
    pub fn family(&self) -> &'static str {
        self.family.word()
    }

    /// Adds a set or map.
    pub(super) fn set(&mut self, name: impl Into<String>, kind: Kind, elements: BTreeMap<Key, Value>) {
        self.sets.insert(name.into(), Set { kind, elements: elements.into() });
    }

    /// Adds a chain.
    pub(super) fn chain(&mut self, name: impl Into<String>, hook: &'static str, rules: Vec<String>) {
        self.chains.insert(name.into(), Chain { hook, rules });
    }

    /// Adds the content of another part of the table. Chains of the same name are alike in all parts.
    pub(super) fn merge(&mut self, part: &Self) {
        for (name, set) in &part.sets {
            match self.sets.get_mut(name) {
                // A pod can be an endpoint in several parts.
                Some(known) if set.kind == Kind::Pairs => known.elements.unite(&set.elements),
                Some(known) => known.elements.append(&set.elements),
                None => drop(self.sets.insert(name.clone(), set.clone())),
            }
        }
        for (name, chain) in &part.chains {
            if !self.chains.contains_key(name) {
                self.chains.insert(name.clone(), chain.clone());
            }
        }
    }

    /// Text for `nft -f -` that recreates the whole table, in one transaction, whether or not there was one.
    pub fn create(&self) -> String {
        let table = &self.table;
        let (mut text, family) = (Text::new(self), self.family.word());
        text.line(format_args!("add table {family} {table}"));
        text.line(format_args!("delete table {family} {table}"));
        text.line(format_args!("add table {family} {table}"));
        text.declare(&self.sets, &self.chains);
        for (name, set) in &self.sets {
            text.elements("add", name, set.elements.sorted().into_iter());
        }
        for (name, chain) in &self.chains {
            text.rules(name, chain);
        }
        text.finish()
    }
}

impl Kind {
    /// Whether packets reach an element only by way of another one. Such elements are removed last.
    pub fn is_second(self) -> bool {
        matches!(self, Self::Targets | Self::Pairs)
    }

    fn word(self) -> &'static str {
        match self {
            Self::Verdicts | Self::Targets => "map",
            Self::Ports | Self::Pairs | Self::Addresses | Self::Clients => "set",
        }
    }

    fn declaration(self, family: Family) -> String {
        let address = match family {
            Family::Ipv4 => "ipv4_addr",
            Family::Ipv6 => "ipv6_addr",
        };
        match self {
            Self::Verdicts => format!("type {address} . inet_proto . inet_service : verdict;"),
            Self::Targets => format!("type {address} . inet_proto . inet_service : {address} . inet_service;"),
            Self::Ports => format!("type {address} . inet_proto . inet_service;"),
            Self::Pairs => format!("type {address} . {address};"),
            Self::Addresses => format!("type {address};"),
            Self::Clients => format!("type {address}; size 65535; flags dynamic, timeout;"),
        }
    }
}

/// Commands of one transaction, each in a line.
pub(super) struct Text<'a> {
    family: Family,
    table: &'a str,
    text: String,
}

impl<'a> Text<'a> {
    /// For a table like `rules`.
    pub fn new(rules: &'a Rules) -> Self {
        Self { family: rules.family, table: &rules.table, text: String::new() }
    }

    /// The text; empty if there is nothing to do.
    pub fn finish(self) -> String {
        self.text
    }

    fn line(&mut self, line: fmt::Arguments) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, "{line}");
    }

    /// Adds sets and chains without their content, so that all of them can name each other.
    pub fn declare<'b>(
        &mut self,
        sets: impl IntoIterator<Item = (&'b String, &'b Set)>,
        chains: impl IntoIterator<Item = (&'b String, &'b Chain)>,
    ) {
        let (family, table) = (self.family.word(), self.table);
        for (name, set) in sets {
            let (word, declaration) = (set.kind.word(), set.kind.declaration(self.family));
            self.line(format_args!("add {word} {family} {table} {name} {{ {declaration} }}"));
        }
        for (name, chain) in chains {
            match chain.hook {
                "" => self.line(format_args!("add chain {family} {table} {name}")),
                hook => self.line(format_args!("add chain {family} {table} {name} {{ type {hook}; policy accept; }}")),
            }
        }
    }

    /// Adds the rules of a chain.
    pub fn rules(&mut self, name: &str, chain: &Chain) {
        let (family, table) = (self.family.word(), self.table);
        for rule in &chain.rules {
            self.line(format_args!("add rule {family} {table} {name} {rule}"));
        }
    }

    /// Removes the rules of a chain.
    pub fn flush(&mut self, name: &str) {
        let (family, table) = (self.family.word(), self.table);
        self.line(format_args!("flush chain {family} {table} {name}"));
    }

    /// Removes an empty chain.
    pub fn delete_chain(&mut self, name: &str) {
        let (family, table) = (self.family.word(), self.table);
        self.line(format_args!("delete chain {family} {table} {name}"));
    }

    /// Removes a set or map.
    pub fn delete_set(&mut self, name: &str, set: &Set) {
        let (word, table) = (set.kind.word(), self.table);
        let family = self.family.word();
        self.line(format_args!("delete {word} {family} {table} {name}"));
    }

    /// Adds and deletes elements.
    pub fn groups(&mut self, groups: &[ElementGroup<'_>]) {
        for ElementGroup { set, adds, elements } in groups {
            let verb = if *adds { "add" } else { "delete" };
            self.elements(verb, set, elements.iter().map(|(key, value)| (key, *value)));
        }
    }

    /// Adds or deletes elements (`verb`).
    pub fn elements<'b>(&mut self, verb: &str, set: &str, elements: impl Iterator<Item = (&'b Key, &'b Value)>) {
        let (family, table) = (self.family.word(), self.table);
        for (position, (key, value)) in elements.enumerate() {
            let start = position % ELEMENTS_PER_LINE == 0;
            if start && position > 0 {
                self.text.push_str(" }\n");
            }
            // Writing to a string cannot fail.
            let _ = if start {
                write!(self.text, "{verb} element {family} {table} {set} {{ {key}{value}")
            } else {
                write!(self.text, ", {key}{value}")
            };
        }
        if !self.text.is_empty() && !self.text.ends_with('\n') {
            self.text.push_str(" }\n");
        }
    }
}
