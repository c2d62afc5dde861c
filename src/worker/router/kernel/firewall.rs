//! Rules in the host's iptables that let a router's packets pass, where other rules or a policy might drop them. An
//! accept in an own table of nftables would not do: a drop in any table is final.

use super::Error;
use super::names::Names;
use super::programs::order;
use super::settings;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

/// The programs that list rules and change them.
type Programs = (&'static str, &'static str);
const IPV4: Programs = ("iptables", "iptables-restore");
const IPV6: Programs = ("ip6tables", "ip6tables-restore");

/// Addresses of other hosts, each with a UDP port of a tunnel on this one.
pub(super) type Openings = BTreeSet<(Ipv4Addr, u16)>;

/// Adds what is missing and removes what is no longer needed; says whether anything was. While `peers` are unknown,
/// their rules stay. Without iptables there is nothing to do.
pub(super) async fn settle(names: &Names, peers: Option<&Openings>, ipv6: bool) -> Result<bool, Error> {
    let changed = replace(IPV4, |listing| commands(listing, names, peers)).await?;
    if !ipv6 {
        return Ok(changed);
    }
    // Packets between hosts are those of IPv4.
    let none = Some(&BTreeSet::new());
    Ok(changed | replace(IPV6, |listing| commands(listing, names, none)).await?)
}

/// Removes all rules of a router.
pub(super) async fn remove(names: &Names) -> Result<(), Error> {
    let families = if settings::has_ipv6() { &[IPV4, IPV6][..] } else { &[IPV4] };
    for family in families {
        replace(*family, |listing| difference(&present(listing, names), &BTreeSet::new())).await?;
    }
    Ok(())
}

/// Whether the host's iptables keeps its rules in nftables, whose changes the kernel tells.
pub(super) async fn is_in_nftables() -> bool {
    match order("iptables", &["-V"], None, "").await {
        Ok(version) => String::from_utf8_lossy(&version).contains("nf_tables"),
        // Without it there are no such rules.
        Err(error) => matches!(error, Error::Missing { .. }),
    }
}

async fn replace((list, restore): Programs, decide: impl FnOnce(&str) -> String) -> Result<bool, Error> {
    let listing = match order(list, &["-w", "-S"], None, "").await {
        Err(Error::Missing { .. }) => return Ok(false),
        other => other?,
    };
    let commands = decide(&String::from_utf8_lossy(&listing));
    if !commands.is_empty() {
        let text = format!("*filter\n{commands}COMMIT\n");
        order(restore, &["-w", "--noflush"], None, &text).await?;
    }
    Ok(!commands.is_empty())
}

/// The commands for `iptables-restore`, from what `iptables -S` lists.
fn commands(listing: &str, names: &Names, peers: Option<&Openings>) -> String {
    let Names { namespace: comment, uplink, .. } = names;
    let accept = format!("-m comment --comment {comment} -j ACCEPT");
    let mut wanted = BTreeSet::new();
    if may_drop(listing, "FORWARD") {
        // Docker keeps its own chain in front of all others, and leaves this one to its users.
        let docker = listing.lines().any(|line| line == "-A FORWARD -j DOCKER-USER");
        let chain = if docker { "DOCKER-USER" } else { "FORWARD" };
        wanted.insert(format!("{chain} -i {uplink} {accept}"));
        wanted.insert(format!("{chain} -o {uplink} {accept}"));
    }
    let have = present(listing, names);
    if may_drop(listing, "INPUT") {
        wanted.insert(format!("INPUT -i {uplink} {accept}"));
        match peers {
            Some(peers) => wanted.extend(
                peers.iter().map(|(peer, port)| format!("INPUT -s {peer}/32 -p udp -m udp --dport {port} {accept}")),
            ),
            None => wanted.extend(have.iter().filter(|rule| rule.starts_with("INPUT -s ")).cloned()),
        }
    }
    difference(&have, &wanted)
}

/// Whether a chain has a policy or rules, other than those of routers, by which packets may be dropped.
fn may_drop(listing: &str, chain: &str) -> bool {
    let (policy, rule) = (format!("-P {chain} "), format!("-A {chain} "));
    listing.lines().any(|line| match line.strip_prefix(&policy) {
        Some(policy) => policy != "ACCEPT",
        None => line.starts_with(&rule) && !line.contains("--comment barque-"),
    })
}

/// The router's rules in the host's tables.
fn present(listing: &str, names: &Names) -> BTreeSet<String> {
    let comment = format!("--comment {} ", names.namespace);
    let rules = listing.lines().filter_map(|line| line.strip_prefix("-A "));
    rules.filter(|rule| rule.contains(&comment)).map(str::to_owned).collect()
}

fn difference(have: &BTreeSet<String>, wanted: &BTreeSet<String>) -> String {
    let added = wanted.difference(have).map(|rule| format!("-I {rule}\n"));
    added.chain(have.difference(wanted).map(|rule| format!("-D {rule}\n"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What `iptables -S` lists after the commands.
    fn after(listing: &str, commands: &str) -> String {
        let mut lines: Vec<String> = listing.lines().map(str::to_owned).collect();
        for command in commands.lines() {
            match command.split_at(3) {
                ("-I ", rule) => lines.push(format!("-A {rule}")),
                (_, rule) => lines.retain(|line| *line != format!("-A {rule}")),
            }
        }
        lines.join("\n")
    }

    #[test]
    fn iptables_rules_are_added_once_and_only_to_chains_that_may_drop_packets() {
        let names = Names::new("c", "a");
        let peers = BTreeSet::from([(Ipv4Addr::new(192, 0, 2, 12), 4789)]);
        let open = "-P INPUT ACCEPT\n-P FORWARD ACCEPT\n-P OUTPUT ACCEPT";
        let docker = "-P INPUT ACCEPT\n-P FORWARD DROP\n-N DOCKER-USER\n-A FORWARD -j DOCKER-USER";
        let strict = "-P INPUT ACCEPT\n-P FORWARD DROP\n-A INPUT -j REJECT";
        for (listing, chains) in [
            (open, vec![]),
            (docker, vec!["DOCKER-USER -i", "DOCKER-USER -o"]),
            (strict, vec!["FORWARD -i", "FORWARD -o", "INPUT -i", "INPUT -s"]),
        ] {
            let first = commands(listing, &names, Some(&peers));
            assert_eq!(first.lines().count(), chains.len(), "{first}");
            assert!(chains.iter().all(|chain| first.contains(&format!("-I {chain} "))), "{first}");
            let settled = after(listing, &first);
            for known in [Some(&peers), None] {
                assert_eq!(commands(&settled, &names, known), "", "{settled}");
            }
            let removal = difference(&present(&settled, &names), &BTreeSet::new());
            assert_eq!(after(&settled, &removal), listing);
        }
    }
}
