//! Seeded random NetworkPolicies and labels. Pure.

use std::net::IpAddr;

use ipnet::IpNet;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};

pub const NAMESPACES: [&str; 3] = ["red", "green", "blue"];
/// The machine and the index of the namespace of each pod: pairs share both, either or neither.
pub const PODS: [(u8, usize); 6] = [(1, 0), (1, 0), (2, 0), (2, 1), (3, 1), (3, 2)];
/// The ports at which everything listens, with each protocol.
pub const PORTS: [u16; 3] = [8000, 8001, 8002];
/// The name of a container port of each protocol. Its number differs between pods.
pub const PORT_NAMES: [(&str, &str); 3] = [("TCP", "web"), ("UDP", "data"), ("SCTP", "signal")];
/// The index of the namespace of each policy that may exist.
pub const POLICIES: [usize; 7] = [0, 0, 0, 1, 1, 2, 2];

const KEYS: [&str; 2] = ["app", "tier"];
const VALUES: [&str; 2] = ["a", "b"];

/// The policies and labels of one round. An absent label is null, as in a merge patch.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Case {
    pub namespace_labels: [Value; NAMESPACES.len()],
    pub pod_labels: [Value; PODS.len()],
    pub policies: [Option<Value>; POLICIES.len()],
}

/// Draws cases.
pub struct Generator {
    pub random: StdRng,
    /// The addresses around which `ipBlock`s are drawn.
    pub addresses: Vec<IpAddr>,
}

impl Generator {
    /// The case after `last`. Parts of it stay, so that nodes apply changes to existing rules.
    pub fn next(&mut self, last: &Case) -> Case {
        let mut case = last.clone();
        for labels in case.namespace_labels.iter_mut().chain(&mut case.pod_labels) {
            if labels.is_null() || self.chance(0.4) {
                *labels = self.labels();
            }
        }
        // Now and then only labels change.
        if self.chance(0.15) {
            return case;
        }
        for (index, policy) in case.policies.iter_mut().enumerate() {
            if self.chance(0.7) {
                *policy = self.chance(0.65).then(|| self.policy(index));
            }
        }
        case
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.random.random_bool(probability)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.random_range(0..choices.len())]
    }

    /// A list of up to `most` items, which may be empty.
    fn list(&mut self, most: usize, item: fn(&mut Self) -> Value) -> Value {
        let count = if self.chance(0.2) { 0 } else { self.random.random_range(1..=most) };
        (0..count).map(|_| item(self)).collect()
    }

    fn labels(&mut self) -> Value {
        KEYS.into_iter().map(|key| (key, self.chance(0.8).then(|| self.pick(&VALUES)))).collect()
    }

    fn policy(&mut self, index: usize) -> Value {
        let mut spec = json!({"podSelector": self.selector()});
        if self.chance(0.8) {
            spec["ingress"] =
                self.list(3, |it| json!({"from": it.list(3, Self::peer), "ports": it.list(3, Self::port)}));
        }
        if self.chance(0.5) {
            spec["egress"] = self.list(3, |it| json!({"to": it.list(3, Self::peer), "ports": it.list(3, Self::port)}));
        }
        if self.chance(0.6) {
            spec["policyTypes"] = json!(self.pick::<&[&str]>(&[&["Ingress"], &["Egress"], &["Ingress", "Egress"]]));
        }
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy",
            "metadata": {"namespace": NAMESPACES[POLICIES[index]], "name": format!("policy-{index}")}, "spec": spec})
    }

    fn selector(&mut self) -> Value {
        let (key, value) = (self.pick(&KEYS), self.pick(&VALUES));
        match self.pick(&["all", "all", "label", "label", "In", "NotIn", "Exists", "DoesNotExist"]) {
            "all" => json!({}),
            "label" => json!({"matchLabels": {key: value}}),
            operator @ ("In" | "NotIn") => {
                json!({"matchExpressions": [{"key": key, "operator": operator, "values": [value]}]})
            }
            operator => json!({"matchExpressions": [{"key": key, "operator": operator}]}),
        }
    }

    fn peer(&mut self) -> Value {
        let named = |name: &str| json!({"matchLabels": {"kubernetes.io/metadata.name": name}});
        match self.random.random_range(0..10) {
            0 | 1 => json!({"podSelector": self.selector()}),
            2 => json!({"namespaceSelector": self.selector()}),
            3 | 4 => json!({"namespaceSelector": self.selector(), "podSelector": self.selector()}),
            5 => json!({"namespaceSelector": named(self.pick(&NAMESPACES))}),
            6 => {
                json!({"namespaceSelector": named("kube-system"), "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}}})
            }
            _ => json!({"ipBlock": self.block()}),
        }
    }

    fn block(&mut self) -> Value {
        let networks = |address: &IpAddr| {
            let lengths = if address.is_ipv4() { [0, 16, 24, 32] } else { [0, 48, 64, 128] };
            lengths.map(|length| IpNet::new_assert(*address, length).trunc())
        };
        let all: Vec<IpNet> = self.addresses.iter().flat_map(networks).collect();
        let cidr = self.pick(&all);
        let inner: Vec<&IpNet> = all.iter().filter(|other| **other != cidr && cidr.contains(*other)).collect();
        let count = self.random.random_range(0..=2);
        let except: Vec<&&IpNet> = inner.sample(&mut self.random, count).collect();
        json!({"cidr": cidr, "except": except})
    }

    fn port(&mut self) -> Value {
        let (protocol, name) = PORT_NAMES[self.pick(&[0, 0, 0, 1, 1, 1, 2])];
        let number = self.pick(&PORTS);
        let mut port = match self.random.random_range(0..9) {
            0 => json!({}),
            1 | 2 => json!({"port": number}),
            3 => json!({"port": number, "endPort": number + 1}),
            4 => json!({"port": 1, "endPort": number}),
            5 | 6 => json!({"port": name}),
            // Possibly the name of another protocol's port.
            7 => json!({"port": self.pick(&["web", "data", "dns", "dns-tcp"])}),
            _ => json!({"port": self.pick(&[53, 443, 6443])}),
        };
        if protocol != "TCP" || self.chance(0.5) {
            port["protocol"] = json!(protocol);
        }
        port
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    fn cases(seed: u64) -> Vec<Case> {
        let addresses = ["10.1.2.3", "fd00::3"].map(|text| text.parse().unwrap()).into();
        let mut generator = Generator { random: StdRng::seed_from_u64(seed), addresses };
        std::iter::successors(Some(Case::default()), |last| Some(generator.next(last))).take(30).collect()
    }

    #[test]
    fn random_policies_are_reproducible_by_seed_and_cover_every_feature() {
        assert!(cases(1) == cases(1) && cases(1) != cases(2));
        let text = json!(cases(1).into_iter().map(|case| case.policies).collect::<Vec<_>>()).to_string();
        for word in ["NotIn", "endPort", "\"except\":[\"", "::/", "\"web\"", "SCTP", "UDP", "kube-dns", "\"from\":[]"] {
            assert!(text.contains(word), "{word}");
        }
    }
}
