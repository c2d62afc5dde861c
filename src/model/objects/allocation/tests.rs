//! Allocations, releases and refusals. Every random number is the same.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::*;

const V4: &str = "10.96.0.0/16";
const V6: &str = "fd00::/108";

/// Records by name: `a` is the Service of the tests, which is called so in the namespace `n`.
type Records<'a> = &'a [(&'a str, &'a str)];

fn service(spec: Value) -> Value {
    let mut value = json!({"metadata": {"name": "a", "namespace": "n"}, "spec": {"type": "ClusterIP"}});
    json_patch::merge(&mut value, &json!({ "spec": spec }));
    value
}

fn ranges(texts: &[&str]) -> Vec<AddressRange> {
    texts.iter().map(|text| text.parse().unwrap()).collect()
}

fn planned(cluster: &[&str], old: Option<&Value>, new: &mut Value, records: Records<'_>) -> Result<Plan, Status> {
    let records: BTreeMap<&str, &str> = records.iter().copied().collect();
    let holder = |key: &Key| {
        let name = *records.get(&*key.name)?;
        Some((!name.is_empty()).then(|| Holder { namespace: "n".into(), name: name.into() }))
    };
    let ranges = ranges(cluster);
    let mut pool = Pool { ranges: &ranges, ports: NODE_PORT_RANGE, holder: &holder, draw: &mut || 7 };
    plan(old, new, &mut pool)
}

fn words(result: Result<Plan, Status>) -> String {
    result.map_or_else(|status| format!("{} {}", status.code, status.message), |plan| format!("{plan:?}"))
}

#[test]
fn unallocatable_requests_are_rejected() {
    let taken: Records<'_> = &[("10.96.0.9", "b"), ("10.96.0.8", ""), ("30080", "b"), ("30081", "")];
    let rows: Vec<(Value, &str)> = vec![
        (
            json!({"clusterIP": "10.96.0.9", "clusterIPs": ["10.96.0.9"]}),
            "422 Service \"a\" is invalid: spec.clusterIPs: Invalid value: [\"10.96.0.9\"]: failed to allocate IP 10.96.0.9: \
             provided IP is already allocated",
        ),
        // An address that a user has reserved is not allocated to a Service.
        (json!({"clusterIPs": ["10.96.0.8"]}), "provided IP is already allocated"),
        (
            json!({"clusterIPs": ["10.97.0.1"]}),
            "the provided IP (10.97.0.1) is not in the valid range. The range of valid IPs is 10.96.0.0/16",
        ),
        (json!({"clusterIPs": ["10.96.0.0"]}), "is not in the valid range"),
        (json!({"clusterIPs": ["10.96.255.255"]}), "is not in the valid range"),
        (
            json!({"clusterIPs": ["fd00::5"]}),
            "spec.clusterIPs[0]: Invalid value: [\"fd00::5\"]: IPv6 is not configured",
        ),
        (
            json!({"clusterIPs": ["10.96.0.5"], "ipFamilies": ["IPv6"]}),
            "expected an IPv6 value as indicated by `ipFamilies[0]`",
        ),
        (
            json!({"ipFamilies": ["IPv6"]}),
            "spec.ipFamilies[0]: Invalid value: \"IPv6\": not configured on this cluster",
        ),
        (
            json!({"ipFamilyPolicy": "RequireDualStack"}),
            "spec.ipFamilyPolicy: Invalid value: \"RequireDualStack\": this cluster is not configured for dual-stack services",
        ),
        (
            json!({"ipFamilies": ["IPv4", "IPv6"]}),
            "must be 'RequireDualStack' or 'PreferDualStack' when multiple IP families are specified",
        ),
        (
            json!({"clusterIPs": ["10.96.0.5", "10.96.0.6"], "ipFamilyPolicy": "PreferDualStack"}),
            "may specify no more than one IP for each IP family",
        ),
        (
            json!({"type": "NodePort", "ports": [{"port": 80}, {"port": 81, "nodePort": 30080}]}),
            "spec.ports[1].nodePort: Invalid value: 30080: provided port is already allocated",
        ),
        (json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 30081}]}), "provided port is already allocated"),
        (
            json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": 80}]}),
            "spec.ports[0].nodePort: Invalid value: 80: provided port is not in the valid range. The range of valid ports is \
             30000-32767",
        ),
        (
            json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "healthCheckNodePort": 32768,
                "ports": [{"port": 80}]}),
            "spec.healthCheckNodePort: Invalid value: 32768: provided port is not in the valid range",
        ),
        (
            json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "healthCheckNodePort": 31000,
                "ports": [{"port": 80, "nodePort": 31000}]}),
            "spec.healthCheckNodePort: Invalid value: 31000: provided port is already allocated",
        ),
    ];
    for (spec, expected) in rows {
        let mut new = service(spec.clone());
        let found = words(planned(&[V4], None, &mut new, taken));
        assert!(found.contains(expected), "{spec}: {found}");
    }
}

