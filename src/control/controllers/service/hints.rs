//! Topology hints of a Service's endpoints. Pure.
//!
//! Follows upstream's `endpointslice/trafficdist` and `endpointslice/topologycache`. Unlike there, the result does not
//! depend on the hints that the slices have now, so every leader computes the same.
//!
//! The CPUs of each zone are summed from node events. Routers drop the pods of dead machines before they apply hints.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Service;
use objects::CompactSort;
use serde_json::{Value, json};

/// The annotations that ask for [`Mode::Auto`]. The first one that is present decides.
const ANNOTATIONS: [&str; 2] = ["service.kubernetes.io/topology-aware-hints", "service.kubernetes.io/topology-mode"];
/// How much more than an even share of the traffic an endpoint may get.
const OVERLOAD_MAX: f64 = 0.2;

/// The hints that a Service asks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// No hints.
    Off,
    /// Each endpoint serves its own zone.
    SameZone,
    /// Each endpoint serves its own node, and its own zone.
    SameNode,
    /// Endpoints are divided among the zones in proportion to their CPUs.
    Auto,
}

impl Mode {
    /// The annotation takes precedence over `trafficDistribution`.
    pub fn of(service: &Service) -> Self {
        let annotations = service.metadata.annotations.as_ref();
        let annotation = ANNOTATIONS.iter().find_map(|name| annotations?.get(*name));
        let distribution = service.spec.as_ref().and_then(|spec| spec.traffic_distribution.as_deref());
        match (annotation.map(String::as_str), distribution) {
            (Some("Auto" | "auto"), _) => Self::Auto,
            (_, Some("PreferClose" | "PreferSameZone")) => Self::SameZone,
            (_, Some("PreferSameNode")) => Self::SameNode,
            _ => Self::Off,
        }
    }
}

/// Why a Service in [`Mode::Auto`] gets no hints.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Obstacle {
    #[error("node {0} has no zone; give it the label topology.kubernetes.io/zone")]
    NodeWithoutZone(String),
    #[error("node {0} has no allocatable CPU; check its reservations, or remove the node")]
    NodeWithoutCpu(String),
    #[error("the Ready nodes are in fewer than two zones")]
    OneZone,
    #[error(
        "{endpoints} ready endpoints cannot be divided among {zones} zones without overloading one by more than 20%; \
         add replicas, or replace the annotation with trafficDistribution: PreferSameZone"
    )]
    TooFewEndpoints { endpoints: usize, zones: usize },
}

/// The allocatable millicores of each zone, for two zones or more.
pub(super) type Capacity = Result<BTreeMap<String, i128>, Obstacle>;

fn is_ready(endpoint: &Value) -> bool {
    endpoint["conditions"]["ready"] == true
}

/// Gives each ready endpoint a hint for its own zone, and `with_nodes` one for its own node.
pub(super) fn prefer_close<'a>(endpoints: impl Iterator<Item = &'a mut Value>, with_nodes: bool) {
    for endpoint in endpoints.filter(|endpoint| is_ready(endpoint)) {
        if let Some(zone) = endpoint.get("zone").cloned() {
            endpoint["hints"]["forZones"] = json!([{ "name": zone }]);
        }
        if let Some(node) = endpoint.get("nodeName").filter(|_| with_nodes).cloned() {
            endpoint["hints"]["forNodes"] = json!([{ "name": node }]);
        }
    }
}

