//! A packet filter that understands the commands and rules of this module, and refuses what the kernel would refuse.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;
use network_model::view::Protocol;

/// The content of a table, as commands have made it.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Table {
    pub sets: BTreeMap<String, (String, BTreeMap<String, String>)>,
    pub chains: BTreeMap<String, (String, Vec<String>)>,
}

/// The first packet of a connection.
#[derive(Debug, Clone, Copy)]
pub struct Packet {
    pub from: Ipv4Addr,
    /// Whether it comes from the host.
    pub uplink: bool,
    pub to: (Ipv4Addr, Protocol, u16),
}

impl Table {
    pub fn new(text: &str) -> Self {
        let mut table = Self::default();
        table.apply(text);
        table
    }

    /// Carries out the commands of one transaction.
    pub fn apply(&mut self, text: &str) {
        for line in text.lines() {
            let words: Vec<&str> = line.splitn(6, ' ').collect();
            let (name, rest) = (words.get(4).copied().unwrap_or_default(), words.get(5).copied().unwrap_or_default());
            match (words[0], words[1]) {
                ("add", "table") => {}
                ("delete", "table") => *self = Self::default(),
                ("add", "map" | "set") => {
                    let old = self.sets.insert(name.to_owned(), (rest.to_owned(), BTreeMap::new()));
                    assert!(old.is_none(), "exists: {line}");
                }
                ("add", "chain") => {
                    let old = self.chains.insert(name.to_owned(), (rest.to_owned(), Vec::new()));
                    assert!(old.is_none(), "exists: {line}");
                }
                ("add", "rule") => {
                    names(rest, '@').for_each(|set| assert!(self.sets.contains_key(set), "no set {set}: {line}"));
                    gotos(rest).for_each(|chain| assert!(self.chains.contains_key(chain), "no chain {chain}: {line}"));
                    self.chains.get_mut(name).expect(line).1.push(rest.to_owned());
                }
                (verb, "element") => self.elements(verb, name, rest),
                ("flush", "chain") => self.chains.get_mut(name).expect(line).1.clear(),
                ("delete", "chain") => {
                    assert!(self.chains.remove(name).expect(line).1.is_empty(), "has rules: {line}");
                    let verdicts = self.sets.values().flat_map(|(_, elements)| elements.values());
                    let mut all = self.chains.values().flat_map(|(_, rules)| rules).chain(verdicts);
                    assert!(!all.any(|rule| gotos(rule).any(|chain| chain == name)), "in use: {line}");
                }
                ("delete", "map" | "set") => {
                    self.sets.remove(name).expect(line);
                    let mut rules = self.chains.values().flat_map(|(_, rules)| rules);
                    assert!(!rules.any(|rule| names(rule, '@').any(|set| set == name)), "in use: {line}");
                }
                _ => panic!("unknown command: {line}"),
            }
        }
    }

    fn elements(&mut self, verb: &str, name: &str, list: &str) {
        let elements = &mut self.sets.get_mut(name).expect(name).1;
        for element in list.trim_matches(['{', '}', ' ']).split(", ") {
            let (key, value) = element.split_once(" : ").unwrap_or((element, ""));
            gotos(value).for_each(|chain| assert!(self.chains.contains_key(chain), "no chain: {element}"));
            match verb {
                "add" => assert_eq!(elements.insert(key.to_owned(), value.to_owned()), None, "exists: {element}"),
                _ => assert_eq!(elements.remove(key).as_deref(), Some(value), "is not there: {element}"),
            }
        }
    }

    /// All that can become of a packet: endpoints, `refused`, `dropped`, or `passed` if no rule wants it.
    pub fn fates(&self, packet: Packet) -> BTreeSet<String> {
        self.fates_during(self, packet)
    }

    /// [`fates`](Self::fates) if this content becomes `next` while the packet is on its way through the rules.
    pub fn fates_during(&self, next: &Table, packet: Packet) -> BTreeSet<String> {
        let mut way = Way { first: self, next, packet, fates: BTreeSet::new() };
        way.chain("sources-in");
        if way.fates.is_empty() && !way.chain("dnat-in") {
            way.fates.insert("passed".to_owned());
        }
        if way.fates.remove("passed") && !way.chain("refuse-in") {
            way.fates.insert("passed".to_owned());
        }
        way.fates
    }
}