#[test]
fn exhausted_range_returns_an_error() {
    let records: Vec<(String, &str)> = (1..7).map(|last| (format!("10.0.0.{last}"), "b")).collect();
    let full: Vec<(&str, &str)> = records.iter().map(|(name, holder)| (name.as_str(), *holder)).collect();
    let found = words(planned(&["10.0.0.0/29"], None, &mut service(json!({})), &full));
    assert_eq!(found, "500 Internal error occurred: failed to allocate a serviceIP: range is full");
    // The last free address is found, whatever the random number.
    for left in 0..full.len() {
        let mut but_one = full.clone();
        let (name, _) = but_one.remove(left);
        let mut new = service(json!({}));
        planned(&["10.0.0.0/29"], None, &mut new, &but_one).unwrap();
        assert_eq!(new["spec"]["clusterIP"], name);
    }
    let ports: Vec<(String, &str)> = NODE_PORT_RANGE.map(|port| (port.to_string(), "b")).collect();
    let full: Vec<(&str, &str)> = ports.iter().map(|(name, holder)| (name.as_str(), *holder)).collect();
    let found = words(planned(&[V4], None, &mut service(json!({"type": "NodePort", "ports": [{"port": 1}]})), &full));
    assert_eq!(found, "500 Internal error occurred: failed to allocate a nodePort: range is full");
    let mut new = service(json!({"type": "NodePort", "ports": [{"port": 1}]}));
    planned(&[V4], None, &mut new, &full[1..]).unwrap();
    assert_eq!(new["spec"]["ports"][0]["nodePort"], 30_000);
    // A cluster without any range has nothing to give.
    assert!(words(planned(&[], None, &mut service(json!({})), &[])).contains("range is full"));
}

#[test]
fn new_service_gets_the_allocations_its_type_needs() {
    let local = json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": [{"port": 80}]});
    let without = json!({"type": "LoadBalancer", "allocateLoadBalancerNodePorts": false, "ports": [{"port": 80}]});
    let dns = json!([{"port": 53, "protocol": "UDP"}, {"port": 53, "protocol": "TCP"}, {"port": 80}]);
    let rows: Vec<(&[&str], Value, &str)> = vec![
        (&[V4], json!({}), "10.96.1.8|IPv4|SingleStack|"),
        (&[V4], json!({"type": "NodePort", "ports": dns}), "10.96.1.8|IPv4|SingleStack|30093 30093 30094"),
        (&[V4], local, "10.96.1.8|IPv4|SingleStack|30093 health 30094"),
        (&[V4], without, "10.96.1.8|IPv4|SingleStack|"),
        (&[V4], json!({"clusterIP": "None", "clusterIPs": ["None"], "selector": {"a": "b"}}), "None|IPv4|SingleStack|"),
        (
            &[V4],
            json!({"clusterIPs": ["None"], "clusterIP": "None", "ipFamilyPolicy": "RequireDualStack"}),
            "None|IPv4,IPv6|RequireDualStack|",
        ),
        (&[V4], json!({"type": "ExternalName", "externalName": "a.b"}), "|||"),
        (&[V4], json!({"clusterIP": "10.96.0.5", "clusterIPs": ["10.96.0.5"]}), "10.96.0.5|IPv4|SingleStack|"),
        (&[V4], json!({"ipFamilyPolicy": "PreferDualStack"}), "10.96.1.8|IPv4|PreferDualStack|"),
        (&[V4, V6], json!({"ipFamilyPolicy": "PreferDualStack"}), "10.96.1.8,fd00::108|IPv4,IPv6|PreferDualStack|"),
        (&[V6, V4], json!({}), "fd00::108|IPv6|SingleStack|"),
        (
            &[V4, V6],
            json!({"ipFamilyPolicy": "RequireDualStack", "ipFamilies": ["IPv6", "IPv4"]}),
            "fd00::108,10.96.1.8|IPv6,IPv4|RequireDualStack|",
        ),
        // What a Service of this name left behind is no obstacle.
        (&[V4], json!({"clusterIPs": ["10.96.0.7"]}), "10.96.0.7|IPv4|SingleStack|"),
    ];
    for (cluster, spec, expected) in rows {
        let mut new = service(spec.clone());
        let plan = planned(cluster, None, &mut new, &[("10.96.0.7", "a")]).unwrap();
        assert_eq!(shown(&new), expected, "{spec}");
        assert_eq!(plan.taken.into_iter().collect::<BTreeSet<ServiceResource>>(), held(&new), "{spec}");
        assert_eq!(plan.freed, [], "{spec}");
    }
}

