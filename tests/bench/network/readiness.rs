//! The time from a pod's readiness until all nodes send new connections to it.
//!
//! The bench stands in for the pod's agent: it writes the condition `Ready` itself, and so knows when that write is
//! acknowledged. The pod is a listener beside the machines. Whether a node sends to it, a client on that node finds out.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use client::{Call, Client};
use harness::figures::{Samples, table};
use harness::network::{MACHINES, Machines, OUTSIDE, inside};
use harness::{Cluster, Error};
use http::Method;
use serde_json::{Value, json};

use super::place::runtime;

const PODS: &str = "/api/v1/namespaces/default/pods";
const SERVICES: &str = "/api/v1/namespaces/default/services";
const NAME: &str = "told";
const PORT: u16 = 8080;
/// The pod's node has no agent, and stays Ready without one.
const GRACE: Duration = Duration::from_secs(3_600);
/// The pause between two connections of a client, which is how exactly it can tell.
const PAUSE: Duration = Duration::from_micros(500);
const PATIENCE: Duration = Duration::from_secs(10);

/// A client on a machine: it is told what to wait for, and tells when it saw it.
struct Eye {
    wanted: Sender<bool>,
    seen: Receiver<Result<Instant, Error>>,
    _thread: JoinHandle<Result<(), Error>>,
}

/// Lets a pod become ready and unready so many times.
pub fn measure(changes: u16) -> Result<String, Error> {
    let mut machines = Machines::start(&Cluster::binary_beside()?, Some(GRACE))?;
    let outside = Machines::place(OUTSIDE);
    let listener = inside(&outside, || TcpListener::bind(("0.0.0.0", PORT)).map_err(Error::system("listen outside")))?;
    // Runs until the program exits.
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let [ready, unready] = inside(&outside, || runtime()?.block_on(change(&machines.client()?, changes)))?;
    machines.forget_logs();

    let row = |what: &str, samples: &Samples, allowed: &str| {
        let shown = [0.5, 0.99, 1.0].map(|part| format!("{:.0}", samples.quantile(part))).join(" / ");
        vec![what.to_owned(), samples.len().to_string(), shown, allowed.to_owned()]
    };
    let rows = [row("ready: all nodes send to it", &ready, "p99: 100"), row("unready: no node does", &unready, "")];
    Ok(table(&["from the acknowledged write until", "changes", "ms (median / p99 / worst)", "allowed, ms"], &rows))
}

async fn change(client: &Client, changes: u16) -> Result<[Samples; 2], Error> {
    let service = SocketAddr::new(make(client).await?, PORT);
    let eyes: Vec<Eye> = (1..=MACHINES).map(|machine| Eye::open(machine, service)).collect();
    let mut all = <[Samples; 2]>::default();
    // The first change finds out neighbours, and does not count.
    for number in 0..=changes {
        for (is_ready, samples) in [true, false].into_iter().zip(&mut all) {
            for eye in &eyes {
                // A client that has ended says why when it is asked.
                let _ = eye.wanted.send(is_ready);
            }
            write(client, is_ready).await?;
            let acknowledged = Instant::now();
            let mut last = acknowledged;
            for eye in &eyes {
                let ended = || Err(Error::Answer("a client has ended".to_owned()));
                last = last.max(eye.seen.recv().unwrap_or_else(|_| ended())?);
            }
            if number > 0 {
                samples.add(last - acknowledged);
            }
        }
    }
    Ok(all)
}

/// Makes a node without an agent, a pod on it, and a Service, whose address it returns.
async fn make(client: &Client) -> Result<std::net::IpAddr, Error> {
    let address = Machines::address(OUTSIDE);
    let ready = json!({"type": "Ready", "status": "True", "reason": "KubeletReady"});
    client
        .json(create("/api/v1/nodes", &json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": NAME}})))
        .await?;
    let status = json!({"conditions": [ready], "addresses": [{"type": "InternalIP", "address": address}]});
    client.json(patch(format!("/api/v1/nodes/{NAME}/status"), &json!({"status": status}))).await?;
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": NAME, "labels": {"app": NAME}},
        "spec": {"nodeName": NAME, "hostNetwork": true, "tolerations": [{"operator": "Exists"}],
            "containers": [{"name": "main", "image": "nobody:runs-it"}]},
    });
    client.json(create(PODS, &pod)).await?;
    let service = json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": NAME},
        "spec": {"selector": {"app": NAME}, "ports": [{"port": PORT}]},
    });
    let made = client.json(create(SERVICES, &service)).await?;
    let address = made["spec"]["clusterIP"].as_str().and_then(|text| text.parse::<Ipv4Addr>().ok());
    address.map(Into::into).ok_or_else(|| Error::Answer(format!("a Service without an address: {made}")))
}

/// What the agent of the pod's node would write.
async fn write(client: &Client, is_ready: bool) -> Result<(), Error> {
    let address = Machines::address(OUTSIDE);
    let ready = json!({"type": "Ready", "status": if is_ready { "True" } else { "False" }});
    let status = json!({"phase": "Running", "hostIP": address, "podIP": address, "podIPs": [{"ip": address}],
        "conditions": [ready]});
    client.json(patch(format!("{PODS}/{NAME}/status"), &json!({"status": status}))).await?;
    Ok(())
}

fn create(path: &str, object: &Value) -> Call {
    Call::new(Method::POST, path).json(object)
}

fn patch(path: String, change: &Value) -> Call {
    Call::new(Method::PATCH, path).body("application/merge-patch+json", change.to_string())
}

impl Eye {
    fn open(machine: u8, service: SocketAddr) -> Self {
        let ((wanted, questions), (answers, seen)) = (channel(), channel());
        let work = move || {
            inside(&Machines::place(machine), move || {
                while let Ok(is_ready) = questions.recv() {
                    if answers.send(look(service, is_ready)).is_err() {
                        break;
                    }
                }
                Ok(())
            })
        };
        Self { wanted, seen, _thread: std::thread::spawn(work) }
    }
}

/// Connects until a connection succeeds, or none does; returns when.
fn look(service: SocketAddr, is_ready: bool) -> Result<Instant, Error> {
    let what = if is_ready { "a Service that answers" } else { "a Service that refuses" };
    Ok(testkit::Wait::new(what).within(PATIENCE).every(PAUSE).poll(|| {
        let connected = TcpStream::connect_timeout(&service, PATIENCE);
        if connected.is_ok() == is_ready { Ok(Instant::now()) } else { Err(format!("{connected:?}")) }
    })?)
}