/// Gives each ready endpoint of one address type a hint for one zone: its own, unless another zone needs it more. After
/// an error none has a hint.
pub(super) fn divide<'a>(endpoints: impl Iterator<Item = &'a mut Value>, capacity: &Capacity) -> Result<(), Obstacle> {
    let cpus = capacity.as_ref().map_err(Clone::clone)?;
    let ready: Vec<&mut Value> = endpoints.filter(|endpoint| is_ready(endpoint)).collect();
    let mut surplus = targets(cpus, ready.len())?;
    let mut by_zone: BTreeMap<String, Vec<&mut Value>> = BTreeMap::new();
    for endpoint in ready {
        let Some(zone) = endpoint["zone"].as_str().map(str::to_owned) else {
            return Err(Obstacle::NodeWithoutZone(endpoint["nodeName"].as_str().unwrap_or("").to_owned()));
        };
        by_zone.entry(zone).or_default().push(endpoint);
    }
    for (zone, count) in &mut surplus {
        *count = by_zone.get(*zone).map_or(0, Vec::len) as f64 - *count;
    }
    let mut transfers = transfers(surplus);
    for (zone, endpoints) in by_zone {
        // Endpoints and receivers are in a fixed order, so a change of one pod changes few hints.
        let mut receivers = transfers.remove(zone.as_str()).unwrap_or_default();
        receivers.sort_unstable();
        let mut receivers = receivers.into_iter();
        for endpoint in endpoints {
            let name = receivers.next().unwrap_or(zone.as_str());
            endpoint["hints"] = json!({"forZones": [{ "name": name }]});
        }
    }
    Ok(())
}

/// How many of the endpoints each zone should have.
fn targets(cpus: &BTreeMap<String, i128>, endpoints: usize) -> Result<BTreeMap<&str, f64>, Obstacle> {
    let total = cpus.values().sum::<i128>() as f64;
    let (mut targets, mut needed) = (BTreeMap::new(), 0.0);
    for (zone, cpu) in cpus {
        let share = *cpu as f64 / total * endpoints as f64;
        let minimum = (share * (1.0 / (1.0 + OVERLOAD_MAX))).ceil();
        needed += minimum;
        targets.insert(zone.as_str(), share.max(minimum));
    }
    if endpoints < cpus.len() || needed > endpoints as f64 {
        return Err(Obstacle::TooFewEndpoints { endpoints, zones: cpus.len() });
    }
    Ok(targets)
}

