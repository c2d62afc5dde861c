//! Rolling updates under steady new connections, of which none may fail.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use serde_json::json;
use testkit::require;

use super::pod::{page, visit};
use super::{Api, NAMESPACE, Site, servers, service};

const UPDATES: usize = 2;
/// The pause of each client between two connections.
const PAUSE: Duration = Duration::from_millis(8);
/// So many connections at least make the result worth something.
const CONNECTIONS_MIN: usize = 500;

/// Opens connections one after the other until `done`; gives their number and what went wrong.
fn load(server: SocketAddr, done: &AtomicBool) -> (usize, Vec<String>) {
    let (mut count, mut faults) = (0, Vec::new());
    while !done.load(Ordering::Relaxed) {
        count += 1;
        match page(server, "/") {
            Ok(page) if page == "page\n" => {}
            other => faults.push(format!("connection {count} to {server}: {other:?}")),
        }
        std::thread::sleep(PAUSE);
    }
    (count, faults)
}

#[test]
fn a_rolling_update_loses_no_connection() {
    require!(let Some(site) = Site::shared(), "root and a Docker engine");
    let ports = json!([{"port": 80, "targetPort": 8080}]);
    site.apply(&service("rolling", json!({"selector": {"app": "rolling"}, "ports": ports})));
    site.apply(&servers("Deployment", "rolling", json!({"replicas": 3})));
    site.kubectl("rollout status deployment/rolling --timeout=60s");
    let rolling = site.service("rolling", 80);
    for pod in &site.web {
        site.eventually(&format!("an answer for {}", pod.node), || pod.visits(rolling));
    }
    site.eventually("an answer for the machine", || visit(rolling).map(Some));

    let before = site.pods("app=rolling");
    let done = AtomicBool::new(false);
    let client = || load(rolling, &done);
    let (updated, reports) = std::thread::scope(|scope| {
        let pods = site.web.iter().map(|pod| scope.spawn(move || pod.within(client)));
        let mut clients: Vec<_> = pods.collect();
        clients.push(scope.spawn(client));
        // No panic before the clients are told to end: they would be waited for.
        let updated = (0..UPDATES).try_for_each(|_| {
            site.cluster.kubectl(&["-n", NAMESPACE, "rollout", "restart", "deployment/rolling"])?;
            let status = ["-n", NAMESPACE, "rollout", "status", "deployment/rolling", "--timeout=60s"];
            site.cluster.kubectl(&status).map(drop)
        });
        done.store(true, Ordering::Relaxed);
        let reports: Vec<_> = clients.into_iter().map(|client| client.join().expect("it does not panic")).collect();
        (updated, reports)
    });
    updated.unwrap_or_else(|error| panic!("{error}"));
    let after = site.pods("app=rolling");
    assert!(before.iter().all(|old| after.iter().all(|new| new.name != old.name)), "{before:?} became {after:?}");
    let count: usize = reports.iter().map(|(count, _)| count).sum();
    let faults: Vec<&String> = reports.iter().flat_map(|(_, faults)| faults).collect();
    assert!(
        faults.is_empty(),
        "{} of {count} connections failed: {:#?}",
        faults.len(),
        &faults[..faults.len().min(20)]
    );
    assert!(count >= CONNECTIONS_MIN, "only {count} connections");
    site.kubectl("delete deployment/rolling service/rolling --timeout=60s");
}
