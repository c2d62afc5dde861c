//! Rules for iptables as kube-proxy writes them, for Services with a cluster IP and three endpoints.

use std::fmt::Write;
use std::net::Ipv4Addr;

use super::place::{POD_PORT, PORT, endpoints, service_address, service_name};

/// Empties all tables, when it is read without `--noflush`.
pub const NOTHING: &str = "*filter\nCOMMIT\n*nat\nCOMMIT\n";

const FILTER: &str = "*filter
:KUBE-SERVICES - [0:0]
:KUBE-EXTERNAL-SERVICES - [0:0]
:KUBE-FORWARD - [0:0]
:KUBE-NODEPORTS - [0:0]
:KUBE-PROXY-FIREWALL - [0:0]
-A KUBE-FORWARD -m conntrack --ctstate INVALID -j DROP
-A KUBE-FORWARD -m comment --comment \"kubernetes forwarding rules\" -m mark --mark 0x4000/0x4000 -j ACCEPT
-A KUBE-FORWARD -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT
COMMIT
";
const NAT: &str = "*nat
:KUBE-SERVICES - [0:0]
:KUBE-NODEPORTS - [0:0]
:KUBE-POSTROUTING - [0:0]
:KUBE-MARK-MASQ - [0:0]
-A KUBE-POSTROUTING -m mark ! --mark 0x4000/0x4000 -j RETURN
-A KUBE-POSTROUTING -j MARK --xor-mark 0x4000
-A KUBE-POSTROUTING -m comment --comment \"kubernetes service traffic requiring SNAT\" -j MASQUERADE
-A KUBE-MARK-MASQ -j MARK --or-mark 0x4000
";

/// All rules.
pub fn full(count: u32) -> String {
    let mut text = format!("{FILTER}{NAT}");
    for number in 0..count {
        service(&mut text, number, endpoints(number));
    }
    dispatch(&mut text, count);
    text
}

/// The rules after a change of one Service's last endpoint: the chains of that Service, and the chain that leads to all.
pub fn change(count: u32, number: u32, from: Ipv4Addr, to: Ipv4Addr) -> String {
    let mut text = format!("{FILTER}{NAT}");
    let [first, second, _] = endpoints(number);
    service(&mut text, number, [first, second, to]);
    let former = endpoint_chain(number, from);
    // Writing to a string cannot fail.
    let _ = writeln!(text, ":{former} - [0:0]\n-X {former}");
    dispatch(&mut text, count);
    text
}

fn service(text: &mut String, number: u32, endpoints: [Ipv4Addr; 3]) {
    let (name, address) = (service_name(number), service_address(number));
    let chain = format!("KUBE-SVC-{number:016}");
    let _ = writeln!(text, ":{chain} - [0:0]");
    let _ = writeln!(
        text,
        "-A {chain} -m comment --comment \"default/{name} cluster IP\" -m tcp -p tcp -d {address} --dport {PORT} \
         ! -s 10.128.0.0/16 -j KUBE-MARK-MASQ"
    );
    let draws =
        ["-m statistic --mode random --probability 0.3333333333 ", "-m statistic --mode random --probability 0.5 ", ""];
    for (endpoint, draw) in endpoints.into_iter().zip(draws) {
        let one = endpoint_chain(number, endpoint);
        let _ = writeln!(
            text,
            ":{one} - [0:0]\n\
             -A {chain} -m comment --comment \"default/{name} -> {endpoint}:{POD_PORT}\" {draw}-j {one}\n\
             -A {one} -m comment --comment default/{name} -s {endpoint} -j KUBE-MARK-MASQ\n\
             -A {one} -m comment --comment default/{name} -m tcp -p tcp -j DNAT --to-destination {endpoint}:{POD_PORT}"
        );
    }
}

fn endpoint_chain(number: u32, endpoint: Ipv4Addr) -> String {
    format!("KUBE-SEP-{number:05}{:011}", endpoint.to_bits())
}

/// The chain that leads to all Services, which every change rewrites.
fn dispatch(text: &mut String, count: u32) {
    for number in 0..count {
        let (name, address) = (service_name(number), service_address(number));
        let _ = writeln!(
            text,
            "-A KUBE-SERVICES -m comment --comment \"default/{name} cluster IP\" -m tcp -p tcp -d {address} \
             --dport {PORT} -j KUBE-SVC-{number:016}"
        );
    }
    text.push_str("COMMIT\n");
}