/// Addresses, families, policy, ports.
fn shown(service: &Value) -> String {
    let spec = &service["spec"];
    let join = |value: &Value| list(value).iter().filter_map(Value::as_str).collect::<Vec<_>>().join(",");
    let mut ports: Vec<String> =
        list(&spec["ports"]).iter().filter_map(|one| port(&one["nodePort"])).map(|port| port.to_string()).collect();
    ports.extend(port(&spec["healthCheckNodePort"]).map(|port| format!("health {port}")));
    format!(
        "{}|{}|{}|{}",
        join(&spec["clusterIPs"]),
        join(&spec["ipFamilies"]),
        text(spec, "ipFamilyPolicy"),
        ports.join(" ")
    )
}

#[test]
fn update_allocates_and_frees_only_changed_values() {
    let held = |more: Value| {
        let mut spec = json!({"type": "NodePort", "clusterIP": "10.96.0.5", "clusterIPs": ["10.96.0.5"],
            "ipFamilies": ["IPv4"], "ipFamilyPolicy": "SingleStack", "ports": [{"port": 80, "nodePort": 30005}]});
        json_patch::merge(&mut spec, &more);
        service(spec)
    };
    let records: Records<'_> = &[("10.96.0.5", "a"), ("30005", "a")];
    let address = |text: &str| ServiceResource::Address(text.parse().unwrap());
    let name = json!({"type": "ExternalName", "externalName": "a.b", "clusterIP": null, "clusterIPs": null, "ipFamilies": null,
        "ipFamilyPolicy": null, "ports": null});
    let both = json!({"ipFamilyPolicy": "RequireDualStack", "clusterIPs": ["10.96.0.5", "fd00::9"], "ipFamilies": ["IPv4", "IPv6"]});
    let rows: Vec<(Value, Value, Vec<ServiceResource>, Vec<ServiceResource>)> = vec![
        (json!({}), json!({}), vec![], vec![]),
        (json!({}), json!({"type": "ClusterIP", "ports": [{"port": 80}]}), vec![], vec![ServiceResource::Port(30005)]),
        (json!({}), json!({"type": "LoadBalancer"}), vec![], vec![]),
        (json!({}), name.clone(), vec![], vec![address("10.96.0.5"), ServiceResource::Port(30005)]),
        (name, json!({}), vec![address("10.96.0.5"), ServiceResource::Port(30005)], vec![]),
        (
            json!({}),
            json!({"ports": [{"port": 80, "nodePort": 30005}, {"port": 81}]}),
            vec![ServiceResource::Port(30093)],
            vec![],
        ),
        (
            json!({}),
            json!({"ports": [{"port": 80, "nodePort": 30006}]}),
            vec![ServiceResource::Port(30006)],
            vec![ServiceResource::Port(30005)],
        ),
        (json!({}), json!({"ipFamilyPolicy": "PreferDualStack"}), vec![address("fd00::108")], vec![]),
        (
            both.clone(),
            json!({"ipFamilyPolicy": "SingleStack", "clusterIPs": both["clusterIPs"], "ipFamilies": both["ipFamilies"]}),
            vec![],
            vec![address("fd00::9")],
        ),
        (json!({"ipFamilyPolicy": "PreferDualStack"}), json!({"ipFamilyPolicy": "PreferDualStack"}), vec![], vec![]),
    ];
    for (before, after, taken, freed) in rows {
        let (old, mut new) = (held(before.clone()), held(after.clone()));
        let found = planned(&[V4, V6], Some(&old), &mut new, records).unwrap();
        assert_eq!(found, Plan { taken, freed }, "{before} becomes {after}");
    }
}

