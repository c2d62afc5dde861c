//! The connections that are tried, and what `network_model::policies` says about each. Pure.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use harness::Error;
use harness::network::idle_pods::IdlePod;
use harness::network::machines::{API_PORT, MACHINES, Machines, OUTSIDE};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use network_model::policies;
use network_model::policies::{Connection, End, Policy, Protocol, judge};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::random::{Case, NAMESPACES, PODS, PORT_NAMES, PORTS};
use super::sockets::Probe;

/// One end of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Party {
    /// By its index in [`PODS`].
    Pod(usize),
    /// A machine, or the place outside the cluster.
    Machine(u8),
    Dns,
    Api,
}

/// A connection of the matrix.
#[derive(Debug, Clone)]
pub struct Cell {
    pub from: Party,
    pub to: Party,
    /// The client's address.
    pub source: IpAddr,
    /// The server's address, behind the Service if the probe uses one.
    pub destination: SocketAddr,
    pub probe: Probe,
}

/// What the model says about a cell.
#[derive(Debug, Clone, Copy)]
pub struct Expected {
    pub allowed: bool,
    /// Whether a policy selects either end.
    pub isolated: bool,
    pub egress_allows: bool,
    pub ingress_allows: bool,
}

/// The addresses of a running cluster. Each list has IPv4 first.
pub struct Layout {
    pub pods: Vec<IdlePod>,
    /// The cluster IPs of each pod's own Service.
    pub services: Vec<Vec<IpAddr>>,
    pub dns: IpAddr,
    pub api: IpAddr,
    pub protocols: Vec<Protocol>,
}

/// The port of a Service that leads to `PORTS[index]`. It is another of the same ports, so that a policy that is matched
/// before DNAT gives wrong results.
pub fn service_port(index: usize) -> u16 {
    PORTS[(index + 1) % PORTS.len()]
}

/// The manifest of a pod. The last one has no named ports.
pub fn pod_manifest(index: usize) -> Value {
    let (machine, namespace) = PODS[index];
    let name = format!("pod-{index}");
    let mut pod = IdlePod::manifest(NAMESPACES[namespace], &name, machine);
    pod["metadata"]["labels"] = json!({"name": name});
    let port = |(shift, (protocol, name)): (usize, (&str, &str))| json!({"name": name, "protocol": protocol, "containerPort": PORTS[(index + shift) % PORTS.len()]});
    if index + 1 < PODS.len() {
        pod["spec"]["containers"][0]["ports"] = PORT_NAMES.into_iter().enumerate().map(port).collect();
    }
    pod
}

impl Layout {
    /// The addresses of a pod or machine.
    pub fn addresses(&self, party: Party) -> Vec<IpAddr> {
        match party {
            Party::Pod(index) => self.pods[index].addresses.clone(),
            Party::Machine(machine) => {
                let both: [IpAddr; 2] = [Machines::address(machine).into(), Machines::ipv6_address(machine).into()];
                both[..self.pods[0].addresses.len()].to_vec()
            }
            Party::Dns => vec![self.dns],
            Party::Api => vec![self.api],
        }
    }

    /// The network namespace of a pod or machine.
    pub fn place(&self, party: Party) -> PathBuf {
        match party {
            Party::Pod(index) => self.pods[index].place.clone(),
            Party::Machine(machine) => Machines::place(machine),
            Party::Dns | Party::Api => Machines::place(OUTSIDE),
        }
    }

    /// Everything that has servers of the scenario.
    pub fn servers() -> impl Iterator<Item = Party> {
        (0..PODS.len()).map(Party::Pod).chain((OUTSIDE..=MACHINES).map(Party::Machine))
    }

    /// All connections from pods, and those from machines to pods.
    pub fn cells(&self) -> Vec<Cell> {
        let mut cells = Vec::new();
        for from in Self::servers().filter(|from| *from != Party::Machine(OUTSIDE)) {
            let is_pod = |party| matches!(party, Party::Pod(_));
            let (sources, place) = (self.addresses(from), self.place(from));
            let mut add = |to, family: usize, protocol, destination: SocketAddr, address| {
                let is_own_server = !matches!(to, Party::Dns | Party::Api);
                let probe = Probe { place: place.clone(), protocol, address, is_own_server };
                cells.push(Cell { from, to, source: sources[family], destination, probe });
            };
            for to in Self::servers().filter(|to| is_pod(from) || is_pod(*to)) {
                for (family, address) in self.addresses(to).into_iter().enumerate() {
                    for (protocol, index) in self.ports() {
                        let direct = SocketAddr::new(address, PORTS[index]);
                        add(to, family, protocol, direct, direct);
                        if let Party::Pod(pod) = to {
                            let service = SocketAddr::new(self.services[pod][family], service_port(index));
                            add(to, family, protocol, direct, service);
                        }
                    }
                }
            }
            if is_pod(from) {
                let (dns, api) = (SocketAddr::new(self.dns, 53), SocketAddr::new(self.api, 443));
                add(Party::Dns, 0, Protocol::Udp, dns, dns);
                add(Party::Dns, 0, Protocol::Tcp, dns, dns);
                add(Party::Api, 0, Protocol::Tcp, api, api);
            }
        }
        cells
    }

