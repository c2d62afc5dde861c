//! Names and the API while the node's agent is away. Then no socket in the router waits at their addresses, and the
//! kernel sends to other nodes' routers, where agents answer for both. It looks for the socket at each question, so
//! nothing has to tell it that an agent has died or is back.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::Bound::{Excluded, Unbounded};

use network_model::view::View;

use super::side::Side;
use super::table::Rules;

/// How many nodes stand in for one: some of them may be away, too.
const MOST: usize = 4;
/// True if a socket waits for the packet.
const HAS_SOCKET: &str = "socket transparent 0";

/// Adds the chains for this.
pub(super) fn chains(rules: &mut Rules, view: &View, own: &Side) {
    let Side { router, cluster_pods, .. } = own;
    // Agents answer over IPv4 only.
    let [api, dns] = &own.answered[..] else { return };
    // Two questions that leave one socket at once would meet in connection tracking, and one would be lost. What is sent
    // elsewhere has to be tracked; then both go to the same node.
    let here = if own.sees_sockets { format!("{HAS_SOCKET} ") } else { String::new() };
    let question = format!("ip daddr {dns} udp dport 53 {here}notrack");
    let answer = format!("ip saddr {dns} udp sport 53 notrack");
    rules.chain("dns-in", "filter hook prerouting priority -300", vec![question]);
    // Where no agent listens, neither here nor at a stand-in, the kernel's refusals are dropped, so that clients retransmit
    // until the agent is back. The first matches the UDP port in the quoted packet, the second a reset that answers a SYN.
    let no_udp = format!("ip saddr {{ {dns}, {router} }} icmp type destination-unreachable @th,240,16 53 drop");
    let no_tcp =
        format!("ip saddr {{ {api}, {dns}, {router} }} tcp sport {{ 53, 443 }} tcp flags rst tcp sequence 0 drop");
    rules.chain("dns-out", "filter hook output priority -300", vec![answer, no_udp, no_tcp]);

    // At the router's own address agents serve the cluster's pods and nodes, not those who reach it from outside.
    let hosts = own.hosts.iter().filter(|host| !cluster_pods.contains(*host)).map(|host| format!(", {host}"));
    let members = hosts.fold(cluster_pods.to_string(), |all, host| all + &host);
    let strangers = format!("ip daddr {router} ip saddr != {{ {members} }} meta l4proto {{ tcp, udp }}");
    rules.chain(
        "strangers-in",
        "filter hook input priority 0",
        vec![format!("{strangers} th dport {{ 53, 443 }} drop")],
    );

    let others = stand_ins(view, own);
    if !own.sees_sockets || others.is_empty() {
        return;
    }
    let to = choice(&others);
    rules.chain(
        "away-in",
        "nat hook prerouting priority -105",
        vec![
            format!("ip daddr != {{ {api}, {dns} }} accept"),
            format!("{HAS_SOCKET} accept"),
            format!("ip daddr {dns} meta l4proto {{ tcp, udp }} th dport 53 dnat to {to}"),
            format!("ip daddr {api} tcp dport 443 dnat to {to}"),
        ],
    );
}

/// The routers of the next Ready nodes that have one after this one by name, so that not all nodes choose the same.
fn stand_ins(view: &View, own: &Side) -> Vec<Ipv4Addr> {
    let after = view.nodes.range::<str, _>((Excluded(own.node.as_str()), Unbounded));
    let before = view.nodes.range::<str, _>((Unbounded, Excluded(own.node.as_str())));
    let ready = after.chain(before).filter(|(_, node)| node.ready && !node.bridged);
    let routers = ready.filter_map(|(_, node)| node.ipv4_range()?.hosts().next());
    routers.filter(|router| !own.gone.contains(&IpAddr::V4(*router))).take(MOST).collect()
}

/// One of some addresses, by the client's address and port.
fn choice(addresses: &[Ipv4Addr]) -> String {
    match addresses {
        [one] => one.to_string(),
        all => {
            let numbered = all.iter().enumerate().map(|(number, address)| format!("{number} : {address}"));
            let list = Vec::from_iter(numbered).join(", ");
            format!("jhash ip saddr . th sport mod {} map {{ {list} }}", all.len())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::Own;
    use super::super::side::Family;
    use super::super::tests::own;
    use super::*;
    use network_model::view::Node;

    fn view(nodes: &[(&str, &str, bool)]) -> View {
        let node = |(name, range, ready): &(&str, &str, bool)| {
            let ranges = range.parse().into_iter().collect();
            ((*name).to_owned(), Arc::new(Node { name: (*name).to_owned(), ranges, ready: *ready, ..Node::default() }))
        };
        View { nodes: Arc::new(nodes.iter().map(node).collect()), ..View::default() }
    }

    #[test]
    fn next_ready_nodes_are_chosen_as_fallbacks() {
        let own = Own { node: "c".to_owned(), gone: [Ipv4Addr::new(10, 1, 8, 1)].into(), ..own() };
        let all = [
            ("a", "10.1.3.0/24", true),
            ("b", "10.1.4.0/24", false),
            ("c", "10.1.2.0/24", true),
            ("d", "10.1.5.0/24", true),
            ("e", "", true),
            ("f", "10.1.8.0/24", true),
            ("g", "10.1.6.0/24", true),
        ];
        let found = stand_ins(&view(&all), &Side::ipv4(&own));
        assert_eq!(found.iter().map(Ipv4Addr::to_string).collect::<Vec<_>>(), ["10.1.5.1", "10.1.6.1", "10.1.3.1"]);
    }

    #[test]
    fn fallback_needs_other_nodes_and_socket_matching_support() {
        let (alone, two) = (view(&[("a", "10.1.2.0/24", true)]), view(&[("b", "10.1.3.0/24", true)]));
        for (view, sees_sockets, wanted) in [(&alone, true, false), (&two, false, false), (&two, true, true)] {
            let mut rules = Rules::new(Family::Ipv4, "t");
            chains(&mut rules, view, &Side::ipv4(&Own { sees_sockets, ..own() }));
            let text = rules.create();
            assert_eq!(text.contains("dnat to 10.1.3.1"), wanted, "{text}");
            assert_eq!(text.contains(HAS_SOCKET), sees_sockets, "{text}");
        }
    }
}
