//! A restart or crash of an agent is no failure of its machine: pods stay, and keep serving.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use harness::{Cluster, Error, Node, Shape};
use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testkit::require;

use super::pod::{LOST, page};
use super::{Api, NAMESPACE, Site, cluster, server, servers, service};

/// Longer than the default toleration on a dead machine, in whole seconds since the node became `Unknown`.
const PAST_EVICTION_SECONDS: i64 = 4;
/// The pause between two requests.
const PAUSE: Duration = Duration::from_millis(20);

impl Site {
    /// A cluster in which the Deployment `single` has one pod behind a Service, beside a bare pod on the same node.
    fn with_single_pod(nodes: u8) -> Option<(Self, Node)> {
        let shape = Shape { masters: 1, nodes, runtime: "docker" };
        let site = Self { cluster: cluster(shape, Cluster::for_failover)?, web: Vec::new() };
        site.apply(&json!({"apiVersion": "v1", "kind": "List", "items": [
            {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}},
            service("single", json!({"selector": {"app": "single"}, "ports": [{"port": 80, "targetPort": 8080}]})),
            servers("Deployment", "single", json!({})),
        ]}));
        site.kubectl("rollout status deployment/single --timeout=60s");
        let name = site.pods("app=single").remove(0).node;
        site.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "bare", "labels": {"app": "bare"}},
            "spec": {"nodeName": name, "containers": [server()]}}));
        site.kubectl("wait --for=condition=Ready pod/bare --timeout=60s");
        let node = site.cluster.nodes().expect("a status").into_iter().find(|node| node.name == name);
        Some((site, node.expect("the pod's node")))
    }

    /// Waits until a node has been `Unknown` for longer than the pods of a dead machine stay, and returns the reason.
    fn wait_past_eviction(&self, node: &Node) -> Value {
        self.eventually("a node that has been Unknown for a while", || {
            let node = self.get(&format!("node {}", node.name));
            let ready = objects::conditions::find(&node["status"], "Ready").cloned().unwrap_or_default();
            let since = ready["lastTransitionTime"].as_str().and_then(|time| time.parse().ok());
            let seconds = since.map_or(0, |since| base::clock::now().duration_since(since).as_secs());
            Ok((ready["status"] == "Unknown" && seconds >= PAST_EVICTION_SECONDS).then(|| ready["reason"].clone()))
        })
    }

    /// What must not change: the pods, their containers, and since when they are ready.
    fn fingerprint(&self) -> Vec<Value> {
        let of = |pod: &Value| {
            let (metadata, status) = (&pod["metadata"], &pod["status"]);
            let ready = objects::conditions::find(status, "Ready");
            json!([metadata["uid"], metadata["deletionTimestamp"], status["containerStatuses"], ready])
        };
        self.get("pods")["items"].as_array().expect("a list").iter().map(of).collect()
    }

    fn stop_agent(&self, node: &Node, signal: Signal) {
        self.cluster.signal(node.pid, signal).expect("it runs");
        self.cluster.ended(node.pid).expect("it exits");
    }
}

/// Sets a flag when it is dropped, also by a panic.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn pods_keep_serving_without_their_agent_and_move_when_the_machine_dies() {
    require!(let Some((site, node)) = Site::with_single_pod(2), "root and a Docker engine");
    let other = if node.name == "node-1" { "node-2" } else { "node-1" };
    site.apply(&json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "client", "labels": {"app": "client"}},
        "spec": {"nodeName": other, "containers": [server()]}}));
    site.kubectl("wait --for=condition=Ready pod/client --timeout=60s");
    let (client, address) = (site.pods("app=client").remove(0), site.service("single", 80));
    site.eventually("the Service", || client.visits(address));
    let (before, done) = (site.fingerprint(), AtomicBool::new(false));

    let failures = std::thread::scope(|scope| {
        let traffic = scope.spawn(|| {
            let mut failures = Vec::new();
            while !done.load(Ordering::Relaxed) {
                failures.extend(client.within(|| page(address, "/")).err());
                std::thread::sleep(PAUSE);
            }
            failures
        });
        let guard = SetOnDrop(&done);
        site.stop_agent(&node, Signal::SIGKILL);
        let reason = site.wait_past_eviction(&node);
        assert_eq!(site.fingerprint(), before, "without the agent");
        assert_eq!(reason, "AgentUnreachable");
        site.cluster.up().expect("the agent again");
        site.cluster.settle().expect("idle controllers");
        drop(guard);
        traffic.join().expect("it does not panic")
    });
    assert!(failures.is_empty(), "{failures:?}");
    assert_eq!(site.fingerprint(), before, "after the agent's return");

    // The machine dies: only the pod that is replaced elsewhere is evicted, and the bare pod starts again in place.
    let bare = site.get("pod bare");
    let node = site.cluster.nodes().expect("a status").into_iter().find(|one| one.name == node.name).expect("the node");
    site.cluster.kill_node(&node).expect("it runs");
    site.eventually("a replacement on the other node", || {
        let selector = format!("pods -l app=single --field-selector spec.nodeName={other},status.phase=Running");
        Ok(site.get(&selector)["items"].get(0).map(drop))
    });
    site.cluster.up().expect("the machine again");
    let again = site.eventually("the bare pod to run again", || {
        let pod = site.get("pod bare");
        let status = &pod["status"]["containerStatuses"][0];
        Ok((status["restartCount"] == 1 && status["ready"] == true).then_some(pod))
    });
    assert_eq!(again["metadata"]["uid"], bare["metadata"]["uid"]);
    let bare = site.pods("app=bare").remove(0);
    site.eventually("names and Services in the new sandbox", || bare.asks("single"));
    site.eventually("the API with the pod's token", || bare.asks_api(None));
}

#[test]
fn sole_agent_announces_its_restart_and_clients_wait_for_it() {
    require!(let Some((site, node)) = Site::with_single_pod(1), "root and a Docker engine");
    let pod = site.pods("app=bare").remove(0);
    let (name_server, name) = (pod.name_server(), "single.net.svc.cluster.local");
    site.eventually("names", || pod.resolves(name_server, name));
    let api = site.run_kubectl(&["get", "service", "kubernetes", "-o", "jsonpath={.spec.clusterIP}"]);
    let api = SocketAddr::new(api.expect("a Service").parse().expect("an address"), 443);
    let before = site.fingerprint();

    site.stop_agent(&node, Signal::SIGTERM);
    let lookup = pod.resolves(name_server, name);
    let is_delayed = matches!(&lookup, Err(Error::System { source, .. }) if source.kind() == ErrorKind::WouldBlock);
    assert!(is_delayed, "a lookup is not refused: {lookup:?}");
    for address in [api, SocketAddr::new(name_server, 53)] {
        let connected = pod.within(|| TcpStream::connect_timeout(&address, LOST));
        assert_eq!(connected.map(drop).map_err(|error| error.kind()), Err(ErrorKind::TimedOut), "{address}");
    }
    assert_eq!(site.wait_past_eviction(&node), "AgentRestarting");
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| pod.within(|| TcpStream::connect_timeout(&api, testkit::PATIENCE)));
        site.cluster.up().expect("the agent again");
        waiting.join().expect("it does not panic").expect("the connection that waited for the agent");
    });
    site.eventually("names again", || pod.resolves(name_server, name));
    site.cluster.settle().expect("idle controllers");
    assert_eq!(site.fingerprint(), before);
    assert_eq!(objects::conditions::field(&site.get("node node-1")["status"], "Ready", "reason"), "KubeletReady");
}
