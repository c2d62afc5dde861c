//! One master, and agents with simulated containers whose directories, addresses and clocks a test chooses.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};

use crate::deployed::{BARQUE, Place, Running, barque, free_ports, kubectl, until};

/// The cluster. Its node is `n1`.
pub struct NodeSite {
    pub master: Running,
    pub place: Place,
    cluster: String,
    folder: tempfile::TempDir,
}

impl NodeSite {
    /// Starts the master with a command that `prepare` has changed.
    pub fn start(prepare: impl FnOnce(&mut Command)) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let place = Place::for_failover(folder.path(), "m", "127.0.0.1", None);
        let mut command = Command::new(BARQUE);
        prepare(command.args(place.arguments()));
        let mut master = Running::start(&mut command, place.log());
        place.ready(&mut master);
        let kubeconfig = folder.path().join("kubeconfig");
        place.kubeconfig(&kubeconfig, &[&place.api]);
        let create =
            ["token", "create", "--role", "node", "--uses", "3", "--kubeconfig", &kubeconfig.to_string_lossy()];
        fs::write(folder.path().join("token"), barque(&create)).expect("a file");
        let cluster = master::cluster_id(&place.dir).expect("a cluster");
        Self { master, place, cluster, folder }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Starts an agent in `dir` at 127.0.0.`host`.
    pub fn agent(&self, dir: &str, name: &str, host: u8) -> Running {
        self.agent_with(Command::new(BARQUE), dir, name, host)
    }

    /// The same with the program and the environment of `command`.
    pub fn agent_with(&self, mut command: Command, dir: &str, name: &str, host: u8) -> Running {
        let [port] = free_ports();
        let file = json!({
            "name": name, "dir": self.path(dir), "masters": [self.place.api], "tokenFile": self.path("token"),
            "address": format!("127.0.0.{host}"), "port": port, "runtime": "sim",
        });
        let config = self.path(&format!("{dir}-{port}.json"));
        fs::write(&config, file.to_string()).expect("a file");
        Running::start(command.args(["node", "--config"]).arg(&config), &config.with_extension("log"))
    }

    /// Repeats a command until it succeeds, and returns its output.
    pub fn kubectl(&self, line: &str) -> String {
        until(line, || kubectl(&self.path("kubeconfig"), line).ok())
    }

    pub fn get(&self, object: &str) -> Value {
        serde_json::from_str(&self.kubectl(&format!("get {object} -o json"))).expect("JSON")
    }

    /// Waits until a running agent has made the node Ready at 127.0.0.`host`.
    pub fn await_node_at(&self, host: u8) {
        until(&format!("a ready node at 127.0.0.{host}"), || {
            let status = self.get("node n1")["status"].take();
            objects::conditions::field(&status, "Ready", "reason") == "KubeletReady"
                && status["addresses"][0]["address"] == format!("127.0.0.{host}")
        });
    }

    /// Runs a pod with these fields in its spec, and waits until it is ready. It stays while its node is away.
    pub fn run_pod(&self, name: &str, mut spec: Value) {
        spec["tolerations"] = json!([{"operator": "Exists"}]);
        self.kubectl(&format!("run {name} --image=sim --overrides={}", json!({"spec": spec})));
        self.kubectl(&format!("wait --for=condition=Ready pod/{name}"));
    }

    /// How many containers of `n1` run in `dir`.
    pub fn running_containers(&self, dir: &str) -> usize {
        let files = fs::read_dir(self.path(dir).join("sim").join(&self.cluster).join("n1")).expect("a folder");
        let records = files.flatten().filter_map(|file| serde_json::from_slice(&fs::read(file.path()).ok()?).ok());
        records.filter(|record: &Value| record.pointer("/Container/ended") == Some(&Value::Null)).count()
    }
}

impl Drop for NodeSite {
    fn drop(&mut self) {
        // A failure here must not hide that of the test.
        let _ = volumes::delete_memory_volumes(&self.cluster);
    }
}
