//! The report of `barque net check`, made from what each node found out: faults first, then a line for each node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::net::Ipv4Addr;

use explain::text::{names, paragraph};
use network_model::findings::{NodeFindings, PeerFindings, Probe, RouterFindings, Warning};
use network_model::pod_encryption::Phase;
use serde::Serialize;

use super::mtu;
use super::pairs::{Cut, Pairs, sum_up};

/// The widest name of a node in the table; longer ones are cut.
const NAME_WIDTH: usize = 44;

/// A node, and what its agent found out, or why it did not say.
pub struct Node {
    pub name: String,
    pub ready: bool,
    pub findings: Result<NodeFindings, String>,
}

/// The stable form of `-o json`.
#[derive(Debug, Serialize)]
pub struct Report {
    pub faults: Vec<Fault>,
    /// What may surprise, though the network works.
    pub warnings: Vec<Fault>,
    pub nodes: Vec<Row>,
}

/// A fault and what to do about it.
#[derive(Debug, Serialize)]
pub struct Fault {
    pub problem: String,
    pub remedy: String,
}

/// What a node reaches.
#[derive(Debug, Serialize)]
pub struct Row {
    pub name: String,
    /// Whether the node has a router, without which its pods reach pods of the same machine only.
    pub router: bool,
    /// How many other nodes have a router.
    pub others: usize,
    /// To how many of them small packets come.
    pub reached: usize,
    /// To how many of them the largest packets come.
    pub reached_full_size: usize,
    /// Whether the name server answers.
    pub dns: bool,
    /// Whether a master answers at the cluster IP of the API.
    pub api: bool,
    /// Microseconds to the farthest node and back.
    pub slowest_micros: Option<u64>,
}

type Routers<'a> = BTreeMap<&'a str, &'a RouterFindings>;

impl Report {
    /// Sums up what the nodes found out.
    pub fn new(nodes: &[Node]) -> Self {
        let mut routers = Routers::new();
        for node in nodes {
            if let Ok(NodeFindings::Router(findings)) = &node.findings {
                routers.insert(&node.name, findings);
            }
        }
        let mut faults = without_findings(nodes);
        faults.extend(between_nodes(&routers));
        faults.extend(within_nodes(&routers));
        Self {
            faults,
            warnings: warnings(&routers),
            nodes: nodes.iter().map(|node| row(&node.name, &routers)).collect(),
        }
    }

    /// The report for people.
    pub fn render(&self) -> String {
        let mut out = String::new();
        let list = |mark: &str, all: &[Fault]| -> String {
            let said = |Fault { problem, remedy }: &Fault| {
                paragraph(mark, problem) + &paragraph("  What to do: ", remedy) + "\n"
            };
            all.iter().map(said).collect()
        };
        out += &list("! ", &self.faults);
        if self.faults.is_empty() {
            out += "No problems found: all nodes can reach each other, cluster DNS and the API.\n\n";
        }
        out += &list("- ", &self.warnings);
        let shown = |name: &str| -> String { name.chars().take(NAME_WIDTH).collect() };
        let width = self.nodes.iter().map(|node| shown(&node.name).chars().count()).max().unwrap_or(0).max(4);
        // Writing to a string cannot fail.
        let _ = writeln!(out, "{:<width$}  ROUTER  REACHES   FULL SIZE  DNS  API  SLOWEST", "NODE");
        let yes = |good: bool| if good { "yes" } else { "NO" };
        for node in &self.nodes {
            let name = shown(&node.name);
            if !node.router {
                let _ = writeln!(out, "{name:<width$}  NO");
                continue;
            }
            let (small, full) = (of(node.reached, node.others), of(node.reached_full_size, node.others));
            let slowest = node.slowest_micros.map_or_else(|| "-".to_owned(), milliseconds);
            let (dns, api) = (yes(node.dns), yes(node.api));
            let _ = writeln!(out, "{name:<width$}  yes     {small:<9} {full:<10} {dns:<4} {api:<4} {slowest}");
        }
        out
    }
}

fn of(count: usize, all: usize) -> String {
    format!("{count} of {all}")
}

