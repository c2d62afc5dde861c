//! Masters of a local cluster that a test runs by itself, one at a time, as their services would.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use chaos::{Cluster, Master};
use client::{Call, Client};
use nix::sys::signal::Signal;
use serde_json::Value;

/// The program.
pub const BARQUE: &str = env!("CARGO_BIN_EXE_barque");
const PATIENCE: Duration = Duration::from_secs(30);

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
    let log = std::fs::File::options().append(true).open(cluster.dir().join(master).join("log")).expect("its log");
    let mut command = Command::new(BARQUE);
    command.args(["master", "--config"]).arg(config(cluster, master)).stdout(Stdio::null()).stderr(log);
    Running(command.spawn().expect("the program"))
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
    let end = tokio::time::Instant::now() + PATIENCE;
    loop {
        let answer = ask(client, path).await;
        if let Some(answer) = answer.as_ref().filter(|answer| is_so(answer)) {
            return answer.clone();
        }
        assert!(tokio::time::Instant::now() < end, "{what}: {answer:?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