struct Way<'a> {
    first: &'a Table,
    next: &'a Table,
    packet: Packet,
    fates: BTreeSet<String>,
}

impl Way<'_> {
    /// Whether a rule of the chain ends the packet's way through this hook.
    fn chain(&mut self, name: &str) -> bool {
        let first = self.first;
        first.chains[name].1.iter().any(|rule| self.rule(rule))
    }

    fn rule(&mut self, rule: &str) -> bool {
        let (first, next) = (self.first, self.next);
        let Packet { from, uplink, to } = self.packet;
        let key = format!("{} . {} . {}", to.0, to.1, to.2);
        let mut rest = rule;
        loop {
            let (matches, tail) = if let Some(tail) = rest.strip_prefix("iifname \"up0\" ") {
                (uplink, tail)
            } else if let Some((list, tail)) = between(rest, "ip saddr != { ", " } ") {
                (!within(list, from), tail)
            } else if let Some((list, tail)) = between(rest, "ip saddr { ", " } ") {
                (within(list, from), tail)
            } else if let Some((list, tail)) = between(rest, "ip daddr != { ", " } ") {
                (!within(list, to.0), tail)
            } else if let Some(tail) = rest.strip_prefix("ct state new ") {
                (true, tail)
            } else if let Some((list, tail)) = between(rest, "meta l4proto { ", " } ") {
                (list.split(", ").any(|one| one == to.1.as_str()), tail)
            } else if let Some((protocol, tail)) = between(rest, "meta l4proto ", " ") {
                (protocol == to.1.as_str(), tail)
            } else if let Some(map) = rest.strip_prefix("ip daddr . meta l4proto . th dport vmap @") {
                return first.sets[map].1.get(&key).is_some_and(|verdict| self.verdict(verdict));
            } else if let Some((set, tail)) = between(rest, "ip daddr . meta l4proto . th dport @", " ") {
                (first.sets[set].1.contains_key(&key), tail)
            } else if let Some((range, tail)) = between(rest, "ip daddr ", " ") {
                (within(range, to.0), tail)
            } else if rest.starts_with("ip saddr @clients-") || rest.starts_with("update ") {
                return false;
            } else if let Some((_, list)) = rest.split_once(" vmap { ") {
                let verdicts = list.trim_end_matches(" }").split(", ").filter_map(|one| one.split_once(" : "));
                verdicts.for_each(|(_, verdict)| {
                    self.verdict(verdict);
                });
                return true;
            } else if let Some(map) = rest.strip_prefix("dnat ip to ip daddr . meta l4proto . th dport map @") {
                let found = next.sets.get(map).and_then(|(_, elements)| elements.get(&key));
                return found.is_some_and(|socket| self.end(&socket.replace(" . ", ":")));
            } else if let Some(socket) = rest.strip_prefix("dnat ip to ") {
                return self.end(socket);
            } else if rest.starts_with("reject") {
                return self.end("refused");
            } else {
                return self.verdict(rest);
            };
            if !matches {
                return false;
            }
            rest = tail;
        }
    }

    fn verdict(&mut self, verdict: &str) -> bool {
        match verdict.split_once(' ') {
            None if verdict == "drop" => self.end("dropped"),
            None if verdict == "accept" => true,
            Some(("goto", chain)) => self.chain(chain) || self.end("passed"),
            _ => panic!("unknown rule: {verdict}"),
        }
    }

    fn end(&mut self, fate: &str) -> bool {
        self.fates.insert(fate.to_owned());
        true
    }
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<(&'a str, &'a str)> {
    text.strip_prefix(start)?.split_once(end)
}

/// Whether a list of addresses and ranges holds an address.
fn within(list: &str, address: Ipv4Addr) -> bool {
    list.split(", ").any(|one| match one.parse::<Ipv4Net>() {
        Ok(range) => range.contains(&address),
        Err(_) => one.parse::<Ipv4Addr>() == Ok(address),
    })
}

/// The names in a rule that follow a sign. `@th,240,16` is a raw payload expression, not a set.
fn names(rule: &str, sign: char) -> impl Iterator<Item = &str> {
    rule.split(' ').filter_map(move |word| word.strip_prefix(sign)).filter(|name| !name.starts_with("th,"))
}

/// The chains that a rule or verdict leads to.
fn gotos(rule: &str) -> impl Iterator<Item = &str> {
    rule.split("goto ").skip(1).filter_map(|tail| tail.split([' ', ',']).next())
}
