//! What a machine needs for a router, tried in a network namespace that ends with the trial.

use super::{Error, programs, settings};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::Uid;
use std::io::{self, Write};
use std::process::{Command, Stdio};

const VXLAN: &str = "link add name bqvx type vxlan id 1 dstport 4789 nolearning\n";
const WIREGUARD: &str = "link add name bqwg type wireguard\n";
const VETH: &str = "link add name up0 type veth peer name eth0\n";
/// What the rules for Services need: older releases of nftables and of the kernel have only some of it. Names must not be
/// keywords of any supported release: nftables 1.0.2 reserves words such as `to` everywhere.
const SERVICES: &str = "add table ip barque\n\
    add map ip barque endpoints { type ipv4_addr . inet_proto . inet_service : ipv4_addr . inet_service ; }\n\
    add chain ip barque in { type nat hook prerouting priority -100 ; }\n\
    add rule ip barque in meta l4proto { tcp, udp, sctp } dnat ip to ip daddr . meta l4proto . th dport map @endpoints\n\
    add chain ip barque refuse { type filter hook prerouting priority -95 ; }\n\
    add rule ip barque refuse meta l4proto tcp reject with tcp reset\n\
    add rule ip barque refuse numgen random mod 2 vmap { 0 : accept, 1 : drop }\n";
const SOCKETS: &str = "add table ip barque\nadd chain ip barque in { type nat hook prerouting priority -105 ; }\n\
    add rule ip barque in fib daddr type local socket transparent 0 accept\n\
    add rule ip barque in udp dport 53 dnat to jhash ip saddr . th sport mod 2 map { 0 : 10.0.0.1, 1 : 10.0.0.2 }\n";

/// What the tables for IPv6 need besides.
const IPV6: &str = "add table ip6 barque\nadd chain ip6 barque in { type nat hook prerouting priority -100 ; }\n\
                    add chain ip6 barque out { type nat hook postrouting priority 100 ; }\n\
                    add chain ip6 barque refuse { type filter hook prerouting priority -95 ; }\n\
                    add rule ip6 barque out masquerade\n\
                    add rule ip6 barque refuse fib saddr . iif oif missing drop\n\
                    add rule ip6 barque refuse fib daddr type unreachable reject with icmpv6 type no-route\n";

/// Why pods of this machine cannot have IPv6 addresses; `None` if they can.
pub(super) fn ipv6_missing() -> Option<String> {
    if let Some(reason) = settings::ipv6_missing() {
        return Some(reason.to_owned());
    }
    let error = try_rules(IPV6.to_owned()).err()?;
    Some(format!("failed to load IPv6 nftables rules ({error})"))
}

/// Why this machine cannot encrypt; `None` if it can.
pub(super) fn wireguard_missing() -> Option<String> {
    let program = tried("wg", &["--version"], "").err().map(|_| programs::missing("wg"));
    let link = try_isolated("ip", &["-batch", "-"], WIREGUARD.to_owned()).err();
    let errors = program.into_iter().chain(link.map(|error| Error::NoWireGuard(error.to_string())));
    errors.map(|error| error.to_string()).reduce(|all, next| format!("{all}; {next}"))
}

/// Loads rules in a network namespace that ends with the trial.
pub(super) fn try_rules(rules: String) -> io::Result<()> {
    try_isolated("nft", &["-f", "-"], rules)
}

/// Runs a program in a network namespace that ends with the trial.
fn try_isolated(program: &'static str, arguments: &'static [&'static str], text: String) -> io::Result<()> {
    let trial = move || {
        unshare(CloneFlags::CLONE_NEWNET)?;
        tried(program, arguments, &text)
    };
    let thread = std::thread::Builder::new().name("network".to_owned()).spawn(trial)?;
    thread.join().unwrap_or_else(|_| Err(io::Error::other("the probe thread exited early")))
}

/// What this machine lacks, each with what to do about it.
pub(super) fn missing() -> Vec<String> {
    if !Uid::effective().is_root() {
        return vec!["the agent does not run as root, which network namespaces need: start it with sudo".to_owned()];
    }
    let needed = [("ip", "-V"), ("bridge", "-V"), ("nft", "-v")];
    let absent = needed.into_iter().filter(|(program, version)| tried(program, &[*version], "").is_err());
    let absent: Vec<String> = absent.map(|(program, _)| programs::missing(program).to_string()).collect();
    if !absent.is_empty() {
        return absent;
    }
    // A thread of its own: it never returns to the host's network.
    let trial = std::thread::Builder::new().name("network".to_owned()).spawn(in_new_namespace);
    match trial.map(std::thread::JoinHandle::join) {
        Ok(Ok(missing)) => missing,
        Ok(Err(_)) => vec!["failed to probe network namespaces: the probe thread exited early; see the log".to_owned()],
        Err(error) => vec![format!("failed to start a thread: {error}")],
    }
}

/// Whether rules can tell if a socket waits for a packet, and spread packets by a hash.
pub(super) fn sees_sockets() -> bool {
    let trial = || unshare(CloneFlags::CLONE_NEWNET).is_ok() && tried("nft", &["-f", "-"], SOCKETS).is_ok();
    // A thread of its own: it never returns to the host's network.
    let thread = std::thread::Builder::new().name("network".to_owned()).spawn(trial);
    thread.is_ok_and(|thread| thread.join().unwrap_or(false))
}

fn in_new_namespace() -> Vec<String> {
    if let Err(error) = unshare(CloneFlags::CLONE_NEWNET) {
        return vec![format!(
            "failed to create a network namespace ({error}): in a container, start it with --privileged --pid=host \
             --network=host"
        )];
    }
    let trials = [
        ("ip", ["-batch", "-"], VETH, "a veth link", "the kernel module veth"),
        ("ip", ["-batch", "-"], VXLAN, "a VXLAN link", "the kernel module vxlan"),
        (
            "nft",
            ["-f", "-"],
            SERVICES,
            "nftables rules for Services",
            "nftables 1.0 and Linux 5.9, or newer, with the modules nft_chain_nat and nft_reject_ipv4",
        ),
    ];
    let failed = trials.into_iter().filter_map(|(program, arguments, text, what, remedy)| {
        let error = tried(program, &arguments, text).err()?;
        Some(format!("failed to create {what} ({error}): this requires {remedy}"))
    });
    failed.collect()
}

/// Runs a program; an error has its words.
fn tried(program: &str, arguments: &[&str], text: &str) -> io::Result<()> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    if let Some(mut input) = child.stdin.take() {
        // A program that ends before it has read everything says why.
        let _ = input.write_all(text.as_bytes());
    }
    let output = child.wait_with_output()?;
    if output.status.success() {
        return Ok(());
    }
    Err(io::Error::other(String::from_utf8_lossy(&output.stderr).trim().replace('\n', ", ")))
}
