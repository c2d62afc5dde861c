//! A node that is locked out of its cluster names the remedy, and joins again with a new token while its pod runs on.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::{Cluster, Shape};
use identity::{Authority, KeyRequest, SigningRequest, signers};
use nix::sys::signal::Signal;
use testkit::until;

use crate::operations::masters::{BARQUE, Running, spawn};
use crate::operations::{barque, done};

const NODE: &str = "node-1";

fn start(cluster: &Cluster) -> Running {
    let config = cluster.dir().join(NODE).join("config.json");
    spawn(cluster, NODE, Command::new(BARQUE).args(["node", "--config"]).arg(config))
}

fn await_ready(cluster: &Cluster, ready: bool) {
    until(&format!("the node's readiness is {ready}"), || cluster.nodes().is_ok_and(|nodes| nodes[0].ready == ready));
}

fn runs(cluster: &Cluster, pod: &str) -> String {
    // Otherwise it would be evicted while its node is away.
    let tolerations = r#"--overrides={"spec": {"tolerations": [{"operator": "Exists"}]}}"#;
    cluster.kubectl(&["run", pod, "--image=sim", tolerations]).expect("a pod");
    until("the pod runs", || container(cluster, pod))
}

fn container(cluster: &Cluster, pod: &str) -> Option<String> {
    let running = "jsonpath={.status.containerStatuses[?(@.ready==true)].containerID}";
    cluster.kubectl(&["get", "pod", pod, "-o", running]).ok().filter(|id| !id.is_empty())
}

fn administer(cluster: &Cluster, arguments: &[&str]) -> String {
    done(&barque(arguments, &[("--kubeconfig", &cluster.kubeconfig())]))
}

fn give_token(cluster: &Cluster) {
    let token = administer(cluster, &["token", "create", "--role", "node"]);
    std::fs::write(cluster.dir().join(NODE).join("token"), token).expect("a file");
}

fn expire_certificate(cluster: &Cluster) {
    let authority = Authority::load(&cluster.dir().join("master-1/pki")).expect("a folder").expect("its authorities");
    let key = KeyRequest::for_agent(NODE, false).expect("a key");
    let request = SigningRequest::parse(key.request_pem().as_bytes()).expect("a request");
    let then = base::clock::now() - Duration::from_secs(400 * 86_400);
    let usages = ["digital signature", "client auth"];
    let certificate = authority.sign_request(signers::KUBELET_CLIENT, &request, &usages, None, then);
    let credential = key.complete(certificate.expect("a certificate")).expect("a credential");
    credential.save(&cluster.dir().join(NODE).join("client.json")).expect("a file");
}

#[test]
fn node_rejoins_after_certificate_expiry_or_key_replacement() {
    let shape = Shape { masters: 1, nodes: 1, runtime: "sim" };
    let cluster = Cluster::for_failover(Path::new(BARQUE), shape).expect("a cluster");
    let first = runs(&cluster, "first");
    let pid = cluster.nodes().unwrap()[0].pid;
    cluster.signal(pid, Signal::SIGKILL).unwrap();
    cluster.ended(pid).unwrap();

    // Its token is used up. It gets another one while it runs.
    expire_certificate(&cluster);
    let mut agent = start(&cluster);
    until("the log names the remedy", || {
        let log = std::fs::read_to_string(cluster.dir().join(NODE).join("log")).unwrap_or_default();
        log.lines().any(|line| line.contains("certificate expired") && line.contains("barque token create --role node"))
    });
    await_ready(&cluster, false);
    give_token(&cluster);
    await_ready(&cluster, true);
    runs(&cluster, "second");

    // It misses a replacement of the keys, and is started with a token of the new ones.
    agent.kill();
    await_ready(&cluster, false);
    administer(&cluster, &["keys", "replace"]);
    let servers = client::Kubeconfig::load(&cluster.kubeconfig()).unwrap().servers;
    let master = servers.iter().find(|server| server.name == "master-1").unwrap().address.to_string();
    let printed = barque(&["kubeconfig", "--servers", &master], &[("--dir", &cluster.dir().join("master-1"))]);
    std::fs::write(cluster.kubeconfig(), done(&printed)).unwrap();
    administer(&cluster, &["keys", "replace", "--finish"]);
    give_token(&cluster);
    let _agent = start(&cluster);
    await_ready(&cluster, true);
    runs(&cluster, "third");
    assert_eq!(until("the first pod is ready", || container(&cluster, "first")), first);
}
