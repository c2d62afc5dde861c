//! The address ranges that a node's network is made of, as the masters tell them and as they are saved for a start
//! without masters.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{Ipv4Net, Ipv6Net};
use router::rules::Own;
use router::{Ipv6, beside};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The position of the name server among the addresses of Services, as everywhere.
const NAME_SERVER: usize = 10;

/// The ranges of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRanges {
    /// Of all pods.
    pub pods: Ipv4Net,
    /// Of the Services' cluster IPs.
    pub services: Ipv4Net,
    /// The same for IPv6, if the cluster has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6: Option<Ipv6Ranges>,
}

/// The IPv6 ranges of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ipv6Ranges {
    /// Of all pods.
    pub pods: Ipv6Net,
    /// Of the Services' cluster IPs.
    pub services: Ipv6Net,
}

impl ClusterRanges {
    /// Reads them from a master's answer; `None` when it does not name them.
    pub fn read(answer: &Value) -> Option<Self> {
        serde_json::from_value(answer["network"].clone()).ok()
    }

    /// What is known after a further answer. A master of an older release does not make IPv6 forgotten.
    pub fn then(self, next: Self) -> Self {
        Self { ipv6: next.ipv6.or(self.ipv6), ..next }
    }
}

/// What a node's router is made from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Settings {
    /// The cluster's ranges.
    pub cluster: ClusterRanges,
    /// The range of this node's pods.
    pub pods: Ipv4Net,
    /// The node's own address.
    pub address: Ipv4Addr,
    /// The cluster IP of the name server.
    pub dns: Ipv4Addr,
    /// The range of this node's pods in IPv6, if the cluster and this machine have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ipv6_pods: Option<Ipv6Net>,
}

impl Settings {
    /// `kube_dns` is the cluster IP of the Service `kube-dns`, if there is one.
    pub fn new(
        cluster: ClusterRanges,
        pods: Ipv4Net,
        address: Ipv4Addr,
        kube_dns: Option<Ipv4Addr>,
    ) -> Result<Self, String> {
        // Router, host and one pod.
        if pods.prefix_len() > 29 {
            return Err(format!("the node's pod CIDR {pods} is too small"));
        }
        let dns = kube_dns.filter(|address| cluster.services.contains(address));
        let dns = dns.or_else(|| cluster.services.hosts().nth(NAME_SERVER - 1));
        let dns = dns.ok_or_else(|| format!("the Service CIDR {} is too small", cluster.services))?;
        Ok(Self { cluster, pods, address, dns, ipv6_pods: None })
    }

    /// Whether the IPv4 part is the same: then the router goes on as it is.
    pub fn has_ipv4_of(&self, other: &Self) -> bool {
        let ipv4 = |one: &Self| Self { cluster: ClusterRanges { ipv6: None, ..one.cluster }, ipv6_pods: None, ..*one };
        ipv4(self) == ipv4(other)
    }

    /// The IPv6 part of the node's network.
    pub fn ipv6(&self) -> Option<Ipv6> {
        let (cluster, pods) = (self.cluster.ipv6?, self.ipv6_pods?);
        let beside = |address| beside(address, self.pods, pods);
        Some(Ipv6 {
            router: beside(self.router()),
            uplink: beside(self.uplink()),
            pods,
            cluster_pods: cluster.pods,
            services: cluster.services,
        })
    }

    /// The IPv6 address of a new pod.
    pub fn ipv6_of(&self, pod: Ipv4Addr) -> Option<Ipv6Addr> {
        self.ipv6().map(|ipv6| beside(pod, self.pods, ipv6.pods))
    }

    /// The addresses of this node that others send to. One on the loopback interface leads nowhere beyond this machine,
    /// so the host's end of the link to the router takes its place.
    pub fn hosts(&self) -> Vec<Ipv4Addr> {
        vec![self.local_address().unwrap_or(self.address)]
    }

    /// The address that takes the place of a loopback address; `None` if the node has another one.
    pub fn local_address(&self) -> Option<Ipv4Addr> {
        self.address.is_loopback().then(|| self.uplink())
    }