    /// Each protocol with each index of [`PORTS`].
    pub fn ports(&self) -> impl Iterator<Item = (Protocol, usize)> {
        self.protocols.iter().flat_map(|protocol| (0..PORTS.len()).map(move |index| (*protocol, index)))
    }
}

impl Cell {
    /// Its kind, as a row of the table.
    pub fn kind(&self) -> String {
        let ends = match (self.from, self.to) {
            (_, Party::Dns) => "pod to DNS",
            (_, Party::Api) => "pod to API",
            (_, Party::Machine(_)) => "pod to machine",
            (Party::Pod(_), _) if self.probe.address == self.destination => "pod to pod",
            (Party::Pod(_), _) => "pod to Service",
            _ => "machine to pod or Service",
        };
        format!("{ends}, {}, IPv{}", self.probe.protocol.as_str(), if self.source.is_ipv4() { 4 } else { 6 })
    }

    /// Whether it needs the agent of the client's node. Other nodes stand in only for DNS over UDP.
    pub fn needs_agent(&self) -> bool {
        !self.probe.is_own_server && self.probe.protocol == Protocol::Tcp
    }
}

impl fmt::Display for Cell {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, source, destination, probe } = self;
        write!(out, "{} {from:?} ({source}) to {to:?} ({destination})", probe.protocol.as_str())?;
        if probe.address == *destination { Ok(()) } else { write!(out, " through {}", probe.address) }
    }
}

/// Asks the model about each cell. It reads the case as it was drawn, and nothing from the cluster.
pub fn expect(case: &Case, cells: &[Cell]) -> Result<Vec<Expected>, Error> {
    let policies = case.policies.iter().flatten().map(|policy| Ok(Policy::new(&typed::<NetworkPolicy>(policy)?)));
    let policies = policies.collect::<Result<Vec<_>, Error>>()?;
    let pods = (0..PODS.len()).map(|index| model_pod(case, index)).collect::<Result<Vec<_>, _>>()?;
    let dns = policies::Pod::dns(vec![("kubernetes.io/metadata.name".into(), "kube-system".into())]);
    let nodes: Vec<String> = (OUTSIDE..=MACHINES).map(|machine| format!("node-{machine}")).collect();
    let masters: Vec<SocketAddr> =
        (1..=MACHINES).map(|machine| (Machines::address(machine), API_PORT).into()).collect();
    let end = |party, address| match party {
        Party::Pod(index) => End::Pod(&pods[index], address),
        Party::Machine(OUTSIDE) => End::Address(address),
        Party::Machine(machine) => End::Node(&nodes[usize::from(machine)], address),
        Party::Dns => End::Dns(&dns, address),
        Party::Api => End::Api(&masters),
    };
    let expected = |cell: &Cell| {
        let (source, destination) = (end(cell.from, cell.source), end(cell.to, cell.destination.ip()));
        let connection =
            Connection { source, destination, protocol: cell.probe.protocol, port: cell.destination.port() };
        let verdict = judge(&policies, &connection);
        Expected {
            allowed: verdict.allows(),
            isolated: !(verdict.exempt || verdict.egress.isolating.is_empty() && verdict.ingress.isolating.is_empty()),
            egress_allows: verdict.egress.allows(),
            ingress_allows: verdict.ingress.allows(),
        }
    };
    Ok(cells.iter().map(expected).collect())
}

fn model_pod(case: &Case, index: usize) -> Result<policies::Pod, Error> {
    let label = |object: &mut Value, labels: &Value| {
        for (key, value) in labels.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null()) {
            object["metadata"]["labels"][key] = value.clone();
        }
    };
    let (mut pod, name) = (pod_manifest(index), NAMESPACES[PODS[index].1]);
    let mut namespace = json!({"metadata": {"name": name, "labels": {"kubernetes.io/metadata.name": name}}});
    label(&mut pod, &case.pod_labels[index]);
    label(&mut namespace, &case.namespace_labels[PODS[index].1]);
    Ok(policies::Pod::new(&typed(&pod)?, &typed(&namespace)?))
}

fn typed<T: DeserializeOwned>(object: &Value) -> Result<T, Error> {
    T::deserialize(object).map_err(|error| Error::Answer(format!("{error}: {object}")))
}
