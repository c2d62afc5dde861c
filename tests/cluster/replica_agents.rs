//! A fixture for replicated volumes without DRBD: one real master, Nodes that are plain objects, and the messages that
//! their agents would send (`replica_model::api`).

use std::path::Path;

use harness::Cluster;
use serde_json::{Value, json};
use testkit::until;

use crate::deployed::BARQUE;

/// A master whose agents are played by the test. Claims and pods are in the namespace `default`.
pub struct Agents {
    pub cluster: Cluster,
}

impl Agents {
    /// Starts a master with Ready nodes of 4 cores. Each has a name, and its space for volumes.
    pub fn start(nodes: &[(&str, &str)]) -> Self {
        let agents = Self { cluster: Cluster::without_agents(Path::new(BARQUE)).expect("a master") };
        for (name, space) in nodes {
            agents.add_node(name, space);
        }
        until("the class", || agents.cluster.kubectl(&["get", "storageclass/replicated", "serviceaccount/default"]));
        agents
    }

    pub fn add_node(&self, name: &str, space: &str) {
        let amounts = json!({"cpu": "4", "memory": "8Gi", "pods": "110", "volumes.barque/room": space});
        let metadata = json!({"name": name, "labels": {"kubernetes.io/hostname": name},
            "annotations": {"volumes.barque/drbd": "8.4.11"}});
        self.create(&json!({"apiVersion": "v1", "kind": "Node", "metadata": metadata,
            "status": {"capacity": amounts, "allocatable": amounts}}));
        self.set_ready(name, true);
    }

    /// Makes a node Ready, or unreachable.
    pub fn set_ready(&self, node: &str, is_ready: bool) {
        let (status, reason) = if is_ready { ("True", "KubeletReady") } else { ("Unknown", "NodeStatusUnknown") };
        let now = format!("{:.0}", base::clock::now());
        let ready = json!({"type": "Ready", "status": status, "reason": reason, "lastHeartbeatTime": now,
            "lastTransitionTime": now});
        self.kubectl(&format!(
            "patch node {node} --subresource status -p {}",
            json!({"status": {"conditions": [ready]}})
        ));
    }

    /// Runs kubectl with arguments that are separated by spaces.
    #[track_caller]
    pub fn kubectl(&self, line: &str) -> String {
        self.cluster.kubectl(&line.split(' ').collect::<Vec<_>>()).expect(line)
    }

    #[track_caller]
    pub fn create(&self, object: &Value) {
        self.kubectl(&format!("create -f {}", self.file(object)));
    }

    /// Creates a replicated claim, and a Deployment of the same name whose pod asks for one core and has the label
    /// `tier=database`. The pod prefers the node `primary`. `affinity` may have more rules, or be null. Returns once the
    /// volume has its two nodes.
    pub fn database(&self, name: &str, primary: &str, mut affinity: Value) {
        let claim = json!({"storageClassName": "replicated", "accessModes": ["ReadWriteOnce"],
            "resources": {"requests": {"storage": "1Gi"}}});
        self.create(
            &json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": claim}),
        );
        let on_primary = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [primary]});
        affinity["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] =
            json!([{"weight": 100, "preference": {"matchExpressions": [on_primary]}}]);
        let pod = json!({"affinity": affinity,
            "containers": [{"name": "db", "image": "db:1", "resources": {"requests": {"cpu": "1"}}}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]});
        let template = json!({"metadata": {"labels": {"app": name, "tier": "database"}}, "spec": pod});
        self.create(&json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
            "spec": {"selector": {"matchLabels": {"app": name}}, "template": template}}));
        until("the second node", || self.copies(name)["nodes"][1].is_string());
        assert_eq!(self.nodes(name)[0], primary);
    }

    /// The entry of a claim in `barque volume list`; null if it has none.
    pub fn copies(&self, claim: &str) -> Value {
        let listed = self.cluster.administer("volume list -o json").expect("the volumes");
        let listed: Value = serde_json::from_str(&listed).expect("JSON");
        let mut volumes = listed["volumes"].as_array().into_iter().flatten();
        volumes.find(|volume| volume["claim"] == claim).cloned().unwrap_or_default()
    }

    pub fn await_health(&self, claim: &str, health: &str) {
        until(&format!("the state {health}"), || {
            let copies = self.copies(claim);
            if copies["health"] == health { Ok(()) } else { Err(copies) }
        });
    }

    /// The name of a claim's volume, and its `replica_model::Replication`.
    pub fn replication(&self, claim: &str) -> (String, Value) {
        let name = self.kubectl(&format!("get pvc {claim} -o jsonpath={{.spec.volumeName}}"));
        let volume: Value = serde_json::from_str(&self.kubectl(&format!("get pv {name} -o json"))).expect("JSON");
        let annotation = volume["metadata"]["annotations"]["volumes.barque/replication"].as_str().expect("a record");
        (name, serde_json::from_str(annotation).expect("JSON"))
    }

    /// The nodes of the primary and of the secondary.
    pub fn nodes(&self, claim: &str) -> [String; 2] {
        let (_, replication) = self.replication(claim);
        ["primary", "secondary"].map(|role| replication["record"][role]["node"].as_str().expect("a node").to_owned())
    }

    /// Sends a message of a node that has saved the current record. `request` may be null. The report is that of a
    /// healthy replica, with the fields of `report` in addition.
    pub fn send(&self, claim: &str, node: &str, request: Value, report: Value) {
        let (volume, replication) = self.replication(claim);
        let record = &replication["record"];
        let mut whole = json!({"hasImage": true, "bytes": 1 << 30, "isPublished": record["primary"]["node"] == node});
        for (field, value) in report.as_object().into_iter().flatten() {
            whole[field] = value.clone();
        }
        let message = json!({"volume": volume, "uid": replication["uid"], "epoch": record["version"]["epoch"],
            "saved": record, "request": request, "report": whole});
        let caller = format!("--as system:node:{node} --as-group system:nodes");
        self.kubectl(&format!("{caller} create --raw /barque/v1/replicas -f {}", self.file(&message)));
    }

    /// [`Self::send`] with the report of a healthy replica.
    pub fn request(&self, claim: &str, node: &str, request: Value) {
        self.send(claim, node, request, Value::Null);
    }

    /// Begins a synchronization of a volume whose primary writes alone.
    pub fn pair(&self, claim: &str) {
        let [primary, secondary] = self.nodes(claim);
        self.request(claim, &secondary, json!("ready"));
        self.request(claim, &primary, json!("pair"));
    }

    /// Makes both copies of a new volume current, with the attachments 1 and 2, and lets its pod run.
    pub fn synchronize(&self, claim: &str) {
        let [primary, secondary] = self.nodes(claim);
        self.request(claim, &primary, json!({"register": {"attachment": 1}}));
        self.request(claim, &primary, json!("fence"));
        self.request(claim, &secondary, json!({"register": {"attachment": 2}}));
        self.pair(claim);
        self.request(claim, &primary, json!("synced"));
        let running = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
        self.kubectl(&format!("patch pod {} --subresource status -p {running}", self.pod(claim)));
        self.await_health(claim, "InSync");
    }

    /// The name of the first pod of a [`Self::database`].
    pub fn pod(&self, name: &str) -> String {
        self.kubectl(&format!("get pods -l app={name} -o jsonpath={{.items[0].metadata.name}}"))
    }

    /// Writes a request's body, and returns the file's path.
    pub fn file(&self, body: &Value) -> String {
        let path = self.cluster.dir().join("request.json");
        std::fs::write(&path, body.to_string()).expect("a file");
        path.display().to_string()
    }
}
