//! What the controllers of floating addresses read of Nodes, pools and records. Each is decoded once per revision.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Node;
use network_model::floating;
use network_model::floating::{Pool, PoolSpec, RECORDS, Record, ServiceRef};
use objects::{Key, policy_enforcement};
use placement::ready_reason::AGENT_RESTARTING;
use serde::Deserialize;
use state::{Event, EventKind, State, Stored};

use crate::service::{EXCLUDED, services};

/// A node.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Machine {
    /// Its own addresses.
    pub addresses: Vec<IpAddr>,
    /// The networks on which it can announce addresses.
    pub networks: Vec<IpNet>,
    /// Whether it is Ready, and has announced no restart.
    pub is_available: bool,
    /// Whether the leader hears from it. It may be shutting down.
    pub is_reachable: bool,
    /// Whether an administrator keeps load balancers off it.
    pub is_excluded: bool,
    /// The MAC addresses of other hosts that answer for its floating addresses.
    pub conflicts: BTreeMap<IpAddr, String>,
}

impl Machine {
    pub fn of(node: &Stored) -> Arc<Self> {
        node.summary(|node| node.typed::<Node>().map(|node| Self::read(&node)).unwrap_or_default())
    }

    fn read(node: &Node) -> Self {
        let (metadata, status) = (&node.metadata, node.status.as_ref());
        let annotation =
            |name: &str| metadata.annotations.as_ref().and_then(|all| all.get(name)).map_or("", String::as_str);
        let conditions = status.and_then(|status| status.conditions.as_deref()).unwrap_or_default();
        // The reason of a condition that is true.
        let reason = |name: &str| {
            let found = conditions.iter().find(|one| one.type_ == name && one.status == "True");
            found.map(|one| one.reason.as_deref().unwrap_or(""))
        };
        let mut networks = floating::parse_networks(annotation(floating::NETWORKS));
        let listed = status.and_then(|status| status.addresses.as_deref()).unwrap_or_default();
        let on_links = networks.iter().filter(|network| floating::is_host_of(network, network.addr())).map(IpNet::addr);
        let addresses = listed.iter().filter_map(|one| one.address.parse::<IpAddr>().ok()).chain(on_links).collect();
        // An agent that was downgraded leaves its successor's annotation in place.
        let is_too_old = reason(policy_enforcement::CONDITION) == Some(policy_enforcement::AGENT_TOO_OLD);
        if is_too_old || reason("PodsOnBridge").is_some() {
            networks.clear();
        }
        Self {
            addresses,
            networks,
            is_available: reason("Ready").is_some_and(|reason| reason != AGENT_RESTARTING)
                && annotation(floating::STOPPING) != "true"
                && metadata.deletion_timestamp.is_none(),
            is_reachable: conditions.iter().any(|one| one.type_ == "Ready" && one.status != "Unknown"),
            is_excluded: metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(EXCLUDED)),
            conflicts: floating::parse_conflicts(annotation(floating::CONFLICTS)),
        }
    }
}

/// An AddressPool.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PoolView {
    pub spec: PoolSpec,
    /// The pool as its status describes it; `None` until this spec has been validated.
    pub validated: Option<Pool>,
}

impl PoolView {
    /// `None` for an object that is malformed, which takes an edited definition.
    pub fn of(stored: &Stored) -> Arc<Option<Self>> {
        #[derive(Deserialize)]
        struct Object {
            spec: PoolSpec,
            #[serde(default)]
            status: Status,
        }

        impl views::View for Object {}

        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        struct Status {
            observed_generation: Option<i64>,
            ranges: Vec<String>,
        }
        stored.summary(|stored| {
            let Object { spec, status } = stored.decode::<Object>().ok()?;
            let validated = (status.observed_generation == Some(stored.meta().generation)).then(|| Pool {
                name: stored.key.name.to_string(),
                auto_assign: spec.auto_assign.unwrap_or(true),
                ranges: status.ranges.iter().filter_map(|range| range.parse().ok()).collect(),
            });
            Some(Self { spec, validated })
        })
    }
}

/// The content of a FloatingAddress; `None` if it is malformed, or not named after its address.
pub(super) fn record_of(stored: &Stored) -> Option<Arc<Record>> {
    let read = |stored: &Stored| stored.decode::<Record>().ok().map(Arc::new);
    let record = Option::clone(&stored.summary(read))?;
    (floating::record_name(record.spec.address) == *stored.key.name).then_some(record)
}

pub(super) fn record_key(address: IpAddr) -> Key {
    Key::new(RECORDS, "", &floating::record_name(address))
}

pub(super) fn service_key(service: &ServiceRef) -> Key {
    Key::new(services(), &service.namespace, &service.name)
}

/// Whether the cluster's level allows floating addresses.
pub(super) fn is_enabled(state: &State) -> bool {
    state.level() >= state::level::FLOATING_ADDRESSES
}

/// Whether an event creates or deletes its object, or changes what `view` reads of it.
pub(super) fn changes<T: PartialEq>(event: &Event, view: impl Fn(&Stored) -> T) -> bool {
    event.kind == EventKind::Deleted
        || event.previous.as_ref().is_none_or(|before| view(before) != view(&event.current))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_node_is_available_unless_it_has_failed_or_announced_a_stop() {
        let too_old = (policy_enforcement::CONDITION, "True", policy_enforcement::AGENT_TOO_OLD);
        let ready = ("Ready", "True", "KubeletReady");
        for (conditions, stopping, is_available, announces) in [
            (vec![ready, ("PodsOnBridge", "False", "")], "", true, true),
            (vec![ready], "true", false, true),
            (vec![("Ready", "True", AGENT_RESTARTING)], "", false, true),
            (vec![("Ready", "False", placement::ready_reason::SHUTTING_DOWN)], "", false, true),
            (vec![("Ready", "Unknown", "")], "", false, true),
            (vec![], "", false, true),
            (vec![ready, ("PodsOnBridge", "True", "")], "", true, false),
            (vec![ready, too_old], "", true, false),
        ] {
            let conditions = conditions
                .iter()
                .map(|(kind, status, reason)| json!({"type": kind, "status": status, "reason": reason}));
            let node = json!({"status": {"conditions": conditions.collect::<Vec<_>>()},
                "metadata": {"annotations": {floating::NETWORKS: "10.0.0.5/24", floating::STOPPING: stopping}}});
            let machine = Machine::read(&serde_json::from_value(node.clone()).unwrap());
            assert_eq!((machine.is_available, !machine.networks.is_empty()), (is_available, announces), "{node}");
            assert_eq!(machine.addresses, [IpAddr::from([10, 0, 0, 5])]);
        }
    }
}
