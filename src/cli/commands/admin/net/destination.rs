//! The target of `barque net why` as a user writes it, and the address and ports that it stands for.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Pod, Service};
use network_model::policies::Protocol;
use objects::pod_phase;
use objects::validation::names;

use super::target::{Target, is_label};

/// A Service, a pod or an address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Destination {
    Service(Target),
    Pod { namespace: String, name: String, port: Option<Port> },
    Address(IpAddr, Option<Port>),
}

/// `PORT[/PROTOCOL]`; the port of a pod or Service may be a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Port {
    text: String,
    protocol: Option<Protocol>,
}

/// A target that is no Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Direct {
    pub address: IpAddr,
    pub ports: Vec<(Protocol, u16)>,
    /// The pod at this address, as `namespace/name on node`.
    pub pod: Option<String>,
    /// The Service that another node forwards this address and port to.
    pub service: Option<Target>,
}

/// Why a target stands for no address and port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub problem: String,
    pub remedy: String,
}

impl Destination {
    /// Parses a target; `namespace` is the default.
    pub fn parse(text: &str, namespace: &str) -> Option<Self> {
        if let Ok(address) = text.parse::<IpAddr>() {
            return Some(Self::Address(address.to_canonical(), None));
        }
        let (host, port) = match text.rsplit_once(':').filter(|_| !text.ends_with(']')) {
            Some((host, port)) => (host, Some(Port::parse(port)?)),
            None => (text, None),
        };
        let address = match host.strip_prefix('[') {
            Some(rest) => Some(IpAddr::V6(rest.strip_suffix(']')?.parse().ok()?)),
            None => host.parse().ok().map(IpAddr::V4),
        };
        if let Some(address) = address {
            return Some(Self::Address(address.to_canonical(), port));
        }
        let Some(pod) = host.strip_prefix("pod/") else { return Target::read(text, namespace).map(Self::Service) };
        let (namespace, name) = pod.split_once('/').unwrap_or((namespace, pod));
        is_pod_name(namespace, name).then(|| Self::Pod { namespace: namespace.to_owned(), name: name.to_owned(), port })
    }
}

/// Whether a pod can have this namespace and name.
pub fn is_pod_name(namespace: &str, name: &str) -> bool {
    is_label(namespace) && names::dns_subdomain(name).is_empty()
}

impl Port {
    fn parse(text: &str) -> Option<Self> {
        let (text, protocol) = match text.split_once('/') {
            Some((_, "")) => return None,
            Some((text, protocol)) => (text, Some(Protocol::parse(Some(&protocol.to_uppercase()))?)),
            None => (text, None),
        };
        let is_number = text.bytes().all(|byte| byte.is_ascii_digit());
        let is_valid = if is_number { text.parse::<u16>().is_ok_and(|number| number > 0) } else { is_label(text) };
        is_valid.then(|| Self { text: text.to_owned(), protocol })
    }

    /// Protocol and number, unless it is a name.
    fn number(&self) -> Option<(Protocol, u16)> {
        Some((self.protocol.unwrap_or(Protocol::Tcp), self.text.parse().ok()?))
    }

    /// Whether it is a port with this name, number and protocol.
    fn is(&self, name: Option<&str>, number: Option<i32>, protocol: Option<&str>) -> bool {
        match self.number() {
            Some((own, port)) => number == Some(port.into()) && Protocol::parse(protocol) == Some(own),
            None => name == Some(self.text.as_str()),
        }
    }
}

/// The addresses of a pod, unless it has ended.
pub fn addresses(pod: &Pod) -> Vec<IpAddr> {
    let status = pod.status.iter().filter(|status| !status.phase.as_deref().is_some_and(pod_phase::is_terminal));
    status.flat_map(|status| status.pod_ips.iter().flatten()).filter_map(|one| one.ip.parse().ok()).collect()
}

/// The namespace and name of a pod, as `namespace/name`.
fn full_name(pod: &Pod) -> String {
    let metadata = &pod.metadata;
    format!("{}/{}", metadata.namespace.as_deref().unwrap_or_default(), metadata.name.as_deref().unwrap_or_default())
}

