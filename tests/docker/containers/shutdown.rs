//! A planned shutdown under traffic, and after the next start a reservation that the kernel enforces.

use std::path::{Path, PathBuf};

use harness::{Cluster, Error, Shape};
use nix::sys::signal::Signal;
use objects::quantity::Quantity;
use serde_json::{Value, json};
use testkit::precondition::is_root;
use testkit::require;

use crate::containers::{apply, deployment, ok, pod, rolled_out, until, until_phase, wait};

/// Closes its port at once on its signal, and needs a second to finish.
const SERVER: &str = "echo up >/tmp/index.html; httpd -f -p 8080 -h /tmp & \
    trap \"kill $!; sleep 1; echo flushed >/dev/termination-log; exit 0\" TERM; wait";
/// Prints the outcome of each request from the first success on. Nothing is retried.
const CLIENT: &str = "until wget -qO /dev/null http://web 2>/dev/null; do sleep 0.1; done; \
    while true; do wget -qO- http://web 2>&1; sleep 0.02; done";
const IDLE: &str = "trap exit TERM; sleep 1000000 & wait";

fn get(cluster: &Cluster, what: &[&str]) -> Value {
    serde_json::from_str(&ok(cluster, &[&["get", "-o", "json"][..], what].concat())).expect("JSON")
}

fn pod_on(node: &str, name: &str, script: &str) -> Value {
    let mut pod = pod(name, &["sh", "-c", script]);
    pod["spec"]["nodeName"] = json!(node);
    pod
}

/// Starts a server on each node, and their Service.
fn start_web(cluster: &Cluster) {
    let mut web = deployment(2);
    let spec = &mut web["spec"]["template"]["spec"];
    spec["terminationGracePeriodSeconds"] = json!(30);
    // The agent alone is to end the pod.
    spec["tolerations"] = json!([{"operator": "Exists", "effect": "NoExecute"}]);
    spec["topologySpreadConstraints"] = json!([{
        "maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule",
        "nodeTaintsPolicy": "Honor", "labelSelector": {"matchLabels": {"app": "web"}},
    }]);
    spec["containers"][0]["command"] = json!(["sh", "-c", SERVER]);
    spec["containers"][0]["readinessProbe"] =
        json!({"tcpSocket": {"port": 8080}, "periodSeconds": 1, "timeoutSeconds": 10});
    apply(cluster, &web);
    ok(cluster, &["expose", "deployment", "web", "--port=80", "--target-port=8080"]);
    rolled_out(cluster);
}

/// Waits for twenty more requests of the client, and returns the outcomes of all.
fn more_requests(cluster: &Cluster) -> String {
    let before = ok(cluster, &["logs", "client"]).lines().count();
    wait(cluster, "more requests", || {
        Ok(Some(cluster.kubectl(&["logs", "client"])?).filter(|outcomes| outcomes.lines().count() >= before + 20))
    })
}

/// The parent cgroup of a pod's container in all hierarchies, as the kernel has it.
fn parent_cgroups(cluster: &Cluster, name: &str) -> Vec<PathBuf> {
    let id = get(cluster, &["pod", name])["status"]["containerStatuses"][0]["containerID"].as_str().map(str::to_owned);
    let mut inspect = std::process::Command::new("docker");
    inspect.args(["inspect", "--format={{.State.Pid}}", id.expect("an id").trim_start_matches("docker://")]);
    let pid = crate::containers::text(&inspect.output().expect("docker").stdout);
    let cgroups = std::fs::read_to_string(format!("/proc/{}/cgroup", pid.trim())).expect("its process");
    let directory = |line: &str| {
        let [_, controllers, path] = line.splitn(3, ':').collect::<Vec<_>>()[..] else { return None };
        let parent = path.split('/').nth(1).filter(|parent| parent.starts_with("barque_"))?;
        Some(Path::new("/sys/fs/cgroup").join(controllers.trim_start_matches("name=")).join(parent))
    };
    cgroups.lines().filter_map(directory).filter(|directory| directory.exists()).collect()
}

fn setting(cgroups: &[PathBuf], files: &[&str]) -> String {
    let mut paths = cgroups.iter().flat_map(|cgroup| files.iter().map(|file| cgroup.join(file)));
    let text = paths.find_map(|path| std::fs::read_to_string(path).ok());
    text.unwrap_or_else(|| panic!("no {files:?} in {cgroups:?}")).trim().to_owned()
}

/// Configures a stopped node of two, so that its pods have 256 MiB.
fn reserve_nearly_all_memory(cluster: &Cluster, node: &str) {
    let capacity = Quantity::from_value(&get(cluster, &["node", node])["status"]["capacity"]["memory"]).expect("bytes");
    let path = cluster.dir().join(node).join("config.json");
    let mut file: Value = serde_json::from_slice(&std::fs::read(&path).expect("its configuration")).expect("JSON");
    file["reserved"] = json!({"memory": (2 * (capacity.to_bytes() - (256 << 20))).to_string()});
    std::fs::write(path, file.to_string()).expect("its configuration");
}