/// For each zone that gives endpoints away, the zone that receives each. `surplus` is negative where some are missing.
fn transfers(surplus: BTreeMap<&str, f64>) -> BTreeMap<&str, Vec<&str>> {
    let mut surplus = Vec::from_iter(surplus);
    let mut transfers: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    loop {
        surplus.compact_sort_by(|(_, one), (_, other)| one.total_cmp(other));
        let [(receiver, least), .., (giver, most)] = &mut surplus[..] else { return transfers };
        let (spare, missing) = (*most, -*least);
        if spare.min(missing) < 0.5 || spare.max(missing) < 1.0 {
            return transfers;
        }
        transfers.entry(*giver).or_default().push(*receiver);
        *most -= 1.0;
        *least += 1.0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ZONES: [&str; 3] = ["a", "b", "c"];

    fn endpoint(zone: &str) -> Value {
        json!({"conditions": {"ready": true}, "nodeName": "n", "zone": zone})
    }

    fn unready(zone: &str) -> Value {
        json!({"conditions": {"ready": false}, "nodeName": "n", "zone": zone})
    }

    fn endpoints(counts: [usize; 3]) -> Vec<Value> {
        ZONES.into_iter().zip(counts).flat_map(|(zone, count)| vec![endpoint(zone); count]).collect()
    }

    /// A zone without CPUs has no Ready node.
    fn cpus(cores: [i128; 3]) -> BTreeMap<String, i128> {
        let zones = ZONES.into_iter().zip(cores).filter(|(_, cores)| *cores > 0);
        zones.map(|(zone, cores)| (zone.to_owned(), cores * 1000)).collect()
    }

    fn hint(endpoint: &Value) -> &Value {
        &endpoint["hints"]["forZones"][0]["name"]
    }

    #[test]
    fn auto_topology_annotation_takes_precedence_over_traffic_distribution() {
        let [old, new] = ANNOTATIONS;
        for (annotations, distribution, expected) in [
            (json!({}), None, Mode::Off),
            (json!({}), Some("PreferClose"), Mode::SameZone),
            (json!({}), Some("PreferSameZone"), Mode::SameZone),
            (json!({}), Some("PreferSameNode"), Mode::SameNode),
            (json!({new: "Auto"}), None, Mode::Auto),
            (json!({new: "auto"}), Some("PreferSameNode"), Mode::Auto),
            (json!({new: "AUTO"}), None, Mode::Off),
            (json!({new: "Disabled"}), Some("PreferSameNode"), Mode::SameNode),
            (json!({old: "Auto"}), None, Mode::Auto),
            (json!({old: "Disabled", new: "Auto"}), None, Mode::Off),
        ] {
            let service =
                json!({"metadata": {"annotations": annotations}, "spec": {"trafficDistribution": distribution}});
            assert_eq!(Mode::of(&serde_json::from_value(service.clone()).unwrap()), expected, "{service}");
        }
    }

    #[test]
    fn ready_endpoints_get_hints_for_their_own_zone_and_node() {
        let (zone, node) = (json!([{"name": "a"}]), json!([{"name": "n"}]));
        for (with_nodes, expected) in [
            (false, json!([{"forZones": zone}, null, null])),
            (true, json!([{"forZones": zone, "forNodes": node}, null, {"forNodes": node}])),
        ] {
            let mut all = [endpoint("a"), unready("a"), json!({"conditions": {"ready": true}, "nodeName": "n"})];
            prefer_close(all.iter_mut(), with_nodes);
            assert_eq!(json!(all.map(|endpoint| endpoint["hints"].clone())), expected);
        }
    }

    /// The expected numbers are those that kube-controller-manager 1.34.3 wrote for new Services.
    #[test]
    fn endpoints_are_divided_among_zones_as_upstream_does() {
        const NONE: [usize; 3] = [0; 3];
        let cores = [[4, 4, 4], [8, 4, 2], [2, 7, 0]];
        for (counts, hints) in [
            ([1, 1, 0], [NONE, NONE, NONE]),
            ([1, 1, 1], [[1, 1, 1], NONE, [1, 1, 1]]),
            ([3, 0, 0], [[1, 1, 1], NONE, [1, 2, 0]]),
            ([2, 1, 1], [NONE, [2, 1, 1], [1, 2, 1]]),
            ([2, 2, 1], [NONE, NONE, [1, 3, 1]]),
            ([4, 1, 1], [[2, 2, 2], [3, 2, 1], [2, 3, 1]]),
            ([0, 2, 5], [[2, 2, 3], [4, 2, 1], [0, 2, 5]]),
            ([6, 3, 0], [[3, 3, 3], NONE, [2, 7, 0]]),
            ([1, 2, 8], [NONE, [6, 3, 2], [1, 2, 8]]),
            ([5, 5, 4], [[5, 5, 4], [8, 4, 2], [3, 7, 4]]),
        ] {
            for (cores, expected) in cores.into_iter().zip(hints) {
                let mut all = endpoints(counts);
                all.push(unready("a"));
                let outcome = divide(all.iter_mut(), &Ok(cpus(cores)));
                let found = ZONES.map(|zone| all.iter().filter(|one| hint(one) == zone).count());
                assert_eq!((found, outcome.is_err()), (expected, expected == NONE), "{counts:?} on {cores:?}");
            }
        }
    }

    #[test]
    fn an_endpoint_without_a_zone_prevents_all_hints() {
        let mut all = endpoints([1, 1, 1]);
        all.push(json!({"conditions": {"ready": true}, "nodeName": "bare"}));
        assert_eq!(divide(all.iter_mut(), &Ok(cpus([1, 1, 0]))), Err(Obstacle::NodeWithoutZone("bare".into())));
        assert!(all.iter().all(|one| one.get("hints").is_none()));
    }

    #[test]
    fn the_loss_of_one_endpoint_changes_few_hints() {
        let divided = |mut all: Vec<Value>| {
            divide(all.iter_mut(), &Ok(cpus([3, 5, 4]))).unwrap();
            all
        };
        let all = endpoints([200, 10, 30]);
        let before = divided(all.clone());
        for lost in [0, 70, 199, 205, 239] {
            let (mut expected, mut rest) = (before.clone(), all.clone());
            expected.remove(lost);
            rest.remove(lost);
            let changed = divided(rest).iter().zip(&expected).filter(|(is, was)| is != was).count();
            assert!(changed <= 4, "{changed} hints changed without endpoint {lost}");
        }
    }
}
