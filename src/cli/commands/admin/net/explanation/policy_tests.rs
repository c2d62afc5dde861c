//! Explanations under NetworkPolicies, and the policies that they suggest.

use k8s_openapi::api::networking::v1::NetworkPolicy;
use network_model::findings::Dropped;
use network_model::policies::Direction;
use serde::de::DeserializeOwned;
use serde_json::json;

use super::tests::{facts, named, port, way};
use super::*;
use crate::admin::net::policy::NodeFacts;

fn typed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn policy(namespace: &str, name: &str, spec: Value) -> NetworkPolicy {
    typed(json!({"metadata": {"namespace": namespace, "name": name}, "spec": spec}))
}

fn deny(namespace: &str, direction: &str) -> NetworkPolicy {
    let name = format!("deny-{}", direction.to_lowercase());
    policy(namespace, &name, json!({"podSelector": {}, "policyTypes": [direction]}))
}

/// `d/web` on n1 and the Service `d/api`, whose endpoint `d/api-1` on n2 does not respond; three more pods are on n2.
fn cluster(policies: Vec<NetworkPolicy>) -> Facts {
    let pod = |namespace: &str, name: &str, node: u8, host: u8, labels: Value| {
        let addresses = [format!("10.1.{}.{host}", node + 1), format!("fd00:{}::{host}", node + 1)];
        typed(json!({
            "metadata": {"namespace": namespace, "name": name, "labels": labels},
            "spec": {"nodeName": format!("n{node}"), "containers": []},
            "status": {"podIPs": addresses.map(|ip| json!({"ip": ip}))},
        }))
    };
    let namespace =
        |name: &str| typed(json!({"metadata": {"name": name, "labels": {"kubernetes.io/metadata.name": name}}}));
    let node = |number: u8| {
        let ranges = [format!("10.1.{}.0/24", number + 1), format!("fd00:{}::/64", number + 1)];
        NodeFacts::read(&json!({
            "metadata": {"name": format!("n{number}")},
            "spec": {"podCIDR": ranges[0], "podCIDRs": ranges},
            "status": {"addresses": [{"type": "InternalIP", "address": format!("192.0.2.{number}")}]},
        }))
    };
    let mut facts = facts();
    facts.policies = PolicyFacts {
        policies,
        pods: vec![
            pod("d", "web", 1, 2, json!({"app": "Web_1", "public": "true", "pod-template-hash": "1"})),
            pod("d", "api-1", 2, 2, json!({"app": "api", "statefulset.kubernetes.io/pod-name": "api-1"})),
            pod("d", "api-2", 2, 3, json!({"app": "api", "statefulset.kubernetes.io/pod-name": "api-2"})),
            pod("shop", "db", 2, 4, json!({"app": "db"})),
            pod("shop", "bare", 2, 5, json!({})),
        ],
        namespaces: ["d", "shop", "kube-system"].map(namespace).into(),
        nodes: vec![node(1), node(2)],
        dns: Some([10, 2, 0, 10].into()),
        api: Some([10, 2, 0, 1].into()),
        masters: vec![([192, 0, 2, 8], 6443).into(), ([192, 0, 2, 9], 6443).into()],
        ..PolicyFacts::default()
    };
    port(&mut facts).endpoints[0].connection = Some(silence());
    facts
}

fn silence() -> Probe {
    Probe::Failed("no response".into())
}

fn add_second_endpoint(facts: &mut Facts, connection: Option<Probe>) {
    let address = "10.1.3.3:8080".parse().unwrap();
    port(facts).endpoints.push(EndpointFindings { address, node: None, pod: None, connection });
}

fn aim(facts: &mut Facts, address: &str, protocol: Protocol, port: u16) {
    let direct = Direct { address: address.parse().unwrap(), ports: vec![(protocol, port)], pod: None, service: None };
    facts.target = TargetFacts::Direct(Ok(direct));
}

