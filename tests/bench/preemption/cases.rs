//! Generated cases of preemption, run on two systems. Each case has three full nodes of its own and one important pod.
//!
//! Priorities, budgets, host ports, anti-affinity and spread constraints are random.

use std::time::Duration;

use harness::{Error, wait};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

use crate::manifests::{self, BUDGETS, HOSTNAME, NODES, PODS, PRIORITY_CLASSES};
use crate::options::Options;
use crate::plane::{Plane, Settings};

const NODES_PER_CASE: usize = 3;
const CORES: u32 = 8;
/// The priorities of running pods are below this.
const PRIORITIES: i32 = 5;
const APPS: usize = 3;
const DEADLINE: Duration = Duration::from_secs(120);

/// The objects of one case.
struct Case {
    name: String,
    /// From the oldest to the youngest.
    running: Vec<Value>,
    budgets: Vec<Value>,
    preemptor: Value,
}

/// Runs the cases on both systems, and fails if a decision differs.
pub async fn compare(options: &Options, count: u64) -> Result<(), Error> {
    let [first, second] = options.planes()?[..] else {
        return Err(Error::Aborted(
            "--cases needs two systems: run tests/tools/install.sh bench, or use --beside".into(),
        ));
    };
    let cases: Vec<Case> = (0..count).map(generate).collect();
    let mut decisions = Vec::new();
    for system in [first, second] {
        let plane = Plane::start(system, options, Settings::default()).await?;
        decisions.push(Box::pin(decide(&plane, &cases)).await?);
    }
    let mut different = 0;
    for ((case, one), other) in cases.iter().zip(&decisions[0]).zip(&decisions[1]) {
        if one == other {
            println!("{}: {one}", case.name);
        } else {
            different += 1;
            println!("{} differs: {}: {one}; {}: {other}", case.name, first.name(), second.name());
        }
    }
    println!("{} of {count} decisions are equal", count - different);
    if different == 0 { Ok(()) } else { Err(Error::Aborted("the systems decide differently".into())) }
}

fn generate(seed: u64) -> Case {
    let (name, mut random) = (format!("case{seed}"), StdRng::seed_from_u64(seed));
    let app = |number: usize| format!("{name}-app{number}");
    let pod = |suffix: &str, priority: i32, cores: u32| {
        let mut pod = manifests::pod(&format!("{name}-{suffix}"));
        pod["metadata"]["labels"] = json!({"case": name});
        pod["spec"]["priorityClassName"] = manifests::priority_class(priority)["metadata"]["name"].clone();
        pod["spec"]["containers"][0]["resources"]["requests"]["cpu"] = json!(cores.to_string());
        pod
    };
    let port = json!([{"containerPort": 80, "hostPort": 80}]);
    let shuns = |labels: Value| {
        let term = json!({"topologyKey": HOSTNAME, "labelSelector": {"matchLabels": labels}});
        json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}})
    };
    let mut running = Vec::new();
    for node in 0..NODES_PER_CASE {
        let (mut left, mut has_port) = (CORES, false);
        while left > 0 {
            let cores = random.random_range(1..=left.min(3));
            left -= cores;
            let mut one = pod(&format!("p{}", running.len()), random.random_range(0..PRIORITIES), cores);
            one["metadata"]["labels"]["app"] = json!(app(random.random_range(0..APPS)));
            one["spec"]["nodeName"] = json!(format!("node-{}", seed as usize * NODES_PER_CASE + node));
            match random.random_range(0..12) {
                0..=2 if !has_port => (one["spec"]["containers"][0]["ports"], has_port) = (port.clone(), true),
                3 => one["spec"]["affinity"] = shuns(json!({"role": "preemptor"})),
                _ => {}
            }
            running.push(one);
        }
    }
    let budgets =
        (0..random.random_range(0..=APPS)).map(|number| manifests::budget(&app(number), random.random_range(0..3)));
    let budgets = budgets.collect();
    let mut preemptor = pod("preemptor", random.random_range(2..=PRIORITIES), random.random_range(1..=5));
    preemptor["metadata"]["labels"]["role"] = json!("preemptor");
    let spec = &mut preemptor["spec"];
    spec["nodeSelector"] = json!({"case": name});
    match seed % 4 {
        1 => spec["containers"][0]["ports"] = port,
        2 => spec["affinity"] = shuns(json!({"app": app(0)})),
        3 => {
            spec["topologySpreadConstraints"] = json!([{"topologyKey": HOSTNAME, "maxSkew": 1,
                "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {"matchLabels": {"app": app(0)}}}]);
        }
        _ => {}
    }
    Case { name, running, budgets, preemptor }
}

/// The nominated node and the victims of each case.
async fn decide(plane: &Plane, cases: &[Case]) -> Result<Vec<String>, Error> {
    let api = plane.api(0);
    for priority in 0..=PRIORITIES {
        api.create(PRIORITY_CLASSES, &manifests::priority_class(priority)).await?;
    }
    plane.add_nodes(cases.len() * NODES_PER_CASE).await?;
    plane
        .for_each(cases.len() * NODES_PER_CASE, async |api, number| {
            let (path, case) = (format!("{NODES}/node-{number}"), &cases[number / NODES_PER_CASE].name);
            api.patch(&path, &json!({"metadata": {"labels": {"case": case}}})).await?;
            api.patch(&format!("{path}/status"), &json!({"status": {"allocatable": {"cpu": CORES.to_string()}}})).await
        })
        .await?;
    plane.for_each(cases.len(), async |api, number| start(api, &cases[number]).await).await?;
    plane.settle().await;
    plane.for_each(cases.len(), async |api, number| api.create(PODS, &cases[number].preemptor).await).await?;
    wait("a condition of each important pod", DEADLINE, async || {
        let pods = api.get(&format!("{PODS}?labelSelector=role")).await?;
        Ok(items(&pods).all(|pod| pod["status"]["conditions"].is_array()).then_some(()))
    })
    .await?;
    // Kubernetes deletes victims after it has nominated the pod.
    plane.settle().await;
    let mut decisions = Vec::new();
    for case in cases {
        let pods = api.get(&format!("{PODS}?labelSelector=case%3D{}", case.name)).await?;
        let node = items(&pods).find_map(|pod| pod["status"]["nominatedNodeName"].as_str());
        let victims = items(&pods).filter(|pod| pod["metadata"]["deletionTimestamp"].is_string());
        let victims: Vec<&str> = victims.filter_map(|pod| pod["metadata"]["name"].as_str()).collect();
        decisions.push(format!("{} {victims:?}", node.unwrap_or("no node")));
    }
    Ok(decisions)
}

/// Creates the running pods of a case, with start times in the order of their creation, and their budgets.
async fn start(api: &crate::api::Api, case: &Case) -> Result<(), Error> {
    for (minute, pod) in case.running.iter().enumerate() {
        api.create(PODS, pod).await?;
        let mut status = manifests::ready_pod_status();
        status["status"]["startTime"] = json!(format!("2020-01-01T00:{minute:02}:00Z"));
        api.patch(&format!("{PODS}/{}/status", pod["metadata"]["name"].as_str().unwrap_or_default()), &status).await?;
    }
    for budget in &case.budgets {
        api.create(BUDGETS, budget).await?;
    }
    Ok(())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list["items"].as_array().into_iter().flatten()
}
