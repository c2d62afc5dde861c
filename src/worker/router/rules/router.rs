//! The table in the node's router: the addresses of Services lead to endpoints, or are refused.

use std::collections::BTreeSet;

use network_model::view::View;

use super::away;
use super::destinations::{Destinations, Target};
use super::elements::{Key, Value};
use super::endpoints::{Reach, by_service, choose};
use super::outside::{Outside, SparePorts, served, sources};
use super::side::{Family, Side};
use super::table::{Kind, Rules};

/// The table's name.
const TABLE: &str = "barque";

/// What Services and host ports add to the table `ip barque` in the node's router, and the addresses and ports that are
/// theirs.
pub(super) fn section(view: &View, own: &Side, spare_ports: &SparePorts) -> (Rules, Vec<Key>) {
    let mut rules = Rules::new(own.family, TABLE);
    let (slices, outside) = (by_service(view), Outside::new(view, own, spare_ports));
    let (mut all, mut near) = (Destinations::new(""), Destinations::new("near-"));
    for (host, protocol, port, pod) in own.host_ports.iter().filter(|(host, ..)| !host.is_loopback()) {
        let pod = Target { endpoints: vec![*pod], ..Target::default() };
        all.lead(Key::Port(*host, *protocol, *port), &pod);
    }
    for (key, service) in served(view, own.family) {
        let slices = slices.get(key).map_or(&[][..], Vec::as_slice);
        for port in &service.ports {
            let cluster = choose(view, slices, port, own, Reach::Cluster);
            let exists = !cluster.is_empty();
            let mut target = |prefix: &str, endpoints| Target::new(&mut rules, prefix, service, port, endpoints);
            let everywhere = target("", cluster);
            let local = (service.internal_local || service.external_local).then(|| Target {
                elsewhere: exists,
                ..target("near-", choose(view, slices, port, own, Reach::Local))
            });

            let inside = local.as_ref().filter(|_| service.internal_local).unwrap_or(&everywhere);
            // The router itself answers for the API and DNS.
            let addresses = service.addresses.iter().filter(|one| own.family.has(**one) && !own.answered.contains(one));
            for address in addresses {
                all.lead(Key::Port(*address, port.protocol, port.port), inside);
            }
            for entry in outside.entries(service, port) {
                all.lead(entry, &everywhere);
            }
            if let Some(number) = outside.router_port(key, port) {
                let entry = Key::Port(own.router, port.protocol, number);
                if all.lead(entry, &everywhere)
                    && service.external_local
                    && let Some(local) = &local
                {
                    near.lead(entry, local);
                }
            }
        }
    }
    outside.restrict(&mut rules, view);
    rules.set("refused", Kind::Ports, all.refused(own));
    rules.set("self", Kind::Pairs, all.own_pods(own));
    let keys = all.keys().collect();
    all.finish(&mut rules);
    near.finish(&mut rules);
    (rules, keys)
}

/// The table without Services and host ports.
pub(super) fn frame(view: &View, own: &Side) -> Rules {
    let mut rules = Rules::new(own.family, TABLE);
    rules.set("gone", Kind::Addresses, own.gone.iter().map(|pod| (Key::Address(*pod), Value::Member)).collect());
    hooks(&mut rules, own);
    away::chains(&mut rules, view, own);
    rules
}

/// The chains that packets enter from the kernel.
fn hooks(rules: &mut Rules, own: &Side) {
    let Side { family, router, uplink, pods, services, answered, .. } = own;
    let ip = family.word();
    let hosts: BTreeSet<String> = own.published.iter().chain([uplink]).map(ToString::to_string).collect();
    let hosts = Vec::from_iter(hosts).join(", ");
    let mut chain = |name: &str, hook, lines: &[&str]| {
        rules.chain(name, hook, lines.iter().map(|line| (*line).to_owned()).collect());
    };
    chain("sources-in", "filter hook prerouting priority -105", &[&sources(*family, "restricted")]);
    // Programs of the node reach endpoints everywhere, whatever the policy for clients from outside.
    let strangers =
        format!("iifname \"up0\" {ip} saddr != {{ {hosts} }} {ip} daddr . meta l4proto . th dport vmap @near-services");
    let everybody = format!("{ip} daddr . meta l4proto . th dport vmap @services");
    chain("dnat-in", "nat hook prerouting priority -100", &[&strangers, &everybody]);
    // What still has a Service's address here leads nowhere.
    let unserved = format!("ct state new {ip} daddr . meta l4proto . th dport @refused goto refusal");
    let free = match family {
        Family::Ipv4 => {
            let answered: Vec<String> = answered.iter().map(ToString::to_string).collect();
            format!("ip daddr {services} ip daddr != {{ {} }} goto refusal", answered.join(", "))
        }
        // This holds for pods' addresses, too: without it, TCP clients try again for a second.
        Family::Ipv6 => "ct state new fib daddr type unreachable goto refusal".to_owned(),
    };
    chain("refuse-in", "filter hook prerouting priority -95", &[&unserved, &free]);
    let icmp = match family {
        Family::Ipv4 => "reject with icmp type port-unreachable",
        Family::Ipv6 => "reject with icmpv6 type port-unreachable",
    };
    chain("refusal", "", &["meta l4proto tcp reject with tcp reset", icmp]);
    let reset = format!("{ip} daddr @gone meta l4proto tcp reject with tcp reset");
    chain("reset-gone", "filter hook forward priority -5", &[&reset]);
    // The client's address stays, unless the answer would then miss this router: the client is the endpoint itself, or
    // comes from outside and the endpoint is on another node, or client and endpoint are both behind the uplink.
    let itself = format!("ct status dnat {ip} saddr . {ip} daddr @self snat to {router}");
    let passing =
        format!("ct status dnat {ip} saddr != {pods} oifname {{ \"up0\", \"bqvx\", \"bqwg\" }} snat to {router}");
    let back = format!("ct status dnat {ip} saddr {uplink} oifname \"up0\" snat to {router}");
    chain("snat-out", "nat hook postrouting priority 100", &[&itself, &passing, &back]);
    if *family == Family::Ipv6 {
        // A pod sends under its own address only. For IPv4 the kernel has a setting.
        let foreign = "ip6 saddr != fe80::/10 fib saddr . iif oif missing drop";
        // While encryption is switched, a peer may send by one tunnel and be answered by the other.
        let plain = "iifname \"bqvx\" fib saddr oifname \"bqwg\" accept";
        let encrypted = "iifname \"bqwg\" accept";
        chain("foreign-in", "filter hook prerouting priority -300", &[plain, encrypted, foreign]);
    }
}
