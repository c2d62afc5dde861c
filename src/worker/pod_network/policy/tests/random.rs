//! Random changes of pods, namespaces and policies: what the nodes enforce agrees with the reference.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use network_model::policies;
use network_model::policies::{Connection, Direction, End, Protocol, judge};
use router::policy::{Builtin, Peer, Ports, Rule};

use super::super::resolve::protocol;
use super::*;

const NAMESPACES: [&str; 3] = ["a", "b", "kube-system"];
const PROTOCOLS: [Protocol; 2] = [Protocol::Tcp, Protocol::Udp];
const PORTS: [u16; 3] = [53, 80, 81];

struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % limit
    }

    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())].clone()
    }

    fn list(&mut self, most: usize, one: fn(&mut Self) -> Value) -> Vec<Value> {
        (0..self.below(most + 1)).map(|_| one(self)).collect()
    }

    fn labels(&mut self) -> Value {
        self.pick(&[json!({}), json!({"l": "x"}), json!({"l": "y"}), json!({"l": "x", "k8s-app": "kube-dns"})])
    }

    fn selector(&mut self) -> Value {
        let expression =
            |operator, values| json!({"matchExpressions": [{"key": "l", "operator": operator, "values": values}]});
        let labels = json!({"matchLabels": self.labels()});
        self.pick(&[labels.clone(), labels, expression("In", ["x", "y"]), expression("NotIn", ["x", "z"])])
    }

    fn peer(&mut self) -> Value {
        match self.below(4) {
            0 => json!({"podSelector": self.selector()}),
            1 => json!({"namespaceSelector": self.selector()}),
            2 => json!({"namespaceSelector": self.selector(), "podSelector": self.selector()}),
            _ => json!({"ipBlock": self.pick(&[
                json!({"cidr": "0.0.0.0/0", "except": ["10.244.1.0/24"]}),
                json!({"cidr": "10.244.0.0/16"}),
                json!({"cidr": "192.0.2.0/24"}),
                json!({"cidr": "fd00:0:0:2::/64"}),
            ])}),
        }
    }

    fn port(&mut self) -> Value {
        let mut port = self.pick(&[
            json!({}),
            json!({"port": 80}),
            json!({"port": 53, "endPort": 80}),
            json!({"port": 6443}),
            json!({"port": "web"}),
            json!({"port": "dns"}),
        ]);
        port["protocol"] = json!(self.pick(&PROTOCOLS));
        port
    }

    fn rule(&mut self) -> Value {
        let peers = self.list(2, Self::peer);
        json!({"from": peers, "to": peers, "ports": self.list(2, Self::port)})
    }

    fn policy(&mut self, number: usize) -> Value {
        let types = self.pick(&[json!([]), json!(["Ingress"]), json!(["Egress"]), json!(["Ingress", "Egress"])]);
        let spec = json!({"podSelector": self.selector(), "policyTypes": types,
            "ingress": self.list(2, Self::rule), "egress": self.list(2, Self::rule)});
        policy(NAMESPACES[number % 2], &format!("policy{number}"), spec)
    }

    fn namespace(&mut self, name: &str) -> Value {
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "uid": name, "labels": self.labels()}})
    }

    /// A new pod. Those with one number take turns at the same addresses.
    fn pod(&mut self, number: usize) -> Value {
        let node = 1 + number % 2;
        let addresses = [format!("10.244.{node}.{}", 2 + number), format!("fd00:0:0:{node}::{}", 2 + number)];
        let mut pod = pod(&format!("pod{number}"), "", &format!("n{node}"), &addresses[0]);
        pod["metadata"]["uid"] = json!(self.below(1 << 30).to_string());
        pod["metadata"]["namespace"] = json!(NAMESPACES[number % 3]);
        pod["metadata"]["labels"] = self.labels();
        let port = json!({"name": self.pick(&["web", "dns"]), "containerPort": self.pick(&PORTS),
            "protocol": self.pick(&PROTOCOLS)});
        pod["spec"]["containers"] = json!([{"name": "main", "ports": [port]}]);
        pod["status"]["podIPs"] = json!(addresses.map(|address| json!({"ip": address})));
        pod
    }
}

