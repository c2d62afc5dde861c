//! Tables for the reference.

use serde_json::{Value, json};
use std::net::{IpAddr, SocketAddr};

use crate::policies::Protocol::{Sctp, Tcp, Udp};
use crate::policies::{Connection, End, NamedPort, Pod, Policy, Protocol, judge};

fn policy(name: &str, spec: Value) -> Policy {
    let object = json!({"metadata": {"namespace": "shop", "name": name}, "spec": spec});
    Policy::new(&serde_json::from_value(object).unwrap())
}

/// A pod on node `n1` with the label `app`, in a namespace whose label `team` is its name.
fn pod(namespace: &str, app: &str) -> Pod {
    Pod {
        namespace: namespace.to_owned(),
        name: app.to_owned(),
        labels: vec![("app".into(), app.into())],
        namespace_labels: vec![("team".into(), namespace.into())],
        node: "n1".to_owned(),
        ports: vec![NamedPort { name: "http".to_owned(), protocol: Tcp, port: if app == "db" { 8080 } else { 80 } }],
    }
}

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn at(pod: &Pod) -> End<'_> {
    End::Pod(pod, ip("10.244.1.2"))
}

fn allows(policies: &[Policy], source: End<'_>, destination: End<'_>, protocol: Protocol, port: u16) -> bool {
    judge(policies, &Connection { source, destination, protocol, port }).allows()
}

#[test]
fn policy_types_determine_the_isolated_direction() {
    let (db, other) = (pod("shop", "db"), pod("lab", "web"));
    let closed = json!([{"ports": [{"port": 1}]}]);
    for (spec, expected) in [
        (json!({}), (false, true)),
        (json!({"egress": []}), (false, true)),
        (json!({"egress": closed}), (false, false)),
        (json!({"policyTypes": ["Egress"]}), (true, false)),
        (json!({"policyTypes": ["Ingress"], "egress": closed}), (false, true)),
        (json!({"policyTypes": ["Ingress", "Egress"], "ingress": [{}], "egress": [{}]}), (true, true)),
        (json!({"podSelector": {"matchLabels": {"app": "web"}}}), (true, true)),
    ] {
        let policies = [policy("p", spec.clone())];
        let found = (allows(&policies, at(&other), at(&db), Tcp, 80), allows(&policies, at(&db), at(&other), Tcp, 80));
        assert_eq!(found, expected, "{spec}");
    }
}

#[test]
fn allow_rules_are_additive_and_both_ends_must_allow() {
    let (db, web) = (pod("shop", "db"), pod("shop", "web"));
    let policies = [
        policy("deny", json!({})),
        policy("in", json!({"ingress": [{"ports": [{"port": 1}]}, {"ports": [{"port": 2}]}]})),
        policy("out", json!({"policyTypes": ["Egress"], "egress": [{"ports": [{"port": 2}, {"port": 3}]}]})),
    ];
    assert_eq!([1, 2, 3].map(|port| allows(&policies, at(&web), at(&db), Tcp, port)), [false, true, false]);
    let verdict = judge(&policies, &Connection { source: at(&web), destination: at(&db), protocol: Tcp, port: 2 });
    assert_eq!(verdict.ingress.isolating, [&policies[0], &policies[1]]);
    let rules: Vec<_> = verdict.ingress.allowing.iter().map(|rule| (rule.policy.name.as_str(), rule.index)).collect();
    assert_eq!(rules, [("in", 1)]);
    assert_eq!(verdict.egress.isolating, [&policies[2]]);
}

