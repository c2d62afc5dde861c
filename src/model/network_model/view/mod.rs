//! What a node knows of the cluster's network: Services, EndpointSlices and nodes, reduced to what rules and names need.
//!
//! Masters send these types to agents: a change to one of them needs a new [`compact::VERSION`].

pub mod changes;
pub mod compact;
mod protocol;

pub use protocol::Protocol;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::ports_in_use::{self, Socket};
use crate::{floating, pod_encryption, reachability};

/// Upstream's timeout of `sessionAffinity: ClientIP`.
const AFFINITY_SECONDS: u64 = 10_800;
/// Labels by which somebody else handles a Service.
const FOREIGN: [&str; 2] = ["service.kubernetes.io/headless", "service.kubernetes.io/service-proxy-name"];
/// The taint of nodes that the cluster autoscaler is about to remove.
const TO_BE_DELETED: &str = "ToBeDeletedByClusterAutoscaler";
const SERVICE_NAME: &str = "kubernetes.io/service-name";

/// What a node knows of the network at one moment. Keys are `namespace/name`, those of nodes names.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct View {
    /// All Services.
    pub services: Arc<BTreeMap<String, Arc<Service>>>,
    /// All EndpointSlices.
    pub slices: Arc<BTreeMap<String, Arc<Slice>>>,
    /// All nodes.
    pub nodes: Arc<BTreeMap<String, Arc<Node>>>,
}

impl View {
    /// Whether this is the same state as `other`, told without a look at the objects: copies share them.
    pub fn shares_all(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.services, &other.services)
            && Arc::ptr_eq(&self.slices, &other.slices)
            && Arc::ptr_eq(&self.nodes, &other.nodes)
    }
}

/// A Service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Service {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its cluster IPs; none for a headless one and for an ExternalName.
    pub addresses: Vec<IpAddr>,
    /// Whether `clusterIP` is `None`: names only.
    pub headless: bool,
    /// The name that an ExternalName stands for.
    pub external_name: Option<String>,
    /// Its ports.
    pub ports: Vec<Port>,
    /// The timeout of `sessionAffinity: ClientIP`; `None` without affinity.
    pub affinity: Option<Duration>,
    /// `internalTrafficPolicy: Local`.
    pub internal_local: bool,
    /// `externalTrafficPolicy: Local`.
    pub external_local: bool,
    /// Addresses of its load balancer that lead to the nodes themselves (`ipMode` other than `Proxy`).
    pub balancer: Vec<IpAddr>,
    /// Those of them that are only in its `externalIPs`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub external_ips: Vec<IpAddr>,
    /// Clients that may use the load balancer's addresses; all when empty.
    pub sources: Vec<IpNet>,
    /// The port at which a node says whether it has ready endpoints.
    pub health_port: Option<u16>,
    /// Whether labels say that somebody else handles its traffic.
    pub foreign: bool,
    /// Whether its status says that it has a floating address.
    #[serde(default)]
    pub floating: bool,
}

/// A port of a Service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Port {
    /// Its name; may be empty.
    pub name: String,
    /// Its protocol.
    pub protocol: Protocol,
    /// The port at the Service's addresses.
    pub port: u16,
    /// The port at the nodes' addresses.
    pub node_port: Option<u16>,
}

/// A slice of a Service's endpoints.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slice {
    /// Its `resourceVersion`: the revision of its last change.
    #[serde(default)]
    pub revision: u64,
    /// The Service, as `namespace/name`.
    pub service: String,
    /// The ports of all its endpoints.
    pub ports: Vec<SlicePort>,
    /// The endpoints.
    pub endpoints: Vec<Endpoint>,
}

/// A port of endpoints, which has the name of the Service's port.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlicePort {
    /// Its name; may be empty.
    pub name: String,
    /// Its protocol.
    pub protocol: Protocol,
    /// Its number; `None` means any.
    pub port: Option<u16>,
}

/// An endpoint: most often a pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Its address.
    pub address: IpAddr,
    /// Whether new connections go to it.
    pub ready: bool,
    /// Whether it answers, also while it terminates.
    pub serving: bool,
    /// Whether it is being deleted.
    pub terminating: bool,
    /// Its host name below the Service's name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<String>,
    /// The node that it is on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The pod, as `namespace/name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pod: Option<String>,
    /// The nodes that should use it, by its topology hints; `None` without hints.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub for_nodes: Option<Vec<String>>,
    /// The zones that should use it, by its topology hints; `None` without hints.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub for_zones: Option<Vec<String>>,
}

