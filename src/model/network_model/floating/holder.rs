//! The choice of the node that announces an address.
//!
//! The leader chooses from the nodes' conditions, so there is no second failure detector and no lease per
//! address.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::floating::range::is_host_of;

/// A node that may hold addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// Its name.
    pub name: String,
    /// The networks on which it can announce addresses.
    pub networks: Vec<IpNet>,
    /// Whether it can serve the address now.
    pub available: bool,
    /// Whether it is cut off from the pod network, and so can serve only by its own pods.
    pub cut_off: bool,
    /// The number of addresses that it holds.
    pub load: usize,
}

/// The holder of an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Choice {
    /// The name of a candidate.
    pub holder: Option<String>,
    /// False if no candidate is available, or only one that is cut off.
    pub is_available: bool,
}

/// Chooses the holder of an address among the candidates on its network.
///
/// Every move ends long connections, so an available holder stays. Otherwise the available candidate with the fewest addresses
/// takes over. If there is none, the holder stays too: it may only be cut off from the masters.
/// A candidate without the pod network comes after all other available ones.
pub fn choose_holder(address: IpAddr, current: Option<&str>, candidates: &[Candidate]) -> Choice {
    let on_network = candidates.iter().filter(|one| one.networks.iter().any(|network| is_host_of(network, address)));
    // A node that was given the address as its own would refuse its other ports.
    let is_own = |one: &Candidate| one.networks.iter().any(|network| network.addr() == address);
    let is_current = |one: &Candidate| current == Some(one.name.as_str());
    let chosen = on_network
        .filter(|one| !is_own(one) && (one.available || is_current(one)))
        .min_by_key(|&one| (!one.available, one.cut_off, !is_current(one), one.load, &one.name));
    Choice {
        holder: chosen.map(|one| one.name.clone()),
        is_available: chosen.is_some_and(|one| one.available && !one.cut_off),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_moves_only_when_its_holder_is_unavailable_and_a_successor_exists() {
        let candidates = [
            ("busy", "10.0.0.1/24", true, 5),
            ("idle", "10.0.0.2/24,fd00::2/64", true, 1),
            ("idle-too", "10.0.0.3/24", true, 1),
            ("down", "10.0.0.4/24,10.0.2.4/24", false, 0),
            ("elsewhere", "10.0.1.5/24", true, 0),
            ("cut-off", "10.0.0.6/24,10.0.4.6/24", true, 0),
            ("old-agent", "", true, 0),
        ]
        .map(|(name, networks, available, load)| Candidate {
            name: name.to_owned(),
            networks: crate::floating::parse_networks(networks),
            available,
            cut_off: name == "cut-off",
            load,
        });
        for (address, current, holder, is_available) in [
            ("10.0.0.99", None, Some("idle"), true),
            ("10.0.0.99", Some("busy"), Some("busy"), true),
            ("10.0.0.99", Some("down"), Some("idle"), true),
            ("10.0.0.99", Some("deleted"), Some("idle"), true),
            ("10.0.0.99", Some("old-agent"), Some("idle"), true),
            ("10.0.1.99", Some("busy"), Some("elsewhere"), true),
            ("10.0.1.5", Some("elsewhere"), None, false),
            ("fd00::99", None, Some("idle"), true),
            ("10.0.2.99", Some("down"), Some("down"), false),
            ("10.0.2.99", None, None, false),
            ("10.0.0.99", Some("cut-off"), Some("idle"), true),
            ("10.0.4.99", Some("cut-off"), Some("cut-off"), false),
            ("10.0.4.99", None, Some("cut-off"), false),
            ("10.0.3.99", Some("busy"), None, false),
        ] {
            let choice = choose_holder(address.parse().unwrap(), current, &candidates);
            assert_eq!(
                (choice.holder.as_deref(), choice.is_available),
                (holder, is_available),
                "{address} {current:?}"
            );
        }
    }
}
