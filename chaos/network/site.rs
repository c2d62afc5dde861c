//! What runs on the machines: web servers behind Services, and the ways to them.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use harness::fixture::run;
use harness::hosts::command;
use harness::network::machines::{MACHINES, Machines, wait};
use harness::network::pod::{Pod, page, resolve};
use harness::{Error, IMAGE, ensure_image};
use serde_json::{Value, json};

use super::steady::{Ask, Way};

/// The namespace of all objects.
pub(super) const NAMESPACE: &str = "site";
/// Serves one page. When it is told to end, it closes its listener and finishes what is open.
pub(super) const SERVER: &str = r#"mkdir -p /site
echo page > /site/index.html
trap 'kill $server' TERM
httpd -f -p 8080 -h /site & server=$!
wait
while busybox pidof httpd > /dev/null; do busybox usleep 20000; done"#;
const PAGE: &str = "page\n";
/// A Service's port, and that of its pods.
pub(super) const PORT: u16 = 80;
pub(super) const POD_PORT: u16 = 8080;

/// Machines with a namespace of objects.
pub(super) struct Site {
    pub machines: Machines,
}

/// The ways into a Service.
#[derive(Debug, Clone, Copy)]
pub(super) struct Doors {
    pub cluster: SocketAddr,
    pub node_port: u16,
}

impl Site {
    /// Machines without anything on them; `grace` as in [`Machines::start`].
    pub fn start(barque: &Path, grace: Option<Duration>) -> Result<Self, Error> {
        ensure_image()?;
        let site = Self { machines: Machines::start(barque, grace)? };
        site.apply(&json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}))?;
        Ok(site)
    }

    /// Runs kubectl in the namespace; the line has no quotes.
    pub fn kubectl(&self, line: &str) -> Result<String, Error> {
        let arguments: Vec<&str> = ["-n", NAMESPACE].into_iter().chain(line.split(' ')).collect();
        self.machines.kubectl(&arguments)
    }

    pub fn apply(&self, object: &Value) -> Result<(), Error> {
        let file = tempfile::NamedTempFile::new().map_err(Error::system("make a file"))?;
        std::fs::write(file.path(), object.to_string()).map_err(Error::system("write an object"))?;
        self.machines.kubectl(&["apply", "-f", &file.path().to_string_lossy()]).map(drop)
    }

    pub fn get(&self, what: &str) -> Result<Value, Error> {
        let text = self.kubectl(&format!("get {what} -o json"))?;
        serde_json::from_str(&text).map_err(|error| Error::Answer(format!("{error}: {text}")))
    }

    /// The pods with a label that are not about to end, in the order of their machines.
    pub fn pods(&self, label: &str) -> Result<Vec<Pod>, Error> {
        let list = self.get(&format!("pods -l {label}"))?;
        let pods = list["items"].as_array().into_iter().flatten();
        let staying = pods.filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
        let mut pods = staying.map(Pod::read).collect::<Result<Vec<_>, _>>()?;
        pods.sort_by_key(|pod| pod.machine);
        Ok(pods)
    }

    /// Makes web servers and a Service of type NodePort in front of them, and waits until every machine reaches it.
    pub fn serve(&self, kind: &str, name: &str, replicas: Option<u8>) -> Result<Doors, Error> {
        self.apply(&service(name, json!({"app": name}), "NodePort"))?;
        self.apply(&servers(kind, name, replicas))?;
        self.kubectl(&format!("rollout status {kind}/{name} --timeout=90s"))?;
        let doors = self.doors(name)?;
        self.reached(&doors)?;
        Ok(doors)
    }

    /// Where a Service of type NodePort is reached.
    pub fn doors(&self, service: &str) -> Result<Doors, Error> {
        let spec = self.get(&format!("service {service}"))?["spec"].take();
        let address = spec["clusterIP"].as_str().and_then(|text| text.parse::<Ipv4Addr>().ok());
        let node_port = spec["ports"][0]["nodePort"].as_u64().and_then(|port| u16::try_from(port).ok());
        match (address, node_port) {
            (Some(address), Some(node_port)) => Ok(Doors { cluster: (address, PORT).into(), node_port }),
            _ => Err(Error::Answer(format!("the Service {service} has no addresses: {spec}"))),
        }
    }

    /// Waits until every machine reaches a Service by all doors.
    pub fn reached(&self, doors: &Doors) -> Result<(), Error> {
        for way in doors.ways(&visit("/", |_| true), 1.0) {
            wait(&way.name, || {
                let asked = harness::network::inside(&way.place, || Ok((way.ask)()))?;
                asked.map(Some).map_err(Error::Answer)
            })?;
        }
        Ok(())
    }

    /// Waits until a machine's router leads a Service to these pods and no others, for TCP.
    pub fn leads(&self, machine: u8, service: SocketAddr, pods: &[&Pod]) -> Result<(), Error> {
        let router = self.machines.router(machine)?;
        let (start, wanted) = (
            format!("{} . tcp . {} : ", service.ip(), service.port()),
            pods.iter().map(|pod| pod.address).collect::<BTreeSet<_>>(),
        );
        wait(&format!("{service} to lead to {wanted:?}"), || {
            let rules = run(command(&router, "nft").args(["list", "table", "ip", "barque"]))?;
            // Each element of the maps stands in a line, or after a comma.
            let ends =
                rules.split(&start).skip(1).filter_map(|rest| rest.split([' ', '\n']).next()?.parse::<Ipv4Addr>().ok());
            let found: BTreeSet<Ipv4Addr> = ends.collect();
            if found == wanted { Ok(Some(())) } else { Err(Error::Answer(format!("{found:?}"))) }
        })
    }

    /// The address of the cluster's name server.
    pub fn name_server(&self) -> Result<Ipv4Addr, Error> {
        let line = "-n kube-system get service kube-dns -o jsonpath={.spec.clusterIP}";
        let text = self.machines.kubectl(&line.split(' ').collect::<Vec<_>>())?;
        text.parse().map_err(|_| Error::Answer(format!("the name server has no address: {text:?}")))
    }
}