/// A duration in milliseconds, with its unit.
pub fn milliseconds(micros: u64) -> String {
    format!("{}.{} ms", micros / 1000, micros % 1000 / 100)
}

/// Why a question had no answer; `None` if it had one.
pub fn reason(probe: &Probe) -> Option<&str> {
    match probe {
        Probe::Micros(_) => None,
        Probe::Refused => Some("connection refused"),
        Probe::Failed(reason) => Some(reason.as_str()),
    }
}

/// Whether packets come to another node. One that refuses them has got them.
fn is_reached(peer: &PeerFindings) -> bool {
    !matches!(peer.small, Probe::Failed(_))
}

fn is_reached_in_full_size(peer: &PeerFindings) -> bool {
    is_reached(peer) && !matches!(peer.full, Some(Probe::Failed(_)))
}

fn row(name: &str, routers: &Routers) -> Row {
    let found = routers.get(name);
    let peers = || found.iter().flat_map(|found| &found.peers).filter(|peer| routers.contains_key(peer.node.as_str()));
    let micros = |peer: &PeerFindings| match peer.small {
        Probe::Micros(micros) => Some(micros),
        Probe::Refused | Probe::Failed(_) => None,
    };
    Row {
        name: name.to_owned(),
        router: found.is_some(),
        others: routers.len() - usize::from(found.is_some()),
        reached: peers().filter(|peer| is_reached(peer)).count(),
        reached_full_size: peers().filter(|peer| is_reached_in_full_size(peer)).count(),
        dns: found.is_some_and(|found| reason(&found.dns).is_none()),
        api: found.is_some_and(|found| reason(&found.api).is_none()),
        slowest_micros: peers().filter_map(micros).max(),
    }
}

/// Nodes by the reason that they share.
fn by_reason<'a>(found: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<(String, &'a str)> {
    let mut all: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (node, reason) in found {
        all.entry(reason).or_default().push(node);
    }
    all.into_iter().map(|(reason, nodes)| (names(&nodes), reason)).collect()
}

/// Nodes without a router, and those that said nothing.
fn without_findings(nodes: &[Node]) -> Vec<Fault> {
    let away: Vec<&str> = nodes.iter().filter(|node| !node.ready).map(|node| node.name.as_str()).collect();
    let mut faults = Vec::new();
    if !away.is_empty() {
        faults.push(Fault {
            problem: format!("Not Ready, so not checked: {}.", names(&away)),
            remedy: "start the agent, or delete the Node if the machine is permanently gone.".to_owned(),
        });
    }
    let silent = nodes.iter().filter(|node| node.ready).filter_map(|node| {
        let reason = node.findings.as_ref().err()?;
        Some((node.name.as_str(), reason.as_str()))
    });
    faults.extend(by_reason(silent).into_iter().map(|(nodes, reason)| Fault {
        problem: format!("Failed to get results from the agent on {nodes}: {reason}."),
        remedy:
            "allow connections from masters to the agent's port, and run the same release on all masters and agents.".to_owned(),
    }));
    let bare = nodes.iter().filter_map(|node| match &node.findings {
        Ok(NodeFindings::NoRouter(reason)) => Some((node.name.as_str(), reason.as_str())),
        Ok(NodeFindings::Router(_)) | Err(_) => None,
    });
    faults.extend(by_reason(bare).into_iter().map(|(nodes, reason)| Fault {
        problem: format!("No router on {nodes}: {reason}. Pods there cannot reach Services or pods on other machines."),
        remedy: "fix the cause above, then restart the agent.".to_owned(),
    }));
    faults
}

/// Pairs of nodes of which one does not reach the other.
fn broken<'a>(routers: &Routers<'a>, fails: impl Fn(Option<&PeerFindings>) -> bool) -> Pairs<'a> {
    let mut pairs = Pairs::new();
    for (node, found) in routers {
        let peers: BTreeMap<&str, &PeerFindings> = found.peers.iter().map(|peer| (peer.node.as_str(), peer)).collect();
        for other in routers.keys().filter(|other| *other != node) {
            if fails(peers.get(other).copied()) {
                pairs.insert(if node < other { (*node, *other) } else { (*other, *node) });
            }
        }
    }
    pairs
}

