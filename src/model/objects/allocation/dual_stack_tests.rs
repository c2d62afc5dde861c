//! Clusters with both IP families: ranges of clusters and Nodes, families and policies of Services.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use super::*;
use crate::property_tests::pick;
use crate::{defaulting, kind, lifecycle};

const BOTH: &[&str] = &["10.96.0.0/16", "fd00::/108"];
const ONE: &[&str] = &["10.96.0.0/16"];

fn ranges(texts: &[&str]) -> Vec<AddressRange> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

/// Plans a Service of a cluster with these ranges, in which nothing is taken.
fn planned(cluster: &[&str], old: Option<&Value>, new: &mut Value) -> Result<Plan, Status> {
    let ranges = ranges(cluster);
    plan(old, new, &mut Pool { ranges: &ranges, ports: NODE_PORT_RANGE, holder: &|_| None, draw: &mut || 7 })
}

fn service(spec: &Value) -> Value {
    let mut value = json!({"metadata": {"name": "a", "namespace": "n"}, "spec": {"type": "ClusterIP"}});
    json_patch::merge(&mut value, &json!({ "spec": spec }));
    value
}

/// Addresses, families and policy, or the refusal.
fn shown(outcome: Result<Plan, Status>, service: &Value) -> String {
    if let Err(status) = outcome {
        return status.message;
    }
    let spec = &service["spec"];
    let join = |field: &str| list(&spec[field]).iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",");
    format!("{} {} {}", join("clusterIPs"), join("ipFamilies"), text(spec, "ipFamilyPolicy"))
}

#[test]
fn new_service_gets_the_families_of_its_ip_family_policy() {
    let (prefer, require) =
        (json!({"ipFamilyPolicy": "PreferDualStack"}), json!({"ipFamilyPolicy": "RequireDualStack"}));
    let headless = |more: Value| {
        let mut spec = json!({"clusterIP": "None", "clusterIPs": ["None"]});
        json_patch::merge(&mut spec, &more);
        spec
    };
    let selector = json!({"a": "b"});
    for (cluster, spec, expected) in [
        (BOTH, json!({}), "10.96.1.8 IPv4 SingleStack"),
        (BOTH, json!({"ipFamilies": ["IPv6"]}), "fd00::108 IPv6 SingleStack"),
        (BOTH, json!({"clusterIP": "fd00::5", "clusterIPs": ["fd00::5"]}), "fd00::5 IPv6 SingleStack"),
        (BOTH, prefer.clone(), "10.96.1.8,fd00::108 IPv4,IPv6 PreferDualStack"),
        (ONE, prefer, "10.96.1.8 IPv4 PreferDualStack"),
        (BOTH, require.clone(), "10.96.1.8,fd00::108 IPv4,IPv6 RequireDualStack"),
        (ONE, require.clone(), "this cluster is not configured for dual-stack services"),
        (
            BOTH,
            json!({"ipFamilyPolicy": "PreferDualStack", "ipFamilies": ["IPv6"]}),
            "fd00::108,10.96.1.8 IPv6,IPv4 PreferDualStack",
        ),
        (
            BOTH,
            json!({"ipFamilyPolicy": "PreferDualStack", "clusterIPs": ["fd00::5"]}),
            "fd00::5,10.96.1.8 IPv6,IPv4 PreferDualStack",
        ),
        (
            BOTH,
            json!({"clusterIPs": ["10.96.0.5", "fd00::5"]}),
            "must be 'RequireDualStack' or 'PreferDualStack' when multiple cluster IPs are specified",
        ),
        (ONE, json!({"ipFamilies": ["IPv6"]}), "spec.ipFamilies[0]: Invalid value: \"IPv6\": not configured on this"),
        // Others write the endpoints of a headless Service without selector: they may be of any family.
        (ONE, headless(json!({})), "None IPv4,IPv6 RequireDualStack"),
        (ONE, headless(json!({"ipFamilyPolicy": "SingleStack"})), "None IPv4 SingleStack"),
        (ONE, headless(json!({"ipFamilies": ["IPv6"]})), "None IPv6,IPv4 RequireDualStack"),
        (ONE, headless(json!({"selector": selector})), "None IPv4 SingleStack"),
        (ONE, headless(json!({"selector": selector, "ipFamilies": ["IPv6"]})), "not configured on this cluster"),
        (
            BOTH,
            headless(json!({"selector": selector, "ipFamilyPolicy": "PreferDualStack"})),
            "None IPv4,IPv6 PreferDualStack",
        ),
    ] {
        let mut new = service(&spec);
        let outcome = planned(cluster, None, &mut new);
        let found = shown(outcome, &new);
        assert!(found.contains(expected), "{cluster:?} {spec}: {found}");
    }
}

