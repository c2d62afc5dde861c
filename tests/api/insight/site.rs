//! A cluster with its users, and the objects that the tests put into it.

use std::io::{Seek, Write};
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::{Cluster, IMAGE, Shape};
use serde_json::{Value, json};

pub const BARQUE: &str = env!("CARGO_BIN_EXE_barque");

pub struct Site {
    pub cluster: Cluster,
    pub admin: PathBuf,
}

/// What `barque` has printed on both streams, and its exit code.
#[derive(Debug)]
pub struct Answer {
    pub code: i32,
    pub text: String,
}

impl Answer {
    pub fn first_line(&self) -> &str {
        self.text.lines().next().unwrap_or_default()
    }
}

impl Site {
    pub fn start(masters: u8, nodes: u8, runtime: &'static str) -> Self {
        // Only failovers need short timers, with which a loaded machine loses nodes.
        let start = if masters > 1 { Cluster::for_failover } else { Cluster::start };
        let cluster = start(Path::new(BARQUE), Shape { masters, nodes, runtime }).expect("a cluster");
        Self { admin: cluster.kubeconfig(), cluster }
    }

    #[track_caller]
    pub fn kubectl(&self, line: &str) -> String {
        self.cluster.kubectl(&line.split(' ').collect::<Vec<_>>()).unwrap_or_else(|error| panic!("{error}"))
    }

    pub fn apply_text(&self, manifest: &str) {
        let path = self.cluster.dir().join("manifest");
        std::fs::write(&path, manifest).expect("a file");
        self.kubectl(&format!("apply -f {}", path.display()));
    }

    pub fn apply(&self, items: &[Value]) {
        self.apply_text(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string());
    }

    /// The kubeconfig of a new user; `access` are flags of `barque kubeconfig`.
    pub fn user(&self, name: &str, access: &str) -> PathBuf {
        let mut command = Command::new(BARQUE);
        command.args(["kubeconfig", "--user", name]).args(access.split(' ')).arg("--kubeconfig").arg(&self.admin);
        let (output, path) = (command.output().expect("the program"), self.cluster.dir().join(name));
        assert!(output.status.success(), "{output:?}");
        std::fs::write(&path, output.stdout).expect("a file");
        path
    }
}

/// Runs `barque` with these arguments and this standard input.
pub fn barque(kubeconfig: &Path, line: &str, input: &[u8]) -> Answer {
    let mut stdin = tempfile::tempfile().expect("a file");
    stdin.write_all(input).and_then(|()| stdin.rewind()).expect("the input");
    let output =
        Command::new(BARQUE).args(line.split_whitespace()).arg("--kubeconfig").arg(kubeconfig).stdin(stdin).output();
    let output = output.expect("the program");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
    Answer { code: output.status.code().expect("an exit code"), text }
}

/// Runs `barque why` with these arguments.
pub fn why(kubeconfig: &Path, line: &str) -> Answer {
    barque(kubeconfig, &format!("why {line}"), b"")
}

/// `base` with a JSON merge patch.
pub fn merged(mut base: Value, patch: &Value) -> Value {
    json_patch::merge(&mut base, patch);
    base
}

/// An object of a kind, named `NAME` or `NAMESPACE/NAME`.
pub fn object(kind: &str, name: &str, fields: &Value) -> Value {
    let version = match kind {
        "Deployment" | "StatefulSet" | "DaemonSet" => "apps/v1",
        "Job" | "CronJob" => "batch/v1",
        "Ingress" | "NetworkPolicy" => "networking.k8s.io/v1",
        "HorizontalPodAutoscaler" => "autoscaling/v2",
        "PodDisruptionBudget" => "policy/v1",
        "APIService" => "apiregistration.k8s.io/v1",
        _ => "v1",
    };
    let metadata =
        name.split_once('/').map_or(json!({"name": name}), |(of, name)| json!({"namespace": of, "name": name}));
    merged(json!({"apiVersion": version, "kind": kind, "metadata": metadata}), fields)
}

/// A pod or workload with the label `app`, whose one container sleeps. `pod` and `container` are patches.
pub fn workload(kind: &str, name: &str, pod: &Value, container: &Value) -> Value {
    let labels = json!({"app": name.rsplit('/').next()});
    let container = merged(json!({"name": "main", "image": IMAGE, "command": ["sleep", "1000000"]}), container);
    let spec = merged(json!({"terminationGracePeriodSeconds": 1, "containers": [container]}), pod);
    let template = json!({"metadata": {"labels": labels}, "spec": spec});
    let fields = match kind {
        "Pod" => template,
        "Job" => json!({"spec": {"template": merged(template, &json!({"spec": {"restartPolicy": "Never"}}))}}),
        _ => json!({"spec": {"selector": {"matchLabels": labels}, "template": template}}),
    };
    object(kind, name, &fields)
}

/// The same workload with more fields in its spec.
pub fn with(workload: Value, spec: &Value) -> Value {
    merged(workload, &json!({"spec": spec}))
}

/// The patch of a container that runs a shell script.
pub fn script(text: &str) -> Value {
    json!({"command": ["sh", "-c", text]})
}

pub fn service(name: &str, app: &str, target_port: &Value) -> Value {
    object(
        "Service",
        name,
        &json!({"spec": {"selector": {"app": app}, "ports": [{"port": 80, "targetPort": target_port}]}}),
    )
}

pub fn ingress(name: &str, service: &str, spec: &Value) -> Value {
    let backend = json!({"service": {"name": service, "port": {"number": 80}}});
    let rule = json!({"host": "shop.example.com", "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}});
    with(object("Ingress", name, &json!({"spec": {"ingressClassName": "edge", "rules": [rule]}})), spec)
}