/// A node of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Its name.
    pub name: String,
    /// Its own addresses (`InternalIP`), at which other machines reach it.
    pub addresses: Vec<IpAddr>,
    /// The ranges of its pods' addresses.
    pub ranges: Vec<IpNet>,
    /// Ports of Services at its other addresses that programs of its machine use.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub ports_in_use: BTreeSet<Socket>,
    /// Its zone.
    pub zone: Option<String>,
    /// Whether it is Ready.
    pub ready: bool,
    /// Whether it is being deleted, or about to be by the cluster autoscaler, or its machine goes down.
    #[serde(default)]
    pub leaving: bool,
    /// Whether its pods are on the container engine's bridge: it has no router.
    #[serde(default)]
    pub bridged: bool,
    /// Its part in encryption, with its public key.
    #[serde(default)]
    pub encryption: pod_encryption::Member,
    /// Its part in the probes between nodes.
    #[serde(default)]
    pub probes: reachability::Member,
}

impl Service {
    /// Reads a Service object.
    pub fn read(object: &Value) -> Self {
        let (metadata, spec) = (&object["metadata"], &object["spec"]);
        let external = spec["type"] == "ExternalName";
        let headless = !external && spec["clusterIP"] == "None";
        let given = match list(&spec["clusterIPs"]) {
            [] => std::slice::from_ref(&spec["clusterIP"]),
            all => all,
        };
        let addresses = if external { Vec::new() } else { given.iter().filter_map(parsed).collect() };
        let ingress = list(&object["status"]["loadBalancer"]["ingress"]).iter();
        let seconds = spec["sessionAffinityConfig"]["clientIP"]["timeoutSeconds"].as_u64().unwrap_or(AFFINITY_SECONDS);
        Self {
            namespace: text(&metadata["namespace"]),
            name: text(&metadata["name"]),
            addresses,
            headless,
            external_name: external.then(|| text(&spec["externalName"])),
            ports: list(&spec["ports"]).iter().filter_map(Port::read).collect(),
            affinity: (spec["sessionAffinity"] == "ClientIP").then(|| Duration::from_secs(seconds)),
            internal_local: spec["internalTrafficPolicy"] == "Local",
            external_local: spec["externalTrafficPolicy"] == "Local",
            balancer: ingress.filter(|one| one["ipMode"] != "Proxy").filter_map(|one| parsed(&one["ip"])).collect(),
            external_ips: Vec::new(),
            sources: list(&spec["loadBalancerSourceRanges"]).iter().filter_map(parsed).collect(),
            health_port: number(&spec["healthCheckNodePort"]),
            foreign: FOREIGN.iter().any(|label| metadata["labels"].get(label).is_some()),
            floating: floating::has_floating_address(object),
        }
    }

    /// Its key in a [`View`].
    pub fn key(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }
}

impl Port {
    fn read(port: &Value) -> Option<Self> {
        Some(Self {
            name: text(&port["name"]),
            protocol: Protocol::read(&port["protocol"])?,
            port: number(&port["port"])?,
            node_port: number(&port["nodePort"]),
        })
    }
}

impl Slice {
    /// Reads an EndpointSlice object.
    pub fn read(object: &Value) -> Self {
        let metadata = &object["metadata"];
        let service = text(&metadata["labels"][SERVICE_NAME]);
        let ports = list(&object["ports"]).iter().filter_map(|port| {
            Some(SlicePort {
                name: text(&port["name"]),
                protocol: Protocol::read(&port["protocol"])?,
                port: number(&port["port"]),
            })
        });
        Self {
            revision: parsed(&metadata["resourceVersion"]).unwrap_or_default(),
            service: format!("{}/{service}", text(&metadata["namespace"])),
            ports: ports.collect(),
            endpoints: list(&object["endpoints"]).iter().filter_map(Endpoint::read).collect(),
        }
    }
}

impl Endpoint {
    fn read(endpoint: &Value) -> Option<Self> {
        let conditions = &endpoint["conditions"];
        // An absent condition means: ready, serving as it is ready, not terminating.
        let ready = conditions["ready"].as_bool().unwrap_or(true);
        let names = |hints: &Value| {
            let names: Vec<String> = list(hints).iter().map(|hint| text(&hint["name"])).collect();
            (!names.is_empty()).then_some(names)
        };
        let target = &endpoint["targetRef"];
        Some(Self {
            // Further addresses stand for the same endpoint, which is used by its first.
            address: parsed(&endpoint["addresses"][0])?,
            ready,
            serving: conditions["serving"].as_bool().unwrap_or(ready),
            terminating: conditions["terminating"].as_bool().unwrap_or(false),
            hostname: endpoint["hostname"].as_str().filter(|name| !name.is_empty()).map(str::to_owned),
            node: endpoint["nodeName"].as_str().map(str::to_owned),
            pod: (target["kind"] == "Pod").then(|| format!("{}/{}", text(&target["namespace"]), text(&target["name"]))),
            for_nodes: names(&endpoint["hints"]["forNodes"]),
            for_zones: names(&endpoint["hints"]["forZones"]),
        })
    }
}