/// Nodes that do not reach each other, or with small packets only.
fn between_nodes(routers: &Routers) -> Vec<Fault> {
    let lost = broken(routers, |peer| !peer.is_some_and(is_reached));
    let cut = broken(routers, |peer| peer.is_some_and(|peer| is_reached(peer) && !is_reached_in_full_size(peer)));
    let cut: Pairs = cut.difference(&lost).copied().collect();
    // An open port would not help these.
    let lost: Pairs =
        lost.into_iter().filter(|pair| ![pair.0, pair.1].iter().any(|node| cut_off(routers[node]).is_some())).collect();
    let lost = sum_up(&lost, routers.len()).into_iter().map(|cut| {
        let (who, addresses) = involved(cut, routers);
        let remedy = if on_one_machine(&addresses) {
            "these nodes share a machine: allow forwarding between bq* interfaces in its firewall.".to_owned()
        } else {
            let ports: BTreeSet<u16> = routers.values().flat_map(|found| tunnel_ports(found)).collect();
            let ports = ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
            format!("open UDP port {ports} in both directions between {}.", machines(cut, routers))
        };
        Fault { problem: format!("No connectivity between {who}: their pods cannot reach each other."), remedy }
    });
    let cut = sum_up(&cut, routers.len()).into_iter().map(|cut| {
        let bytes = routers.values().flat_map(|found| &found.peers).map(|peer| peer.full_bytes).max().unwrap_or(0);
        Fault {
            problem: format!(
                "Small packets pass between {}, but packets of {bytes} bytes are dropped: connections open and then hang.",
                involved(cut, routers).0
            ),
remedy: mtu::remedy(&mtus(cut, routers)),
        }
    });
    lost.chain(cut).collect()
}

/// The UDP ports to which a node sends packets of pods.
fn tunnel_ports(found: &RouterFindings) -> Vec<u16> {
    found.encryption.as_ref().map_or(Phase::Off, |report| report.phase).tunnel_ports(found.vxlan_port)
}

/// The machines at both sides of a cut, with their MTUs.
fn mtus(cut: Cut, routers: &Routers) -> Vec<(String, usize)> {
    let nodes = match cut {
        Cut::All | Cut::Node(_) => routers.keys().copied().collect(),
        Cut::Pair(one, other) => vec![one, other],
    };
    let machine = |node: &str| Some((format!("{node} ({})", routers[node].address), mtu::of_machine(routers[node])?));
    nodes.into_iter().filter_map(machine).collect()
}

/// What a node lacks for the encryption that it requires.
fn cut_off(found: &RouterFindings) -> Option<&str> {
    found.encryption.as_ref().filter(|report| report.phase == Phase::Required)?.missing.as_deref()
}

/// The nodes of a cut in words, with their addresses.
fn involved(cut: Cut, routers: &Routers) -> (String, Vec<Ipv4Addr>) {
    let all = || routers.values().map(|found| found.address).collect();
    match cut {
        Cut::All => ("any two nodes".to_owned(), all()),
        Cut::Node(node) => (format!("{node} and all other nodes"), all()),
        Cut::Pair(one, other) => (format!("{one} and {other}"), vec![routers[one].address, routers[other].address]),
    }
}

/// The machines of a cut in words.
fn machines(cut: Cut, routers: &Routers) -> String {
    match cut {
        Cut::All => "all machines".to_owned(),
        Cut::Node(node) => format!("{} and the other machines", routers[node].address),
        Cut::Pair(one, other) => format!("{} and {}", routers[one].address, routers[other].address),
    }
}

fn on_one_machine(addresses: &[Ipv4Addr]) -> bool {
    addresses.iter().all(Ipv4Addr::is_loopback) || addresses.windows(2).all(|pair| pair[0] == pair[1])
}