#[test]
fn address_ranges_parse_and_enumerate_their_addresses() {
    for bad in
        ["", "10.0.0.0", "10.0.0.0/33", "10.0.0.0/-1", "10.0.0/8", "x/8", "fd00::/129", "10.0.0.0/08", "10.0.0.0/+8"]
    {
        assert!(bad.parse::<AddressRange>().is_err(), "{bad}");
    }
    for (text, shown, size, first) in [
        ("10.96.7.9/16", "10.96.0.0/16", 65_534, "10.96.0.1"),
        ("10.0.0.4/30", "10.0.0.4/30", 2, "10.0.0.5"),
        ("10.0.0.4/31", "10.0.0.4/31", 0, "10.0.0.5"),
        ("10.0.0.4/32", "10.0.0.4/32", 0, "10.0.0.5"),
        ("0.0.0.0/0", "0.0.0.0/0", 4_294_967_294, "0.0.0.1"),
        ("fd00::/112", "fd00::/112", 65_535, "fd00::1"),
        ("::/0", "::/0", u128::MAX - 1, "::1"),
    ] {
        let range: AddressRange = text.parse().unwrap();
        assert_eq!(
            (range.to_string().as_str(), range.size(), range.at(0).to_string().as_str()),
            (shown, size, first),
            "{text}"
        );
    }
    let range: AddressRange = "10.0.0.0/24".parse().unwrap();
    let mut all: Vec<IpAddr> = range.candidates(1_000_003).collect();
    assert!(all.iter().all(|address| range.contains(*address)));
    // The lower part comes last.
    assert_eq!(all[all.len() - 16..].iter().map(IpAddr::to_string).next().unwrap(), "10.0.0.1");
    all.sort();
    all.dedup();
    assert_eq!(all.len(), 254);
    assert!(!range.contains("10.0.0.0".parse().unwrap()) && !range.contains("10.0.0.255".parse().unwrap()));
    assert!(!range.contains("::a00:1".parse().unwrap()));
}

#[test]
fn ip_and_port_allocation_records_round_trip_with_their_owning_service() {
    let me = Holder { namespace: "n".into(), name: "a".into() };
    for resource in [
        ServiceResource::Address("10.96.0.5".parse().unwrap()),
        ServiceResource::Address("fd00::5".parse().unwrap()),
        ServiceResource::Port(30_005),
    ] {
        let record = resource.record(&me, "u", jiff::Timestamp::UNIX_EPOCH).unwrap();
        let value: Value = serde_json::from_slice(&record.bytes()).unwrap();
        assert_eq!(
            (ServiceResource::of(&resource.key()), Holder::named_by(&value)),
            (Some(resource), Some(me.clone()))
        );
        assert_eq!(value["metadata"]["name"], *resource.key().name);
        assert!(is_ours(&resource.key(), &record.meta), "{value}");
        if let Some(kind) = crate::kind::by_resource(&resource.key().resource) {
            assert_eq!(crate::validation::create(kind, &value), []);
        }
    }
    let foreign =
        json!({"spec": {"parentRef": {"group": "gateway.networking.k8s.io", "resource": "gateways", "name": "a"}}});
    assert_eq!(Holder::named_by(&foreign), None);
    assert_eq!(ServiceResource::of(&Key::new("pods", "n", "10.0.0.1")), None);
}

