//! Parses and validates the keys of the ConfigMap.

use crate::dns_config::Data;
use crate::dns_config::mistake::{Mistakes, quoted};
use crate::dns_config::name::{self, Pattern};
use crate::dns_config::rules::{Match, Rules, Target};
use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

const HOSTS: &str = "hosts";
const FORWARD: &str = "forward";
const REWRITE: &str = "rewrite";

/// The size of one key. Every node holds all rules in memory.
const BYTES_MAX: usize = 256 * 1024;
const HOSTS_MAX: usize = 5000;
const ADDRESSES_MAX: usize = 32;
const REWRITES_MAX: usize = 1000;
const ZONES_MAX: usize = 100;
/// A node tries no more servers before its client gives up.
const SERVERS_MAX: usize = 3;
/// How many rewrites may follow each other.
const CHAIN_MAX: usize = 4;
const DNS_PORT: u16 = 53;

/// Parses the `data` of the ConfigMap. `cluster_dns` are the addresses of the cluster's own name server.
///
/// # Errors
/// The mistakes, each with key, line and remedy.
pub fn parse(data: &Data, cluster_dns: &[IpAddr]) -> Result<Rules, Mistakes> {
    let mut parser = Parser { cluster_dns, ..Parser::default() };
    let mut mistakes = Mistakes::default();
    for (key, text) in data {
        if ![HOSTS, FORWARD, REWRITE].contains(&key.as_str()) {
            let is_corefile = key == "Corefile" || key.ends_with(".server") || key.ends_with(".override");
            let problem = if is_corefile { "CoreDNS configuration is not supported" } else { "unknown key" };
            mistakes.add(key, None, format!("{problem}: use the keys {HOSTS}, {FORWARD} and {REWRITE}"));
            continue;
        }
        if text.len() > BYTES_MAX {
            let size = text.len();
            mistakes.add(key, None, format!("{size} bytes exceed the limit of {BYTES_MAX}: remove lines"));
            continue;
        }
        for (line, number) in text.lines().zip(1..) {
            let content = line.trim_start_matches('\u{feff}').split('#').next().unwrap_or_default();
            let words: Vec<&str> = content.split_whitespace().collect();
            let Some((first, rest)) = words.split_first() else { continue };
            let outcome = match key.as_str() {
                _ if content.contains(['{', '}']) => {
                    Err("CoreDNS blocks are not supported: write one rule per line".into())
                }
                HOSTS => parser.host(first, rest, number),
                FORWARD => parser.zone(first, rest),
                _ => parser.rewrite(first, rest, number),
            };
            if let Err(text) = outcome {
                mistakes.add(key, Some(number), text);
            }
        }
    }
    for (pattern, line) in &parser.rewrites {
        if let Err(text) = check_chain(&parser.rules, pattern) {
            mistakes.add(REWRITE, Some(*line), text);
        }
    }
    if mistakes.is_empty() { Ok(parser.rules) } else { Err(mistakes) }
}

#[derive(Default)]
struct Parser<'a> {
    cluster_dns: &'a [IpAddr],
    rules: Rules,
    /// The key and line of each pattern's first rule.
    defined: HashMap<Pattern, (&'static str, usize)>,
    hosts: usize,
    /// With their lines, in that order.
    rewrites: Vec<(Pattern, usize)>,
}

