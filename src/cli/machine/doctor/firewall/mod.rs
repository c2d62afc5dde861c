//! Checks of the host's firewall (ufw, iptables, firewalld, nftables), with the commands that open Barque's ports.

mod firewalld;
mod rules;

use std::net::SocketAddr;

use distribution::Distribution::{self, Debian, Fedora, Other, Rhel, Suse, Ubuntu};
use router::encryption;
use serde::Deserialize;
use serde_json::Value;

use super::check::Check;
use super::check::Status::Warning;
use super::ports;
use super::probe::DEADLINE;
use super::target::Target;
use crate::setup::address;
use crate::{program, root};
use firewalld::Firewalld;
use rules::{Packet, Table};

const WIREGUARD: Packet = Packet::Port("udp", encryption::PORT);
/// The chain that firewalld has only with `StrictForwardPorts=yes`.
const STRICT_FORWARD_CHAIN: &str = "filter_FORWARD_dnat";

/// A chain as `nft -j list chains` describes it.
#[derive(Debug, Deserialize)]
struct BaseChain {
    family: String,
    table: String,
    name: String,
    hook: String,
}

impl BaseChain {
    /// Whether it filters IPv4 and is written by the user. iptables names its chains in capitals.
    fn is_users(&self) -> bool {
        matches!(self.family.as_str(), "ip" | "inet")
            && matches!(self.hook.as_str(), "input" | "forward")
            && (self.family == "inet" || self.name != self.hook.to_uppercase())
            && !["firewalld", "barque", "docker-"].iter().any(|owner| self.table.starts_with(owner))
    }
}

/// Runs the checks.
pub async fn check(target: &Target) -> Vec<Check> {
    if !root::is_root() {
        return vec![Check::needs_root("firewall")];
    }
    let needed = needed(target, ports::is_udp_bound(encryption::PORT));
    let distribution = Distribution::detect();
    // A firewall whose program is missing or fails is not in use, unless its rules are loaded.
    let (iptables, firewalld, listing) = tokio::join!(
        program::run("iptables", &["-w", "2", "-S"], DEADLINE),
        Box::pin(Firewalld::probe()),
        nft(&["-j", "list", "chains"]),
    );
    let chains: Vec<&Value> = listing["nftables"].as_array().into_iter().flatten().map(|item| &item["chain"]).collect();
    let of_firewalld: Vec<&Value> = chains.iter().copied().filter(|chain| chain["table"] == "firewalld").collect();
    let mut checks = Vec::new();
    match (firewalld, iptables) {
        (Ok(firewalld), _) => checks.extend(firewalld.judge(interface(target).as_deref(), &needed)),
        (Err(error), _) if !of_firewalld.is_empty() => checks.push(Check::skipped("firewall.firewalld", error)),
        (Err(_), Ok(rules)) => checks.extend(judge_iptables(&rules, &needed, distribution)),
        (Err(_), Err(_)) => {}
    }
    if needed.contains(&Packet::Pod) && of_firewalld.iter().any(|chain| chain["name"] == STRICT_FORWARD_CHAIN) {
        checks.push(firewalld::strict_forwarding());
    }
    for chain in chains.into_iter().filter_map(|chain| BaseChain::deserialize(chain).ok()).filter(BaseChain::is_users) {
        let table = Table::from_nftables(&nft(&["-j", "list", "table", &chain.family, &chain.table]).await);
        checks.extend(judge_nftables(&chain, &table, &needed, distribution));
    }
    if checks.is_empty() {
        checks.push(Check::ok("firewall", "No rule on this machine was found to block Barque's ports."));
    }
    checks
}

/// What must pass the firewall. WireGuard's port counts only while it is in use: most clusters leave encryption off.
fn needed(target: &Target, is_encrypting: bool) -> Vec<Packet> {
    let listeners = target.listeners.iter().filter(|listener| !listener.address.ip().is_loopback());
    let pods = target.vxlan_port.into_iter().flat_map(|port| [Packet::Port("udp", port), Packet::Pod]);
    let wireguard = (is_encrypting && target.vxlan_port.is_some()).then_some(WIREGUARD);
    listeners.map(|listener| Packet::Port("tcp", listener.address.port())).chain(pods).chain(wireguard).collect()
}

/// The interface through which other machines reach this one, if that is known.
fn interface(target: &Target) -> Option<String> {
    let advertised = target.master.as_ref().and_then(|file| file.peers.advertise.as_ref()?.parse::<SocketAddr>().ok());
    let configured = target.addresses.first().copied().or(advertised.map(|address| address.ip()));
    address::interface_of(configured.or_else(|| address::discover().ok())?)
}

/// The JSON that `nft` prints; null if it fails.
async fn nft(args: &[&str]) -> Value {
    serde_json::from_str(&program::run("nft", args, DEADLINE).await.unwrap_or_default()).unwrap_or_default()
}

/// The warning about `blocked` packets, if there are any; `open` gives the commands for each.
fn warn(firewall: &str, name: &str, blocked: &[Packet], open: impl Fn(Packet) -> String, last: &str) -> Option<Check> {
    let describe = |packet: &Packet| match packet {
        Packet::Port(protocol, port) => format!("{port}/{protocol}"),
        Packet::Pod => "traffic of pods".to_owned(),
    };
    let list = blocked.iter().map(describe).collect::<Vec<_>>().join(", ");
    let commands: String = blocked.iter().map(|packet| format!("\n  {}", open(*packet))).collect();
    let mut remedy = format!("Allow it (on a public network, from the cluster's machines only):{commands}{last}");
    let blocks_tunnel = blocked.iter().any(|packet| matches!(packet, Packet::Port("udp", _)));
    if blocks_tunnel && !blocked.contains(&WIREGUARD) {
        remedy += &format!("\n`barque net encryption enable` also needs {}.", describe(&WIREGUARD));
    }
    if blocks_tunnel {
        let ports = replica_model::api::PORTS;
        remedy += &format!("\nReplicated volumes also need {}-{}/tcp.", ports.start(), ports.end());
    }
    (!blocked.is_empty())
        .then(|| Warning.check(format!("firewall.{firewall}"), format!("{name} blocks {list}."), remedy))
}