#[test]
fn ranges_support_inclusion_overlap_and_subnetting() {
    let range = |text: &str| text.parse::<AddressRange>().unwrap();
    for (one, other, includes, overlaps) in [
        ("10.0.0.0/8", "10.244.0.0/15", true, true),
        ("10.244.0.0/15", "10.0.0.0/8", false, true),
        ("10.244.0.0/15", "10.246.0.0/16", false, false),
        ("0.0.0.0/0", "::/0", false, false),
        ("10.1.0.0/16", "10.1.0.0/16", true, true),
    ] {
        let (one, other) = (range(one), range(other));
        assert_eq!((one.includes(&other), one.overlaps(&other)), (includes, overlaps), "{one} {other}");
    }
    let parts: Vec<String> = range("10.1.4.0/22").parts(24, 6).map(|part| part.to_string()).collect();
    assert_eq!(parts, ["10.1.6.0/24", "10.1.7.0/24", "10.1.4.0/24", "10.1.5.0/24"]);
    assert_eq!(range("10.1.4.0/25").parts(24, 6).count(), 0);
    assert_eq!(Network::DEFAULT.pods.parts(24, 0).count(), 512);
    assert_eq!((Network::DEFAULT.pods.to_string().as_str(), SERVICE_RANGE), ("10.244.0.0/15", V4));
    assert_eq!(Network::DEFAULT.services, range(SERVICE_RANGE));
}

#[test]
fn each_node_gets_one_unique_pod_cidr() {
    let cluster = Network { pods: "10.1.4.0/22".parse().unwrap(), ..Network::DEFAULT };
    let named = |single: &str, all: &[&str]| json!({"podCIDR": single, "podCIDRs": all});
    let (first, fourth) = (named("10.1.4.0/24", &["10.1.4.0/24"]), named("10.1.7.0/24", &["10.1.7.0/24"]));
    let taken = [("10.1.6.0-24", "b"), ("10.1.7.0-24", "n"), ("10.1.4.0-24", "b")];
    /// Records, the spec before and the new one; the spec that is stored, or a part of the refusal; whether it takes a
    /// range.
    type Row<'a> = (&'a [(&'a str, &'a str)], Option<Value>, Value, Result<Value, &'a str>, bool);
    let rows: Vec<Row<'_>> = vec![
        // The record of a deleted Node of this name is no obstacle.
        (&taken, None, json!({}), Ok(fourth.clone()), true),
        (&taken, None, json!({"podCIDR": "10.1.5.0/24"}), Ok(named("10.1.5.0/24", &["10.1.5.0/24"])), true),
        (&taken, None, first.clone(), Err("allocated to another node"), false),
        (&[], None, json!({"podCIDR": "10.1.4.0/25"}), Err("is not a valid pod CIDR"), false),
        (&[], None, json!({"podCIDR": "10.2.4.0/24"}), Err("is not a valid pod CIDR"), false),
        (&[], None, named("10.1.4.0/24", &["10.1.4.0/24", "fd00::/64"]), Err("is not a valid pod CIDR"), false),
        (&taken, Some(json!({})), json!({}), Ok(json!({})), false),
        (&taken, Some(json!({})), first.clone(), Err("allocated to another node"), false),
        (&taken, Some(fourth.clone()), json!({"podCIDRs": ["10.1.7.0/24"]}), Ok(fourth.clone()), false),
        (&taken, Some(fourth.clone()), named("10.1.5.0/24", &["10.1.7.0/24"]), Err("may not change once set"), false),
        // As an older release stored it.
        (&taken, Some(json!({"podCIDR": "10.1.7.0/24"})), json!({"podCIDR": "10.1.7.0/24"}), Ok(fourth.clone()), false),
        (&taken, Some(json!({"podCIDR": "10.1.7.0/24"})), first.clone(), Err("may not change once set"), false),
        (&taken, Some(json!({"podCIDR": "10.1.7.0/24"})), json!({}), Err("may not change once set"), false),
    ];
    let node = |spec: Value| json!({"metadata": {"name": "n"}, "spec": spec});
    for (records, old, new, expected, takes) in rows {
        let holder = |key: &Key| {
            let record = records.iter().find(|(name, _)| *name == &*key.name);
            record.map(|(_, holder)| (*holder).to_owned())
        };
        let (old, mut after) = (old.map(node), node(new.clone()));
        let found = PodRanges { network: Some(cluster), holder: &holder, draw: 2 }.plan(old.as_ref(), &mut after);
        match (found, expected) {
            (Ok(ranges), Ok(spec)) => {
                assert_eq!((&after["spec"], !ranges.is_empty()), (&spec, takes), "{new}");
                assert!(!takes || pod_ranges(&after) == ranges, "{new}");
            }
            (Err(status), Err(part)) => assert!(status.code == 422 && status.message.contains(part), "{status:?}"),
            (found, expected) => panic!("{new}: {found:?} instead of {expected:?}"),
        }
    }
    let full = |_: &Key| Some("b".to_owned());
    let mut new = node(json!({}));
    let none = PodRanges { network: Some(cluster), holder: &full, draw: 2 }.plan(None, &mut new).unwrap();
    assert_eq!((none, pod_ranges(&new)), (vec![], vec![]), "a full range does not keep a Node out");
    let mut new = node(json!({"podCIDR": "192.168.1.0/24"}));
    let unknown = PodRanges { network: None, holder: &full, draw: 2 }.plan(None, &mut new).unwrap();
    assert_eq!((unknown, &new["spec"]["podCIDR"]), (vec![], &json!("192.168.1.0/24")));
}

