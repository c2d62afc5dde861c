//! Services as pods and programs of the machine use them.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream, UdpSocket};

use harness::{Error, IMAGE};
use serde_json::json;
use testkit::require;

use super::pod::{DEADLINE, LOST, Pod, visit};
use super::{Api, NAMESPACE, SERVER, Site, service};

/// Enough connections to meet each of three endpoints that are chosen at random.
const MANY: usize = 60;

#[test]
fn a_service_is_reached_from_every_node_by_name_address_and_environment() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    let address = site.service("web", 80).to_string();
    let hosts =
        ["web", "web.net", "web.net.svc.cluster.local", "$WEB_SERVICE_HOST:$WEB_SERVICE_PORT", address.as_str()];
    for pod in &site.web {
        for host in hosts {
            let seen = site.eventually(&format!("{host} from {}", pod.node), || pod.asks(host));
            // A pod's connection to itself comes from another address, or it would answer past the Service.
            assert!(seen.client == pod.address || seen.server == pod.name, "{host} from {pod:?}: {seen:?}");
        }
    }
}

#[test]
fn connections_spread_over_all_endpoints_unless_traffic_distribution_is_set() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    let [first, second, third] = &site.web[..] else { panic!("{:?}", site.web) };
    let all = [first, second, third];
    let reaches = |client: &Pod, address: SocketAddr, servers: &[&Pod]| {
        let expected: BTreeSet<String> = servers.iter().map(|pod| pod.name.clone()).collect();
        site.eventually(&format!("{expected:?} from {}", client.node), || {
            let seen = client.within(|| {
                (0..MANY).map(|_| visit(address).map(|seen| seen.server)).collect::<Result<BTreeSet<_>, Error>>()
            })?;
            if seen == expected { Ok(Some(())) } else { Err(Error::Answer(format!("{seen:?}"))) }
        });
    };
    let web = site.service("web", 80);
    for pod in all {
        reaches(pod, web, &all);
    }

    let label = |pod: &Pod, label: &str| site.kubectl(&format!("label pod {} {label}", pod.name));
    let move_to = |pod: &Pod, zone: &str| {
        site.kubectl(&format!("label node {} --overwrite topology.kubernetes.io/zone={zone}", pod.node))
    };
    let prefer = |distribution: &str| {
        let ports = json!([{"port": 80, "targetPort": 8080}]);
        let spec = json!({"selector": {"near": "yes"}, "ports": ports, "trafficDistribution": distribution});
        site.apply(&service("near", spec));
    };
    for (pod, zone) in all.into_iter().zip(["a", "a", "b"]) {
        move_to(pod, zone);
        label(pod, "near=yes");
    }
    prefer("PreferSameZone");
    let near = site.service("near", 80);
    reaches(first, near, &[first, second]);
    reaches(third, near, &[third]);
    prefer("PreferSameNode");
    reaches(first, near, &[first]);
    // Without an endpoint on the node: those of its zone, and without those: all.
    label(first, "near-");
    reaches(first, near, &[second]);
    move_to(first, "c");
    reaches(first, near, &[second, third]);

    // The annotation replaces the preference for the node: zone `b` has two thirds of the CPUs and of the endpoints.
    site.kubectl("annotate service near service.kubernetes.io/topology-mode=Auto");
    label(first, "near=yes");
    move_to(first, "b");
    reaches(first, near, &[first, third]);
    reaches(second, near, &[second]);
    site.kubectl("delete service near");
}

#[test]
fn session_affinity_keeps_a_clients_endpoint() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    let sticky = site.service("sticky", 80);
    for pod in &site.web {
        let first = site.eventually("an answer", || pod.visits(sticky)).server;
        let seen = pod.within(|| {
            (0..MANY / 3).map(|_| visit(sticky).map(|seen| seen.server)).collect::<Result<BTreeSet<_>, Error>>()
        });
        assert_eq!(seen.expect("they answer"), BTreeSet::from([first]), "from {}", pod.node);
    }
}