/// Nodes whose pods lack the name server, the API, or the cluster's network.
fn within_nodes(routers: &Routers) -> Vec<Fault> {
    let failed = |probe: fn(&RouterFindings) -> &Probe| {
        by_reason(routers.iter().filter_map(move |(node, found)| Some((*node, reason(probe(found))?))))
    };
    let dns = failed(|found| &found.dns).into_iter().map(|(nodes, reason)| Fault {
        problem: format!("Cluster DNS is not responding on {nodes}: {reason}. Pods there cannot resolve Services."),
        remedy: "check the agent's log, and restart the agent.".to_owned(),
    });
    let api = failed(|found| &found.api).into_iter().map(|(nodes, reason)| Fault {
        problem: format!("Pods on {nodes} cannot reach the API through the Service `kubernetes`: {reason}."),
        remedy: "check with `barque status` that a master is running and that this node's agent can reach it."
            .to_owned(),
    });
    let bridged = routers.iter().filter(|(_, found)| !found.bridged.is_empty()).map(|(node, found)| Fault {
        problem: format!(
            "These pods on {node} were created before the cluster network, and can only reach pods on the same machine: {}.",
            found.bridged.join(", ")
        ),
        remedy: "recreate them: use `kubectl rollout restart` for a Deployment, StatefulSet or DaemonSet, otherwise \
             delete and create them."
            .to_owned(),
    });
    let unencrypted = by_reason(routers.iter().filter_map(|(node, found)| Some((*node, cut_off(found)?))));
    let unencrypted = unencrypted.into_iter().map(|(nodes, reason)| Fault {
        problem: format!("Encryption is on but does not work on {nodes}. Pods there cannot reach other machines."),
        remedy: format!("{reason}."),
    });
    unencrypted.chain(dns).chain(api).chain(bridged).collect()
}

/// What may disturb traffic, each once with the nodes that say so.
fn warnings(routers: &Routers) -> Vec<Fault> {
    let mut all: BTreeMap<&Warning, Vec<&str>> = BTreeMap::new();
    for (node, found) in routers {
        for warning in &found.warnings {
            all.entry(warning).or_default().push(node);
        }
    }
    let said = |(Warning { problem, remedy }, nodes): (&Warning, Vec<&str>)| Fault {
        problem: format!("On {}, {problem}.", names(&nodes)),
        remedy: format!("{remedy}."),
    };
    all.into_iter().map(said).collect()
}

#[cfg(test)]
mod tests {
    use network_model::pod_encryption;

    use super::*;

    /// A node that reaches these others: with all packets, or with small ones only.
    fn node(name: &str, address: [u8; 4], peers: &[(&str, bool, bool)]) -> Node {
        let outcome = |good: bool| if good { Probe::Micros(1_234) } else { Probe::Failed("no answer".into()) };
        let peer = |&(node, small, full): &(&str, bool, bool)| PeerFindings {
            node: node.to_owned(),
            small: outcome(small),
            full: small.then(|| outcome(full)),
            full_bytes: 1450,
        };
        let findings = RouterFindings {
            address: address.into(),
            vxlan_port: 4789,
            encryption: None,
            peers: peers.iter().map(peer).collect(),
            dns: outcome(true),
            api: outcome(true),
            bridged: Vec::new(),
            warnings: Vec::new(),
        };
        Node { name: name.to_owned(), ready: true, findings: Ok(NodeFindings::Router(findings)) }
    }

    fn change(node: &mut Node, change: impl FnOnce(&mut RouterFindings)) {
        let Ok(NodeFindings::Router(findings)) = &mut node.findings else { panic!("{} has no router", node.name) };
        change(findings);
    }

    #[test]
    fn healthy_network_reports_no_faults() {
        let nodes = [
            node("a", [192, 0, 2, 1], &[("b", true, true)]),
            node("b", [192, 0, 2, 2], &[("a", true, true), ("gone", false, false)]),
        ];
        let report = Report::new(&nodes);
        assert!(report.faults.is_empty(), "{:?}", report.faults);
        let text = report.render();
        assert!(
            text.starts_with("No problems") && text.contains("\na     yes     1 of 1    1 of 1     yes  yes  1.2 ms\n")
        );
    }