#[test]
fn service_gains_and_loses_its_second_family_on_request() {
    let single = json!({"clusterIP": "10.96.0.5", "clusterIPs": ["10.96.0.5"], "ipFamilies": ["IPv4"],
        "ipFamilyPolicy": "SingleStack"});
    let both = json!({"clusterIP": "10.96.0.5", "clusterIPs": ["10.96.0.5", "fd00::9"], "ipFamilies": ["IPv4", "IPv6"],
        "ipFamilyPolicy": "PreferDualStack"});
    let mut prefers = single.clone();
    prefers["ipFamilyPolicy"] = json!("PreferDualStack");
    let external = json!({"type": "ExternalName", "externalName": "a.b"});
    for (cluster, before, change, expected) in [
        (BOTH, &single, json!({"ipFamilyPolicy": "PreferDualStack"}), "10.96.0.5,fd00::108 IPv4,IPv6 PreferDualStack"),
        (BOTH, &single, json!({"ipFamilyPolicy": "RequireDualStack"}), "10.96.0.5,fd00::108 IPv4,IPv6 Require"),
        (
            BOTH,
            &single,
            json!({"ipFamilyPolicy": "PreferDualStack", "clusterIPs": ["10.96.0.5", "fd00::7"]}),
            "10.96.0.5,fd00::7 IPv4,IPv6 PreferDualStack",
        ),
        (ONE, &single, json!({"ipFamilyPolicy": "RequireDualStack"}), "this cluster is not configured for dual-stack"),
        // The cluster has gained IPv6 addresses since this Service was made.
        (BOTH, &prefers, json!({"selector": {"a": "b"}}), "10.96.0.5 IPv4 PreferDualStack"),
        (BOTH, &prefers, json!({"ipFamilies": ["IPv4", "IPv6"]}), "10.96.0.5,fd00::108 IPv4,IPv6 PreferDualStack"),
        (BOTH, &prefers, json!({"ipFamilyPolicy": "RequireDualStack"}), "10.96.0.5,fd00::108 IPv4,IPv6 Require"),
        (BOTH, &both, json!({"ipFamilyPolicy": "SingleStack"}), "10.96.0.5 IPv4 SingleStack"),
        (BOTH, &both, json!({"ipFamilyPolicy": "SingleStack", "ipFamilies": ["IPv4"]}), "10.96.0.5 IPv4 SingleStack"),
        (BOTH, &both, json!({"ipFamilies": ["IPv4"]}), "must be 'SingleStack' to release the secondary IP family"),
        (
            BOTH,
            &both,
            json!({"clusterIPs": ["10.96.0.5"]}),
            "must be 'SingleStack' to release the secondary cluster IP",
        ),
        (BOTH, &both, json!({"type": "NodePort"}), "10.96.0.5,fd00::9 IPv4,IPv6 PreferDualStack"),
        (BOTH, &external, json!({"type": "ClusterIP"}), "10.96.1.8 IPv4 SingleStack"),
    ] {
        let (old, mut new) = (service(before), service(before));
        json_patch::merge(&mut new, &json!({ "spec": change }));
        let outcome = planned(cluster, Some(&old), &mut new);
        let found = shown(outcome, &new);
        assert!(found.contains(expected), "{before} with {change}: {found}");
    }
}

/// Some change of a Service.
fn some_change(random: &mut StdRng) -> Value {
    let mut spec = json!({});
    match random.random_range(0..8) {
        0 => spec = json!({"type": "ExternalName", "externalName": "a.example.com"}),
        1 => spec = json!({"type": "NodePort"}),
        2 => spec = json!({"clusterIP": "None", "clusterIPs": ["None"]}),
        3 => spec = json!({"clusterIP": null, "clusterIPs": null, "ipFamilies": null}),
        4 => spec = json!({"type": "ClusterIP", "selector": null}),
        _ => spec["type"] = json!("ClusterIP"),
    }
    if random.random() {
        let policies = ["SingleStack", "PreferDualStack", "RequireDualStack"];
        spec["ipFamilyPolicy"] = json!(pick(random, &policies));
    }
    if random.random_ratio(1, 3) {
        let families: [&[&str]; 4] = [&["IPv4"], &["IPv6"], &["IPv4", "IPv6"], &["IPv6", "IPv4"]];
        spec["ipFamilies"] = json!(pick(random, &families));
    }
    spec
}