/// Whether a connection and a datagram to this address are refused, not lost.
fn refuses(pod: &Pod, address: SocketAddr) -> Result<Option<()>, Error> {
    let connected = pod.within(|| TcpStream::connect_timeout(&address, DEADLINE).map(drop));
    let sent = pod.within(|| {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.set_read_timeout(Some(DEADLINE))?;
        socket.connect(address)?;
        socket.send(b"ask")?;
        socket.recv(&mut [0; 16]).map(drop)
    });
    let refused =
        |result: &io::Result<()>| matches!(result, Err(error) if error.kind() == ErrorKind::ConnectionRefused);
    let both = refused(&connected) && refused(&sent);
    if both { Ok(Some(())) } else { Err(Error::Answer(format!("TCP {connected:?}, UDP {sent:?}"))) }
}

#[test]
fn connections_to_a_service_without_endpoints_or_an_unknown_port_are_refused() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    for address in [site.service("empty", 80), site.service("web", 81)] {
        for pod in &site.web {
            site.eventually(&format!("{address} refuses {}", pod.node), || refuses(pod, address));
        }
    }
}

#[test]
fn deleted_service_address_is_unreachable() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    site.apply(&service("brief", json!({"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]})));
    let (brief, pod) = (site.service("brief", 80), &site.web[0]);
    site.eventually("an answer", || pod.visits(brief));
    site.kubectl("delete service brief");
    site.eventually("an error at once", || match pod.within(|| TcpStream::connect_timeout(&brief, DEADLINE)) {
        Err(error) if error.kind() != ErrorKind::TimedOut => Ok(Some(())),
        other => Err(Error::Answer(format!("{other:?}"))),
    });
}

#[test]
fn udp_and_tcp_on_one_service_port_both_switch_to_a_new_endpoint() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    let [first, second, client] = &site.web[..] else { panic!("{:?}", site.web) };
    let chosen = site.service("chosen", 80);
    // One socket, one connection in the kernel's eyes, whoever answers.
    let socket = client.within(|| {
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.set_read_timeout(Some(LOST))?;
        socket.connect(chosen).map(|()| socket)
    });
    let socket = socket.expect("a socket");
    for pod in [first, second] {
        let server = pod.within(|| UdpSocket::bind("0.0.0.0:8080")).expect("a free port");
        server.set_read_timeout(Some(LOST)).expect("a deadline");
        site.kubectl("label pods -l app=web chosen-");
        site.kubectl(&format!("label pod {} chosen=yes", pod.name));
        site.eventually(&format!("datagrams reach {}", pod.name), || {
            // While the Service has no endpoint, the next call hears of the refusal.
            let _ = socket.send(b"ask");
            let (_, from) = server.recv_from(&mut [0; 16]).map_err(Error::system("receive the question"))?;
            assert_eq!(from.ip(), client.address, "the client's own address arrives");
            server.send_to(pod.name.as_bytes(), from).map_err(Error::system("answer"))?;
            let mut answer = [0; 256];
            let length = socket.recv(&mut answer).map_err(Error::system("receive the answer"))?;
            Ok((answer[..length] == *pod.name.as_bytes()).then_some(()))
        });
        site.eventually(&format!("connections reach {}", pod.name), || {
            let seen = client.within(|| visit(chosen))?;
            Ok((seen.server == pod.name).then_some(()))
        });
    }
}

#[test]
fn the_machine_reaches_node_ports_host_ports_and_cluster_ips() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    let port =
        site.get("service web")["spec"]["ports"][0]["nodePort"].as_u64().and_then(|port| u16::try_from(port).ok());
    let port = port.expect("a node port");
    for pod in &site.web {
        let node_port = SocketAddr::new(site.address(&pod.node), port);
        site.eventually(&format!("the node port {node_port}"), || visit(node_port).map(Some));
    }
    let web = site.service("web", 80);
    site.eventually("the cluster IP", || visit(web).map(Some));

    let [port] = base::ports::for_process().expect("a free port");
    let container = json!({"name": "main", "image": IMAGE, "command": ["sh", "-c", SERVER],
        "ports": [{"containerPort": 8080, "hostPort": port}]});
    site.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "door", "namespace": NAMESPACE},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]}}));
    site.kubectl("wait --for=condition=Ready pod/door --timeout=60s");
    let node = site.get("pod door")["spec"]["nodeName"].as_str().expect("a node").to_owned();
    let host_port = SocketAddr::new(site.address(&node), port);
    let seen = site.eventually(&format!("the host port {host_port}"), || visit(host_port).map(Some));
    assert_eq!(seen.server, "door");
    site.kubectl("delete pod door --timeout=60s");
}
