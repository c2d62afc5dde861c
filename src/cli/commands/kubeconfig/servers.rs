//! Chooses the servers of a new kubeconfig, and the name under which kubectl verifies each. It does no I/O.
//!
//! The input is one [`status::View`] for each master: its name, its address, and its status if it has answered. A cluster
//! can be reached at four kinds of addresses:
//!
//! - its *API names*: hosts that `barque api-name add` has put into every master's certificate;
//! - *translated* addresses, at which a machine behind NAT has reached a master;
//! - its *API address*, an IP address that moves between the masters, from `barque api-address set`;
//! - the masters' own addresses.
//!
//! Barque's own client accepts any master's certificate at any address. kubectl checks the URL's host, so an address that is
//! not in the certificates gets the field `tls-server-name`.

use std::net::IpAddr;

use client::Address;
use client::kubeconfig::Server;
use health::facts::ApiNameFacts;

use super::merge::numbered;
use crate::Error;
use crate::admin::{api_address, api_names, status};

/// A name that the certificate of every master has, in every release.
pub const TLS_SERVER_NAME: &str = "kubernetes";
/// The cluster level from which every master has the API names in its certificate. The *level* says which features all
/// masters support, and `barque upgrade finish` raises it.
const API_NAMES_LEVEL: u64 = 4;

