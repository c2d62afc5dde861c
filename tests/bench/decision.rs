//! The scheduler's decision alone, in this process: no store, no writes and no network.

use std::sync::Arc;
use std::time::{Duration, Instant};

use harness::Error;
use objects::selector::Labels;
use scheduler::{NodeInfo, Planner, Snapshot, Templates};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::options::{Options, System};
use crate::results::{Key, Results};

const HOST: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";

#[derive(Debug, clap::Args)]
pub struct Arguments {
    /// Nodes, in three zones
    #[arg(long, default_value_t = 5000)]
    nodes: usize,
    /// Deployments, scheduled one after the other
    #[arg(long, default_value_t = 1000)]
    deployments: usize,
    /// Pods of each Deployment
    #[arg(long, default_value_t = 50)]
    replicas: usize,
}

/// Makes the scheduling constraints of a pod from the selector of its Deployment.
type Constraints = fn(Value) -> Value;

const CASES: [(&str, Constraints); 3] = [
    ("plain", |_| json!({})),
    ("anti-affinity", |selector| {
        let terms = json!([{"labelSelector": selector, "topologyKey": HOST}]);
        json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}}})
    }),
    ("spread", |selector| {
        json!({"topologySpreadConstraints":
            [{"labelSelector": selector, "topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule"}]})
    }),
];

pub fn measure(options: &Options, arguments: &Arguments, results: &mut Results) -> Result<(), Error> {
    let pods = arguments.deployments * arguments.replicas;
    for _ in options.runs(3) {
        for (case, constraints) in CASES {
            let rate = pods as f64 / schedule(arguments, constraints)?.as_secs_f64();
            results.record(Key::new("decision", case, arguments.nodes, System::Barque), &[("per_second", rate)])?;
        }
    }
    Ok(())
}

/// The time from decoded pods to their nodes.
fn schedule(arguments: &Arguments, constraints: Constraints) -> Result<Duration, Error> {
    let (mut snapshot, mut planner, mut templates) = (Snapshot::default(), Planner::default(), Templates::default());
    for number in 0..arguments.nodes {
        snapshot.set_node(NodeInfo::of(typed(node(number))?));
    }
    let mut took = Duration::ZERO;
    for deployment in 0..arguments.deployments {
        let app = format!("app-{deployment}");
        let selector = Labels::parse(&format!("app={app}")).ok();
        snapshot.set_selector(&objects::Key::new("replicasets.apps", "default", &app), selector);
        let pods = (0..arguments.replicas).map(|replica| typed(pod(&app, replica, constraints)));
        let pods = pods.collect::<Result<Vec<_>, _>>()?;
        let began = Instant::now();
        let pending: Vec<_> = pods.iter().map(|pod| Arc::new(templates.read(pod))).collect();
        let plan = planner.plan(&mut snapshot, &pending, &[]);
        took += began.elapsed();
        if let Some(failure) = plan.unschedulable.first() {
            return Err(Error::broken("all pods fit", format!("{app}: {} Use more --nodes.", failure.message)));
        }
    }
    Ok(took)
}

fn node(number: usize) -> Value {
    let name = format!("n{number}");
    json!({"metadata": {"name": name, "uid": name, "labels": {HOST: name, ZONE: format!("z{}", number % 3)}},
        "status": {"allocatable": {"cpu": "32", "memory": "128Gi", "pods": "250"},
            "conditions": [{"type": "Ready", "status": "True"}]}})
}

fn pod(app: &str, replica: usize, constraints: Constraints) -> Value {
    let (name, labels) = (format!("{app}-{replica}"), json!({"app": app}));
    let mut spec = constraints(json!({"matchLabels": labels}));
    spec["containers"] =
        json!([{"name": "c", "image": "app:1", "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}}}]);
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": app, "uid": app, "controller": true});
    json!({"metadata": {"name": name, "namespace": "default", "uid": name, "labels": labels, "ownerReferences": [owner]},
        "spec": spec})
}

fn typed<T: DeserializeOwned>(value: Value) -> Result<T, Error> {
    serde_json::from_value(value).map_err(|error| Error::system("decode a generated object")(error.into()))
}
