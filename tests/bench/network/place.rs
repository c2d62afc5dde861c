//! Work in network namespaces, and the cluster that is measured: nodes, pods and Services.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::str::FromStr;
use std::sync::Arc;

pub use harness::network::inside as enter;
use harness::{Error, World};
use network_model::view::{Endpoint, Port, Protocol, Service, Slice, SlicePort, View};
use router::kernel::{Peer, Setup};
use router::rules::Own;

/// The port of all Services, and that of their endpoints.
pub const PORT: u16 = 80;
pub const POD_PORT: u16 = 8080;
/// The first Service's address, and the first endpoint's. The first three /24 ranges of pods are left to nodes.
const SERVICES: Ipv4Addr = Ipv4Addr::new(10, 97, 0, 0);
const ENDPOINTS: Ipv4Addr = Ipv4Addr::new(10, 128, 3, 0);

/// As [`enter`], for what an agent would do on this host.
pub fn run<T: Send>(namespace: &Path, future: impl Future<Output = Result<T, Error>> + Send) -> Result<T, Error> {
    enter(namespace, || runtime()?.block_on(future))
}

/// A runtime on the thread that uses it.
pub fn runtime() -> Result<tokio::runtime::Runtime, Error> {
    tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(Error::system("start a runtime"))
}

/// Makes a network namespace for a pod.
pub fn pod(name: &str) -> Result<PathBuf, Error> {
    feed(Command::new("ip").args(["netns", "add", name]), "")?;
    Ok(Path::new("/run/netns").join(name))
}

/// Runs a program with a text as its input.
pub fn feed(command: &mut Command, text: &str) -> Result<(), Error> {
    let line = format!("{command:?}");
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(Error::system(format!("run {line}")))?;
    if let Some(mut input) = child.stdin.take() {
        // A program that ends before it has read everything says why.
        let _ = input.write_all(text.as_bytes());
    }
    let output = child.wait_with_output().map_err(Error::system(format!("wait for {line}")))?;
    if output.status.success() {
        return Ok(());
    }
    let said = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    Err(Error::Command { command: line, status: output.status.to_string(), output: said })
}

/// The node on a host of the world, counted from 0. Its pods have the addresses 10.128.HOST.0/24.
pub fn setup(host: u8) -> Result<Setup, Error> {
    let (node, address) = (format!("node-{host}"), World::address(host.into()));
    let own = Own {
        node: node.clone(),
        zone: None,
        router: pod_address(host, 1),
        uplink: pod_address(host, 254),
        hosts: vec![address],
        pods: parsed(&format!("{}/24", pod_address(host, 0)))?,
        cluster_pods: parsed("10.128.0.0/16")?,
        services: parsed("10.96.0.0/12")?,
        api: Ipv4Addr::new(10, 96, 0, 1),
        dns: Ipv4Addr::new(10, 96, 0, 10),
        host_ports: Vec::new(),
        port_addresses: Vec::new(),
        busy_ports: BTreeSet::new(),
        pod_ports: BTreeSet::new(),
        gone: BTreeSet::new(),
        sees_sockets: true,
        vxlan_port: Some(4789),
        ipv6: None,
        ipv6_hosts: Vec::new(),
    };
    Ok(Setup { cluster: "bench".to_owned(), node, own, address, port: 4789 })
}

/// The node on a host, as others see it.
pub fn peer(host: u8) -> Result<Peer, Error> {
    let Setup { node, own, address, .. } = setup(host)?;
    Ok(Peer { name: node, address, range: own.pods, ipv6_range: None })
}

/// A pod's address on a host.
pub fn pod_address(host: u8, last: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 128, host, last)
}

fn parsed<T: FromStr<Err: Display>>(text: &str) -> Result<T, Error> {
    text.parse().map_err(|error| Error::Answer(format!("{text}: {error}")))
}

/// The name of a Service by its number.
pub fn service_name(number: u32) -> String {
    format!("service-{number:05}")
}

/// The address of a Service by its number.
pub fn service_address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(SERVICES.to_bits() + number)
}

/// The addresses of a Service's three endpoints, by its number.
pub fn endpoints(number: u32) -> [Ipv4Addr; 3] {
    [0, 1, 2].map(|one| Ipv4Addr::from_bits(ENDPOINTS.to_bits() + number * 3 + one))
}

/// Services with three endpoints each.
pub fn view(count: u32) -> View {
    let mut view = View::default();
    let services = (0..count).map(|number| {
        let service = Service {
            namespace: "default".to_owned(),
            name: service_name(number),
            addresses: vec![IpAddr::V4(service_address(number))],
            ports: vec![Port { name: String::new(), protocol: Protocol::Tcp, port: PORT, node_port: None }],
            ..Service::default()
        };
        (service.key(), Arc::new(service))
    });
    view.services = Arc::new(services.collect());
    for number in 0..count {
        lead(&mut view, number, endpoints(number));
    }
    view
}

/// Gives a Service other endpoints.
pub fn lead(view: &mut View, number: u32, endpoints: [Ipv4Addr; 3]) {
    let endpoint = |address| Endpoint {
        address: IpAddr::V4(address),
        ready: true,
        serving: true,
        terminating: false,
        hostname: None,
        node: Some("elsewhere".to_owned()),
        pod: Some(format!("default/pod-{address}")),
        for_nodes: None,
        for_zones: None,
    };
    let slice = Slice {
        revision: 0,
        service: format!("default/{}", service_name(number)),
        ports: vec![SlicePort { name: String::new(), protocol: Protocol::Tcp, port: Some(POD_PORT) }],
        endpoints: endpoints.map(endpoint).to_vec(),
    };
    Arc::make_mut(&mut view.slices).insert(format!("default/{}-1", service_name(number)), Arc::new(slice));
}