impl Parser<'_> {
    /// `ADDRESS NAME...`
    fn host(&mut self, address: &str, names: &[&str], line: usize) -> Result<(), String> {
        const FORM: &str = "write ADDRESS NAME..., as in 192.0.2.10 nas.example.com";
        let address: IpAddr =
            address.parse().map_err(|_| format!("{} is not an IP address: {FORM}", quoted(address)))?;
        if names.is_empty() {
            return Err(format!("the address has no name: {FORM}"));
        }
        for word in names {
            let pattern = Pattern::parse(word)?;
            let (targets, name) = match &pattern {
                Pattern::Exact(name) => {
                    self.rules.reverse.entry(address).or_insert_with(|| name.clone());
                    (&mut self.rules.exact, name)
                }
                Pattern::Wildcard(parent) => (&mut self.rules.wildcards, parent),
                Pattern::Suffix(_) => return Err(format!("{} begins with a dot: write NAME or *.NAME", quoted(word))),
            };
            match targets.get_mut(name) {
                Some(Target::Addresses(addresses)) if addresses.contains(&address) => {}
                Some(Target::Addresses(addresses)) if addresses.len() < ADDRESSES_MAX => addresses.push(address),
                Some(_) => {
                    return Err(format!("{} has more than {ADDRESSES_MAX} addresses: remove some", quoted(word)));
                }
                None if self.hosts == HOSTS_MAX => {
                    return Err(format!("more than {HOSTS_MAX} names: forward their zone to a name server"));
                }
                None => {
                    targets.insert(name.clone(), Target::Addresses(vec![address]));
                    self.hosts += 1;
                    self.defined.insert(pattern, (HOSTS, line));
                }
            }
        }
        Ok(())
    }

    /// `ZONE SERVER...`
    fn zone(&mut self, word: &str, servers: &[&str]) -> Result<(), String> {
        const FORM: &str = "write ZONE SERVER..., as in corp.example.com 192.0.2.53 192.0.2.54:5353";
        if word.starts_with("*.") || (word.starts_with('.') && word != ".") {
            return Err(format!("{} is a pattern: write the zone alone, which includes all names below", quoted(word)));
        }
        let zone = if word == "." { String::new() } else { name::outside_cluster(word)? };
        if servers.is_empty() {
            return Err(format!("the zone has no name server: {FORM}"));
        }
        let mut addresses = Vec::new();
        for server in servers {
            let plain = server.parse::<IpAddr>().map(|address| SocketAddr::new(address, DNS_PORT));
            let Ok(address) = plain.or_else(|_| server.parse::<SocketAddr>()) else {
                return Err(format!("{} is not an IP address with an optional port: {FORM}", quoted(server)));
            };
            let ip = address.ip().to_canonical();
            if ip.is_unspecified() || ip.is_multicast() || ip == Ipv4Addr::BROADCAST || address.port() == 0 {
                return Err(format!("{address} cannot be a name server: use a unicast address and a port above 0"));
            }
            if self.cluster_dns.contains(&ip) {
                return Err(format!(
                    "{ip} is the cluster's own DNS address, so queries would loop: use another server"
                ));
            }
            if addresses.contains(&address) {
                continue;
            }
            if addresses.len() == SERVERS_MAX {
                return Err(format!("more than {SERVERS_MAX} name servers: remove some"));
            }
            addresses.push(address);
        }
        if self.rules.zones.contains_key(&zone) {
            return Err(format!("the zone {} is listed twice: put its servers on one line", quoted(word)));
        }
        if self.rules.zones.len() == ZONES_MAX {
            return Err(format!("more than {ZONES_MAX} zones: forward a common parent zone"));
        }
        self.rules.zones.insert(zone, addresses);
        Ok(())
    }

    /// `NAME TARGET`, `*.NAME TARGET` or `.SUFFIX .SUFFIX`
    fn rewrite(&mut self, from: &str, rest: &[&str], line: usize) -> Result<(), String> {
        let [to] = rest else {
            return Err("expected two names: write NAME TARGET, *.NAME TARGET or .SUFFIX .NEW-SUFFIX".to_owned());
        };
        if to.parse::<IpAddr>().is_ok() {
            return Err(format!("the target is an IP address: write ADDRESS NAME in the key {HOSTS}"));
        }
        let pattern = Pattern::parse(from)?;
        let target = match (&pattern, to.strip_prefix('.')) {
            (Pattern::Suffix(_), Some(suffix)) => name::target(suffix)?,
            (Pattern::Exact(_) | Pattern::Wildcard(_), None) if !to.starts_with("*.") => name::target(to)?,
            _ => {
                return Err("to replace a suffix, begin both names with a dot (.old.example .new.example); to send \
                            many names to one, write *.NAME TARGET"
                    .to_owned());
            }
        };
        if let Some((key, first)) = self.defined.get(&pattern) {
            return Err(format!("{} already has a rule in line {first} of {key}: remove one", quoted(from)));
        }
        if self.rewrites.len() == REWRITES_MAX {
            return Err(format!("more than {REWRITES_MAX} rewrites: combine them with wildcards or suffixes"));
        }
        match &pattern {
            Pattern::Exact(name) | Pattern::Suffix(name) if *name == target => {
                return Err(format!("{} is rewritten to itself: remove the line", quoted(from)));
            }
            Pattern::Exact(name) => drop(self.rules.exact.insert(name.clone(), Target::Name(target))),
            Pattern::Wildcard(parent) => drop(self.rules.wildcards.insert(parent.clone(), Target::Name(target))),
            Pattern::Suffix(suffix) => drop(self.rules.suffixes.insert(suffix.clone(), target)),
        }
        self.defined.insert(pattern.clone(), (REWRITE, line));
        self.rewrites.push((pattern, line));
        Ok(())
    }
}

/// Follows the rewrites that begin at a pattern. A loop that only other names run into gives them SERVFAIL.
fn check_chain(rules: &Rules, pattern: &Pattern) -> Result<(), String> {
    let first = pattern.sample();
    let mut name = first.clone();
    for _ in 0..=CHAIN_MAX {
        let found = rules.find(&name).filter(|_| !name::is_in_cluster(&name));
        let Some(Match::Alias { kept, target }) = found else { return Ok(()) };
        name = name.split('.').take(kept).chain([target]).collect::<Vec<_>>().join(".");
        if name == first {
            return Err("the rewrites lead back to this one in a loop: remove one of them".to_owned());
        }
    }
    Err(format!("this leads into a loop or through more than {CHAIN_MAX} rewrites: name the final target"))
}