/// One line for each step: its mark, subject and text.
fn lines(found: &Explanation) -> String {
    let mark = |ok: bool, warning: bool| match (ok, warning) {
        (false, _) => '!',
        (_, true) => '-',
        _ => '+',
    };
    found.steps.iter().map(|step| format!("{} {} {}\n", mark(step.ok, step.warning), step.about, step.text)).collect()
}

#[track_caller]
fn assert_says(facts: &Facts, fails: bool, expected: &[&str]) -> Explanation {
    let found = explain(facts);
    let text = lines(&found);
    assert!(expected.iter().all(|part| text.contains(part)), "{expected:#?} in\n{text}");
    assert_eq!(found.remedy.is_some(), fails, "{text}");
    found
}

/// The policies in the printed text.
fn suggested(found: &Explanation) -> Vec<Value> {
    found.render().split("\n---\n").skip(1).map(|document| serde_saphyr::from_str(document).unwrap()).collect()
}

#[test]
fn explanation_names_the_policies_of_source_and_destination() {
    let second = policy("d", "other", json!({"podSelector": {"matchLabels": {"app": "api"}}}));
    let facts = cluster(vec![deny("d", "Egress"), deny("d", "Ingress"), second, deny("shop", "Ingress")]);
    let expected = [
        "but NetworkPolicies d/deny-egress, d/deny-ingress and d/other drop the connection.",
        "! policy NetworkPolicy d/deny-egress isolates the source for egress, and no rule allows port 8080/tcp",
        "! policy NetworkPolicies d/deny-ingress and d/other isolate the destination for ingress, and no rule allows \
         port 8080/tcp from pod d/web.",
    ];
    let found = assert_says(&facts, true, &expected);
    assert!(!found.render().contains("net check"), "{}", found.render());
}

#[test]
fn the_suggested_policies_are_valid_and_allow_only_that_port() {
    let kind = objects::kind::by_kind("networking.k8s.io/v1", "NetworkPolicy").unwrap();
    let pods = ["10.1.3.2", "fd00:3::2", "10.1.3.4", "10.1.3.5", "fd00:3::5"];
    let others = ["192.0.2.2", "198.51.100.1", "2001:db8::1"];
    let mut rows = vec![("10.2.0.10", Protocol::Udp, 53, false), ("10.2.0.1", Protocol::Tcp, 443, false)];
    for protocol in [Protocol::Tcp, Protocol::Udp, Protocol::Sctp] {
        rows.extend(pods.iter().chain(&others).map(|address| (*address, protocol, 8080, false)));
        rows.extend(pods.iter().map(|address| (*address, protocol, 8080, true)));
    }
    for (address, protocol, port, host_network) in rows {
        let mut facts = cluster(vec![deny("d", "Egress"), deny("d", "Ingress"), deny("shop", "Ingress")]);
        facts.policies.pods[0].spec.as_mut().unwrap().host_network = Some(host_network);
        aim(&mut facts, address, protocol, port);
        let found = assert_says(&facts, true, &["! policy"]);
        let policies = suggested(&found);
        assert_eq!(json!(policies), found.manifest.unwrap()["items"]);
        for policy in policies {
            assert!(objects::validation::create(kind, &policy).is_empty(), "{policy}");
            facts.policies.policies.push(typed(policy));
        }
        assert_eq!(assert_says(&facts, false, &["+ policy"]).manifest, None, "{address}");
        if port == 8080 {
            aim(&mut facts, address, protocol, 8081);
            assert_says(&facts, true, &["! policy"]);
        }
    }
}

#[test]
fn replicas_get_one_suggested_policy_with_stable_labels_and_an_unused_name() {
    let mut facts = cluster(vec![policy("d", "allow-web-1-to-api-ingress", json!({"podSelector": {}}))]);
    add_second_endpoint(&mut facts, None);
    let found = explain(&facts);
    assert_eq!(lines(&found).matches("! policy").count(), 1, "{}", lines(&found));
    let rule = json!({
        "from": [{"podSelector": {"matchLabels": {"app": "Web_1", "public": "true"}}}],
        "ports": [{"port": 8080, "protocol": "TCP"}],
    });
    let expected = json!({
        "apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
        "metadata": {"namespace": "d", "name": "allow-web-1-to-api-ingress-2"},
        "spec": {"podSelector": {"matchLabels": {"app": "api"}}, "policyTypes": ["Ingress"], "ingress": [rule]},
    });
    assert_eq!(suggested(&found), [expected]);
}