/// Questions for a name, from a pod on each machine; so many a second in all.
pub(super) fn names(pods: &[Pod], server: Ipv4Addr, name: &str, rate: f64) -> Vec<Way> {
    let name = name.to_owned();
    let ask: Ask = Arc::new(move || resolve(server, &name).map_err(|error| error.to_string()));
    let way = |pod: &Pod| Way {
        name: format!("names on machine {}", pod.machine),
        from: pod.machine,
        to: None,
        place: pod.place.clone(),
        ask: ask.clone(),
        rate: rate / pods.len().max(1) as f64,
    };
    pods.iter().map(way).collect()
}

/// A page that is asked for at an address, and what is right.
pub(super) fn visit(path: &'static str, is_right: fn(&str) -> bool) -> impl Fn(SocketAddr) -> Ask {
    move |address| {
        Arc::new(move || match page(address, path) {
            Ok(page) if is_right(&page) => Ok(()),
            Ok(page) => Err(format!("the page {page:?}")),
            Err(error) => Err(error.to_string()),
        })
    }
}

/// The page of [`SERVER`].
pub(super) fn home() -> impl Fn(SocketAddr) -> Ask {
    visit("/", |page| page == PAGE)
}

impl Doors {
    /// From every machine by the cluster IP, and by the node port of every machine; so many requests a second in all, half of
    /// them by each.
    pub fn ways(&self, ask: &impl Fn(SocketAddr) -> Ask, rate: f64) -> Vec<Way> {
        let count = f64::from(MACHINES);
        let way = |from: u8, to: Option<u8>| {
            let (name, address) = match to {
                None => (format!("cluster IP from machine {from}"), self.cluster),
                Some(to) => (
                    format!("node port of machine {to} from machine {from}"),
                    (Machines::address(to), self.node_port).into(),
                ),
            };
            let rate = rate / 2.0 / if to.is_none() { count } else { count * count };
            Way { name, from, to, place: Machines::place(from), ask: ask(address), rate }
        };
        (1..=MACHINES)
            .flat_map(|from| std::iter::once(way(from, None)).chain((1..=MACHINES).map(move |to| way(from, Some(to)))))
            .collect()
    }
}

/// A set of web servers with the label `app`.
pub(super) fn servers(kind: &str, name: &str, replicas: Option<u8>) -> Value {
    let container = json!({"name": "main", "image": IMAGE, "command": ["sh", "-c", SERVER],
        "readinessProbe": {"tcpSocket": {"port": POD_PORT}, "periodSeconds": 1}});
    let mut spec = json!({"selector": {"matchLabels": {"app": name}}, "template": {
        "metadata": {"labels": {"app": name}},
        "spec": {"terminationGracePeriodSeconds": 10, "containers": [container]}}});
    if let Some(replicas) = replicas {
        spec["replicas"] = json!(replicas);
    }
    json!({"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec})
}

/// A Service with one port, for TCP and UDP.
pub(super) fn service(name: &str, selector: Value, kind: &str) -> Value {
    let port = |protocol: &str| json!({"name": protocol.to_lowercase(), "protocol": protocol, "port": PORT, "targetPort": POD_PORT});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": {"type": kind, "selector": selector, "ports": [port("TCP"), port("UDP")]}})
}

/// What a scenario gives the cluster to calm down, before and between faults.
pub(super) const CALM: Duration = Duration::from_secs(3);
