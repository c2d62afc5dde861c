//! Domain names and patterns as people write them. The results are in lower case, without a final dot.

use crate::dns_config::mistake::quoted;
use std::net::IpAddr;

/// The cluster's zone, which no rule can change.
const CLUSTER_DOMAIN: &str = "cluster.local";
const NAME_MAX: usize = 253;
const LABEL_MAX: usize = 63;

/// The names that a rule applies to.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Pattern {
    /// `NAME`.
    Exact(String),
    /// `*.NAME`: exactly one more label. With more, a wildcard for a node's search domain would answer every lookup of
    /// a pod, which tries `github.com.NAME` before `github.com`.
    Wildcard(String),
    /// `.NAME`: one or more labels.
    Suffix(String),
}

impl Pattern {
    /// Reads the left side of a rule.
    pub fn parse(word: &str) -> Result<Self, String> {
        Ok(if let Some(parent) = word.strip_prefix("*.") {
            Self::Wildcard(outside_cluster(parent)?)
        } else if let Some(parent) = word.strip_prefix('.') {
            Self::Suffix(outside_cluster(parent)?)
        } else {
            Self::Exact(outside_cluster(word)?)
        })
    }

    /// A name that matches this pattern and no more specific one.
    pub fn sample(&self) -> String {
        match self {
            Self::Exact(name) => name.clone(),
            Self::Wildcard(parent) => format!("*.{parent}"),
            Self::Suffix(parent) => format!("*.*.{parent}"),
        }
    }
}

/// Reads a name.
pub(crate) fn parse(word: &str) -> Result<String, String> {
    let name = word.strip_suffix('.').unwrap_or(word).to_ascii_lowercase();
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '-' | '_' | '.');
    let problem = if name.is_empty() {
        return Err("a domain name is missing: write one such as example.com".to_owned());
    } else if name.parse::<IpAddr>().is_ok() {
        "is an IP address: write a domain name here"
    } else if !name.is_ascii() {
        "has characters outside ASCII: write international names in Punycode (xn--...)"
    } else if name.contains('*') {
        "has a misplaced *: it can only be the first label of a name in hosts, or on the left side of a rewrite"
    } else if !name.chars().all(is_allowed) {
        "is not a domain name: use only letters, digits, hyphens, underscores and dots"
    } else if name.split('.').any(str::is_empty) {
        "has an empty label: remove the extra dot"
    } else if name.len() > NAME_MAX || name.split('.').any(|label| label.len() > LABEL_MAX) {
        "is too long: use at most 63 characters per label and 253 in total"
    } else {
        return Ok(name);
    };
    Err(format!("{} {problem}", quoted(word)))
}

/// Reads a name that a rule applies to.
pub(crate) fn outside_cluster(word: &str) -> Result<String, String> {
    let name = parse(word)?;
    if is_in_cluster(&name) {
        let word = quoted(word);
        return Err(format!("{word} is in the cluster's zone {CLUSTER_DOMAIN}: use a Service of type ExternalName"));
    }
    Ok(name)
}

/// Reads the right side of a rewrite.
pub(crate) fn target(word: &str) -> Result<String, String> {
    let name = parse(word)?;
    if name.ends_with(".svc") {
        return Err(format!("{} is incomplete: append .{CLUSTER_DOMAIN}", quoted(word)));
    }
    Ok(name)
}

pub(crate) fn is_in_cluster(name: &str) -> bool {
    is_within(name, CLUSTER_DOMAIN)
}

/// Whether a name is `zone` or below it.
pub(crate) fn is_within(name: &str, zone: &str) -> bool {
    name.strip_suffix(zone).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// The names above a name, longest first, without the root.
pub(crate) fn parents(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('.').map(|(at, _)| &name[at + 1..])
}