impl Direct {
    /// The pod `namespace/name` at its first address.
    pub fn of_pod(namespace: &str, name: &str, pod: Option<&Pod>, port: Option<&Port>) -> Result<Self, Fault> {
        let Some(pod) = pod else {
            return Err(Fault {
                problem: format!("Pod {namespace}/{name} was not found."),
                remedy: "find its name with `kubectl get pods -A`, and write it as pod/NAMESPACE/NAME.".to_owned(),
            });
        };
        let Some(&address) = addresses(pod).first() else {
            return Err(Fault {
                problem: format!("Pod {namespace}/{name} is not running, and has no address."),
                remedy: format!("see `kubectl describe pod -n {namespace} {name}`."),
            });
        };
        Self::of_address(address, Some(pod), port)
    }

    /// An address, which may be a pod's. Without a port, all ports that the pod declares are meant.
    pub fn of_address(address: IpAddr, pod: Option<&Pod>, port: Option<&Port>) -> Result<Self, Fault> {
        let spec = pod.and_then(|pod| pod.spec.as_ref());
        let sidecars = spec.into_iter().flat_map(|spec| spec.init_containers.iter().flatten());
        let sidecars = sidecars.filter(|container| container.restart_policy.as_deref() == Some("Always"));
        let containers = spec.into_iter().flat_map(|spec| &spec.containers).chain(sidecars);
        let mut ports: Vec<(Protocol, u16)> = match port.and_then(Port::number) {
            Some(number) => vec![number],
            None => containers
                .flat_map(|container| container.ports.iter().flatten())
                .filter(|one| port.is_none_or(|port| port.is(one.name.as_deref(), None, None)))
                .filter_map(|one| {
                    Some((Protocol::parse(one.protocol.as_deref())?, one.container_port.try_into().ok()?))
                })
                .collect(),
        };
        ports.sort_unstable();
        ports.dedup();
        if ports.is_empty() {
            let target = pod.map_or_else(|| address.to_string(), |pod| format!("Pod {}", full_name(pod)));
            let problem = match port {
                Some(port) => format!("{target} has no port named {}.", port.text),
                None => format!("{target} declares no ports."),
            };
            let remedy = "add a port number to the target, as in pod/web:80, 192.0.2.1:53/udp or [2001:db8::1]:443.";
            return Err(Fault { problem, remedy: remedy.to_owned() });
        }
        let node = spec.and_then(|spec| spec.node_name.as_deref()).unwrap_or_default();
        Ok(Self { address, ports, pod: pod.map(|pod| format!("{} on {node}", full_name(pod))), service: None })
    }
}