#[test]
fn node_shutdown_loses_no_request_and_reserved_memory_is_enforced_after_restart() {
    require!(is_root(), "root");
    require!(harness::engine_answers(), "a Docker engine");
    harness::ensure_image().expect("the test image");
    let shape = Shape { masters: 1, nodes: 2, runtime: "docker" };
    let cluster = Cluster::start(Path::new(env!("CARGO_BIN_EXE_barque")), shape).expect("a cluster");
    let [stays, goes] = &cluster.nodes().unwrap()[..] else { panic!("two nodes") };
    let mut keeper = pod_on(&goes.name, "keeper", IDLE);
    keeper["spec"]["priorityClassName"] = json!("system-node-critical");
    keeper["spec"]["containers"][0]["resources"] = json!({"requests": {"memory": "300Mi"}});
    apply(&cluster, &keeper);
    apply(&cluster, &pod_on(&stays.name, "client", CLIENT));
    start_web(&cluster);
    until_phase(&cluster, "client", "Running");
    until_phase(&cluster, "keeper", "Running");
    more_requests(&cluster);

    cluster.signal(goes.pid, Signal::SIGPWR).unwrap();
    wait(&cluster, "the announcement", || {
        let node = get(&cluster, &["node", &goes.name]);
        Ok((!objects::conditions::is_true(&node["status"], "Ready")).then_some(()))
    });
    // As an init system does; it must not cut the shutdown short. On a loaded machine the agent may have ended already.
    let _ = cluster.signal(goes.pid, Signal::SIGTERM);
    cluster.ended(goes.pid).unwrap();
    let node = get(&cluster, &["node", &goes.name]);
    assert_eq!(objects::conditions::field(&node["status"], "Ready", "reason"), "NodeShuttingDown");
    let on_node = format!("--field-selector=spec.nodeName={}", goes.name);
    let ended = get(&cluster, &["pods", "-l", "app=web", &on_node])["items"][0]["status"].clone();
    let exit = &ended["containerStatuses"][0]["state"]["terminated"];
    assert_eq!([&ended["phase"], &ended["reason"], &exit["message"]], ["Failed", "Terminated", "flushed\n"], "{ended}");
    let kept = get(&cluster, &["pod", "keeper"])["status"].clone();
    let last_exit = &kept["containerStatuses"][0]["state"]["terminated"];
    assert!(kept["phase"] == "Running" && last_exit["finishedAt"].as_str() >= exit["finishedAt"].as_str(), "{kept}");
    wait(&cluster, "the replacement", || {
        let running = ["get", "pods", "-l", "app=web", "-o", "name", "--field-selector=status.phase=Running"];
        let names = cluster.kubectl(&running)?;
        if names.lines().count() == 2 { Ok(Some(())) } else { Err(Error::Answer(names)) }
    });
    let requests = more_requests(&cluster);
    assert_eq!(requests.lines().filter(|outcome| *outcome != "up").collect::<Vec<_>>(), [""; 0]);

    // The pod that was kept runs again, although it requests more than is allocatable now.
    reserve_nearly_all_memory(&cluster, &goes.name);
    cluster.up().unwrap();
    until(&cluster, "keeper", "{.status.containerStatuses[0]['restartCount', 'ready']}", "1 true");
    let status = get(&cluster, &["node", &goes.name])["status"].clone();
    assert_eq!(status["allocatable"]["memory"], "156Mi");
    assert_eq!(objects::conditions::find(&status, "ReservationNotEnforced"), None);
    let cgroups = parent_cgroups(&cluster, "keeper");
    assert_eq!(setting(&cgroups, &["memory.max", "memory.limit_in_bytes"]), (256 << 20).to_string());
    assert_ne!(setting(&cgroups, &["pids.max"]), "max");
    assert!(!["100", "1024"].contains(&&*setting(&cgroups, &["cpu.weight", "cpu.shares"])), "the default weight");

    // Critical, so that the kernel has to stop it and not an eviction. Alone it would succeed.
    let mut hog = pod_on(&goes.name, "hog", "dd if=/dev/zero of=/dev/null bs=400M count=1");
    (hog["spec"]["restartPolicy"], hog["spec"]["priorityClassName"]) =
        (json!("Never"), json!("system-cluster-critical"));
    apply(&cluster, &hog);
    until(&cluster, "hog", "{.status.containerStatuses[0].state.terminated.exitCode}", "137");
    until(&cluster, "keeper", "{.status.containerStatuses[0]['restartCount', 'ready']}", "1 true");

    cluster.barque(&["down"]).unwrap();
    assert_eq!(cgroups.iter().find(|cgroup| cgroup.exists()), None);
}