/// The objects by name.
type Objects = BTreeMap<String, Value>;

fn change(random: &mut Random, masters: &Masters, objects: &mut Objects) {
    let number = random.below(6);
    let (name, new) = match random.below(8) {
        0 => (NAMESPACES[number % 3].to_owned(), Some(random.namespace(NAMESPACES[number % 3]))),
        1..=3 => (format!("policy{number}"), (random.below(4) > 0).then(|| random.policy(number))),
        _ => {
            let name = format!("pod{number}");
            let mut pod = objects.get(&name).filter(|pod| pod["status"]["phase"] == "Running").cloned();
            match (&mut pod, random.below(6)) {
                (None, _) | (_, 0) => pod = Some(random.pod(number)),
                (_, 1) => pod = None,
                (Some(pod), 2) => pod["status"]["phase"] = json!("Failed"),
                (Some(pod), _) => pod["metadata"]["labels"] = random.labels(),
            }
            (name, pod)
        }
    };
    let is_replaced = |old: &Value| new.as_ref().is_none_or(|new| new["metadata"]["uid"] != old["metadata"]["uid"]);
    if let Some(old) = objects.remove(&name).filter(is_replaced) {
        masters.delete(&old);
    }
    if let Some(new) = new {
        masters.put(&new);
        objects.insert(name, new);
    }
}

/// A pod that runs.
struct Running {
    pod: policies::Pod,
    uid: String,
    addresses: [IpAddr; 2],
}

impl Running {
    fn read(pod: &Value, objects: &Objects) -> Self {
        let namespace = &objects[pod["metadata"]["namespace"].as_str().unwrap()];
        let typed = (serde_json::from_value(pod.clone()).unwrap(), serde_json::from_value(namespace.clone()).unwrap());
        Self {
            pod: policies::Pod::new(&typed.0, &typed.1),
            uid: pod["metadata"]["uid"].as_str().unwrap().to_owned(),
            addresses: [0, 1].map(|index| pod["status"]["podIPs"][index]["ip"].as_str().unwrap().parse().unwrap()),
        }
    }

    fn holder(&self) -> (Ipv4Addr, Holder) {
        let [IpAddr::V4(address), IpAddr::V6(ipv6)] = self.addresses else { panic!("{:?}", self.addresses) };
        (address, Holder { uid: self.uid.clone(), ipv6: Some(ipv6) })
    }
}

/// Reads an enforcement as its documentation says: whether it lets one side of a connection of the local `pod` pass.
fn passes(all: &Enforcement, pod: Ipv4Addr, direction: Direction, connection: &Connection<'_>) -> bool {
    let address = |end: End<'_>| match end {
        End::Pod(_, address) | End::Address(address) => address,
        other => panic!("{other:?}"),
    };
    let matches = |rule: &Rule| {
        let destination = address(connection.destination);
        let peer = if direction == Direction::Egress { destination } else { address(connection.source) };
        let has_peer = |one: &Peer| match one {
            Peer::Group(name) => all.groups[name].contains(&peer),
            Peer::Block { cidr, except } => cidr.contains(&peer) && !except.iter().any(|range| range.contains(&peer)),
        };
        let (wanted, port) = (protocol(connection.protocol), connection.port);
        let has_port = |one: &Ports| match one {
            Ports::Range { protocol, first, last } => *protocol == wanted && (*first..=*last).contains(&port),
            Ports::Named(name) => all.named_ports[name].contains(&(destination, wanted, port)),
        };
        rule.peers.as_ref().is_none_or(|peers| peers.iter().any(has_peer))
            && rule.ports.as_ref().is_none_or(|ports| ports.iter().any(has_port))
    };
    let allows = |name: &String| {
        let policy = &all.policies[name];
        match (connection.destination, connection.protocol) {
            (End::Dns(..), Protocol::Udp) => policy.builtins.contains(&Builtin::DnsUdp),
            (End::Dns(..), _) => policy.builtins.contains(&Builtin::DnsTcp),
            (End::Api(_), _) => policy.builtins.contains(&Builtin::Api),
            _ => policy.rules(direction).iter().any(matches),
        }
    };
    let names = all.pods.get(&pod).map(|isolation| isolation.policies(direction));
    names.is_none_or(|names| names.is_empty() || names.iter().any(allows))
}