/// The Service that an address leads to: by its cluster IP, by an external address, or by a node port if `is_node`.
pub fn service_at(services: &[Service], address: IpAddr, port: Option<&Port>, is_node: bool) -> Option<Target> {
    let is_address = |text: &String| text.parse::<IpAddr>() == Ok(address);
    services.iter().find_map(|service| {
        let spec = service.spec.as_ref()?;
        let balancer = service.status.iter().flat_map(|status| &status.load_balancer);
        let balanced = balancer.flat_map(|one| one.ingress.iter().flatten()).flat_map(|ingress| &ingress.ip);
        let is_external = balanced.chain(spec.external_ips.iter().flatten()).any(is_address);
        let is_cluster_ip = spec.cluster_ips.iter().flatten().any(is_address);
        let found = spec.ports.iter().flatten().find(|one| {
            let is = |number| port.is_some_and(|port| port.is(one.name.as_deref(), number, one.protocol.as_deref()));
            ((is_cluster_ip || is_external) && is(Some(one.port)))
                || (is_node && one.node_port.is_some() && is(one.node_port))
        });
        let port = match found {
            Some(one) => Some(one.name.clone().filter(|name| !name.is_empty()).unwrap_or_else(|| one.port.to_string())),
            None if is_cluster_ip || (is_external && !is_node && port.is_none()) => port.map(|port| port.text.clone()),
            None => return None,
        };
        Some(Target { namespace: service.metadata.namespace.clone()?, name: service.metadata.name.clone()?, port })
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn pod_name_is_checked_as_a_dns_subdomain() {
        assert!(is_pod_name("shop", "web.1") && is_pod_name("shop", &"a".repeat(253)));
        assert!(!is_pod_name("shop", "web-") && !is_pod_name("shop", &"a".repeat(254)));
    }

    #[test]
    fn target_parses_as_a_service_pod_or_ip_address_with_an_optional_port() {
        let port =
            |port: Option<Port>| port.map(|port| format!(" {} {:?}", port.text, port.protocol)).unwrap_or_default();
        let parse = |text: &str| match Destination::parse(text, "d") {
            Some(Destination::Service(target)) => format!("service {}/{}", target.namespace, target.name),
            Some(Destination::Pod { namespace, name, port: found }) => format!("pod {namespace}/{name}{}", port(found)),
            Some(Destination::Address(address, found)) => format!("{address}{}", port(found)),
            None => "invalid".to_owned(),
        };
        for (text, expected) in [
            ("web.shop:http", "service shop/web"),
            ("pod", "service d/pod"),
            ("pod/web.1", "pod d/web.1"),
            ("pod/shop/web:http", "pod shop/web http None"),
            ("pod/web:53/udp", "pod d/web 53 Some(Udp)"),
            ("10.0.0.1", "10.0.0.1"),
            ("10.0.0.1:9/SCTP", "10.0.0.1 9 Some(Sctp)"),
            ("fd00::1:80", "fd00::1:80"),
            ("[fd00::1]", "fd00::1"),
            ("[fd00::1]:80", "fd00::1 80 None"),
            ("[::ffff:10.0.0.1]:80", "10.0.0.1 80 None"),
        ] {
            assert_eq!(parse(text), expected, "{text}");
        }
        for text in
            ["pod/", "pod/a/b/c", "pod/../x", "pod/a?b", "pod/a:", "pod/a:0", "pod/a:65536", "pod/a:1/icmp", "[a]:1"]
        {
            assert_eq!(parse(text), "invalid", "{text}");
        }
    }

    #[test]
    fn pod_target_resolves_to_the_named_port_or_all_declared_ports() {
        let pod: Pod = serde_json::from_value(json!({
            "metadata": {"namespace": "d", "name": "db"},
            "spec": {"nodeName": "n1", "containers": [{"name": "c", "ports": [
                {"name": "sql", "containerPort": 5432}, {"name": "log", "containerPort": 514, "protocol": "UDP"}]}]},
            "status": {"podIPs": [{"ip": "10.1.2.3"}]},
        }))
        .unwrap();
        let ports = |pod: Option<&Pod>, port: &str| {
            Direct::of_pod("d", "db", pod, Port::parse(port).as_ref())
                .map(|found| found.ports)
                .map_err(|fault| fault.problem)
        };
        assert_eq!(ports(Some(&pod), ""), Ok(vec![(Protocol::Tcp, 5432), (Protocol::Udp, 514)]));
        assert_eq!(ports(Some(&pod), "log"), Ok(vec![(Protocol::Udp, 514)]));
        assert_eq!(ports(Some(&pod), "80"), Ok(vec![(Protocol::Tcp, 80)]));
        assert_eq!(ports(Some(&pod), "http"), Err("Pod d/db has no port named http.".to_owned()));
        assert_eq!(ports(None, "80"), Err("Pod d/db was not found.".to_owned()));
        assert!(ports(Some(&Pod::default()), "80").unwrap_err().contains("has no address"));
        assert!(Direct::of_address([192, 0, 2, 1].into(), None, None).unwrap_err().remedy.contains("add a port"));
    }

    #[test]
    fn service_ip_resolves_to_its_service() {
        let services: [Service; 1] = [serde_json::from_value(json!({
            "metadata": {"namespace": "d", "name": "web"},
            "spec": {"clusterIPs": ["10.2.0.7", "fd00::7"], "ports": [{"name": "http", "port": 80, "nodePort": 30080}]},
            "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}},
        }))
        .unwrap()];
        for (address, port, is_node, expected) in [
            ("10.2.0.7", "", false, Some(None)),
            ("fd00::7", "80", false, Some(Some("http"))),
            ("10.2.0.7", "81", false, Some(Some("81"))),
            ("192.0.2.1", "80", true, Some(Some("http"))),
            ("192.0.2.1", "22", true, None),
            ("192.0.2.2", "30080", true, Some(Some("http"))),
            ("192.0.2.2", "30080/udp", true, None),
            ("192.0.2.2", "30080", false, None),
        ] {
            let found = service_at(&services, address.parse().unwrap(), Port::parse(port).as_ref(), is_node);
            assert_eq!(found.as_ref().map(|target| target.port.as_deref()), expected, "{address} {port}");
        }
    }
}