#[test]
fn peers_match_by_pod_selector_namespace_selector_or_ip_block() {
    let (db, web, lab_web, lab_job) = (pod("shop", "db"), pod("shop", "web"), pod("lab", "web"), pod("lab", "job"));
    let sources =
        [at(&web), at(&lab_web), at(&lab_job), End::Address(ip("192.0.2.1")), End::Address(ip("192.0.2.200"))];
    let (app, team) = (json!({"matchLabels": {"app": "web"}}), json!({"matchLabels": {"team": "lab"}}));
    for (from, expected) in [
        (json!([]), "yyyyy"),
        (json!([{"podSelector": app}]), "y----"),
        (json!([{"namespaceSelector": team}]), "-yy--"),
        (json!([{"namespaceSelector": team, "podSelector": app}]), "-y---"),
        (json!([{"namespaceSelector": team}, {"podSelector": app}]), "yyy--"),
        (json!([{"namespaceSelector": {}}]), "yyy--"),
        (json!([{"ipBlock": {"cidr": "192.0.2.9/24", "except": ["192.0.2.128/25"]}}]), "---y-"),
        (json!([{"ipBlock": {"cidr": "10.0.0.0/8"}}]), "yyy--"),
        (json!([{"ipBlock": {"cidr": "::/0"}}]), "-----"),
        (json!([{"ipBlock": {"cidr": "0.0.0.0/0", "except": ["wrong"]}}]), "-----"),
    ] {
        let policies = [policy("p", json!({"ingress": [{"from": from}]}))];
        let found = sources.map(|source| if allows(&policies, source, at(&db), Tcp, 80) { 'y' } else { '-' });
        assert_eq!(String::from_iter(found), expected, "{from}");
    }
}

#[test]
fn ports_match_by_number_range_or_named_port_of_the_destination_pod() {
    let (db, web) = (pod("shop", "db"), pod("shop", "web"));
    let tried = [(Tcp, 80), (Tcp, 8080), (Udp, 8080), (Sctp, 9000)];
    for (ports, expected) in [
        (json!([]), "yyyy"),
        (json!([{}]), "yy--"),
        (json!([{"port": 80}]), "y---"),
        (json!([{"port": "http"}]), "-y--"),
        (json!([{"port": "http", "protocol": "UDP"}]), "----"),
        (json!([{"port": 81, "endPort": 8080}, {"protocol": "SCTP"}]), "-y-y"),
    ] {
        for (direction, field) in [("Ingress", "ingress"), ("Egress", "egress")] {
            let policies = [policy("p", json!({"policyTypes": [direction], field: [{"ports": ports}]}))];
            let mark = |(protocol, port)| if allows(&policies, at(&web), at(&db), protocol, port) { 'y' } else { '-' };
            assert_eq!(String::from_iter(tried.map(mark)), expected, "{direction} {ports}");
        }
    }
}

#[test]
fn a_pod_always_reaches_itself_and_its_node() {
    let (db, policies) = (pod("shop", "db"), [policy("p", json!({"policyTypes": ["Ingress", "Egress"]}))]);
    let node = |name| End::Node(name, ip("192.0.2.1"));
    for (other, expected) in [(at(&db), true), (node("n1"), true), (node("n2"), false)] {
        assert_eq!(allows(&policies, other, at(&db), Tcp, 80), expected, "{other:?}");
        assert_eq!(allows(&policies, at(&db), other, Tcp, 80), expected, "{other:?}");
    }
}

#[test]
fn egress_rules_match_dns_as_kube_dns_pods_and_the_api_as_master_addresses() {
    let (web, dns) = (pod("shop", "web"), Pod::dns(vec![("team".into(), "system".into())]));
    let masters: [SocketAddr; 2] = ["192.0.2.1:6443".parse().unwrap(), "192.0.2.2:6443".parse().unwrap()];
    let kube_dns = json!({"namespaceSelector": {"matchLabels": {"team": "system"}},
        "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}});
    for (egress, expected) in [
        (json!([]), (false, false)),
        (json!([{"to": [kube_dns]}]), (true, false)),
        (json!([{"to": [{"podSelector": {}}]}]), (false, false)),
        (json!([{"ports": [{"port": "dns", "protocol": "UDP"}]}]), (true, false)),
        (json!([{"ports": [{"port": 443}]}]), (false, false)),
        (json!([{"to": [{"ipBlock": {"cidr": "192.0.2.2/32"}}], "ports": [{"port": 6443}]}]), (false, true)),
        (json!([{"to": [{"ipBlock": {"cidr": "0.0.0.0/0"}}]}]), (true, true)),
    ] {
        let policies = [policy("p", json!({"policyTypes": ["Egress"], "egress": egress}))];
        let to_dns = allows(&policies, at(&web), End::Dns(&dns, ip("10.96.0.10")), Udp, 53);
        assert_eq!((to_dns, allows(&policies, at(&web), End::Api(&masters), Tcp, 443)), expected, "{egress}");
    }
}