/// Only TCP ports matter: the agent adds its own iptables rules for pods, VXLAN and WireGuard.
fn judge_iptables(listing: &str, needed: &[Packet], distribution: Distribution) -> Option<Check> {
    let table = Table::from_iptables(listing);
    let tcp = needed.iter().copied().filter(|packet| matches!(packet, Packet::Port("tcp", _)));
    let blocked: Vec<Packet> = tcp.filter(|packet| table.drops("INPUT", *packet)).collect();
    // `ufw disable` leaves its chains behind, empty.
    let is_ufw = listing.contains("-A ufw-before-input ");
    let open = |packet| match packet {
        Packet::Port(_, port) if is_ufw => format!("ufw allow {port}/tcp"),
        Packet::Port(_, port) => format!("iptables -I INPUT -p tcp --dport {port} -j ACCEPT"),
        Packet::Pod => String::new(),
    };
    if is_ufw {
        return warn("ufw", "ufw", &blocked, open, "");
    }
    let last = match distribution {
        Debian | Ubuntu => "\nThen save the rules, for example with `netfilter-persistent save`.",
        Rhel { .. } | Fedora => "\nThen add the same rules to /etc/sysconfig/iptables.",
        Suse | Other => "\nThen add the same rules to those that are loaded at boot.",
    };
    warn("iptables", "iptables", &blocked, open, last)
}

fn judge_nftables(chain: &BaseChain, table: &Table, needed: &[Packet], distribution: Distribution) -> Option<Check> {
    let is_input = chain.hook == "input";
    let relevant = needed.iter().copied().filter(|packet| is_input || *packet == Packet::Pod);
    let blocked: Vec<Packet> = relevant.filter(|packet| table.drops(&chain.name, *packet)).collect();
    let place = format!("{} {} {}", chain.family, chain.table, chain.name);
    let open = |packet| match packet {
        Packet::Port(protocol, port) => format!("nft insert rule {place} {protocol} dport {port} accept"),
        Packet::Pod if is_input => format!("nft insert rule {place} iifname '\"bq*\"' accept"),
        Packet::Pod => {
            ["iifname", "oifname"].map(|key| format!("nft insert rule {place} {key} '\"bq*\"' accept")).join("\n  ")
        }
    };
    let last = match distribution {
        Debian | Ubuntu => "\nThen add the same rules to /etc/nftables.conf.",
        Rhel { .. } | Fedora => "\nThen add the same rules to a file that /etc/sysconfig/nftables.conf includes.",
        Suse | Other => "\nThen add the same rules to those that are loaded at boot.",
    };
    warn("nftables", &format!("The nftables chain {place}"), &blocked, open, last)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEEDED: [Packet; 4] =
        [Packet::Port("tcp", 6443), Packet::Port("tcp", 10250), Packet::Port("udp", 4789), Packet::Pod];

    #[test]
    fn ufw_and_iptables_get_their_own_commands() {
        assert_eq!(judge_iptables("-P INPUT ACCEPT\n-A INPUT -j ufw-before-input\n", &NEEDED, Debian), None);
        let ufw =
            "-P INPUT DROP\n-A INPUT -j ufw-before-input\n-A ufw-before-input -p tcp -m tcp --dport 6443 -j ACCEPT\n";
        let check = judge_iptables(ufw, &NEEDED, Debian).unwrap();
        check.assert(Warning, "ufw allow 10250/tcp");
        assert_eq!(check.message, "ufw blocks 10250/tcp.");
        judge_iptables("-P INPUT DROP\n", &NEEDED, Debian)
            .unwrap()
            .assert(Warning, "iptables -I INPUT -p tcp --dport 6443");
    }

    #[test]
    fn wireguard_port_must_be_open_only_while_encryption_is_on() {
        let node = Target { vxlan_port: Some(4789), ..Target::default() };
        assert_eq!(needed(&node, false), [Packet::Port("udp", 4789), Packet::Pod]);
        assert_eq!(needed(&node, true), [Packet::Port("udp", 4789), Packet::Pod, WIREGUARD]);
        let check = warn("test", "It", &needed(&node, false), |_| String::new(), "").unwrap();
        check.assert(Warning, "`barque net encryption enable` also needs 51871/udp.");
        assert_eq!(needed(&Target::default(), true), []);
    }

    #[test]
    fn rules_are_saved_where_the_distribution_keeps_them() {
        let chain = BaseChain { family: "inet".into(), table: "t".into(), name: "in".into(), hook: "input".into() };
        let table = Table::from_iptables("-P in DROP\n");
        for (distribution, iptables, nftables) in [
            (Debian, "netfilter-persistent save", "/etc/nftables.conf"),
            (Fedora, "/etc/sysconfig/iptables", "/etc/sysconfig/nftables.conf"),
            (Other, "loaded at boot", "loaded at boot"),
        ] {
            judge_iptables("-P INPUT DROP\n", &NEEDED, distribution).unwrap().assert(Warning, iptables);
            judge_nftables(&chain, &table, &NEEDED, distribution).unwrap().assert(Warning, nftables);
        }
    }
}
