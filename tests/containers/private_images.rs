//! Images of a registry that asks for a login, as teams have them.

use std::collections::HashMap;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chaos::{Cluster, IMAGE};
use serde_json::{Value, json};

use super::{apply, cluster, ok, until, wait};

const LOGIN: &str = "team:hunter2";

/// A registry on a loopback address, where Docker needs no certificate, with one image of the test.
struct Registry {
    address: SocketAddr,
    image: String,
}

/// The content type and the bytes of each path.
type Content = HashMap<String, (&'static str, Vec<u8>)>;

impl Registry {
    /// Serves [`IMAGE`] under another name and with another id.
    fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("an address");
        let content = Arc::new(content());
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let content = Arc::clone(&content);
                std::thread::spawn(move || serve(&stream, &content));
            }
        });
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

fn digest(folder: &Path, bytes: &[u8]) -> String {
    let path = folder.join("digested");
    std::fs::write(&path, bytes).expect("a file");
    let sum = run(Command::new("sha256sum").arg(&path));
    format!("sha256:{}", sum.split(' ').next().expect("a sum"))
}

/// The image as a registry has it: a manifest, which names its configuration and its layers by their digests.
fn content() -> Content {
    let folder = tempfile::tempdir().expect("a folder");
    let archive = folder.path().join("image.tar");
    run(Command::new("docker").args(["image", "save", IMAGE, "--output"]).arg(&archive));
    run(Command::new("tar").arg("-C").arg(folder.path()).arg("-xf").arg(&archive));
    let read = |name: &Value| std::fs::read(folder.path().join(name.as_str().expect("a name"))).expect("a file");
    let saved: Value = serde_json::from_slice(&read(&json!("manifest.json"))).expect("JSON");
    let mut config: Value = serde_json::from_slice(&read(&saved[0]["Config"])).expect("JSON");
    // Another configuration is another image: the one that is loaded already stays for all.
    config["config"]["Labels"] = json!({"of": "a private registry"});
    let config = config.to_string().into_bytes();
    let mut content = Content::new();
    let mut blob = |bytes: Vec<u8>, media_type: &str| {
        let digest = digest(folder.path(), &bytes);
        let described = json!({"mediaType": media_type, "size": bytes.len(), "digest": digest});
        content.insert(format!("/v2/team/app/blobs/{digest}"), ("application/octet-stream", bytes));
        described
    };
    let config = blob(config, "application/vnd.docker.container.image.v1+json");
    let layers = saved[0]["Layers"].as_array().expect("layers").iter();
    let layers: Vec<Value> =
        layers.map(|layer| blob(read(layer), "application/vnd.docker.image.rootfs.diff.tar.gzip")).collect();
    let media_type = "application/vnd.docker.distribution.manifest.v2+json";
    let manifest = json!({"schemaVersion": 2, "mediaType": media_type, "config": config, "layers": layers});
    // Another image, whose layer is not what its digest says.
    let mut broken = manifest.clone();
    let missing = digest(folder.path(), b"a layer");
    let other = json!({"os": "linux", "rootfs": {"type": "layers", "diff_ids": [missing]}});
    broken["config"] = blob(other.to_string().into_bytes(), "application/vnd.docker.container.image.v1+json");
    broken["layers"] = json!([blob(b"a layer".to_vec(), "application/vnd.docker.image.rootfs.diff.tar.gzip")]);
    content.insert(format!("/v2/team/app/blobs/{missing}"), ("application/octet-stream", b"damaged".to_vec()));
    for (tag, manifest) in [("1", manifest), ("broken", broken)] {
        let manifest = manifest.to_string().into_bytes();
        for version in [digest(folder.path(), &manifest), tag.to_owned()] {
            content.insert(format!("/v2/team/app/manifests/{version}"), (media_type, manifest.clone()));
        }
    }
    content.insert("/v2/".to_owned(), ("application/json", b"{}".to_vec()));
    content
}

