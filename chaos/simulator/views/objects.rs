//! Random changes of objects, and what a node keeps of an object.

use std::net::IpAddr;

use network_model::view::compact::{self, Kind};
use network_model::view::{Node, Service, Slice};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use serde_json::{Value, json};

/// An object in the view of a node.
#[derive(Debug, Clone, PartialEq)]
pub enum Kept {
    /// With its `externalIPs`.
    Service(Service, Vec<IpAddr>),
    Slice(Slice),
    Node(Node),
}

impl Kept {
    /// Reads a plain object, as an agent without compact watches does.
    pub fn read(kind: Kind, object: &Value) -> Self {
        match kind {
            Kind::Service => {
                let external_ips = serde_json::from_value(object["spec"]["externalIPs"].clone()).unwrap_or_default();
                Self::Service(Service::read(object), external_ips)
            }
            Kind::Slice => Self::Slice(Slice::read(object)),
            Kind::Node => Self::Node(Node::read(object)),
        }
    }

    /// Reads a plain or compact object, as an agent of this release does.
    pub fn decode(kind: Kind, object: &Value, known: Option<&Self>) -> Result<Self, String> {
        match kind {
            Kind::Service => compact::decode_service(object).map(|one| Self::Service(one.service, one.external_ips)),
            Kind::Slice => compact::decode_slice(object, known.and_then(Self::slice)).map(Self::Slice),
            Kind::Node => compact::decode_node(object).map(Self::Node),
        }
    }

    pub fn slice(&self) -> Option<&Slice> {
        if let Self::Slice(slice) = self { Some(slice) } else { None }
    }
}

/// Changes one thing in an object. Some changes are of no use to a node.
pub fn change(kind: Kind, object: &mut Value, random: &mut SmallRng) {
    if random.random_bool(0.2) {
        object["metadata"]["annotations"]["unused"] = json!(random.random::<u8>().to_string());
        return;
    }
    match kind {
        Kind::Service => change_service(object, random),
        Kind::Slice => change_slice(object, random),
        Kind::Node => change_node(object, random),
    }
}

fn change_service(service: &mut Value, random: &mut SmallRng) {
    match random.random_range(0..7) {
        0 => service["spec"]["clusterIP"] = pick(random, &["None", "10.96.0.7", "fd00::7"]),
        1 => service["spec"]["ports"] = ports(random),
        2 => service["spec"]["externalIPs"] = json!([pick(random, &["192.0.2.1", "192.0.2.2"])]),
        3 => service["spec"]["sessionAffinity"] = pick(random, &["None", "ClientIP"]),
        4 => service["spec"]["loadBalancerSourceRanges"] = json!([pick(random, &["10.0.0.0/8", "10.1.2.3/16"])]),
        5 => service["spec"]["type"] = pick(random, &["ClusterIP", "ExternalName", "LoadBalancer"]),
        _ => service["status"]["loadBalancer"]["ingress"] = json!([{"ip": pick(random, &["192.0.2.1", "192.0.2.9"])}]),
    }
}

fn change_slice(slice: &mut Value, random: &mut SmallRng) {
    let mut endpoints = slice["endpoints"].as_array().cloned().unwrap_or_default();
    let position = random.random_range(0..=endpoints.len());
    let exists = position < endpoints.len();
    match random.random_range(0..10) {
        0 => slice["ports"] = ports(random),
        1 => slice["metadata"]["labels"]["kubernetes.io/service-name"] = pick(random, &["a", "b"]),
        2 => endpoints.shuffle(random),
        3 | 4 if exists => drop(endpoints.remove(position)),
        5 if exists => endpoints[position]["conditions"] = conditions(random),
        6 if exists => endpoints.push(endpoints[position].clone()),
        _ => endpoints.insert(position, endpoint(random)),
    }
    slice["endpoints"] = json!(endpoints);
}

fn change_node(node: &mut Value, random: &mut SmallRng) {
    let annotations = &mut node["metadata"]["annotations"];
    match random.random_range(0..7) {
        0 => annotations["network.barque/probes"] = pick(random, &["{}", r#"{"unreached":["b"],"isolated":true}"#]),
        1 => annotations["network.barque/encryption"] = pick(random, &["{}", r#"{"step":2,"publicKey":"a2V5"}"#]),
        2 => node["metadata"]["labels"]["topology.kubernetes.io/zone"] = pick(random, &["east", "west"]),
        3 => node["spec"]["podCIDR"] = pick(random, &["10.1.1.0/24", "10.1.2.0/24"]),
        4 => node["status"]["addresses"] = json!([{"type": "InternalIP", "address": address(random)}]),
        _ => {
            let conditions = ["Ready", "PodsOnBridge"];
            let conditions = conditions.map(|name| json!({"type": name, "status": pick(random, &["True", "False"])}));
            node["status"]["conditions"] = json!(conditions);
        }
    }
}

fn endpoint(random: &mut SmallRng) -> Value {
    let mut endpoint = json!({"addresses": [address(random)], "conditions": conditions(random)});
    if random.random() {
        endpoint["nodeName"] = pick(random, &["a", "b"]);
        endpoint["targetRef"] = json!({"kind": "Pod", "namespace": "n", "name": pick(random, &["p", "q"])});
    }
    if random.random_bool(0.2) {
        endpoint["hostname"] = json!("h");
        endpoint["hints"] = json!({"forZones": [{"name": "east"}], "forNodes": [{"name": "a"}]});
    }
    endpoint
}

/// A node ignores an endpoint with a host name, so its positions differ from those in the object.
fn address(random: &mut SmallRng) -> Value {
    pick(random, &["10.1.1.2", "10.1.1.3", "10.1.2.2", "fd00:1::2", "db.example"])
}

fn conditions(random: &mut SmallRng) -> Value {
    json!({"ready": random.random::<bool>(), "terminating": random.random_bool(0.2)})
}

fn ports(random: &mut SmallRng) -> Value {
    json!([{"port": random.random_range(80..83), "protocol": pick(random, &["TCP", "UDP"])}])
}

fn pick(random: &mut SmallRng, choices: &[&str]) -> Value {
    json!(choices.choose(random))
}
