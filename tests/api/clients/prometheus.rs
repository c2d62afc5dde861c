//! Prometheus, whose service discovery uses informers of client-go.

use std::collections::BTreeSet;
use std::process::Command;

use testkit::require;

use super::{Harbour, PATIENCE, Way, beside, json};
use crate::deployed::free_ports;

/// What it can look for, and the label that names what it has found.
const ROLES: [(&str, &str); 5] = [
    ("node", "__meta_kubernetes_node_name"),
    ("pod", "__meta_kubernetes_pod_name"),
    ("service", "__meta_kubernetes_service_name"),
    ("endpoints", "__meta_kubernetes_endpoints_name"),
    ("endpointslice", "__meta_kubernetes_endpointslice_name"),
];

#[test]
fn prometheus_discovers_targets_across_a_leader_failure() {
    require!(let Some(prometheus) = harness::fetched_client("prometheus/usr/bin/prometheus"), "prometheus, which `make test` fetches");
    let harbour = Harbour::open();
    for way in &harbour.ways {
        harbour.kubectl(way, "create deployment before --image=web:1 --port=80 --replicas=2");
        harbour.kubectl(way, "expose deployment before");
    }
    let [port] = free_ports();
    let address = format!("127.0.0.1:{port}");
    let config = harbour.folder.path().join("prometheus.yaml");
    std::fs::write(&config, configuration(&harbour.ways)).expect("a file");
    let mut command = Command::new(prometheus);
    command.arg("--config.file").arg(&config).arg("--web.listen-address").arg(&address);
    command.arg("--storage.tsdb.path").arg(harbour.folder.path().join("tsdb"));
    let _prometheus = harbour.start(&harbour.ways[0], "prometheus", &mut command);

    finds(&harbour, &address, &["before"]);
    harbour.kill_leader();
    for way in &harbour.ways {
        harbour.kubectl(way, "create deployment after --image=web:1 --port=80 --replicas=2");
        harbour.kubectl(way, "expose deployment after");
    }
    finds(&harbour, &address, &["before", "after"]);
    for way in &harbour.ways {
        harbour.kubectl(way, "delete deployment,service before");
    }
    finds(&harbour, &address, &["after"]);
}

/// One job for each way and role.
fn configuration(ways: &[Way]) -> String {
    let sample = std::fs::read_to_string(beside("prometheus.yaml")).expect("the sample");
    let (head, job) = sample.split_once("- job_name").expect("a job");
    let jobs = ways.iter().flat_map(|way| {
        let job = job.replace("WAY", way.name).replace("KUBECONFIG", &way.kubeconfig.display().to_string());
        ROLES.map(|(role, _)| format!("- job_name{}", job.replace("ROLE", role)))
    });
    head.to_owned() + &jobs.collect::<String>()
}

/// Waits until each job has found exactly the nodes, and what belongs to these workloads: two pods, a Service and its ends.
fn finds(harbour: &Harbour, address: &str, workloads: &[&str]) {
    for way in &harbour.ways {
        for (role, label) in ROLES {
            let job = format!("{}-{role}", way.name);
            let expected = match role {
                "node" => 2,
                "pod" => 2 * workloads.len(),
                _ => workloads.len(),
            };
            let look = || {
                let found = found(address, &job, label, way.name);
                let all = workloads.iter().all(|workload| found.iter().any(|name| name.starts_with(workload)));
                Ok((found.len() == expected && (all || role == "node")).then_some(()))
            };
            let outcome = harbour.cluster.wait(&format!("{workloads:?} in {job}"), PATIENCE, look);
            outcome.unwrap_or_else(|error| panic!("{error}; found: {:?}", found(address, &job, label, way.name)));
        }
    }
}

/// The names that a job has found, of nodes or in a namespace.
fn found(address: &str, job: &str, label: &str, namespace: &str) -> BTreeSet<String> {
    let url = format!("http://{address}/api/v1/targets?state=dropped");
    let output =
        Command::new("curl").args(["-sf", "--max-time", "10", &url]).output().expect("curl; make test installs it");
    // It may not be ready yet.
    if !output.status.success() {
        return BTreeSet::new();
    }
    let answer = json(&String::from_utf8_lossy(&output.stdout));
    let targets = answer["data"]["droppedTargets"].as_array().cloned().unwrap_or_default();
    let labels = targets.iter().map(|target| &target["discoveredLabels"]).filter(|labels| labels["job"] == job);
    let here =
        labels.filter(|labels| labels["__meta_kubernetes_namespace"].as_str().is_none_or(|name| name == namespace));
    here.filter_map(|labels| labels[label].as_str().map(str::to_owned)).collect()
}