    /// What rules are made from, without ports and dead pods.
    pub fn own(&self, node: &str, zone: Option<String>) -> Own {
        Own {
            node: node.to_owned(),
            zone,
            router: self.router(),
            uplink: self.uplink(),
            hosts: self.hosts(),
            pods: self.pods,
            cluster_pods: self.cluster.pods,
            services: self.cluster.services,
            api: self.cluster.services.hosts().next().unwrap_or_else(|| self.cluster.services.network()),
            dns: self.dns,
            host_ports: Vec::new(),
            port_addresses: Vec::new(),
            busy_ports: BTreeSet::new(),
            pod_ports: BTreeSet::new(),
            gone: BTreeSet::new(),
            sees_sockets: false,
            vxlan_port: None,
            ipv6: self.ipv6(),
            ipv6_hosts: Vec::new(),
        }
    }

    fn router(&self) -> Ipv4Addr {
        self.pods.hosts().next().unwrap_or_else(|| self.pods.network())
    }

    pub fn uplink(&self) -> Ipv4Addr {
        self.pods.hosts().last().unwrap_or_else(|| self.pods.network())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn router_uplink_api_and_dns_addresses_are_derived_from_the_cidrs() {
        let answer = json!({"masters": [], "network": {"pods": "10.130.0.0/16", "services": "10.70.0.0/16"}});
        let cluster = ClusterRanges::read(&answer).unwrap();
        assert_eq!(ClusterRanges::read(&json!({"masters": []})), None, "a master of an older release");
        let pods = "10.130.7.0/24".parse().unwrap();
        let settings = |kube_dns| Settings::new(cluster, pods, Ipv4Addr::new(127, 0, 0, 11), kube_dns).unwrap();
        let own = settings(None).own("n", None);
        let text = |address: Ipv4Addr| address.to_string();
        assert_eq!((text(own.router), text(own.uplink)), ("10.130.7.1".into(), "10.130.7.254".into()));
        assert_eq!((text(own.api), text(own.dns)), ("10.70.0.1".into(), "10.70.0.10".into()));
        assert_eq!(own.hosts, [own.uplink], "others cannot send to a loopback address");
        let moved = Ipv4Addr::new(10, 70, 3, 4);
        assert_eq!(settings(Some(moved)).dns, moved);
        assert_eq!(settings(Some(Ipv4Addr::new(10, 96, 0, 10))).dns, own.dns, "another cluster's");
        assert!(Settings::new(cluster, "10.130.7.0/30".parse().unwrap(), Ipv4Addr::LOCALHOST, None).is_err());
    }
    #[test]
    fn adding_ipv6_later_keeps_the_ipv4_settings() {
        let network = json!({"pods": "10.130.0.0/16", "services": "10.70.0.0/16"});
        let mut answer = json!({"network": network});
        let old = ClusterRanges::read(&answer).unwrap();
        assert_eq!(serde_json::to_value(old).unwrap(), network, "agents of older releases read the same file");
        answer["network"]["ipv6"] = json!({"pods": "fd12:3456:789a::/48", "services": "fd12:3456:789b::/112"});
        let new = old.then(ClusterRanges::read(&answer).unwrap());
        assert!(new.ipv6.is_some() && new.then(old) == new, "a master of an older release says less");

        let settings = |cluster| {
            Settings::new(cluster, "10.130.7.0/24".parse().unwrap(), Ipv4Addr::new(192, 0, 2, 7), None).unwrap()
        };
        let (before, pod) = (settings(old), Ipv4Addr::new(10, 130, 7, 9));
        let after = Settings { ipv6_pods: "fd12:3456:789a:7::/64".parse().ok(), ..settings(new) };
        assert!(before != after && after.has_ipv4_of(&before));
        assert!(!Settings { dns: pod, ..after.clone() }.has_ipv4_of(&before));
        assert_eq!((before.ipv6(), before.ipv6_of(pod)), (None, None));
        let ipv6 = after.ipv6().unwrap();
        let text = [ipv6.router, ipv6.uplink, after.ipv6_of(pod).unwrap()].map(|address| address.to_string());
        assert_eq!(text, ["fd12:3456:789a:7::1", "fd12:3456:789a:7::fe", "fd12:3456:789a:7::9"]);
    }
}