#[test]
fn a_partly_blocked_service_is_reported_and_the_suggestion_isolates_no_other_pod() {
    let first = json!({"matchExpressions": [
        {"key": "statefulset.kubernetes.io/pod-name", "operator": "NotIn", "values": ["api-2"]}]});
    let mut facts = cluster(vec![policy("d", "first", json!({"podSelector": first}))]);
    add_second_endpoint(&mut facts, Some(Probe::Micros(300)));
    let expected = ["- policy NetworkPolicies block 1 of the 2 endpoints", "10.1.3.3:8080, which accepts connections"];
    let found = assert_says(&facts, true, &expected);
    facts.policies.policies.extend(suggested(&found).into_iter().map(typed::<NetworkPolicy>));
    aim(&mut facts, "10.1.3.3", Protocol::Tcp, 9000);
    assert!(!lines(&assert_says(&facts, false, &[])).contains("policy"));
}

#[test]
fn blocked_dns_is_a_fault_for_a_name_target_and_a_warning_for_an_ip_target() {
    let egress = |ports: Value| {
        let mut facts =
            cluster(vec![policy("d", "out", json!({"egress": [{"ports": ports}], "policyTypes": ["Egress"]}))]);
        port(&mut facts).endpoints[0].connection = Some(Probe::Micros(300));
        facts
    };
    let mut facts = egress(json!([{"port": 8080}]));
    let found = assert_says(&facts, true, &["! dns The pod cannot resolve names: NetworkPolicy d/out isolates"]);
    named(&mut facts).by_name = false;
    assert_eq!(assert_says(&facts, false, &["- dns The pod cannot resolve names"]).manifest, None);
    named(&mut facts).by_name = true;
    facts.policies.policies.extend(suggested(&found).into_iter().map(typed::<NetworkPolicy>));
    assert!(!lines(&assert_says(&facts, false, &["allows it at the source, by spec.egress[0]"])).contains("dns"));

    assert_says(&egress(json!([{"port": 8080}, {"port": 53, "protocol": "UDP"}])), false, &["too large for UDP"]);
    let mut own_resolver = egress(json!([{"port": 8080}]));
    own_resolver.policies.pods[0].spec.as_mut().unwrap().dns_policy = Some("Default".into());
    assert_says(&own_resolver, false, &[]);
}

#[test]
fn policies_that_are_not_enforced_are_a_warning() {
    let open = || {
        let mut facts = cluster(vec![deny("d", "Ingress")]);
        port(&mut facts).endpoints[0].connection = Some(Probe::Micros(300));
        facts
    };
    let mut facts = open();
    facts.policies.awaits_upgrade = true;
    let found = assert_says(&facts, false, &["- policy NetworkPolicy d/deny-ingress", "`barque upgrade finish`"]);
    assert_eq!(suggested(&found).len(), 1);
    let mut facts = open();
    facts.policies.nodes[1].problem = Some("it has no router".into());
    assert_says(&facts, false, &["Node n2 does not enforce NetworkPolicies reliably: it has no router."]);
    // The source's node plays no part in ingress.
    facts.policies.nodes.iter_mut().for_each(|node| node.problem = node.problem.is_none().then(|| "old".to_owned()));
    assert_says(&facts, true, &["reached although NetworkPolicies forbid it"]);
}

