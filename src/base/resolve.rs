//! The IP addresses of a few hosts that are asked for again and again.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

/// How long the result of a lookup is used.
pub const TTL: Duration = Duration::from_secs(10);
const LOOKUP_DEADLINE: Duration = Duration::from_secs(2);

/// The addresses of some hosts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resolved {
    /// All addresses.
    pub addresses: BTreeSet<IpAddr>,
    /// Whether a name stands for this machine without giving its real address: Debian maps the host name to 127.0.1.1.
    pub names_this_machine: bool,
    /// The names that have never resolved.
    pub unresolved: Vec<String>,
}

/// Resolves host names with a cache. A name whose lookup fails keeps its last addresses.
#[derive(Debug, Default)]
pub struct HostResolver {
    /// The names of the last call, with the time of their lookup.
    cache: Mutex<BTreeMap<String, (Instant, Vec<IpAddr>)>>,
}

impl HostResolver {
    /// Resolves `hosts`, which are names or IP addresses.
    pub async fn resolve(&self, hosts: &[String]) -> Resolved {
        self.resolve_with(hosts, lookup).await
    }

    async fn resolve_with<F: Future<Output = Option<Vec<IpAddr>>>>(
        &self,
        hosts: &[String],
        lookup: fn(String) -> F,
    ) -> Resolved {
        let (mut cache, mut resolved, mut due) = (self.cache.lock().await, Resolved::default(), Vec::new());
        cache.retain(|name, _| hosts.contains(name));
        for host in hosts {
            if let Ok(address) = host.parse() {
                resolved.addresses.insert(address);
            } else if cache.get(host).is_none_or(|(at, _)| at.elapsed() >= TTL) {
                due.push(host.clone());
            }
        }
        let answers = join_all(due.iter().cloned().map(lookup).collect::<Vec<F>>()).await;
        for (name, answer) in due.into_iter().zip(answers) {
            let addresses = answer.or_else(|| Some(cache.remove(&name)?.1)).unwrap_or_default();
            cache.insert(name, (Instant::now(), addresses));
        }
        for (name, (_, addresses)) in cache.iter() {
            resolved.addresses.extend(addresses);
            resolved.names_this_machine |= name != "localhost" && addresses.iter().any(IpAddr::is_loopback);
            resolved.unresolved.extend(addresses.is_empty().then(|| name.clone()));
        }
        resolved
    }
}

async fn lookup(name: String) -> Option<Vec<IpAddr>> {
    let found = timeout(LOOKUP_DEADLINE, tokio::net::lookup_host((name, 0))).await.ok()?.ok()?;
    Some(found.map(|address| address.ip()).collect())
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn name_is_cached_and_keeps_its_addresses_while_lookups_fail() {
        let (resolver, hosts) = (HostResolver::default(), ["m1", "192.0.2.9"].map(str::to_owned));
        let fails = |_| ready(None);
        let remote = |_| ready(Some(vec![IpAddr::from([192, 0, 2, 1])]));
        let local = |_| ready(Some(vec![IpAddr::from([127, 0, 1, 1])]));
        assert_eq!(resolver.resolve_with(&hosts, fails).await.unresolved, ["m1"]);
        tokio::time::advance(TTL).await;
        let addresses = [[192, 0, 2, 1], [192, 0, 2, 9]].map(IpAddr::from).into();
        let known = Resolved { addresses, ..Resolved::default() };
        assert_eq!(resolver.resolve_with(&hosts, remote).await, known);
        assert_eq!(resolver.resolve_with(&hosts, local).await, known);
        tokio::time::advance(TTL).await;
        assert_eq!(resolver.resolve_with(&hosts, fails).await, known);
        tokio::time::advance(TTL).await;
        assert!(resolver.resolve_with(&hosts, local).await.names_this_machine);
        assert_eq!(resolver.resolve_with(&[], fails).await, Resolved::default());
    }
}