    #[test]
    fn each_fault_is_reported_once_with_a_fix() {
        let mut late = node("c", [192, 0, 2, 3], &[("a", true, true), ("b", true, true)]);
        change(&mut late, |found| found.bridged = vec!["d/old".into()]);
        let mut deaf = node("b", [192, 0, 2, 2], &[("a", false, false), ("c", true, false)]);
        change(&mut deaf, |found| found.dns = Probe::Refused);
        let none = |name: &str, ready, findings| Node { name: name.into(), ready, findings };
        let report = Report::new(&[
            node("a", [192, 0, 2, 1], &[("b", false, false), ("c", true, true)]),
            deaf,
            late,
            none("d", true, Ok(NodeFindings::NoRouter("install nftables".into()))),
            none("e", true, Ok(NodeFindings::NoRouter("install nftables".into()))),
            none("f", true, Err("connection refused".into())),
            none("g", false, Err("it is not Ready".into())),
        ]);
        let expected = [
            ("not checked: g.", "start the agent"),
            ("agent on f: connection refused", "from masters to the agent's port"),
            ("No router on d and e: install nftables", "restart the agent"),
            ("between a and b:", "UDP port 4789 in both directions between 192.0.2.1 and 192.0.2.2"),
            ("between b and c, but packets of 1450 bytes", "MTU of 1500. Lower it on b (192.0.2.2) and c (192.0.2.3),"),
            ("DNS is not responding on b: connection refused", "restart the agent"),
            ("pods on c were created before the cluster network", "kubectl rollout restart"),
        ];
        assert_eq!(report.faults.len(), expected.len(), "{:#?}", report.faults);
        for (fault, (problem, remedy)) in report.faults.iter().zip(expected) {
            assert!(fault.problem.contains(problem) && fault.remedy.contains(remedy), "{problem}: {fault:?}");
        }
        let text = report.render();
        assert!(text.lines().all(|line| line.chars().count() <= 100), "{text}");
    }

    #[test]
    fn suggested_fix_names_the_udp_ports_of_the_current_encryption_phase() {
        for (phase, missing, remedy) in [
            (Phase::Prepared, None, "open UDP port 4789 in"),
            (Phase::Preferred, None, "open UDP port 4789, 51871 in"),
            (Phase::Required, None, "open UDP port 51871 in"),
            (Phase::Required, Some("install wireguard-tools"), "install wireguard-tools."),
        ] {
            let mut nodes =
                [node("a", [192, 0, 2, 1], &[("b", false, false)]), node("b", [192, 0, 2, 2], &[("a", false, false)])];
            for (one, missing) in nodes.iter_mut().zip([missing, None]) {
                let report =
                    pod_encryption::Report { phase, missing: missing.map(str::to_owned), ..Default::default() };
                change(one, |found| found.encryption = Some(Box::new(report)));
            }
            let faults = Report::new(&nodes).faults;
            assert!(faults.len() == 1 && faults[0].remedy.starts_with(remedy), "{phase}: {faults:?}");
        }
    }

    #[test]
    fn warnings_are_deduplicated_and_do_not_count_as_faults() {
        let mut nodes =
            [node("a", [192, 0, 2, 1], &[("b", true, true)]), node("b", [192, 0, 2, 2], &[("a", true, true)])];
        for one in &mut nodes {
            let warning = Warning { problem: "port 80 is taken".into(), remedy: "free it".into() };
            change(one, |found| found.warnings = vec![warning]);
        }
        let report = Report::new(&nodes);
        let text = report.render();
        assert!(report.faults.is_empty() && text.starts_with("No problems"), "{text}");
        assert!(text.contains("- On a and b, port 80 is taken.\n  What to do: free it.\n\nNODE"), "{text}");
    }

    #[test]
    fn fix_for_nodes_on_one_machine_names_the_firewall_instead_of_a_port() {
        let apart =
            [node("a", [127, 0, 0, 11], &[("b", false, false)]), node("b", [127, 0, 0, 12], &[("a", false, false)])];
        let faults = Report::new(&apart).faults;
        assert!(faults.len() == 1 && faults[0].remedy.contains("share a machine"), "{faults:?}");
    }
}