#[test]
fn pod_cidr_and_cluster_network_records_round_trip() {
    let (now, range) = (jiff::Timestamp::UNIX_EPOCH, "10.1.5.0/24".parse().unwrap());
    let record: Value = serde_json::from_slice(&PodRanges::record(&range, "n", "u", now).unwrap().bytes()).unwrap();
    let key = PodRanges::key(&range);
    assert_eq!((PodRanges::of(&key), PodRanges::named_by(&record)), (Some(range), Some("n")));
    assert_eq!(
        (&record["metadata"]["name"], PodRanges::of(&Key::new("pods", "", &key.name))),
        (&json!(*key.name), None)
    );
    let network = Network { pods: range, ..Network::DEFAULT };
    let record: Value = serde_json::from_slice(&network.record("u", now).unwrap().bytes()).unwrap();
    assert_eq!((Network::recorded(&record), Network::recorded(&json!({}))), (Some(network), None));
    assert_eq!((network.api().to_string(), network.dns().to_string()), ("10.96.0.1".into(), "10.96.0.10".into()));
}

#[test]
fn cluster_bootstrap_requires_valid_cidrs() {
    for (pods, services, wanted) in [
        ("10.244.0.0/15", "10.96.0.0/16", ""),
        ("192.168.0.0/20", "100.64.0.0/24", ""),
        ("10.244.0.0", "10.96.0.0/16", "podRange is \"10.244.0.0\": use an IPv4 CIDR, such as 10.244.0.0/15"),
        ("10.244.0.0/15", "fd00::/112", "serviceRange is \"fd00::/112\": use an IPv4 CIDR"),
        ("10.244.0.0/23", "10.96.0.0/16", "podRange is 10.244.0.0/23: use a prefix length from /8 to /22"),
        ("10.244.0.0/15", "10.96.0.0/28", "serviceRange is 10.96.0.0/28: use a prefix length from /12 to /24"),
        ("11.0.0.0/16", "10.96.0.0/16", "podRange is 11.0.0.0/16, which contains public addresses"),
        ("10.244.0.0/15", "172.0.0.0/12", "serviceRange is 172.0.0.0/12, which contains public addresses"),
        ("10.0.0.0/8", "10.96.0.0/16", "overlap"),
        ("10.96.4.0/22", "10.96.0.0/16", "overlap"),
    ] {
        match Network::founding(pods, services) {
            Ok(network) => {
                assert_eq!((network.pods.to_string(), network.services.to_string()), (pods.into(), services.into()));
                assert_eq!(wanted, "", "{pods} {services}");
            }
            Err(why) => assert!(!wanted.is_empty() && why.contains(wanted), "{pods} {services}: {why}"),
        }
    }
}
