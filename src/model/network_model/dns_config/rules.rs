//! Valid rules, and which of them applies to a name. Names are in lower case, without a final dot.

use crate::dns_config::name::{is_within, parents};
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};

/// The content of a valid ConfigMap. A lookup costs a few hash lookups per label, however many rules there are.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rules {
    pub(crate) exact: HashMap<String, Target>,
    /// By the name after `*.`.
    pub(crate) wildcards: HashMap<String, Target>,
    /// Suffixes and their replacements, without the first dot.
    pub(crate) suffixes: HashMap<String, String>,
    /// The first name of each address.
    pub(crate) reverse: HashMap<IpAddr, String>,
    /// Name servers by zone. The root is the empty name.
    pub(crate) zones: HashMap<String, Vec<SocketAddr>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Target {
    Addresses(Vec<IpAddr>),
    Name(String),
}

/// What the rules say about a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Match<'a> {
    /// It has these addresses, and no other records.
    Addresses(&'a [IpAddr]),
    /// It is an alias for another name.
    Alias {
        /// How many of its first labels the other name begins with.
        kept: usize,
        /// The rest of the other name.
        target: &'a str,
    },
}

impl Rules {
    /// Whether there are no rules.
    pub fn is_empty(&self) -> bool {
        self.exact.is_empty() && self.wildcards.is_empty() && self.suffixes.is_empty() && self.zones.is_empty()
    }

    /// The most specific host or rewrite for a name: exact, wildcard, longest suffix. No rewrite applies to its own
    /// target, so `*.example.com` can lead to `ingress.example.com`.
    pub fn find(&self, name: &str) -> Option<Match<'_>> {
        let is_other = |target: &&Target| !matches!(target, Target::Name(target) if target == name);
        let wildcard = || self.wildcards.get(parents(name).next()?).filter(is_other);
        match self.exact.get(name).or_else(wildcard) {
            Some(Target::Addresses(addresses)) => Some(Match::Addresses(addresses)),
            Some(Target::Name(target)) => Some(Match::Alias { kept: 0, target }),
            None => parents(name).zip(1..).find_map(|(suffix, kept)| {
                let target = self.suffixes.get(suffix)?;
                let is_own_target = is_within(target, suffix) && is_within(name, target);
                (!is_own_target).then_some(Match::Alias { kept, target })
            }),
        }
    }

    /// The host name of an address.
    pub fn name_of(&self, address: IpAddr) -> Option<&str> {
        self.reverse.get(&address).map(String::as_str)
    }

    /// The longest of [`Rules::zones`] that contains a name.
    pub fn zone_of(&self, name: &str) -> Option<&str> {
        let mut candidates = std::iter::once(name).chain(parents(name)).chain([""]);
        candidates.find_map(|zone| self.zones.get_key_value(zone)).map(|(zone, _)| zone.as_str())
    }

    /// The zones that have name servers of their own. The root is the empty name.
    pub fn zones(&self) -> impl Iterator<Item = (&str, &[SocketAddr])> {
        self.zones.iter().map(|(zone, servers)| (zone.as_str(), servers.as_slice()))
    }

    /// The numbers of host names, zones and rewrites, for people.
    pub fn summary(&self) -> String {
        let targets = || self.exact.values().chain(self.wildcards.values());
        let hosts = targets().filter(|target| matches!(target, Target::Addresses(_))).count();
        let rewrites = targets().count() - hosts + self.suffixes.len();
        format!("host names: {hosts}, forwarded zones: {}, rewrites: {rewrites}", self.zones.len())
    }
}
