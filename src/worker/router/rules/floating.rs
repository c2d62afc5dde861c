//! Refuses packets for floating addresses that no Service takes.
//!
//! A floating address is on no link, so the machine would forward them back to the network. The chains exist only while
//! the cluster has such addresses.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::elements::{Key, Value};
use super::side::Side;
use super::table::{Kind, Rules};

/// The floating addresses of Services.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Floating {
    /// All of them. Clients may still send to a node that held one.
    pub all: BTreeSet<IpAddr>,
    /// Those that this node answers for.
    pub held: BTreeSet<IpAddr>,
}

/// Adds sets and chains to the machine's table. They run after DNAT, which has rewritten the packets of Services.
pub(super) fn chains(rules: &mut Rules, own: &Side, floating: &Floating) {
    if !floating.all.iter().any(|address| own.family.has(*address)) {
        return;
    }
    for (name, addresses) in [("floating", &floating.all), ("floating-held", &floating.held)] {
        let addresses = addresses.iter().filter(|address| own.family.has(**address));
        rules.set(name, Kind::Addresses, addresses.map(|address| (Key::Address(*address), Value::Member)).collect());
    }
    let (ip, pods) = (own.family.word(), own.cluster_pods);
    // If the address is also on a link of this machine, its programs stay reachable there.
    let held = format!("{ip} daddr @floating-held fib daddr type != local goto floating-refusal");
    // The node and its pods ask the network, where the holder refuses them. If a foreign host has the address, such as
    // a name server, they still reach it.
    let stray = format!("{ip} daddr @floating {ip} saddr != {pods} fib daddr type != local goto floating-refusal");
    rules.chain("floating-in", "filter hook prerouting priority -95", vec![held.clone(), stray]);
    // The packets that are passed on to a former holder are untracked.
    rules.chain("floating-out", "filter hook output priority -95", vec![format!("ct state != untracked {held}")]);
    // Invalid packets must not reset their connection, and the announcer has answered neighbor solicitations.
    let refusal = ["ct state new meta l4proto tcp reject with tcp reset", "ct state new reject", "drop"];
    rules.chain("floating-refusal", "", refusal.map(str::to_owned).into());
}
