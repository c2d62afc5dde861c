//! The checks of firewalld.
//!
//! The agent's own exceptions are iptables rules, which firewalld's nftables rules overrule. So pods need their links in
//! a zone that accepts everything. Node ports and host ports need no rule: firewalld accepts connections after DNAT.

use super::super::check::Check;
use super::super::check::Status::Warning;
use super::super::probe::DEADLINE;
use super::rules::Packet;
use super::warn;
use crate::Error;
use crate::program;

/// firewalld's pattern for the host's links to Barque's routers.
const ROUTER_LINKS: &str = "bq+";
/// The services of firewalld's own catalog that open one of Barque's TCP ports.
const SERVICES: [(&str, u16); 7] = [
    ("kube-apiserver", 6443),
    ("kube-control-plane", 6443),
    ("kube-control-plane-secure", 6443),
    ("kube-api", 10250),
    ("kube-worker", 10250),
    ("kubelet", 10250),
    ("kubelet-worker", 10250),
];

/// The configuration of a running firewalld, as `firewall-cmd` prints it.
pub struct Firewalld {
    default_zone: String,
    /// The zones in force.
    runtime: String,
    /// The zones after the next reload or boot.
    permanent: String,
}

impl Firewalld {
    /// Fails if firewalld is not installed, does not run, or does not answer in time.
    pub async fn probe() -> Result<Self, Error> {
        let (default_zone, runtime, permanent) = tokio::try_join!(
            program::run("firewall-cmd", &["--get-default-zone"], DEADLINE),
            program::run("firewall-cmd", &["--list-all-zones"], DEADLINE),
            program::run("firewall-cmd", &["--permanent", "--list-all-zones"], DEADLINE),
        )?;
        Ok(Self { default_zone: default_zone.trim().to_owned(), runtime, permanent })
    }

    /// The warning about the `needed` packets that are blocked now, or else after a reload. Other machines reach this
    /// one through `interface`.
    pub fn judge(&self, interface: Option<&str>, needed: &[Packet]) -> Option<Check> {
        let runtime = Zone::all(&self.runtime);
        // NetworkManager assigns interfaces at run time, so the permanent zones may not list them.
        let assigned = interface.and_then(|name| runtime.iter().find(|zone| zone.has_interface(name)));
        let outside = assigned.map_or(self.default_zone.as_str(), Zone::name);
        let permanent = Zone::all(&self.permanent);
        let is_blocked_now = |packet: &Packet| !self.accepts(&runtime, outside, *packet);
        let is_blocked = |packet: &Packet| is_blocked_now(packet) || !self.accepts(&permanent, outside, *packet);
        let blocked: Vec<Packet> = needed.iter().copied().filter(is_blocked).collect();
        let name = if needed.iter().any(is_blocked_now) { "firewalld" } else { "After its next reload, firewalld" };
        let open = |packet| match packet {
            Packet::Port(protocol, port) => {
                format!("firewall-cmd --permanent --zone={outside} --add-port={port}/{protocol}")
            }
            Packet::Pod => format!("firewall-cmd --permanent --zone=trusted --change-interface={ROUTER_LINKS}"),
        };
        warn("firewalld", name, &blocked, open, "\n  firewall-cmd --reload")
    }

    /// Whether these zones accept a packet. `outside` is the zone of the interface to the other machines.
    fn accepts(&self, zones: &[Zone], outside: &str, packet: Packet) -> bool {
        match packet {
            Packet::Port(protocol, port) => {
                // A zone with sources takes their packets from every interface.
                let mut applicable = zones.iter().filter(|zone| zone.name() == outside || zone.has_sources());
                applicable.any(|zone| zone.allows(protocol, port))
            }
            Packet::Pod if zones.iter().any(Zone::has_router_link) => {
                zones.iter().any(|zone| zone.has_router_link() && zone.accepts_all())
            }
            Packet::Pod => zones.iter().any(|zone| zone.name() == self.default_zone && zone.accepts_all()),
        }
    }
}

/// The warning about `StrictForwardPorts=yes`, for which no zone or policy can make an exception.
pub fn strict_forwarding() -> Check {
    Warning.check(
        "firewall.forwarding",
        "firewalld's StrictForwardPorts blocks node ports, host ports and load balancers.",
        "Turn it off, which also opens the ports that Docker's containers publish:\n  sed -i --follow-symlinks \
         's/^StrictForwardPorts=.*/StrictForwardPorts=no/' /etc/firewalld/firewalld.conf\n  firewall-cmd --reload",
    )
}

/// A zone in the output of `firewall-cmd --list-all-zones`.
struct Zone<'a>(&'a str);

impl<'a> Zone<'a> {
    fn all(listing: &'a str) -> Vec<Self> {
        listing.split("\n\n").map(str::trim).map(Zone).collect()
    }

