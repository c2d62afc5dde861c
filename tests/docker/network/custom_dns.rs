//! The administrator's DNS rules reach pods, and the last valid ones survive mistakes, restarts and the loss of masters.
//!
//! Every version of the rules forwards the root zone to the test's own name server, so no query leaves the cluster.

use std::collections::BTreeSet;
use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use harness::{Cluster, Error, Shape};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testkit::{require, until};

use super::isolation::{Agent, find_node};
use super::pod::Pod;
use super::{Api, BARQUE, NAMESPACE, Site, cluster, servers, service};

/// Starts a name server in a pod, and returns its address. It knows names below `corp.test`: all have `address`. It
/// ends with the returned socket.
fn name_server(pod: &Pod, address: [u8; 4]) -> (Arc<UdpSocket>, String) {
    let socket = Arc::new(pod.within(|| UdpSocket::bind((pod.address, 0))).expect("a free port"));
    socket.set_read_timeout(Some(super::pod::LOST)).expect("a deadline");
    let (shown, weak) = (socket.local_addr().expect("an address").to_string(), Arc::downgrade(&socket));
    std::thread::spawn(move || {
        let mut query = [0; 512];
        while let Some(socket) = weak.upgrade() {
            if let Ok((_, from)) = socket.recv_from(&mut query) {
                socket.send_to(&response(&query, address), from).expect("a route to the agent");
            }
        }
    });
    (socket, shown)
}

fn response(query: &[u8], address: [u8; 4]) -> Vec<u8> {
    let end = 12 + query[12..].iter().position(|byte| *byte == 0).expect("the end of the name");
    let exists = query[..end].ends_with(b"\x04corp\x04test");
    let has_record = exists && query[end + 1..end + 3] == [0, 1];
    let mut message = vec![query[0], query[1], 0x81, if exists { 0x80 } else { 0x83 }];
    message.extend([0, 1, 0, u8::from(has_record), 0, 0, 0, 0]);
    message.extend(&query[12..end + 5]);
    if has_record {
        // The name of the question, type A, class IN, one hour.
        message.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0x0e, 0x10, 0, 4]);
        message.extend(address);
    }
    message
}

/// A file of an agent.
fn file(site: &Site, node: &str, name: &str) -> Option<PathBuf> {
    let found = Command::new("find").arg(site.cluster.dir().join(node)).args(["-name", name]).output().expect("find");
    String::from_utf8_lossy(&found.stdout).lines().next().map(PathBuf::from)
}

/// Waits until every node has saved these rules, which it does after it applies them.
fn wait_until_saved(site: &Site, data: &Value) {
    let read = |path: &Path| serde_json::from_slice::<Value>(&std::fs::read(path).ok()?).ok();
    for pod in &site.web {
        until("saved DNS rules", || {
            file(site, &pod.node, "dns.json").and_then(|path| read(&path)).as_ref() == Some(data)
        });
    }
}

fn write(site: &Site, data: &Value) {
    let map = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "cluster-dns"}, "data": data});
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), map.to_string()).expect("space");
    site.kubectl(&format!("-n kube-system apply -f {}", file.path().display()));
}

#[test]
fn custom_dns_rules_apply_to_pods_and_survive_invalid_edits_and_restarts() {
    let shape = Shape { masters: 1, nodes: 2, runtime: "docker" };
    require!(let Some(cluster) = cluster(shape, Cluster::for_failover), "root and a Docker engine");
    let mut site = Site { cluster, web: Vec::new() };
    site.apply(&json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}},
        service("web", json!({"selector": {"app": "web"}, "ports": [{"port": 80, "targetPort": 8080}]})),
        servers("DaemonSet", "web", json!({})),
    ]}));
    site.kubectl("rollout status daemonset/web --timeout=60s");
    site.web = site.pods("app=web");
    assert_eq!(site.web.len(), 2, "{:?}", site.web);
    let web = site.service("web", 80).ip();
    let (_first, first) = name_server(&site.web[0], [192, 0, 2, 1]);
    let (_second, second) = name_server(&site.web[0], [192, 0, 2, 2]);
    let rules = |forward: &str| {
        json!({"hosts": format!("\u{feff}{web} Shop.Example.Test.\r\n"), "forward": forward,
            "rewrite": "git.example.test web.net.svc.cluster.local\n.k8s.test .svc.cluster.local"})
    };
    let holds = |corp: [u8; 4], when: &str| {
        for pod in &site.web {
            for host in ["shop.example.test", "git.example.test", "web.net.k8s.test"] {
                site.eventually(&format!("{host} from {} {when}", pod.node), || pod.asks(host));
            }
            site.eventually(&format!("the zone from {} {when}", pod.node), || {
                let found = pod.finds("db.corp.test")?;
                let fits = found == BTreeSet::from([IpAddr::from(corp)]);
                if fits { Ok(Some(())) } else { Err(Error::Answer(format!("{found:?}"))) }
            });
        }
    };
    let data = rules(&format!(". {first}"));
    write(&site, &data);
    wait_until_saved(&site, &data);
    holds([192, 0, 2, 1], "at first");

    // The first server's answer is cached for an hour.
    let data = rules(&format!(". {first}\ncorp.test {second}"));
    write(&site, &data);
    wait_until_saved(&site, &data);
    holds([192, 0, 2, 2], "after a change");

    write(&site, &rules(&format!(". {first}\ncorp.test {}", site.web[0].name_server())));
    until("the event", || {
        let shown = site.kubectl("-n kube-system describe configmap cluster-dns");
        shown.contains("InvalidDNSConfig") && shown.contains("key \"forward\", line 2: ")
    });
    holds([192, 0, 2, 2], "after a mistake");

    // One agent restarts without masters. The other is down, or it would answer in its place.
    let (nodes, master) = (["node-1", "node-2"].map(|name| find_node(&site.cluster, name)), site.cluster.leader());
    let arguments = std::fs::read_to_string(format!("/proc/{}/cmdline", nodes[0].pid)).expect("it runs");
    until("the Service's endpoints on disk", || {
        let saved = file(&site, "node-1", "network.json").and_then(|path| std::fs::read_to_string(path).ok());
        saved.is_some_and(|saved| site.web.iter().all(|pod| saved.contains(&pod.name)))
    });
    for pid in [master.expect("a leader").pid, nodes[0].pid, nodes[1].pid] {
        site.cluster.signal(pid, Signal::SIGKILL).expect("it runs");
        site.cluster.ended(pid).expect("it ends");
    }
    let arguments = arguments.split_terminator('\0').skip(1);
    let agent = Command::new(BARQUE).args(arguments).stderr(Stdio::null()).spawn().map(Agent).expect("an agent");
    holds([192, 0, 2, 2], "after a restart without masters");
    drop(agent);

    // An agent without saved rules, as on a new node, gets the last valid ones from a new leader.
    std::fs::remove_file(file(&site, "node-2", "dns.json").expect("saved rules")).expect("it can be removed");
    site.cluster.up().expect("master and agents again");
    wait_until_saved(&site, &data);
    holds([192, 0, 2, 2], "without saved rules");

    site.kubectl("-n kube-system delete configmap cluster-dns");
    wait_until_saved(&site, &json!({}));
}