impl Node {
    /// Reads a Node object.
    pub fn read(object: &Value) -> Self {
        let (metadata, spec, status) = (&object["metadata"], &object["spec"], &object["status"]);
        let ranges = match list(&spec["podCIDRs"]) {
            [] => std::slice::from_ref(&spec["podCIDR"]),
            all => all,
        };
        let addresses = list(&status["addresses"]).iter().filter(|address| address["type"] == "InternalIP");
        Self {
            name: text(&metadata["name"]),
            addresses: addresses.filter_map(|address| parsed(&address["address"])).collect(),
            ranges: ranges.iter().filter_map(parsed).collect(),
            ports_in_use: ports_in_use::decode(&text(&metadata["annotations"][ports_in_use::ANNOTATION])),
            zone: metadata["labels"]["topology.kubernetes.io/zone"].as_str().map(str::to_owned),
            ready: objects::conditions::is_true(status, "Ready"),
            bridged: objects::conditions::is_true(status, "PodsOnBridge"),
            encryption: pod_encryption::Member::read(object),
            probes: reachability::Member::read(object),
            leaving: !metadata["deletionTimestamp"].is_null()
                || matches!(
                    objects::conditions::field(status, "Ready", "reason"),
                    "NodeRebooting" | "NodeShuttingDown"
                )
                || list(&spec["taints"]).iter().any(|taint| taint["key"] == TO_BE_DELETED),
        }
    }

    /// The range of its pods' IPv4 addresses.
    pub fn ipv4_range(&self) -> Option<Ipv4Net> {
        self.ranges.iter().find_map(|range| match range {
            IpNet::V4(range) => Some(*range),
            IpNet::V6(_) => None,
        })
    }

    /// The range of its pods' IPv6 addresses.
    pub fn ipv6_range(&self) -> Option<Ipv6Net> {
        self.ranges.iter().find_map(|range| match range {
            IpNet::V6(range) => Some(*range),
            IpNet::V4(_) => None,
        })
    }
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn parsed<T: std::str::FromStr>(value: &Value) -> Option<T> {
    value.as_str()?.parse().ok()
}

fn number(value: &Value) -> Option<u16> {
    value.as_u64().and_then(|number| u16::try_from(number).ok()).filter(|number| *number != 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn services_are_parsed_with_omitted_upstream_defaults() {
        let read = |spec: Value| Service::read(&json!({"metadata": {"namespace": "n", "name": "s"}, "spec": spec}));
        let plain = read(json!({"clusterIP": "10.0.0.1", "ports": [{"port": 80, "nodePort": 30080}]}));
        assert_eq!((plain.addresses.len(), plain.headless, plain.ports[0].protocol), (1, false, Protocol::Tcp));
        assert_eq!((plain.ports[0].node_port, plain.key()), (Some(30080), "n/s".to_owned()));
        let headless = read(json!({"clusterIP": "None", "clusterIPs": ["None"]}));
        assert!(headless.headless && headless.addresses.is_empty());
        let alias = read(json!({"type": "ExternalName", "externalName": "a.example", "clusterIP": ""}));
        assert_eq!((alias.external_name.as_deref(), alias.headless), (Some("a.example"), false));
        let sticky = read(json!({"clusterIP": "10.0.0.1", "sessionAffinity": "ClientIP"}));
        assert_eq!(sticky.affinity, Some(Duration::from_secs(10_800)));
    }

    #[test]
    fn an_endpoint_without_conditions_is_ready() {
        let slice = Slice::read(&json!({
            "metadata": {"namespace": "n", "name": "s-1", "labels": {SERVICE_NAME: "s"}},
            "endpoints": [{"addresses": ["10.0.0.2"]}, {"addresses": ["10.0.0.3"], "conditions": {"ready": false}}],
            "ports": [{"port": 8080}],
        }));
        let states: Vec<_> = slice.endpoints.iter().map(|one| (one.ready, one.serving, one.terminating)).collect();
        assert_eq!((slice.service.as_str(), states), ("n/s", vec![(true, true, false), (false, false, false)]));
    }

    #[test]
    fn node_is_parsed_with_its_ip_addresses_pod_cidr_and_readiness() {
        let node = Node::read(&json!({
            "metadata": {"name": "a"}, "spec": {"podCIDR": "10.1.2.0/24"},
            "status": {
                "addresses": [{"type": "Hostname", "address": "a"}, {"type": "InternalIP", "address": "192.0.2.7"}],
                "conditions": [{"type": "Ready", "status": "True"}],
            },
        }));
        assert_eq!((node.ranges[0].to_string().as_str(), node.addresses.len(), node.ready), ("10.1.2.0/24", 1, true));
    }
}