#[test]
fn traffic_to_the_pod_itself_and_its_node_is_allowed_under_deny_all() {
    let mut facts = cluster(vec![deny("d", "Egress"), deny("d", "Ingress")]);
    for address in ["10.1.2.2", "192.0.2.1", "10.1.2.254"] {
        aim(&mut facts, address, Protocol::Tcp, 80);
        assert_eq!(assert_says(&facts, false, &[]).manifest, None, "{address}");
    }
}

#[test]
fn a_pod_with_host_network_counts_as_every_node_of_its_machine() {
    for (addresses, fails) in
        [(["192.0.2.1", "192.0.2.2"], true), (["192.0.2.1", "192.0.2.1"], false), (["10.1.2.254", "10.1.3.254"], false)]
    {
        let mut facts = cluster(vec![deny("d", "Ingress")]);
        facts.policies.pods[0].spec.as_mut().unwrap().host_network = Some(true);
        for (one, address) in facts.policies.nodes.iter_mut().zip(addresses) {
            one.node.addresses = vec![address.parse().unwrap()];
        }
        aim(&mut facts, "10.1.3.2", Protocol::Tcp, 80);
        assert_says(&facts, fails, &[]);
    }
}

#[test]
fn port_of_another_node_is_evaluated_as_that_node_with_a_warning() {
    let to_pods = json!({"policyTypes": ["Egress"], "egress": [{"to": [{"podSelector": {}}]}]});
    let mut facts = cluster(vec![policy("d", "out", to_pods)]);
    let (address, service) = ([192, 0, 2, 2].into(), Target::read("api", "d"));
    facts.target = TargetFacts::Direct(Ok(Direct { address, ports: vec![(Protocol::Tcp, 30080)], pod: None, service }));
    assert_says(
        &facts,
        true,
        &["no rule allows port 30080/tcp", "- service Another node forwards this port to Service d/api"],
    );
}

#[test]
fn a_probe_from_the_router_neither_hides_a_drop_nor_reports_a_false_fault() {
    let mut facts = cluster(vec![deny("d", "Ingress")]);
    way(&mut facts).from_pod = false;
    port(&mut facts).endpoints[0].connection = Some(Probe::Micros(300));
    let found = assert_says(&facts, true, &["but NetworkPolicy d/deny-ingress drops the connection"]);
    facts.policies.policies.extend(suggested(&found).into_iter().map(typed::<NetworkPolicy>));
    port(&mut facts).endpoints[0].connection = Some(silence());
    assert_says(&facts, false, &["which was not tested"]);
    way(&mut facts).from_pod = true;
    assert_says(&facts, true, &["which cannot be reached: no response"]);
}

#[test]
fn recent_drops_of_the_pod_are_shown_and_reveal_outdated_rules() {
    let dropped = |source: &str, age_seconds| Dropped {
        direction: Direction::Ingress,
        source: source.parse().unwrap(),
        destination: [10, 1, 3, 2].into(),
        port: Some((network_model::view::Protocol::Tcp, 8080)),
        packets: 3,
        age_seconds,
    };
    let mut facts = cluster(vec![deny("shop", "Ingress")]);
    for (age, expected) in [(1, "although NetworkPolicies allow it"), (200, "cannot be reached: no response")] {
        facts.policies.drops = vec![
            ("n1".into(), Err("it is away".into())),
            ("n2".into(), Ok(vec![dropped("10.1.2.2", age), dropped("10.1.2.9", 0)])),
        ];
        let shown =
            format!("n2 dropped 3 packets to 10.1.3.2:8080/tcp (pod d/api-1) at ingress, the last {age} s ago.");
        let found = assert_says(&facts, true, &[expected, &shown, "from the agent on n1: it is away"]);
        assert_eq!(found.drops.len(), 1);
    }
    // A node that reports a problem may still drop.
    let mut facts = cluster(vec![deny("d", "Ingress")]);
    facts.policies.nodes[1].problem = Some("another policy is too large".into());
    facts.policies.drops = vec![("n2".into(), Ok(vec![dropped("10.1.2.2", 1)]))];
    assert_says(&facts, true, &["but NetworkPolicy d/deny-ingress drops the connection"]);
}
