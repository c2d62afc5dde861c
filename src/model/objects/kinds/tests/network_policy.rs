//! Defaults, validation, limits and warnings of NetworkPolicies.

use serde_json::{Value, json};

use super::{created, of, refusals, update_refusals};
use crate::validation;

const KIND: &str = "NetworkPolicy";

fn egress(rules: Value) -> Value {
    json!({"spec": {"egress": rules}})
}

fn block(cidr: &str, except: &[&str]) -> Value {
    json!({"to": [{"ipBlock": {"cidr": cidr, "except": except}}]})
}

fn assert_errors(found: &[String], expected: &[&str]) {
    let matches = found.len() == expected.len() && found.iter().zip(expected).all(|(one, part)| one.contains(part));
    assert!(matches, "found {found:#?} instead of {expected:#?}");
}

#[test]
fn a_policy_without_a_spec_isolates_all_pods_for_ingress() {
    let policy = created(KIND, json!({"spec": null}));
    assert_eq!(policy["spec"], json!({"podSelector": {}, "policyTypes": ["Ingress"]}));
}

#[test]
fn ip_blocks_are_validated_strictly() {
    let subset = "must be a strict subset of `cidr`";
    let rows: [(&str, &[&str], &[&str]); 12] = [
        ("0.0.0.0/0", &["10.0.0.0/8", "192.0.2.1/32"], &[]),
        ("::/0", &["fd00::/8", "2001:db8::1/128"], &[]),
        ("10.0.0.0/8", &["11.0.0.0/16"], &[subset]),
        ("10.0.0.0/8", &["10.0.0.0/8"], &[subset]),
        ("0.0.0.0/0", &["fd00::/64"], &[subset]),
        ("fd00::/48", &["10.0.0.0/8", "fd01::/64"], &[subset, subset]),
        ("10.1.2.3/8", &[], &["ipBlock.cidr: Invalid value: \"10.1.2.3/8\": must not have bits set beyond"]),
        ("10.0.0.0/8", &["10.1.2.3/16"], &["except[0]: Invalid value: \"10.1.2.3/16\": must not have bits set"]),
        ("::ffff:10.0.0.0/104", &[], &["must not have an IPv4-mapped IPv6 address"]),
        ("010.0.0.0/8", &[], &["must be a valid CIDR value"]),
        ("10.0.0.0", &["x"], &["ipBlock.cidr: Invalid value"]),
        ("", &[], &["ipBlock.cidr: Required value"]),
    ];
    for (cidr, except, expected) in rows {
        assert_errors(&refusals(KIND, egress(json!([block(cidr, except)]))), expected);
    }
}

#[test]
fn ports_are_validated_as_upstream() {
    let rows: [(Value, &[&str]); 7] = [
        (json!({"protocol": "SCTP"}), &[]),
        (json!({"port": 1, "endPort": 65535}), &[]),
        (json!({"protocol": "ICMP"}), &["supported values: \"TCP\", \"UDP\", \"SCTP\""]),
        (json!({"port": 0}), &["port: Invalid value: 0: must be between 1 and 65535"]),
        (json!({"port": 80, "endPort": 0}), &["greater than or equal to `port`", "between 1 and 65535"]),
        (json!({"port": "http", "endPort": 0}), &["may not be specified when `port` is non-numeric"]),
        (json!({"endPort": 80}), &["may not be specified when `port` is not specified"]),
    ];
    for (port, expected) in rows {
        assert_errors(&refusals(KIND, egress(json!([{"ports": [port]}]))), expected);
    }
}

#[test]
fn update_keeps_an_existing_ambiguous_cidr_with_a_warning_and_rejects_a_new_one() {
    let old = || egress(json!([block("10.1.2.3/8", &[])]));
    let moved = egress(json!([block("FD00::/64", &[]), block("10.1.2.3/8", &[])]));
    assert_errors(&update_refusals(KIND, old(), moved.clone()), &[]);
    assert_errors(&update_refusals(KIND, old(), egress(json!([block("10.1.2.4/8", &[])]))), &["must not have bits"]);
    assert_eq!(
        validation::warnings(of(KIND), None, &created(KIND, moved)),
        [
            r#"spec.egress[0].to[0].ipBlock.cidr: IPv6 CIDR value "FD00::/64" should be in RFC 5952 canonical format ("fd00::/64")"#,
            r#"spec.egress[1].to[0].ipBlock.cidr: CIDR value "10.1.2.3/8" is ambiguous in this context (should be "10.0.0.0/8" or "10.1.2.3/32"?)"#,
        ]
    );
}

#[test]
fn oversized_policies_are_refused_with_limit_and_remedy() {
    let rules = |count: usize| egress(json!(vec![json!({}); count]));
    let ports = |count: usize| egress(json!([{"ports": vec![json!({"port": 80}); count]}]));
    let peers = |count: usize| egress(json!([{"to": vec![json!({"podSelector": {}}); count]}]));
    let ranges = |count: usize| egress(json!([block("10.0.0.0/8", &vec!["10.0.0.1/32"; count])]));
    for largest in [rules(1_000), ports(1_000), peers(10_000), ranges(9_999)] {
        assert_errors(&refusals(KIND, largest), &[]);
    }
    for (policy, expected) in [
        (rules(1_001), "has 1001 rules, but the limit is 1000: merge rules"),
        (ports(1_001), "has 1001 ports, but the limit is 1000: use ranges"),
        (peers(10_001), "has 10001 peers and `except` ranges, but the limit is 10000: use wider CIDRs"),
        (ranges(100_000), "has 100001 peers and `except` ranges, but the limit is 10000"),
    ] {
        assert_errors(&refusals(KIND, policy), &[expected]);
    }
    let relabeled = json!({"metadata": {"labels": {"a": "b"}}});
    assert_errors(&update_refusals(KIND, rules(1_001), relabeled), &[]);
}