#[test]
fn no_address_is_leaked_or_allocated_twice() {
    // Two and three addresses for three Services.
    let narrow = ["10.0.0.0/30", "fd00::/126"];
    let kind = kind::by_kind("v1", "Service").unwrap();
    let (mut written, mut with_both, mut full) = (0, 0, 0);
    for seed in 0..50 {
        let mut random = StdRng::seed_from_u64(seed);
        let mut services: BTreeMap<&str, Value> = BTreeMap::new();
        let mut records: BTreeMap<ServiceResource, Holder> = BTreeMap::new();
        // The cluster gains its second family meanwhile.
        let gains = random.random_range(0..20);
        for step in 0..40 {
            let cluster = ranges(&narrow[..if step < gains { 1 } else { 2 }]);
            let name = pick(&mut random, &["a", "b", "c"]);
            let me = Holder { namespace: "n".into(), name: name.into() };
            let old = services.get(name).cloned();
            if let Some(old) = old.as_ref().filter(|_| random.random_ratio(1, 6)) {
                assert!(held(old).iter().all(|resource| records.remove(resource) == Some(me.clone())), "seed {seed}");
                services.remove(name);
                continue;
            }
            let mut new = old.clone().unwrap_or_else(|| {
                json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "n"},
                    "spec": {"selector": {"a": "b"}, "ports": [{"port": 80}]}})
            });
            json_patch::merge(&mut new, &json!({"spec": some_change(&mut random)}));
            defaulting::apply(kind, &mut new);
            let causes = match &old {
                None => {
                    lifecycle::prepare_create(kind, &mut new, "u", "2026-01-01T00:00:00Z", "").unwrap();
                    validation::create(kind, &new)
                }
                Some(old) => {
                    lifecycle::prepare_update(kind, old, &mut new, None).unwrap();
                    validation::update(kind, old, &new)
                }
            };
            if !causes.is_empty() {
                continue;
            }
            let holder = |key: &Key| records.get(&ServiceResource::of(key)?).cloned().map(Some);
            let mut draw = || random.random();
            let mut pool = Pool { ranges: &cluster, ports: 30_000..=30_002, holder: &holder, draw: &mut draw };
            let plan = match plan(old.as_ref(), &mut new, &mut pool) {
                Ok(plan) => plan,
                Err(status) => {
                    full += usize::from(status.message.contains("range is full"));
                    continue;
                }
            };
            for resource in plan.taken {
                assert_eq!(records.insert(resource, me.clone()), None, "seed {seed}: {new}");
            }
            for resource in plan.freed {
                assert_eq!(records.remove(&resource).as_ref(), Some(&me), "seed {seed}: {new}");
            }
            let own = records.iter().filter(|(_, holder)| **holder == me).map(|(resource, _)| *resource);
            assert_eq!(own.collect::<BTreeSet<_>>(), held(&new), "seed {seed}: {new}");
            let of_addresses = addresses(&new["spec"]).into_iter().map(|one| Family::of(one.parse().unwrap()));
            let (of_addresses, named) = (of_addresses.collect::<Vec<_>>(), families::of(&new["spec"]));
            let is_plain = has_address(&new["spec"]) && new["spec"]["clusterIP"] != "None";
            assert_eq!(of_addresses, if is_plain { named } else { vec![] }, "seed {seed}: {new}");
            written += 1;
            with_both += usize::from(of_addresses.len() == 2);
            services.insert(name, new);
        }
    }
    assert!(written > 500 && with_both > 80 && full > 10, "{written} {with_both} {full}");
}

#[test]
fn ipv6_cidrs_must_be_valid_or_absent() {
    let (pods, services) = (Some("fd12:1:2::/48"), Some("fd12:1:3::/112"));
    for (pods, services, wanted) in [
        (pods, services, ""),
        (Some("2a02:1:2::/60"), Some("fd12::/120"), ""),
        (Some("fd12::/40"), Some("fc00::/108"), ""),
        (None, None, ""),
        (pods, None, "podRangeIPv6 is set, but serviceRangeIPv6 is not"),
        (None, services, "serviceRangeIPv6 is set, but podRangeIPv6 is not"),
        (Some("10.1.0.0/16"), services, "podRangeIPv6 is \"10.1.0.0/16\": use an IPv6 CIDR, such as fd"),
        (Some("fd12::/39"), services, "podRangeIPv6 is fd12::/39: use a prefix length from /40 to /60"),
        (Some("fd12::/61"), services, "use a prefix length from /40 to /60"),
        (pods, Some("fd12::/107"), "serviceRangeIPv6 is fd12::/107: use a prefix length from /108 to /120"),
        (pods, Some("fd12::/121"), "use a prefix length from /108 to /120"),
        (
            Some("fe80::/48"),
            services,
            "neither unique local nor global unicast: use a subnet of one of fc00::/7, 2000::/3",
        ),
        (pods, Some("ff02::/112"), "serviceRangeIPv6 is ff02::/112, which is neither"),
        (pods, Some("fd12:1:2:3::/112"), "overlap"),
    ] {
        let found = Network::DEFAULT.with_ipv6(pods, services);
        match &found {
            Ok(network) => {
                let ipv6 = network.ipv6.map(|ipv6| (ipv6.pods.to_string(), ipv6.services.to_string()));
                assert_eq!(ipv6, pods.map(str::to_owned).zip(services.map(str::to_owned)));
                let record = network.record("u", jiff::Timestamp::UNIX_EPOCH).unwrap();
                let record: Value = serde_json::from_slice(&record.bytes()).unwrap();
                assert_eq!(Network::recorded(&record), Some(*network));
                assert_eq!(wanted, "", "{pods:?} {services:?}");
            }
            Err(why) => assert!(!wanted.is_empty() && why.contains(wanted), "{pods:?} {services:?}: {why}"),
        }
    }
}