/// Compares all connections of a node's pods, and counts the isolated ones that are dropped and allowed.
async fn compare(node: &mut Node, objects: &Objects, counts: &mut [usize; 2], seed: u64) {
    let running = objects.values().filter(|object| object["status"]["phase"] == "Running");
    let running: Vec<Running> = running.map(|pod| Running::read(pod, objects)).collect();
    let policies = objects.values().filter(|object| object["kind"] == "NetworkPolicy");
    let policies: Vec<_> =
        policies.map(|one| policies::Policy::new(&serde_json::from_value(one.clone()).unwrap())).collect();
    let labels = serde_json::from_value(objects["kube-system"]["metadata"]["labels"].clone()).unwrap();
    let dns = policies::Pod::dns(policies::label_set(Some(&labels)));
    let masters: [SocketAddr; 1] = [MASTER.parse().unwrap()];
    let locals: Vec<&Running> = running.iter().filter(|one| one.pod.node == node.name).collect();
    node.holders = locals.iter().map(|one| one.holder()).collect();
    let enforcement = node.enforcement().await;
    for local in locals {
        let mut check = |direction, source, destination, protocol, port| {
            let connection = Connection { source, destination, protocol, port };
            let verdict = judge(&policies, &connection);
            let side = if direction == Direction::Egress { verdict.egress } else { verdict.ingress };
            let found = passes(&enforcement, local.holder().0, direction, &connection);
            assert_eq!(
                found,
                side.allows(),
                "seed {seed}: {direction:?} of {connection:?}\n{policies:?}\n{enforcement:?}"
            );
            counts[usize::from(found)] += usize::from(!side.isolating.is_empty());
        };
        let own = |family: usize| End::Pod(&local.pod, local.addresses[family]);
        check(Direction::Egress, own(0), End::Api(&masters), Protocol::Tcp, 443);
        for protocol in PROTOCOLS {
            check(Direction::Egress, own(0), End::Dns(&dns, DNS.into()), protocol, 53);
            let pods =
                running.iter().flat_map(|one| [0, 1].map(|family| (family, End::Pod(&one.pod, one.addresses[family]))));
            // The second is the address of a pod that may have ended.
            let outside = ["192.0.2.9", "10.244.2.3"].into_iter().map(|address| address.parse::<IpAddr>().unwrap());
            let outside = outside.filter(|address| running.iter().all(|one| one.addresses[0] != *address));
            for (family, other) in pods.chain(outside.map(|address| (0, End::Address(address)))) {
                for port in PORTS {
                    check(Direction::Egress, own(family), other, protocol, port);
                    check(Direction::Ingress, other, own(family), protocol, port);
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn enforced_policies_agree_with_the_reference_model_after_random_changes() {
    let mut counts = [0, 0];
    for seed in 0..15 {
        let (mut random, masters, mut objects) = (Random(seed), Masters::new(), Objects::new());
        for name in NAMESPACES {
            objects.insert(name.to_owned(), random.namespace(name));
            masters.put(&objects[name]);
        }
        let mut nodes = [1, 2].map(|number| Node::new(&masters, number, Limits::default()));
        for _ in 0..50 {
            for _ in 0..=random.below(3) {
                change(&mut random, &masters, &mut objects);
            }
            for node in &mut nodes {
                match random.below(12) {
                    0 => node.reconnect(&masters),
                    1 => node.restart(),
                    // It lags behind.
                    2 | 3 => continue,
                    _ => {}
                }
                compare(node, &objects, &mut counts, seed).await;
            }
        }
    }
    assert!(counts.iter().all(|count| *count > 3_000), "dropped and allowed: {counts:?}");
}
