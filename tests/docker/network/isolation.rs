//! NetworkPolicies hold from a pod's first packet, follow labels, and need neither agent nor masters.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};

use harness::{Cluster, IMAGE, Node, Shape};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testkit::{require, until};

use super::pod::{LOST, Pod};
use super::{Api, BARQUE, NAMESPACE, Site, cluster, server};

/// An agent that was started by hand. It is killed when dropped.
pub struct Agent(pub Child);

impl Drop for Agent {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn pod(name: &str, node: &str, labels: Value, container: Value) -> Value {
    let restart = if container["readinessProbe"].is_null() { "Never" } else { "Always" };
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": labels},
        "spec": {"nodeName": node, "restartPolicy": restart, "containers": [container]}})
}

/// A container whose first action is a request, which ends with the line `reached` or `failed`.
fn request(address: SocketAddr, seconds: u32) -> Value {
    let script = format!("timeout {seconds} wget -qO/dev/null http://{address}/ && echo reached || echo failed");
    json!({"name": "main", "image": IMAGE, "command": ["sh", "-c", script]})
}

fn policy(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name}, "spec": spec})
}

fn list(items: &[Value]) -> Value {
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

fn is_dropped(client: &Pod, address: SocketAddr) -> bool {
    let connected = client.within(|| TcpStream::connect_timeout(&address, LOST));
    connected.is_err_and(|error| error.kind() == ErrorKind::TimedOut)
}

pub fn find_node(cluster: &Cluster, name: &str) -> Node {
    cluster.nodes().expect("a status").into_iter().find(|node| node.name == name).expect("the node")
}

#[test]
fn network_policies_apply_from_the_first_packet_and_without_agent_or_masters() {
    let shape = Shape { masters: 1, nodes: 2, runtime: "docker" };
    require!(let Some(cluster) = cluster(shape, Cluster::for_failover), "root and a Docker engine");
    let site = Site { cluster, web: Vec::new() };
    let mut database = server();
    database["ports"] = json!([{"name": "http", "containerPort": 8080}]);
    let from_clients =
        json!([{"from": [{"podSelector": {"matchLabels": {"role": "client"}}}], "ports": [{"port": "http"}]}]);
    site.apply(&list(&[
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}),
        policy("db", json!({"podSelector": {"matchLabels": {"app": "db"}}, "ingress": from_clients})),
        pod("db", "node-1", json!({"app": "db"}), database),
        pod("one", "node-2", json!({"app": "one", "role": "client"}), server()),
        pod("two", "node-2", json!({"app": "two"}), server()),
    ]));
    site.kubectl("wait --for=condition=Ready pod/db pod/one pod/two --timeout=60s");
    let [db, one, two] = ["db", "one", "two"].map(|app| site.pods(&format!("app={app}")).remove(0));
    let (address, open) = (SocketAddr::new(db.address, 8080), SocketAddr::new(two.address, 8080));
    site.eventually("the allowed client", || one.visits(address));
    assert!(is_dropped(&two, address));

    // A policy is created just before its pod. Allowed pods connect at once.
    site.apply(&list(&[
        policy("jail", json!({"podSelector": {"matchLabels": {"app": "jailed"}}, "policyTypes": ["Egress"]})),
        pod("jailed", "node-2", json!({"app": "jailed"}), request(open, 2)),
        pod("free", "node-2", json!({}), request(open, 30)),
        pod("near", "node-1", json!({"role": "client"}), request(address, 30)),
        pod("far", "node-2", json!({"role": "client"}), request(address, 30)),
    ]));
    site.kubectl("wait --for=jsonpath={.status.phase}=Succeeded pod/jailed pod/free pod/near pod/far --timeout=60s");
    for (name, expected) in [("jailed", "failed"), ("free", "reached"), ("near", "reached"), ("far", "reached")] {
        let log = site.kubectl(&format!("logs {name}"));
        assert!(log.lines().any(|line| line == expected), "{name}: {log}");
    }

    site.kubectl("label pod one role-");
    site.kubectl("label pod two role=client");
    let holds = |when: &str| {
        site.eventually(&format!("the allowed client {when}"), || two.visits(address));
        assert!(is_dropped(&one, address), "{when}");
    };
    holds("after a change of labels");

    // The machine reboots while no master answers. Its only pod gets the first address again.
    let (node, master) = (find_node(&site.cluster, "node-1"), site.cluster.leader().expect("a leader"));
    let arguments = std::fs::read_to_string(format!("/proc/{}/cmdline", node.pid)).expect("it runs");
    let arguments: Vec<&str> = arguments.split_terminator('\0').skip(1).collect();
    let file = site.cluster.dir().join("node-1");
    until("the new peer on disk", || {
        let found = Command::new("grep")
            .args(["-rqF", "--include=policies.json", &format!("\"{} \"", two.address)])
            .arg(&file)
            .status();
        found.expect("grep").success()
    });
    until("the router's state on disk", || {
        Command::new("grep")
            .args(["-rq", "--include=network.json", "settings"])
            .arg(&file)
            .status()
            .expect("grep")
            .success()
    });
    site.cluster.signal(master.pid, Signal::SIGKILL).expect("it runs");
    site.cluster.ended(master.pid).expect("it ends");
    site.cluster.kill_node(&node).expect("it runs");
    let start = || Command::new(BARQUE).args(&arguments).stderr(Stdio::null()).spawn().map(Agent).expect("an agent");
    let agent = start();
    holds("after a reboot without masters");
    drop(agent);
    holds("without the agent");
    site.cluster.up().expect("master and agent again");
    site.kubectl("label pod one role=client");
    site.eventually("a new peer after the agent's restart", || one.visits(address));

    site.kubectl("label pod one role-");
    until("the former peer to be dropped", || is_dropped(&one, address));
    site.kubectl("delete networkpolicy db");
    site.eventually("any client without the policy", || one.visits(address));
}
