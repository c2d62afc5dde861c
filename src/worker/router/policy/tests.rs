//! What changes in the table when policies, pods and peers change. Packets are tested in `kernel/tests/policies.rs`.

pub(crate) mod builders;

use super::*;
use builders::{block, group, ports, rule, scattered};
use network_model::policies::Direction::{Egress, Ingress};
use network_model::view::Protocol::{Tcp, Udp};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

fn pod(number: u16) -> Ipv4Addr {
    Ipv4Addr::new(10, 1, 2, 2 + u8::try_from(number % 250).unwrap())
}

fn address(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn plan(enforcement: &Enforcement) -> Table {
    Planner::default().plan(enforcement, &LocalNode::sample()).unwrap()
}

/// 500 policies for 250 pods, each with its own peers and port.
fn many() -> Enforcement {
    (0..500).fold(Enforcement::default(), |all, number| {
        let key = format!("n/{number}");
        let rules = [rule(&[group(&key)], &[ports(Tcp, 1000 + number, 1000 + number)])];
        all.with_group(&key, scattered(10)).with_policy(&key, pod(number), Ingress, &rules)
    })
}

/// The commands that lead from one enforcement to another.
fn commands(old: &Enforcement, new: &Enforcement) -> Vec<String> {
    let mut planner = Planner::default();
    let [old, new] = [old, new].map(|it| planner.plan(it, &LocalNode::sample()).unwrap());
    old.change(&new).text("t").lines().map(str::to_owned).collect()
}

#[test]
fn there_is_no_table_without_isolated_pods() {
    let mut enforcement = many();
    enforcement.pods = Arc::new([(pod(0), Isolation::default())].into());
    assert_eq!(Planner::default().plan(&enforcement, &LocalNode::sample()), None);
}

#[test]
fn changed_peer_updates_one_set_element() {
    let old = many();
    assert_eq!(commands(&old, &many()), Vec::<String>::new());
    for (count, verb, element) in [(11, "add element", "{ 11.0.0.20 }"), (9, "delete element", "{ 11.0.0.18 }")] {
        let commands = commands(&old, &old.clone().with_group("n/7", scattered(count)));
        assert!(matches!(&commands[..], [one] if one.starts_with(verb) && one.ends_with(element)), "{commands:?}");
    }
}

#[test]
fn new_pod_with_existing_policies_only_adds_set_elements() {
    let (old, mut new) = (many(), many());
    Arc::make_mut(&mut new.pods).insert(Ipv4Addr::new(10, 1, 2, 253), old.pods[&pod(0)].clone());
    let commands = commands(&old, &new);
    assert!(commands.len() == 3 && commands.iter().all(|it| it.starts_with("add element")), "{commands:?}");
}

#[test]
fn a_changed_policy_rewrites_its_own_chain_only() {
    let old = many();
    let new = old.clone().with_policy("n/7", pod(7), Ingress, &[rule(&[group("n/7")], &[])]);
    let (old, new) = (plan(&old), plan(&new));
    let change = old.change(&new);
    assert!(matches!(&change.chains[..], [(name, _)] if name.starts_with("ingress-policy-")), "{change:?}");
    assert!(matches!(&change.old_chains[..], [name] if name.starts_with("ports-")), "{change:?}");
    assert!(change.elements.is_empty() && change.new_sets.is_empty() && change.old_sets.is_empty());
}

#[test]
fn connection_is_checked_only_against_the_policies_of_its_pod() {
    let one = plan(&Enforcement::default().with_policy("n/0", pod(0), Ingress, &[]));
    let all = plan(&many());
    for (name, chain) in &all.chains {
        if chain.hook.is_some() {
            assert_eq!(chain, &one.chains[name]);
        } else if name.starts_with("ingress-pods-") {
            assert_eq!(chain.rules.len(), 3, "two policies and the drop");
        }
    }
}

#[test]
fn many_policies_of_one_pod_share_their_lookups() {
    for different_ports in [1, 500] {
        let all = (0..500).fold(Enforcement::default(), |all, number| {
            let (key, port) = (format!("n/{number}"), 1000 + number % different_ports);
            all.with_policy(&key, pod(0), Ingress, &[rule(&[group(&key)], &[ports(Tcp, port, port)])])
        });
        let longest = plan(&all).chains.values().map(|chain| chain.rules.len()).max().unwrap();
        assert!(longest < 10, "{different_ports} ports: {longest} rules");
        let commands = commands(&all, &all.clone().with_group("n/7", scattered(1)));
        assert!(matches!(&commands[..], [one] if one.starts_with("add element")), "{commands:?}");
    }
}

#[test]
fn large_policy_appears_once_in_the_table_when_pods_share_it() {
    let blocks = scattered(100).map(|address| Peer::Block { cidr: address.into(), except: Vec::new() });
    let large = [rule(&Vec::from_iter(blocks), &[])];
    let all = (0..40).fold(Enforcement::default(), |all, number| {
        let all = all.with_policy("large", pod(number % 2), Ingress, &large);
        all.with_policy(&number.to_string(), pod(number % 2), Ingress, &[])
    });
    assert_eq!(plan(&all).create("t").matches("11.0.0.198").count(), 1);
}

#[test]
fn names_cannot_inject_nft_syntax() {
    let key = "x\" } ; flush ruleset\n";
    let rules = [rule(&[group(key)], &[Ports::Named(key.to_owned())])];
    let text = plan(&Enforcement::default().with_policy(key, pod(0), Egress, &rules)).create("t");
    assert!(text.contains("@peers-") && text.contains("@named-") && !text.contains("ruleset"), "{text}");
}

#[test]
fn overlapping_ranges_and_rules_are_merged() {
    let web = [ports(Tcp, 80, 90), ports(Tcp, 85, 100), ports(Udp, 53, 53)];
    let rules = [rule(&[block("10.0.0.0/8", &["10.128.0.0/9"])], &web), rule(&[block("10.128.0.0/24", &[])], &web)];
    let text = plan(&Enforcement::default().with_policy("p", pod(0), Egress, &rules)).create("t");
    for part in ["ip daddr 10.0.0.0-10.128.0.255 jump", "tcp th dport 80-100 accept", "udp th dport 53 accept"] {
        assert_eq!(text.matches(part).count(), 1, "{part}: {text}");
    }
}

#[test]
fn rules_with_empty_peer_or_port_lists_allow_nothing() {
    let rules = [Rule { peers: Some(Vec::new()), ports: None }, Rule { peers: None, ports: Some(Vec::new()) }];
    let with = |rules: &[Rule]| plan(&Enforcement::default().with_policy("p", pod(0), Ingress, rules));
    assert_eq!(with(&rules), with(&[]));
}

#[test]
fn huge_rule_yields_few_nft_sets_and_a_script_of_linear_size() {
    let count = 20_000;
    let blocks = scattered(count).map(|address| Peer::Block { cidr: address.into(), except: Vec::new() });
    let peers = Vec::from_iter(blocks.chain((0..count).map(|number| group(&number.to_string()))));
    let numbers = Vec::from_iter((0..20_000).map(|port| ports(Tcp, 2 * port, 2 * port)));
    let enforcement = Enforcement::default().with_group("7", [address("10.1.3.7")]).with_group("8", scattered(1));
    let table = plan(&enforcement.with_policy("p", pod(0), Ingress, &[rule(&peers, &numbers)]));
    let text = table.create("t");
    assert!(table.sets.len() < 20 && text.lines().count() < 100 && text.len() < 500_000, "{}", text.len());
    assert!(text.contains("{ 10.1.3.7, 11.0.0.0 }"), "the groups are united");
}

#[test]
fn merged_sets_do_not_duplicate_large_groups() {
    let (keys, members) = (Vec::from_iter((0..30).map(|key| key.to_string())), Vec::from_iter(scattered(1000)));
    let sets = keys.iter().fold(Enforcement::default(), |all, key| {
        all.with_group(key, members.clone()).with_named_port(key, &members, Tcp, 80)
    });
    for is_named in [false, true] {
        // Each policy names another 29 of the 30 sets, so three of them fit into the budget.
        let all = (0..30).fold(sets.clone(), |all, number: u16| {
            let others = keys.iter().filter(|key| **key != number.to_string());
            let rule = if is_named {
                rule(&[], &Vec::from_iter(others.cloned().map(Ports::Named)))
            } else {
                rule(&Vec::from_iter(others.map(|key| group(key))), &[])
            };
            all.with_policy(&format!("n/{number}"), pod(number), Ingress, &[rule])
        });
        let text = plan(&all).create("t");
        assert_eq!(text.matches("11.0.0.198").count(), 30 + 3);
        assert_eq!(text.matches(if is_named { "@named-" } else { "@peers-" }).count(), 27 * 29 + 3);
    }
}

#[test]
fn only_connections_of_removed_peers_that_no_rule_allows_are_revoked() {
    let [gone, stays, stranger] = ["10.1.3.7", "10.1.3.8", "10.1.3.9"].map(address);
    let (local, node) = (IpAddr::V4(pod(0)), address("192.0.2.1"));
    let rules = [rule(&[group("g")], &[]), rule(&[], &[ports(Tcp, 80, 80)])];
    let old = Enforcement::default().with_group("g", [gone, stays, node]).with_policy("p", pod(0), Ingress, &rules);
    let new = old.clone().with_group("g", [stays]);
    let departed = departed(&old, &new);
    assert_eq!(departed, BTreeSet::from([gone, node]));
    for (source, destination, port, revoked) in [
        (gone, local, 81, true),
        (gone, local, 80, false),
        (stays, local, 81, false),
        (node, local, 81, false),
        // From before the policy.
        (stranger, local, 81, false),
        (local, gone, 81, false),
    ] {
        let found = is_revoked(&new, &LocalNode::sample(), &departed, source, (destination, Tcp, port));
        assert_eq!(found, revoked, "{source} to {destination}:{port}");
    }
}

#[test]
fn enforcement_round_trips_through_json() {
    let rules = [rule(&[group("g"), block("fd00::/8", &["fd00::/64"])], &[Ports::Named("http".to_owned())])];
    let enforcement = many().with_policy("p", pod(0), Egress, &rules).with_builtins("p", &[Builtin::Api]);
    let enforcement = enforcement.with_named_port("http", &[address("fd00::7")], Tcp, 80);
    let json = serde_json::to_vec(&enforcement).unwrap();
    assert_eq!(serde_json::from_slice::<Enforcement>(&json).unwrap(), enforcement);
}