/// Answers the requests of one connection.
fn serve(stream: &TcpStream, content: &Content) {
    let _ = stream.set_read_timeout(Some(Duration::from_secs(30)));
    // Docker tries TLS first, whose first byte is this.
    let mut first = [0];
    if !matches!(stream.peek(&mut first), Ok(1)) || first == [0x16] {
        return;
    }
    let mut lines = BufReader::new(stream).lines();
    while let Some(Ok(request)) = lines.next() {
        let headers: Vec<String> = lines.by_ref().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
        let wanted = format!("basic {}", STANDARD.encode(LOGIN)).to_ascii_lowercase();
        let knows = headers.iter().any(|header| {
            header.to_ascii_lowercase().strip_prefix("authorization: ").is_some_and(|value| value == wanted)
        });
        let mut parts = request.split(' ');
        let (method, path) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        let refusal = br#"{"errors": [{"code": "UNAUTHORIZED", "message": "ask the harbour master"}]}"#.to_vec();
        let (status, (kind, body)) = match content.get(path) {
            _ if !knows => ("401 Unauthorized", ("application/json", refusal)),
            Some(found) => ("200 OK", found.clone()),
            None => (
                "404 Not Found",
                (
                    "application/json",
                    br#"{"errors": [{"code": "MANIFEST_UNKNOWN", "message": "no such cargo"}]}"#.to_vec(),
                ),
            ),
        };
        let length = body.len();
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: {kind}\r\nContent-Length: {length}\r\n\
             Docker-Distribution-Api-Version: registry/2.0\r\nWWW-Authenticate: Basic realm=\"harbour\"\r\n\r\n"
        );
        let mut writer = stream;
        let sent = writer.write_all(head.as_bytes());
        if sent.and_then(|()| if method == "HEAD" { Ok(()) } else { writer.write_all(&body) }).is_err() {
            return;
        }
    }
}

/// Waits for an event of a pod that has all of `words`.
fn told(cluster: &Cluster, pod: &str, words: &[&str]) {
    let selected = format!("involvedObject.name={pod}");
    wait(cluster, &format!("an event of {pod} with {words:?}"), || {
        let events =
            cluster.kubectl(&["get", "events", "--field-selector", &selected, "-o", "jsonpath={.items[*].message}"])?;
        Ok(words.iter().all(|word| events.contains(word)).then_some(()))
    });
}

#[test]
fn a_private_image_needs_its_secret() {
    let Some(cluster) = cluster() else { return };
    let registry = Registry::start();
    let running = |pod: &str| until(&cluster, pod, "{.status.phase}", "Running");

    apply(&cluster, &registry.pod("without", "IfNotPresent", &[]));
    told(&cluster, "without", &["asked without a login", &registry.address.to_string()]);

    apply(&cluster, &registry.pull_secret("wrong", "team:guess"));
    apply(&cluster, &registry.pod("with-wrong", "IfNotPresent", &["wrong", "absent"]));
    told(
        &cluster,
        "with-wrong",
        &[
            "ask the harbour master",
            "in Secret \"wrong\"",
            "Secret \"absent\", which imagePullSecrets names, does not exist",
        ],
    );

    // The right one is the second of two.
    apply(&cluster, &registry.pull_secret("right", LOGIN));
    apply(&cluster, &registry.pod("with-right", "IfNotPresent", &["wrong", "right"]));
    running("with-right");

    for (tag, words) in [("absent", "no such cargo"), ("broken", "digest")] {
        let mut pod = registry.pod(tag, "IfNotPresent", &["right"]);
        pod["spec"]["containers"][0]["image"] = json!(format!("{}/team/app:{tag}", registry.address));
        apply(&cluster, &pod);
        told(&cluster, tag, &[words]);
    }

    // The image is on the node now, and is still nobody else's.
    apply(&cluster, &registry.pod("thief", "IfNotPresent", &[]));
    told(&cluster, "thief", &["asked without a login"]);
    apply(&cluster, &registry.pod("quiet-thief", "Never", &["wrong"]));
    told(&cluster, "quiet-thief", &["was pulled with a login that this pod does not have"]);
    apply(&cluster, &registry.pod("owner", "Never", &["right"]));
    running("owner");

    // A pod that gets the image later needs the login at its next start.
    let mut pod = registry.pod("changed", "IfNotPresent", &[]);
    pod["spec"]["containers"][0]["image"] = json!(IMAGE);
    pod["spec"]["containers"][0]["command"] = json!(["sleep", "5"]);
    apply(&cluster, &pod);
    running("changed");
    ok(&cluster, &["set", "image", "pod/changed", &format!("main={}", registry.image)]);
    told(&cluster, "changed", &["asked without a login"]);

    // Pods get the Secrets of their account, unless they name their own.
    ok(&cluster, &["create", "serviceaccount", "crew"]);
    ok(&cluster, &["patch", "serviceaccount", "crew", "-p", r#"{"imagePullSecrets": [{"name": "right"}]}"#]);
    let mut pod = registry.pod("of-the-crew", "Always", &[]);
    pod["spec"]["serviceAccountName"] = json!("crew");
    apply(&cluster, &pod);
    running("of-the-crew");

    let events = ok(&cluster, &["get", "events", "-o", "json"]);
    assert!(!events.contains("hunter2") && !events.contains("guess"), "a password is in an event");
    ok(&cluster, &["delete", "pods", "--all", "--timeout=60s"]);
}
