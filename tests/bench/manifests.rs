//! The objects that benchmarks create, which are the same for Barque and Kubernetes.

use serde_json::{Value, json};

pub const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
pub const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
pub const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";
pub const NODES: &str = "/api/v1/nodes";
pub const PODS: &str = "/api/v1/namespaces/default/pods";
pub const PRIORITY_CLASSES: &str = "/apis/scheduling.k8s.io/v1/priorityclasses";

/// Pods of each Deployment that fills a cluster.
pub const REPLICAS: usize = 50;
pub const HOSTNAME: &str = "kubernetes.io/hostname";
const ZONE: &str = "topology.kubernetes.io/zone";

/// The scheduling constraints of a Deployment's pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Constraint {
    /// None
    Plain,
    /// Required anti-affinity: at most one pod of a Deployment per node
    AntiAffinity,
    /// A required topology spread over zones, with a skew of 1
    Spread,
}

impl Constraint {
    /// Its name in results.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "plain",
            Self::AntiAffinity => "anti-affinity",
            Self::Spread => "spread",
        }
    }
}

/// A name that is not in use.
pub fn unique(prefix: &str) -> String {
    format!("{prefix}-{}", base::random::suffix(10))
}

pub fn config_map(name: &str, value: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"value": value}})
}

/// A Node in one of three zones.
pub fn node(name: &str, number: usize) -> Value {
    let labels = json!({HOSTNAME: name, ZONE: format!("zone-{}", number % 3)});
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels}})
}

pub fn ready_node_status() -> Value {
    let now = now();
    let resources = json!({"cpu": "32", "memory": "128Gi", "pods": "250"});
    let ready = json!({"type": "Ready", "status": "True", "lastHeartbeatTime": now, "lastTransitionTime": now});
    json!({"status": {"capacity": resources, "allocatable": resources, "conditions": [ready]}})
}

pub fn ready_pod_status() -> Value {
    let now = now();
    let conditions = ["PodScheduled", "Initialized", "ContainersReady", "Ready"]
        .map(|kind| json!({"type": kind, "status": "True", "lastTransitionTime": now}));
    json!({"status": {"phase": "Running", "conditions": conditions}})
}

pub fn priority_class(value: i32) -> Value {
    let metadata = json!({"name": format!("priority-{value}")});
    json!({"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": metadata, "value": value})
}

/// A disruption budget for the pods with this label `app`.
pub fn budget(app: &str, available_min: u32) -> Value {
    json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": app},
        "spec": {"minAvailable": available_min, "selector": {"matchLabels": {"app": app}}}})
}

/// A pod without an owner.
pub fn pod(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": pod_spec()})
}

pub fn deployment(name: &str, replicas: usize, constraint: Constraint) -> Value {
    let labels = json!({"app": name});
    let selector = json!({"matchLabels": labels});
    let mut spec = pod_spec();
    match constraint {
        Constraint::Plain => {}
        Constraint::AntiAffinity => {
            let term = json!({"topologyKey": HOSTNAME, "labelSelector": selector});
            spec["affinity"] = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
        }
        Constraint::Spread => {
            spec["topologySpreadConstraints"] = json!([
                {"topologyKey": ZONE, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector}
            ]);
        }
    }
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"replicas": replicas, "selector": selector, "template": {"metadata": {"labels": labels}, "spec": spec}},
    })
}

/// Deployment `number` of those that together have `pods` pods; there are `pods.div_ceil(REPLICAS)` of them.
pub fn deployment_among(prefix: &str, number: usize, pods: usize, constraint: Constraint) -> Value {
    deployment(&format!("{prefix}-{number}"), REPLICAS.min(pods - number * REPLICAS), constraint)
}

fn pod_spec() -> Value {
    let requests = json!({"cpu": "100m", "memory": "128Mi"});
    json!({"containers": [{"name": "main", "image": "app:1", "resources": {"requests": requests}}]})
}

fn now() -> String {
    format!("{:.0}", jiff::Timestamp::now())
}
