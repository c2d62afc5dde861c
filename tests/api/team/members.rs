//! Revocation of nodes and masters, at the API and at the ports of agents.

use std::net::SocketAddr;
use std::process::Command;
use std::sync::Arc;

use client::{Call, Endpoints, Kubeconfig};
use harness::Cluster;
use harness::fixture::Process;
use http::Method;
use identity::{Authority, Credential, ReloadableCert, handshake, names, tls};
use nix::sys::signal::Signal;
use serde_json::json;
use testkit::{PATIENCE, until};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::person::{BARQUE, Person, cluster, read_json, send, url};

/// Whether the agent of node-1 answers a caller; an error while it does not listen.
fn agent_answers(cluster: &Cluster, authority: &Authority, caller: &Credential) -> std::io::Result<bool> {
    let config = read_json(&cluster.dir().join("node-1/config.json"));
    let address = format!("{}:{}", config["address"].as_str().expect("an address"), config["port"]);
    let own = ReloadableCert::new(caller.clone()).expect("a certificate");
    let tls = tls::agent_client(&authority.serving().expect("a CA"), own).expect("TLS");
    tokio::runtime::Runtime::new()?.block_on(async {
        let (stream, name) = (tokio::net::TcpStream::connect(address).await?, names::agent_server_name("node-1"));
        let mut stream = handshake::connect(tls, name.expect("a name"), stream, PATIENCE).await.expect("a handshake");
        Ok(stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: n\r\n\r\n").await.is_ok()
            && stream.read_u8().await.is_ok())
    })
}

#[test]
fn revoked_node_and_removed_master_are_refused_also_by_an_agent_that_restarts_alone() {
    let cluster = cluster(3, 2);
    let (admin, dir) = (Person::administrator(&cluster), cluster.dir());
    let (authority, _) = master::administrator(&dir.join("master-1")).unwrap();
    let [staying, removed] = ["master-1", "master-3"].map(|name| {
        authority.master_client(read_json(&dir.join(name).join("master.json"))["id"].as_u64().unwrap()).unwrap()
    });
    let credential = || Credential::load(&dir.join("node-2/client.json")).unwrap().unwrap();
    let as_node = |own: &Credential, call: Call| {
        let file = Kubeconfig { credential: Some(own.clone()), ..Kubeconfig::load(&cluster.kubeconfig()).unwrap() };
        send(&file.client(Endpoints::parse(&url(&cluster, "master-1")).unwrap()).unwrap(), call).0
    };
    let departure = |node: &str| {
        let request = json!({"target": {"user": names::node_user(node)}, "force": true, "isDeparture": true});
        Call::new(Method::POST, access_model::api::REVOCATIONS).json(&request)
    };
    let (stolen, answers) = (credential(), |caller: &Credential| agent_answers(&cluster, &authority, caller));
    assert!(answers(&stolen).unwrap() && answers(&removed).unwrap());
    assert_eq!(as_node(&stolen, departure("node-1")), 403, "a node revokes only itself");

    let give_token =
        || std::fs::write(dir.join("node-2/token"), admin.tries("barque token create --role node").unwrap());
    give_token().unwrap();
    admin.does("barque revoke node/node-2", "kubectl delete node node-2");
    until("the master's refusal", || as_node(&stolen, Call::get("/api/v1/nodes")) == 401);
    until("the agent's refusal", || !answers(&stolen).unwrap());
    until("the refusal of its older token", || {
        std::fs::read_to_string(dir.join("node-2/log")).unwrap().contains("was revoked after this token was created")
    });
    give_token().unwrap();
    let renewed = until("a new certificate", || Some(credential()).filter(|own| *own != stolen));
    until("the node's return", || cluster.nodes().is_ok_and(|nodes| nodes.iter().all(|node| node.ready)));
    assert!(answers(&renewed).unwrap());
    // As `barque leave` does.
    assert_eq!(as_node(&renewed, departure("node-2")), 200);
    assert_eq!(as_node(&renewed, Call::get("/api/v1/nodes")), 401);

    let (masters, agent) = (cluster.masters().unwrap(), cluster.nodes().unwrap().remove(0));
    admin.does("barque master remove master-3", "");
    until("the agent's refusal of the master", || !answers(&removed).unwrap());
    for pid in masters.iter().filter(|master| master.name != "master-3").map(|master| master.pid).chain([agent.pid]) {
        cluster.signal(pid, Signal::SIGKILL).unwrap();
        cluster.ended(pid).unwrap();
    }
    let mut restart = Command::new(BARQUE);
    restart.args(["node", "--config"]).arg(dir.join("node-1/config.json"));
    let _agent = Process::start(&mut restart, &dir.join("node-1/log")).unwrap();
    assert!(until("the agent", || answers(&staying)));
    assert!([removed, stolen, renewed].iter().all(|revoked| !answers(revoked).unwrap()));
}

#[test]
fn node_that_is_revoked_during_its_heartbeat_gets_no_response() {
    let cluster = cluster(1, 1);
    let (authority, _) = master::administrator(&cluster.dir().join("master-1")).unwrap();
    let own = ReloadableCert::new(Credential::load(&cluster.dir().join("node-1/client.json")).unwrap().unwrap());
    let mut tls = Arc::unwrap_or_clone(tls::api_client(&authority.serving().unwrap(), Some(own.unwrap())).unwrap());
    tls.alpn_protocols.clear();
    let address: SocketAddr = url(&cluster, "master-1").trim_start_matches("https://").parse().unwrap();
    let body = json!({"node": "node-1", "uid": ""}).to_string();
    let head = format!(
        "POST /barque/v1/heartbeat HTTP/1.1\r\nHost: m\r\nExpect: 100-continue\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let mut stream = handshake::connect(tls.into(), address.ip().into(), stream, PATIENCE).await.unwrap();
        let mut exchange = async |text: &str| {
            let mut start = [0; "HTTP/1.1 100 Continue\r\n\r\n".len()];
            stream.write_all(text.as_bytes()).await.unwrap();
            stream.read_exact(&mut start).await.unwrap();
            String::from_utf8_lossy(&start).trim().to_owned()
        };
        // The master asks for the body once it has authenticated the request.
        assert_eq!(exchange(&head).await, "HTTP/1.1 100 Continue");
        Person::administrator(&cluster).does("barque revoke node/node-1 --force", "Revoked");
        assert_eq!(exchange(&body).await, "HTTP/1.1 401 Unauthorized");
    });
}