    fn name(&self) -> &'a str {
        self.0.split_whitespace().next().unwrap_or_default()
    }

    fn values(&self, key: &str) -> Vec<&'a str> {
        let line = self.0.lines().find_map(|line| line.trim().strip_prefix(key)?.strip_prefix(':'));
        line.unwrap_or_default().split_whitespace().collect()
    }

    /// Whether the zone lists an interface, by its name or by a pattern such as `eth+`.
    fn has_interface(&self, name: &str) -> bool {
        self.values("interfaces").iter().any(|entry| match entry.strip_suffix('+') {
            Some(prefix) => name.starts_with(prefix),
            None => *entry == name,
        })
    }

    fn has_router_link(&self) -> bool {
        self.values("interfaces").iter().any(|name| name.starts_with("bq"))
    }

    fn has_sources(&self) -> bool {
        !self.values("sources").is_empty()
    }

    fn accepts_all(&self) -> bool {
        self.values("target") == ["ACCEPT"]
    }

    fn allows(&self, protocol: &str, port: u16) -> bool {
        let covers = |entry: &&str| {
            let Some((range, _)) = entry.split_once('/').filter(|(_, it)| *it == protocol) else { return false };
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            first.parse().is_ok_and(|first: u16| first <= port) && last.parse().is_ok_and(|last: u16| port <= last)
        };
        let in_service = protocol == "tcp" && self.values("services").iter().any(|it| SERVICES.contains(&(*it, port)));
        let in_rich_rule = self.0.contains(&format!("port=\"{port}\" protocol=\"{protocol}\" accept"));
        self.accepts_all() || self.values("ports").iter().any(covers) || in_service || in_rich_rule
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEEDED: [Packet; 4] =
        [Packet::Port("tcp", 6443), Packet::Port("tcp", 10250), Packet::Port("udp", 4789), Packet::Pod];
    const OPEN: &str = "ports: 6000-11000/tcp 4789/udp";
    const TRUSTED_PODS: &str = "trusted (active); target: ACCEPT; interfaces: bq+; sources: ";

    /// A listing of zones, whose lines are given with semicolons between them.
    fn listing(zones: &[&str]) -> String {
        zones.join("\n\n").replace("; ", "\n  ")
    }

    fn firewalld(default_zone: &str, zones: &[&str]) -> Firewalld {
        Firewalld { default_zone: default_zone.to_owned(), runtime: listing(zones), permanent: listing(zones) }
    }

    #[test]
    fn ports_must_be_open_in_the_zone_of_the_machines_interface() {
        let zones = [
            "docker (active); target: ACCEPT; interfaces: docker0",
            &format!("external (active); target: default; interfaces: eth0; {OPEN}"),
            "internal (active); target: default; interfaces: wg0 ens+; ports: 6443/tcp 4789/tcp",
            "libvirt (active); target: ACCEPT; interfaces: virbr0",
            "trusted; target: ACCEPT; interfaces: ; sources: ",
        ];
        let check = firewalld("external", &zones).judge(Some("ens4"), &NEEDED).unwrap();
        assert_eq!(check.message, "firewalld blocks 10250/tcp, 4789/udp, traffic of pods.");
        check.assert(Warning, "firewall-cmd --permanent --zone=internal --add-port=10250/tcp");
    }

    #[test]
    fn interface_without_a_zone_is_in_the_default_zone() {
        let zones = [&format!("home; {OPEN}"), "public; ports: ", TRUSTED_PODS];
        for interface in [Some("eth0"), None] {
            assert_eq!(firewalld("home", &zones).judge(interface, &NEEDED), None);
            firewalld("public", &zones).judge(interface, &NEEDED).unwrap().assert(Warning, "--zone=public");
        }
    }

    #[test]
    fn services_rich_rules_and_trusted_sources_open_ports() {
        let rule = "rule family=\"ipv4\" source address=\"10.0.0.0/24\" port port=\"4789\" protocol=\"udp\" accept";
        let public = format!("public; services: kube-apiserver kubelet ssh; rich rules: \n\t{rule}");
        assert_eq!(firewalld("public", &[&public, TRUSTED_PODS]).judge(None, &NEEDED), None);
        let trusted = format!("{TRUSTED_PODS}10.0.0.0/24");
        assert_eq!(firewalld("public", &["public", &trusted]).judge(None, &NEEDED), None);
    }

    #[test]
    fn router_links_must_be_in_a_zone_that_accepts_everything() {
        let public = format!("public; target: default; interfaces: eth0 bq+; {OPEN}");
        let check = firewalld("public", &[&public]).judge(Some("eth0"), &NEEDED).unwrap();
        check.assert(Warning, "--zone=trusted --change-interface=bq+");
        assert_eq!(firewalld("trusted", &["trusted; target: ACCEPT"]).judge(None, &NEEDED), None);
    }

    #[test]
    fn rules_must_be_both_in_force_and_permanent() {
        let open = || firewalld("public", &[&format!("public; {OPEN}"), TRUSTED_PODS]);
        let closed = listing(&["public; ports: 6443/tcp 4789/udp", TRUSTED_PODS]);
        let unsaved = Firewalld { permanent: closed.clone(), ..open() }.judge(None, &NEEDED).unwrap();
        assert_eq!(unsaved.message, "After its next reload, firewalld blocks 10250/tcp.");
        let unloaded = Firewalld { runtime: closed, ..open() }.judge(None, &NEEDED).unwrap();
        assert_eq!(unloaded.message, "firewalld blocks 10250/tcp.");
    }
}
