//! Images of a registry that asks for a login, as teams have them.

use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use harness::registry::Repository;
use harness::{Cluster, IMAGE};
use serde_json::{Value, json};
use testkit::require;

use super::{apply, cluster, ok, until_event, until_phase};

const LOGIN: &str = "team:hunter2";

/// A registry that asks for [`LOGIN`], and its image that runs.
struct Registry {
    address: SocketAddr,
    image: String,
}

impl Registry {
    /// Serves [`IMAGE`] under another name and with another id.
    fn start() -> Self {
        let address = repository().serve(Some(format!("Basic {}", STANDARD.encode(LOGIN)))).expect("a port");
        Self { address, image: format!("{address}/team/app:1") }
    }

    fn pull_secret(&self, name: &str, login: &str) -> Value {
        let entry = json!({"auth": STANDARD.encode(login)});
        let file = json!({"auths": {self.address.to_string(): entry}}).to_string();
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "type": "kubernetes.io/dockerconfigjson",
            "stringData": {".dockerconfigjson": file}})
    }

    fn pod(&self, name: &str, policy: &str, secrets: &[&str]) -> Value {
        let secrets: Vec<Value> = secrets.iter().map(|name| json!({"name": name})).collect();
        let main =
            json!({"name": "main", "image": self.image, "imagePullPolicy": policy, "command": ["sleep", "1000"]});
        // The nodes of this cluster share an engine, and each of them records its own pulls.
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {"nodeName": "node-1",
            "terminationGracePeriodSeconds": 1, "imagePullSecrets": secrets, "containers": [main]}})
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        let _ = Command::new("docker").args(["image", "rm", "--force", &self.image]).stdout(Stdio::null()).status();
    }
}

fn run(command: &mut Command) -> String {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("text")
}

/// The configuration and the layers of [`IMAGE`].
pub(super) fn saved_image() -> (Value, Vec<Vec<u8>>) {
    let folder = tempfile::tempdir().expect("a folder");
    let archive = folder.path().join("image.tar");
    run(Command::new("docker").args(["image", "save", IMAGE, "--output"]).arg(&archive));
    run(Command::new("tar").arg("-C").arg(folder.path()).arg("-xf").arg(&archive));
    let read = |name: &Value| std::fs::read(folder.path().join(name.as_str().expect("a name"))).expect("a file");
    let saved: Value = serde_json::from_slice(&read(&json!("manifest.json"))).expect("JSON");
    let config = serde_json::from_slice(&read(&saved[0]["Config"])).expect("JSON");
    (config, saved[0]["Layers"].as_array().expect("layers").iter().map(read).collect())
}

/// The image that runs, one whose layer is not what its digest says, and one that takes minutes to come.
fn repository() -> Repository {
    let (mut config, layers) = saved_image();
    // Another configuration is another image: the one that is loaded already stays for all.
    config["config"]["Labels"] = json!({"of": "a private registry"});
    let mut repository = Repository::default();
    repository.add("1", &config, layers);
    repository.add_zeros("broken", 1, Duration::ZERO);
    repository.add_zeros("slow", 300, Duration::from_secs(1));
    repository
}

/// Waits for an event of a pod that has all of `words`.
fn told(cluster: &Cluster, pod: &str, words: &[&str]) {
    until_event(cluster, &format!("involvedObject.name={pod}"), words);
}

#[test]
fn private_image_needs_a_pull_secret_even_if_it_is_already_on_the_node() {
    require!(let Some(cluster) = cluster(), "a Docker engine");
    let registry = Registry::start();
    let running = |pod: &str| until_phase(&cluster, pod, "Running");

    apply(&cluster, &registry.pod("without", "IfNotPresent", &[]));
    told(&cluster, "without", &["tried without credentials", &registry.address.to_string()]);

    apply(&cluster, &registry.pull_secret("wrong", "team:guess"));
    apply(&cluster, &registry.pod("with-wrong", "IfNotPresent", &["wrong", "absent"]));
    told(
        &cluster,
        "with-wrong",
        &["ask the harbour master", "in Secret \"wrong\"", "image pull Secret \"absent\" not found"],
    );

    // The right one is the second of two.
    apply(&cluster, &registry.pull_secret("right", LOGIN));
    apply(&cluster, &registry.pod("with-right", "IfNotPresent", &["wrong", "right"]));
    running("with-right");

    for (tag, words) in [("slow", "Pulling image"), ("absent", "no such cargo"), ("broken", "digest")] {
        let mut pod = registry.pod(tag, "IfNotPresent", &["right"]);
        pod["spec"]["containers"][0]["image"] = json!(format!("{}/team/app:{tag}", registry.address));
        apply(&cluster, &pod);
        told(&cluster, tag, &[words]);
    }

    // The image is on the node now, and is still nobody else's.
    apply(&cluster, &registry.pod("thief", "IfNotPresent", &[]));
    told(&cluster, "thief", &["tried without credentials"]);
    apply(&cluster, &registry.pod("quiet-thief", "Never", &["wrong"]));
    told(&cluster, "quiet-thief", &["was pulled with credentials that this pod does not have"]);
    apply(&cluster, &registry.pod("owner", "Never", &["right"]));
    running("owner");

    // A pod that gets the image later needs the login at its next start.
    let mut pod = registry.pod("changed", "IfNotPresent", &[]);
    pod["spec"]["containers"][0]["image"] = json!(IMAGE);
    pod["spec"]["containers"][0]["command"] = json!(["sleep", "5"]);
    apply(&cluster, &pod);
    running("changed");
    ok(&cluster, &["set", "image", "pod/changed", &format!("main={}", registry.image)]);
    told(&cluster, "changed", &["tried without credentials"]);

    // Pods get the Secrets of their account, unless they name their own.
    ok(&cluster, &["create", "serviceaccount", "crew"]);
    ok(&cluster, &["patch", "serviceaccount", "crew", "-p", r#"{"imagePullSecrets": [{"name": "right"}]}"#]);
    let mut pod = registry.pod("of-the-crew", "Always", &[]);
    pod["spec"]["serviceAccountName"] = json!("crew");
    apply(&cluster, &pod);
    running("of-the-crew");

    // The long pull has held up none of these, and does not hold up the end of its pod.
    told(&cluster, "slow", &[" of 300 MiB"]);
    let events = ok(&cluster, &["get", "events", "-o", "json"]);
    assert!(!events.contains("hunter2") && !events.contains("guess"), "a password is in an event");
    ok(&cluster, &["delete", "pods", "--all", "--timeout=60s"]);
}
