//! Enforcements for tests: written by hand, or random.

use crate::policy::{Builtin, Enforcement, Peer, Policy, Ports, Rule};
use ipnet::IpNet;
use network_model::policies::Direction;
use network_model::view::Protocol;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

pub fn group(key: &str) -> Peer {
    Peer::Group(key.to_owned())
}

pub fn block(cidr: &str, except: &[&str]) -> Peer {
    Peer::Block { cidr: cidr.parse().unwrap(), except: except.iter().map(|text| text.parse().unwrap()).collect() }
}

pub fn ports(protocol: Protocol, first: u16, last: u16) -> Ports {
    Ports::Range { protocol, first, last }
}

/// A rule in which an empty list stands for all, as in the API.
pub fn rule(peers: &[Peer], ports: &[Ports]) -> Rule {
    Rule { peers: (!peers.is_empty()).then(|| peers.to_vec()), ports: (!ports.is_empty()).then(|| ports.to_vec()) }
}

/// `count` IPv4 addresses of which no two are adjacent.
pub fn scattered(count: u32) -> impl Iterator<Item = IpAddr> {
    (0..count).map(|number| Ipv4Addr::from_bits(0x0b00_0000 + 2 * number).into())
}

impl Enforcement {
    /// Adds or replaces the rules of a policy, and applies it to a pod.
    pub(crate) fn with_policy(mut self, key: &str, pod: Ipv4Addr, direction: Direction, rules: &[Rule]) -> Self {
        let policy = Arc::make_mut(Arc::make_mut(&mut self.policies).entry(key.to_owned()).or_default());
        let isolation = Arc::make_mut(&mut self.pods).entry(pod).or_default();
        let (list, keys) = match direction {
            Direction::Ingress => (&mut policy.ingress, &mut isolation.ingress),
            Direction::Egress => (&mut policy.egress, &mut isolation.egress),
        };
        *list = rules.to_vec();
        keys.insert(key.to_owned());
        self
    }

    pub(crate) fn with_group(mut self, key: &str, members: impl IntoIterator<Item = IpAddr>) -> Self {
        Arc::make_mut(&mut self.groups).insert(key.to_owned(), Arc::new(members.into_iter().collect()));
        self
    }

    pub(crate) fn with_named_port(mut self, key: &str, pods: &[IpAddr], protocol: Protocol, port: u16) -> Self {
        let members = pods.iter().map(|pod| (*pod, protocol, port)).collect();
        Arc::make_mut(&mut self.named_ports).insert(key.to_owned(), Arc::new(members));
        self
    }

    pub(crate) fn with_builtins(mut self, key: &str, builtins: &[Builtin]) -> Self {
        let policy: &mut Policy = Arc::make_mut(Arc::make_mut(&mut self.policies).entry(key.to_owned()).or_default());
        policy.builtins = builtins.iter().copied().collect();
        self
    }
}

/// Random changes that depend on a seed only. They use the ports 80 to 83.
pub struct Changes {
    pub seed: u64,
    /// The pods to isolate.
    pub pods: Vec<Ipv4Addr>,
    /// The addresses of peers.
    pub addresses: Vec<IpAddr>,
}

impl Changes {
    pub fn below(&mut self, limit: usize) -> usize {
        self.seed = self.seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.seed >> 33) as usize % limit
    }

    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    pub fn port(&mut self) -> (Protocol, u16) {
        (self.pick(&[Protocol::Tcp, Protocol::Udp, Protocol::Sctp]), self.pick(&[80, 81, 82, 83]))
    }

    /// Changes one policy, pod, group or named port.
    pub fn change(&mut self, mut old: Enforcement) -> Enforcement {
        let (key, pod) = (self.key(), self.pick(&self.pods.clone()));
        let members = Vec::from_iter(self.addresses.clone().into_iter().filter(|_| self.below(2) == 0));
        let (direction, (protocol, port)) = (self.pick(&Direction::ALL), self.port());
        match self.below(9) {
            0 | 1 => old.with_group(key, members),
            2 => old.with_named_port(key, &members, protocol, port),
            3 => old.with_builtins(key, &[self.pick(&[Builtin::DnsUdp, Builtin::DnsTcp, Builtin::Api])]),
            4 => {
                Arc::make_mut(&mut old.pods).remove(&pod);
                old
            }
            5 => {
                Arc::make_mut(&mut old.policies).remove(key);
                old
            }
            _ => {
                let rules = Vec::from_iter((0..self.below(4)).map(|_| self.rule()));
                old.with_policy(key, pod, direction, &rules)
            }
        }
    }

    fn key(&mut self) -> &'static str {
        self.pick(&["a", "b", "c"])
    }

    fn rule(&mut self) -> Rule {
        let peers = Vec::from_iter((0..self.below(3)).map(|_| self.peer()));
        let ports = Vec::from_iter((0..self.below(4)).map(|_| self.ports()));
        rule(&peers, &ports)
    }

    fn peer(&mut self) -> Peer {
        if self.below(2) == 0 {
            return group(self.key());
        }
        let [address, hole] = [(); 2].map(|()| self.pick(&self.addresses.clone()));
        let shorter = self.pick(&[0, 3, 16, 32]);
        let cidr = IpNet::new_assert(address, IpNet::from(address).prefix_len() - shorter);
        Peer::Block { cidr, except: vec![hole.into()] }
    }

    fn ports(&mut self) -> Ports {
        let (protocol, first) = self.port();
        if self.below(3) == 0 {
            return Ports::Named(self.key().to_owned());
        }
        ports(protocol, first, first + self.pick(&[0, 1, 2]))
    }
}
