//! `barque doctor` on a hand-written configuration: ports, members, and a bundle without secrets.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::{Value, json};
use testkit::{require, until};

use crate::deployed::{BARQUE, Place, Running, barque, free_ports, kubectl};

/// Every planted secret begins with this.
const PLANTED: &str = "planted";

/// A machine's directory: its configuration, stand-ins for its programs, and the socket of a mock engine.
struct Machine(tempfile::TempDir);

impl Machine {
    fn new() -> Self {
        let machine = Self(tempfile::tempdir().unwrap());
        let listener = UnixListener::bind(machine.path("docker.sock")).unwrap();
        let answer = json!({
            "Version": "26.1.5", "ApiVersion": "1.45", "DockerRootDir": "/", "Labels": ["key=planted-label"],
            "HttpProxy": "http://user:planted-proxy@127.0.0.1:3128",
        });
        std::thread::spawn(move || {
            for mut stream in listener.incoming().flatten() {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                let body = answer.to_string();
                let _ = write!(stream, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            }
        });
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, content: &str) -> PathBuf {
        fs::write(self.path(name), content).unwrap();
        self.path(name)
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.current_dir(self.0.path());
        command.env("PATH", format!("{}:{}", self.0.path().display(), std::env::var("PATH").unwrap()));
        command.env("DOCKER_HOST", format!("unix://{}", self.path("docker.sock").display()));
        command
    }

    fn doctor(&self, flags: &[&str]) -> Output {
        self.command(BARQUE).args(["doctor", "--config-dir", ".", "-o", "json"]).args(flags).output().unwrap()
    }

    /// Waits for a run with all these checks: code, status and words.
    fn expect(&self, flags: &[&str], expected: &[(&str, &str, &str)]) -> Output {
        until(&format!("the checks {expected:?}"), || {
            let output = self.doctor(flags);
            let checks = checks(&output);
            let is_there = |(code, status, words): &(&str, &str, &str)| {
                checks.iter().any(|it| it["code"] == *code && it["status"] == *status && it.to_string().contains(words))
            };
            if expected.iter().all(is_there) { Ok(output) } else { Err(format!("{checks:#?}")) }
        })
    }

    /// Starts a master and a node with simulated containers; returns them and the node's join token.
    fn start(&self) -> (Running, Running, String) {
        let place = Place::make(self.0.path(), "master", "127.0.0.1", None);
        let master = place.start_ready();
        let kubeconfig = self.path("kubeconfig");
        place.kubeconfig(&kubeconfig, &[&place.api]);
        let token = barque(&["token", "create", "--role", "node", "--kubeconfig", kubeconfig.to_str().unwrap()]);
        let [port] = free_ports();
        let node = json!({
            "name": "n1", "dir": self.path("node"), "masters": [place.api], "tokenFile": self.write("token", &token),
            "address": "127.0.0.1", "port": port, "runtime": "sim", "podNetwork": "bridge",
        });
        let config = self.write("node.yaml", &format!("# planted-comment\n{node}"));
        let node = Running::barque(&["node", "--config", config.to_str().unwrap()], &self.path("node.log"));
        (master, node, token.trim().to_owned())
    }
}

fn checks(output: &Output) -> Vec<Value> {
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let checks = report["checks"].as_array().unwrap().clone();
    for check in &checks {
        assert_eq!(
            check["status"] == "warning" || check["status"] == "failure",
            check["remedy"].is_string(),
            "{check}"
        );
    }
    assert_eq!(output.status.code(), Some(checks.iter().any(|it| it["status"] == "failure").into()), "{output:?}");
    checks
}

/// The text of all files below a directory.
fn contents(dir: &Path) -> String {
    let read = |path: PathBuf| if path.is_dir() { contents(&path) } else { fs::read_to_string(path).unwrap() };
    fs::read_dir(dir).unwrap().map(|entry| read(entry.unwrap().path())).collect()
}

#[test]
fn doctor_reports_the_pid_of_a_foreign_process_on_a_needed_port() {
    let machine = Machine::new();
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    machine.write("node.yaml", &format!("{{dir: node, address: 127.0.0.1, port: {port}, podNetwork: bridge}}"));
    let pid = format!("(pid {})", std::process::id());
    let offer = ("engine.live-restore", "warning", "barque doctor --live-restore");
    machine.expect(&[], &[("port.agent", "failure", &pid), ("engine", "ok", "26.1.5"), offer]);
}

#[test]
fn doctor_checks_members_from_either_role_and_without_a_quorum() {
    let machine = Machine::new();
    let (mut master, mut node, _) = machine.start();
    let ports = ["port.api", "port.peer", "port.agent"].map(|code| (code, "ok", "listens"));
    let members = ["reach.api", "reach.peer", "reach.agent"].map(|code| (code, "ok", "1 of 1"));
    let findings = [("cluster.single-master", "warning", ""), ("network", "failure", "n1")];
    machine.expect(&[], &[&ports[..], &members, &findings].concat());
    machine.expect(&["--role", "node"], &[members[0], members[2], ("network", "skipped", "administrator")]);

    node.kill();
    machine.expect(&[], &[("port.agent", "failure", "does not listen"), ("reach.agent", "failure", "node n1")]);
    master.kill();
    let down = [("cluster.no-master-answers", "failure", ""), ("reach.api", "failure", "refused")];
    machine.expect(&["--bundle", "down.tar.gz"], &down);
    assert!(machine.path("down.tar.gz").exists());
}

#[test]
fn slow_master_is_not_taken_for_a_stopped_one() {
    let machine = Machine::new();
    let (master, _node, _) = machine.start();
    master.signal(Signal::SIGSTOP);
    let output = std::thread::scope(|scope| {
        scope.spawn(|| {
            // The master is this slow, so only the last of the three attempts of `status` reaches it.
            std::thread::sleep(Duration::from_secs(4));
            master.signal(Signal::SIGCONT);
        });
        machine.command(BARQUE).args(["status", "--kubeconfig", "kubeconfig", "-o", "json"]).output().unwrap()
    });
    let status = String::from_utf8_lossy(&output.stdout);
    assert!(status.contains("single-master") && !status.contains("no-master-answers"), "{output:?}");
}

#[test]
fn support_bundle_has_state_and_logs_but_no_secret() {
    require!(testkit::precondition::kubectl().is_some(), "kubectl");
    let machine = Machine::new();
    let (_master, _node, token) = machine.start();
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "annotations": {"a": "planted-annotation"}},
        "spec": {
            "nodeName": "n1",
            "containers": [{
                "name": "c", "image": "shop:1", "command": ["planted-command"], "args": ["planted-argument"],
                "env": [{"name": "A", "value": "planted-env"}],
                "readinessProbe": {"exec": {"command": ["planted-probe"]}},
                "lifecycle": {"preStop": {"exec": {"command": ["planted-hook"]}}},
            }],
            "volumes": [{"name": "v", "csi": {"driver": "d", "volumeAttributes": {"key": "planted-volume"}}}],
        },
    });
    let event = json!({
        "apiVersion": "v1", "kind": "Event", "metadata": {"name": "e"}, "reason": "Unhealthy", "message": "planted-output",
        "involvedObject": {"kind": "Pod", "namespace": "default", "name": "web"},
    });
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"k": "planted-secret"}},
        {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "c"}, "data": {"k": "planted-config"}},
        pod, event,
    ]});
    let apply = format!("apply -f {}", machine.write("objects.json", &objects.to_string()).display());
    for line in [apply.as_str(), "annotate --overwrite node n1 a=planted-node"] {
        until(line, || kubectl(&machine.path("kubeconfig"), line));
    }
    // The journal has the real logs, and what an operator's mistakes or a debug level would add.
    machine.write(
        "mistakes.log",
        &format!(
            "WARN bad token {token}\nWARN pull via https://me:planted-registry@127.0.0.1/v2\n\
             WARN mount -o password=planted-mount\nT DEBUG bollard: Env=[planted-debug]\n"
        ),
    );
    let journalctl = machine.write("journalctl", "#!/bin/sh\ncat master.log node.log mistakes.log\n");
    fs::set_permissions(journalctl, fs::Permissions::from_mode(0o755)).unwrap();

    checks(&machine.doctor(&["--kubeconfig", "kubeconfig", "--bundle", "b.tar.gz"]));
    assert_eq!(machine.path("b.tar.gz").metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert!(machine.command("tar").args(["-xzf", "b.tar.gz"]).status().unwrap().success());
    for (file, words) in [
        ("version.txt", env!("CARGO_PKG_VERSION")),
        ("checks.json", "port.api"),
        ("engine.json", "26.1.5"),
        ("config/master.json", "heartbeatMs"),
        ("config/node.json", "n1"),
        ("journal/master.log", "bad token [redacted]"),
        ("cluster/status.json", "leader"),
        ("cluster/nodes.json", "allocatable"),
        ("cluster/pods.json", "shop:1"),
        ("cluster/events.json", "Unhealthy"),
    ] {
        let text = fs::read_to_string(machine.path("barque-bundle").join(file)).expect(file);
        assert!(text.contains(words), "{file}: {text}");
    }
    let all = contents(&machine.path("barque-bundle"));
    let kubeconfig = fs::read_to_string(machine.path("kubeconfig")).unwrap();
    let key =
        kubeconfig.lines().find(|line| line.contains("client-key-data")).unwrap().split_whitespace().last().unwrap();
    // `cGxhbnRlZ` is the start of a planted Secret in base64.
    for secret in
        [PLANTED, "cGxhbnRlZ", "PRIVATE KEY", "last-applied", token.split('.').nth(3).unwrap(), key.trim_matches('"')]
    {
        assert_eq!(all.lines().find(|line| line.contains(secret)), None, "{secret}");
    }

    let before = fs::read(machine.path("b.tar.gz")).unwrap();
    let again = machine.doctor(&["--bundle", "b.tar.gz"]);
    assert!(String::from_utf8_lossy(&again.stderr).contains("b.tar.gz exists") && !again.status.success(), "{again:?}");
    assert_eq!(fs::read(machine.path("b.tar.gz")).unwrap(), before);
}

