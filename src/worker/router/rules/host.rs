//! The table on the machine itself: node ports, host ports and load balancers' addresses lead to the node's router, and
//! pods reach the world under the machine's address.

use std::collections::BTreeMap;

use network_model::view::View;

use super::elements::{Key, Value};
use super::outside::{Outside, SparePorts, restricted_pods, served, sources};
use super::side::{Family, Side};
use super::table::{Kind, Rules};

/// Leaves a new TCP or UDP connection to the program that listens for it, even if the agent is down or has not seen the
/// listener yet. The hook `output` cannot use this: there the socket is the sender's.
const KEEP_LISTENERS: &str = "ct state new fib daddr type local socket transparent 0 accept";

/// What Services and host ports add to the node's table (`ip TABLE`) in the host's network namespace.
pub(super) fn section(view: &View, own: &Side, spare_ports: &SparePorts, table: &str) -> Rules {
    let mut rules = Rules::new(own.family, table);
    let outside = Outside::new(view, own, spare_ports);
    let mut ports = BTreeMap::new();
    for (host, protocol, port, pod) in &own.host_ports {
        ports.entry(Key::Port(*host, *protocol, *port)).or_insert(Value::To(pod.ip(), pod.port()));
    }
    for (key, service) in served(view, own.family) {
        for port in &service.ports {
            let Some(number) = outside.router_port(key, port) else { continue };
            for entry in outside.entries(service, port) {
                ports.entry(entry).or_insert(Value::To(own.router, number));
            }
        }
    }
    rules.set("ports", Kind::Targets, ports);
    outside.restrict(&mut rules, view);
    rules
}

/// The table without the sections of Services and host ports.
pub(super) fn frame(view: &View, own: &Side, spare_ports: &SparePorts, table: &str) -> Rules {
    let mut rules = Rules::new(own.family, table);
    let ip = own.family.word();
    rules.set("restricted-pods", Kind::Verdicts, restricted_pods(view, own, spare_ports));
    let of_pods = vec![sources(own.family, "restricted-pods")];
    let sources = || vec![sources(own.family, "restricted")];
    let lead = || {
        vec![format!("meta l4proto {{ tcp, udp, sctp }} dnat {ip} to {ip} daddr . meta l4proto . th dport map @ports")]
    };
    let listeners = Vec::from_iter(own.sees_sockets.then(|| KEEP_LISTENERS.to_owned()));
    rules.chain("sources-in", "filter hook prerouting priority -105", [of_pods, listeners.clone(), sources()].concat());
    rules.chain("sources-out", "filter hook output priority -105", sources());
    rules.chain("dnat-in", "nat hook prerouting priority -100", [listeners, lead()].concat());
    rules.chain("dnat-out", "nat hook output priority -100", lead());
    let Side { pods, cluster_pods, services, .. } = own;
    let world = format!("{ip} saddr {pods} {ip} daddr != {cluster_pods} {ip} daddr != {services} masquerade");
    rules.chain("snat-out", "nat hook postrouting priority 100", vec![world]);
    if let Some(port) = own.vxlan_port {
        // A pod that could send VXLAN packets to a machine could claim any source address inside them.
        let tunnel = format!("udp dport {port} {ip} saddr {cluster_pods} ct direction original");
        rules.chain("vxlan-in", "filter hook input priority -5", vec![format!("{tunnel} drop")]);
        let outside = format!("{tunnel} {ip} daddr != {cluster_pods} drop");
        rules.chain("vxlan-out", "filter hook forward priority -5", vec![outside]);
    }
    if own.family == Family::Ipv6 {
        // Many machines have no way to the world by IPv6. Told at once, clients turn to IPv4 without a wait.
        let lost = format!("ct state new ip6 saddr {pods} fib daddr type unreachable goto refusal");
        rules.chain("refuse-in", "filter hook prerouting priority -95", vec![lost]);
        let refusal = ["meta l4proto tcp reject with tcp reset", "reject with icmpv6 type no-route"];
        rules.chain("refusal", "", refusal.map(str::to_owned).into());
    }
    rules
}
