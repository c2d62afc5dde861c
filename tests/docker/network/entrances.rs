//! How nodes take traffic from outside: what they tell load balancers, and ports that other programs have.

use std::net::{IpAddr, SocketAddr, TcpListener};
use std::process::Command;

use harness::Error;
use serde_json::{Value, json};
use testkit::require;

use super::pod::page;
use super::{Api, BARQUE, Site, service};

/// The node ports of a cluster.
const NODE_PORTS: std::ops::Range<u16> = 30_000..32_768;

impl Site {
    /// A node's loopback address.
    pub fn address(&self, node: &str) -> IpAddr {
        let object = self.get(&format!("node {node}"));
        let addresses = object["status"]["addresses"].as_array().expect("addresses");
        let mut addresses = addresses.iter().filter_map(|address| address["address"].as_str()?.parse::<IpAddr>().ok());
        addresses.find(IpAddr::is_loopback).expect("a loopback address")
    }
}

fn port(value: &Value) -> u16 {
    value.as_u64().and_then(|port| u16::try_from(port).ok()).unwrap_or_else(|| panic!("no port: {value}"))
}

#[test]
fn load_balancer_health_checks_show_which_nodes_have_endpoints() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    let [with, others @ ..] = &site.web[..] else { panic!("{:?}", site.web) };
    site.kubectl(&format!("label pod {} weighed=yes", with.name));
    site.apply(&service(
        "weighed",
        json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "selector": {"weighed": "yes"},
            "ports": [{"port": 8098, "targetPort": 8080}]}),
    ));
    let asked = port(&site.get("service weighed")["spec"]["healthCheckNodePort"]);
    let count = |node: &str, expected: usize| {
        let address = SocketAddr::new(site.address(node), asked);
        site.eventually(&format!("{expected} endpoints at {address}"), || {
            let body = page(address, "/").map_err(Error::system(format!("ask {address}")))?;
            let answer: Value = serde_json::from_str(&body).map_err(|error| Error::Answer(error.to_string()))?;
            let is_right = answer["localEndpoints"] == expected && answer["serviceProxyHealthy"] == true;
            if is_right { Ok(Some(())) } else { Err(Error::Answer(body)) }
        });
    };
    count(&with.node, 1);
    others.iter().for_each(|pod| count(&pod.node, 0));
    site.kubectl("delete service weighed");
    site.kubectl(&format!("label pod {} weighed-", with.name));
}

#[test]
fn node_port_in_use_by_another_process_is_reported() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    let node = &site.web[0].node;
    let address = site.address(node);
    // Other Services may have a port that is free on the machine.
    let (program, taken) = NODE_PORTS
        .rev()
        .find_map(|port| {
            let program = TcpListener::bind((address, port)).ok()?;
            let spec = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]});
            let folder = tempfile::tempdir().expect("a folder");
            let path = folder.path().join("object.json");
            std::fs::write(&path, service("shadowed", spec).to_string()).expect("a file");
            match site.run_kubectl(&["create", "-f", &path.display().to_string()]) {
                Ok(_) => Some((program, port)),
                Err(error) if error.to_string().contains("provided port is already allocated") => None,
                Err(error) => panic!("{error}"),
            }
        })
        .expect("a free port");
    let words = format!("Port {taken}/tcp on node {node} is in use by a host process");
    site.eventually("an event", || {
        let events = site.get("events --field-selector involvedObject.name=shadowed,reason=PortInUse");
        let events = events["items"].as_array().cloned().unwrap_or_default();
        let said = |event: &Value| event["message"].as_str().is_some_and(|message| message.starts_with(&words));
        Ok(events.iter().any(said).then_some(()))
    });
    let mut check = Command::new(BARQUE);
    check.args(["net", "check", "-o", "json", "--kubeconfig"]).arg(site.cluster.dir().join("kubeconfig"));
    let report = check.output().expect("it runs").stdout;
    let report: Value = serde_json::from_slice(&report).expect("a report");
    let warning = format!("On {node}, port {taken}/tcp is in use by a host process");
    let warnings = report["warnings"].as_array().expect("warnings");
    let found = warnings.iter().any(|one| one["problem"].as_str().is_some_and(|problem| problem.starts_with(&warning)));
    assert!(found, "{report:#}");
    drop(program);
    site.kubectl("delete service shadowed");
}