/// Parses addresses and drops repeated ones.
pub fn parse_distinct(texts: impl IntoIterator<Item = String>) -> Result<Vec<Address>, Error> {
    let mut addresses = Vec::new();
    for text in texts {
        let address: Address = text.parse()?;
        if !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    Ok(addresses)
}

pub(super) fn has_answered((_name, _address, status): &status::View) -> bool {
    status.is_ok()
}

pub(super) fn master_address((_name, address, _status): &status::View) -> Address {
    address.clone()
}

/// Returns the servers for a new kubeconfig, best first and without repeats. Masters that did not answer are last.
pub fn defaults(views: &[status::View]) -> Vec<Address> {
    let mut candidates = names(views);
    candidates.extend(translated(views));
    candidates.extend(api_address::in_views(views));
    candidates.extend(views.iter().filter(|view| has_answered(view)).map(master_address));
    candidates.extend(views.iter().filter(|view| !has_answered(view)).map(master_address));

    let mut servers = Vec::new();
    for address in candidates {
        if !servers.contains(&address) {
            servers.push(address);
        }
    }
    servers
}

/// Returns the API names, as addresses.
pub fn names(views: &[status::View]) -> Vec<Address> {
    api_names::in_views(views).iter().filter_map(|name| Address::new(name.host(), name.port()).ok()).collect()
}

/// Returns the addresses at which masters have answered, if this machine is outside their network. A gateway or tunnel on
/// this machine is left out, because other machines do not have it.
pub fn translated(views: &[status::View]) -> Vec<Address> {
    if !status::is_outside(views) {
        return Vec::new();
    }
    // `route` is the address at which a master has answered, which may differ from its own.
    let answered_at = views.iter().filter(|view| has_answered(view)).map(status::route);
    answered_at.filter(|address| !is_local(address)).collect()
}

/// Returns a kubeconfig's entries for these addresses. The first context is called `first_name`, and the others add a number.
pub fn entries(addresses: Vec<Address>, first_name: &str, views: &[status::View]) -> Vec<Server> {
    let mut entries = Vec::new();
    for (index, address) in addresses.into_iter().enumerate() {
        let name = numbered(first_name, index);
        let tls_server_name = if is_certified(&address, views) { None } else { Some(TLS_SERVER_NAME.to_owned()) };
        // The cluster entry has the context's name, because people type it: `kubectl config set-cluster barque`.
        entries.push(Server { cluster: name.clone(), name, address, tls_server_name });
    }
    entries
}

/// Whether every master that may answer at this address is known to have its host in its certificate.
pub fn is_certified(address: &Address, views: &[status::View]) -> bool {
    // A view without a name is not known to be a master's: it stands for an address that was tried, such as a proxy's.
    let is_master = views.iter().any(|(name, master_address, _status)| name.is_some() && master_address == address);
    let is_api_address = api_address::in_views(views).as_ref() == Some(address);
    if is_master || is_api_address || is_local(address) {
        return true;
    }

    // Any other address may lead to any master, so all of them need the host in their certificates. Below
    // `API_NAMES_LEVEL`, a master that has not answered may run a release without API names. `best` is the most
    // reliable of the masters' statuses.
    let level = status::best(views).and_then(|status| status["level"]["cluster"].as_u64()).unwrap_or(0);
    if level < API_NAMES_LEVEL && !views.iter().all(has_answered) {
        return false;
    }
    let answered: Vec<&status::View> = views.iter().filter(|view| has_answered(view)).collect();
    // `facts` are the names in a master's certificate. A master of an earlier release does not report them.
    let has_host = |view| api_names::facts(view).is_some_and(|facts| certificate_has(&facts, address.host()));
    !answered.is_empty() && answered.into_iter().all(has_host)
}

/// Whether a master's certificate has the host: as an API name, or from its configuration, which may have wildcards.
fn certificate_has(facts: &ApiNameFacts, host: &str) -> bool {
    let wildcard = match host.split_once('.') {
        Some((_first_label, parent)) => format!("*.{parent}"),
        None => String::new(),
    };
    let api_names = facts.cluster.iter().map(|name| name.host());
    let mut all_names = api_names.chain(facts.configured.iter().map(String::as_str));
    all_names.any(|name| name.eq_ignore_ascii_case(host) || name.eq_ignore_ascii_case(&wildcard))
}

/// Whether the host is `localhost` or its IP address. Every master has these in its certificate.
pub fn is_local(address: &Address) -> bool {
    ["localhost", "127.0.0.1", "::1"].contains(&address.host())
}

/// Whether the address may work outside a private network: a global IP address, or any DNS name.
pub fn may_be_public(address: &Address) -> bool {
    match address.host().parse::<IpAddr>() {
        Ok(IpAddr::V4(ip)) => {
            // 100.64.0.0/10, which providers and overlay networks use.
            let is_shared = matches!(ip.octets(), [100, 64..=127, ..]);
            !(ip.is_private() || ip.is_loopback() || ip.is_link_local() || is_shared)
        }
        Ok(IpAddr::V6(ip)) => !(ip.is_unique_local() || ip.is_loopback() || ip.is_unicast_link_local()),
        Err(_) => !is_local(address),
    }
}

/// Returns a warning if a new kubeconfig with these entries may not work for every client, or from everywhere.
pub fn advice(entries: &[Server], views: &[status::View]) -> Option<String> {
    // If no master has answered, nothing is known about the certificates.
    status::best(views)?;

    if let Some(entry) = entries.iter().find(|entry| entry.tls_server_name.is_some()) {
        return Some(tls_server_name_advice(&entry.address, views));
    }
    let is_private = |entry: &Server| !may_be_public(&entry.address) && !is_local(&entry.address);
    if entries.iter().all(is_private) && names(views).is_empty() {
        let advice =
            "The kubeconfig has only private addresses. `barque api-name add HOST` gives the API a public one.";
        return Some(advice.to_owned());
    }
    None
}

/// Explains why an address has a `tls-server-name`, and how to do without it.
fn tls_server_name_advice(address: &Address, views: &[status::View]) -> String {
    let host = address.host();
    let is_api_name = names(views).iter().any(|name| name.host().eq_ignore_ascii_case(host));
    let remedy = if is_api_name {
        // Only masters of an earlier release lack an API name.
        "a finished upgrade (`barque upgrade check`)".to_owned()
    } else {
        format!("`barque api-name add {}`", address.authority())
    };
    format!(
        "A master's certificate may lack {host}, so the kubeconfig sets `tls-server-name`. Clients that ignore this field, \
         and proxies that route by that name, need {remedy} and a new kubeconfig."
    )
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// A dead master at `a:1`, and one at `b:1` with this status.
    fn views(view: Value) -> [status::View; 2] {
        [
            (Some("a".into()), "a:1".parse().unwrap(), Err("dead".into())),
            (Some("b".into()), "b:1".parse().unwrap(), Ok(view)),
        ]
    }

    #[test]
    fn new_kubeconfig_lists_public_addresses_first_and_dead_masters_last() {
        let floating = json!({"address": "[2001:db8::9]:6443", "holds": true});
        for (view, expected) in [
            (json!({}), "b:1 a:1"),
            (json!({"api_address": floating}), "[2001:db8::9]:6443 b:1 a:1"),
            (json!({"api_address": floating, "api_names": {"cluster": ["n:7"]}}), "n:7 [2001:db8::9]:6443 b:1 a:1"),
            (json!({"answered_at": "https://nat:7"}), "nat:7 b:1 a:1"),
            (json!({"answered_at": "https://n:7", "api_names": {"cluster": ["n:7"]}}), "n:7 b:1 a:1"),
            (json!({"answered_at": "https://127.0.0.1:7443"}), "b:1 a:1"),
        ] {
            let listed: Vec<String> = defaults(&views(view)).iter().map(Address::authority).collect();
            assert_eq!(listed.join(" "), expected);
        }
    }

    #[test]
    fn only_addresses_that_a_certificate_may_lack_get_a_tls_server_name() {
        let served = json!({"cluster": ["n.example:7"], "configured": ["*.lb.example"]});
        let upgrading = views(json!({"api_names": served, "level": {"cluster": 3}}));
        let mut views = views(json!({"api_names": served, "level": {"cluster": 4}}));
        let has_field = |address: &str, views: &[status::View]| {
            entries(vec![address.parse().unwrap()], "barque", views)[0].tls_server_name.is_some()
        };
        for address in ["a:1", "N.example:8", "x.lb.example:1", "localhost:9"] {
            assert!(!has_field(address, &views), "{address}");
        }
        for address in ["a:2", "203.0.113.7:6443", "x.y.lb.example:1"] {
            assert!(has_field(address, &views), "{address}");
        }
        assert!(has_field("n.example:7", &[]), "no master was asked");
        assert!(has_field("n.example:7", &upgrading), "the dead master may run an earlier release");
        views[0].2 = Ok(json!({}));
        assert!(has_field("n.example:7", &views), "a master of an earlier release");
    }

    #[test]
    fn dns_names_and_global_addresses_may_be_public() {
        for host in ["api.example.com", "203.0.113.7", "100.128.0.1", "2001:db8::1"] {
            assert!(may_be_public(&host.parse().unwrap()), "{host}");
        }
        for host in ["localhost", "127.0.0.2", "10.0.0.1", "192.168.1.1", "100.64.0.1", "fd00::1"] {
            assert!(!may_be_public(&host.parse().unwrap()), "{host}");
        }
    }
}