#[test]
fn dual_stack_node_gets_one_pod_cidr_per_ip_family() {
    let network = Network { pods: "10.1.4.0/22".parse().unwrap(), ..Network::DEFAULT };
    let network = network.with_ipv6(Some("fd12::/60"), Some("fd13::/112")).unwrap();
    let full_ipv6: Vec<String> = (0..16).map(|number| format!("fd12:0:0:{number:x}::/64")).collect();
    let all = |ranges: &[&str]| json!({"podCIDR": ranges[0], "podCIDRs": ranges});
    /// Ranges of another Node, the spec before and the new one; the spec that is stored, or a part of the refusal.
    type Row<'a> = (Vec<&'a str>, Option<Value>, Value, Result<Value, &'a str>);
    let rows: Vec<Row<'_>> = vec![
        (vec![], None, json!({}), Ok(all(&["10.1.6.0/24", "fd12:0:0:2::/64"]))),
        (vec!["fd12:0:0:2::/64"], None, json!({}), Ok(all(&["10.1.6.0/24", "fd12:0:0:3::/64"]))),
        // An agent of an older release asks for the range that its pods have.
        (vec![], None, json!({"podCIDR": "10.1.5.0/24"}), Ok(all(&["10.1.5.0/24", "fd12:0:0:2::/64"]))),
        (
            vec![],
            None,
            json!({"podCIDRs": ["10.1.5.0/24", "fd12:0:0:7::/64"]}),
            Ok(all(&["10.1.5.0/24", "fd12:0:0:7::/64"])),
        ),
        (vec!["fd12:0:0:7::/64"], None, all(&["10.1.5.0/24", "fd12:0:0:7::/64"]), Err("spec.podCIDRs: Invalid value")),
        (vec![], None, all(&["fd12:0:0:7::/64", "10.1.5.0/24"]), Err("is not a valid pod CIDR")),
        (vec![], None, all(&["10.1.5.0/24", "10.1.6.0/24"]), Err("is not a valid pod CIDR")),
        (vec![], None, all(&["10.1.5.0/24", "fd12:0:0:7::/65"]), Err("is not a valid pod CIDR")),
        // The leader adds the second; nobody else does.
        (vec![], Some(all(&["10.1.5.0/24"])), all(&["10.1.5.0/24"]), Ok(all(&["10.1.5.0/24"]))),
        (vec![], Some(all(&["10.1.5.0/24"])), all(&["10.1.5.0/24", "fd12::/64"]), Err("may not change once set")),
        (full_ipv6.iter().map(String::as_str).collect(), None, json!({}), Ok(all(&["10.1.6.0/24"]))),
    ];
    let node = |spec: Value| json!({"metadata": {"name": "n"}, "spec": spec});
    for (taken, old, new, expected) in rows {
        let keys: Vec<Key> = taken.iter().map(|range| PodRanges::key(&range.parse().unwrap())).collect();
        let holder = |key: &Key| keys.contains(key).then(|| "b".to_owned());
        let (old, mut after) = (old.map(node), node(new.clone()));
        match (PodRanges { network: Some(network), holder: &holder, draw: 2 }.plan(old.as_ref(), &mut after), expected)
        {
            (Ok(ranges), Ok(spec)) => {
                assert_eq!(after["spec"], spec, "{new}");
                assert_eq!(ranges, if old.is_some() { vec![] } else { pod_ranges(&after) }, "{new}");
            }
            (Err(status), Err(part)) => assert!(status.code == 422 && status.message.contains(part), "{status:?}"),
            (found, expected) => panic!("{new}: {found:?} instead of {expected:?}"),
        }
    }
    let range = "fd12:0:0:7::/64".parse().unwrap();
    let key = PodRanges::key(&range);
    assert_eq!((key.resource.as_str(), PodRanges::of(&key)), (POD_RANGES_IPV6, Some(range)));
    let record = PodRanges::record(&range, "n", "u", jiff::Timestamp::UNIX_EPOCH).unwrap();
    let record: Value = serde_json::from_slice(&record.bytes()).unwrap();
    assert_eq!((PodRanges::named_by(&record), &record["metadata"]["name"]), (Some("n"), &json!("fd12:0:0:7::-64")));
}
