//! Masters of a local cluster that a test runs by itself, one at a time, as their services would.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use client::{Call, Client};
use harness::{Cluster, Master};
use nix::sys::signal::Signal;
use serde_json::Value;
use testkit::{PATIENCE, until_async};

/// The program.
pub const BARQUE: &str = env!("CARGO_BIN_EXE_barque");

/// The configuration of a master.
pub fn config(cluster: &Cluster, master: &str) -> PathBuf {
    cluster.dir().join(master).join("config.json")
}

/// Ends a master of the cluster as a power cut would.
pub fn kill(cluster: &Cluster, master: &Master) {
    cluster.signal(master.pid, Signal::SIGKILL).expect("it runs");
    cluster.ended(master.pid).expect("it ends");
}

/// A master that ends with the test.
pub struct Running(pub Child);

impl Running {
    /// Ends it as a power cut would.
    pub fn kill(&mut self) {
        self.0.kill().expect("it runs");
        self.0.wait().expect("it ends");
    }

    /// Waits until it has ended as one that is no member any longer.
    pub async fn ends_as_removed(&mut self) {
        let status = until_async("a removed master ends", async || self.0.try_wait().expect("its state")).await;
        assert_eq!(status.code(), Some(3));
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Runs a master as its service would.
pub fn run(cluster: &Cluster, master: &str) -> Running {
    spawn(cluster, master, Command::new(BARQUE).args(["master", "--config"]).arg(config(cluster, master)))
}

/// Runs a command in the place of a master or node, with its log.
pub fn spawn(cluster: &Cluster, name: &str, command: &mut Command) -> Running {
    let log = std::fs::File::options().append(true).open(cluster.dir().join(name).join("log")).expect("its log");
    Running(command.stdout(Stdio::null()).stderr(log).spawn().expect("the program"))
}

/// A shell that runs `script` while a copy of a master's folder on a disk of 400 MiB stands in its place. It has the program in `$0`,
/// the configuration in `$1` and the folder in `$folder`.
pub fn on_small_disk(cluster: &Cluster, master: &str, script: &str) -> Command {
    let mount = r#"folder=$(dirname "$1"); cd "$folder" && mount -t tmpfs -o size=400m small "$folder" && cp -a . "$folder" && cd / || exit"#;
    let mut command = testkit::unshare_mounts(&[]);
    command.args(["sh", "-c", &format!("{mount}\n{script}"), BARQUE]).arg(config(cluster, master));
    command
}

/// Sets the part `backups` in the configuration of a master.
pub fn configure_backups(cluster: &Cluster, master: &str, backups: Value) {
    let path = config(cluster, master);
    let mut file: Value = serde_json::from_slice(&std::fs::read(&path).expect("a file")).expect("JSON");
    file["backups"] = backups;
    std::fs::write(&path, file.to_string()).expect("a file");
}

/// Has one master make a backup.
pub async fn make_backup(client: &Client) -> Result<Value, client::Error> {
    let call = Call::new(http::Method::POST, "/barque/v1/backups").deadline(PATIENCE);
    client.request_to(&client.endpoints().current(), call).await?.json("a backup")
}

/// The first successful answer of one master.
pub async fn get(client: &Client, path: &str) -> Value {
    wait(client, path, &format!("an answer to GET {path}"), |_| true).await
}

/// One answer of one master; text where it is no JSON.
pub async fn ask(client: &Client, path: &str) -> Option<Value> {
    let call = Call::get(path).deadline(Duration::from_secs(2));
    let answer = client.request_to(&client.endpoints().current(), call).await.ok()?;
    let text = || Value::String(String::from_utf8_lossy(&answer.body).into_owned());
    answer.status.is_success().then(|| answer.json(path).unwrap_or_else(|_| text()))
}

/// Waits until a master's answer fulfils a condition.
pub async fn wait(client: &Client, path: &str, what: &str, is_so: impl Fn(&Value) -> bool) -> Value {
    until_async(what, async || match ask(client, path).await {
        Some(answer) if is_so(&answer) => Ok(answer),
        answer => Err(format!("{answer:?}")),
    })
    .await
}