#[test]
fn system_programs_are_found_without_sbin_in_the_path() {
    require!(testkit::precondition::is_root(), "root");
    require!(testkit::precondition::program("nft").is_some(), "nft");
    let machine = Machine::new();
    let mut doctor = machine.command(BARQUE);
    doctor.env("PATH", "/usr/bin:/bin").args(["doctor", "--config-dir", ".", "--role", "node", "-o", "json"]);
    let checks = checks(&doctor.output().unwrap());
    assert!(checks.iter().any(|it| it["code"] == "kernel.network" && it["status"] == "ok"), "{checks:#?}");
}

#[test]
fn the_printed_commands_open_a_closed_firewall() {
    require!(testkit::precondition::is_root(), "root");
    require!(["nft", "iptables"].iter().all(|name| testkit::precondition::program(name).is_some()), "nft and iptables");
    let machine = Machine::new();
    // All in a network namespace of its own. The remedies' commands are the indented lines.
    let script = r#"set -e
        nft 'add table inet f; add chain inet f in { type filter hook input priority 0; policy drop; }'
        nft 'add chain inet f through { type filter hook forward priority 0; policy drop; }'
        nft 'add rule inet f in ct state vmap { established : accept, invalid : drop }; add rule inet f in tcp dport { 22, 6443 } accept'
        iptables -A INPUT -j DROP
        "$0" doctor --config-dir . > before || true
        grep -E '^ +(nft insert|iptables -I) ' before | sh -e
        "$0" doctor --config-dir . > after || true"#;
    let output = machine.command("unshare").args(["--net", "sh", "-c", script, BARQUE]).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let [before, after] = ["before", "after"].map(|name| fs::read_to_string(machine.path(name)).unwrap());
    for blocked in [
        "iptables blocks 6443/tcp, 6444/tcp, 10250/tcp.",
        "inet f in blocks 6444/tcp, 10250/tcp, 4789/udp, traffic of pods.",
        "inet f through blocks traffic of pods.",
    ] {
        assert!(before.contains(blocked), "{before}");
    }
    assert!(after.contains("No rule on this machine") && after.contains("has veth, VXLAN and nftables"), "{after}");
}
