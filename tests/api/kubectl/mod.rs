//! Commands of kubectl, with an older version and the newest, each through the gateway and through a follower.
//! Containers are simulated.

mod reading;
mod ruling;
mod running;
mod writing;

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use harness::{Cluster, Shape};
use testkit::require;

const PATIENCE: Duration = Duration::from_secs(60);

/// Whose cluster a test runs on.
enum On {
    /// One that others use at the same time.
    Shared,
    /// Its own, because it changes nodes.
    Own,
}

/// Runs a test with this kubectl, in a new namespace for each way to the cluster.
fn with(client: &str, on: On, test: fn(&Shell)) {
    require!(let Some(kubectl) = harness::fetched_client(client), "{client}, which `make test` fetches");
    let (barque, shape) = (Path::new(env!("CARGO_BIN_EXE_barque")), Shape { masters: 3, nodes: 2, runtime: "sim" });
    let cluster = match on {
        On::Shared => Cluster::shared(barque, shape, "kubectl"),
        On::Own => Cluster::start(barque, shape),
    };
    let cluster = cluster.expect("a cluster").with_kubectl(kubectl);
    let folder = tempfile::tempdir().expect("a folder");
    let follower =
        cluster.masters().expect("the masters").into_iter().find(|master| master.role != "leader").expect("a follower");
    for (context, way) in [("barque", "by-gateway"), (follower.name.as_str(), "by-follower")] {
        eprintln!("through {context}");
        let namespace = &*format!("{way}-{}", base::random::suffix(5));
        let shell = Shell { cluster: &cluster, client, context, namespace, folder: folder.path() };
        shell.does(&[(&format!("create namespace {namespace}"), "created")]);
        shell.settle();
        test(&shell);
    }
}

macro_rules! with_each_client {
    ($($on:ident $file:ident::$test:ident)*) => {
        mod kubectl_1_32 {
            $(#[test] fn $test() { super::with("kubectl-1.32", super::On::$on, super::$file::$test); })*
        }
        mod kubectl_1_37 {
            $(#[test] fn $test() { super::with("kubectl-1.37", super::On::$on, super::$file::$test); })*
        }
    };
}

with_each_client! {
    Shared reading::read_commands_show_existing_objects
    Shared writing::objects_are_created_and_modified
    Shared writing::manifests_are_applied_compared_and_edited
    Own running::workload_and_node_operations_work
    Shared ruling::rbac_is_enforced_and_permissions_can_be_queried
    Shared ruling::custom_resources_work_like_built_in_kinds
    Shared ruling::only_administrators_write_address_pools
    Shared ruling::quotas_are_enforced_and_kinds_without_a_controller_warn
}

/// kubectl with one way to the cluster and one namespace.
struct Shell<'a> {
    cluster: &'a Cluster,
    /// Which kubectl it is: `kubectl-1.32`.
    client: &'a str,
    context: &'a str,
    namespace: &'a str,
    /// Where the test writes its files.
    folder: &'a Path,
}

impl Shell<'_> {
    /// `NS` in a line is the namespace; single quotes hold words together.
    fn command(&self, line: &str) -> Command {
        let line = line.replace("NS", self.namespace);
        let mut words =
            vec!["--context".to_owned(), self.context.to_owned(), "-n".to_owned(), self.namespace.to_owned()];
        let (mut word, mut quoted) = (String::new(), false);
        for letter in line.chars().chain([' ']) {
            match letter {
                '\'' => quoted = !quoted,
                ' ' if !quoted => words.extend(Some(std::mem::take(&mut word)).filter(|word| !word.is_empty())),
                _ => word.push(letter),
            }
        }
        self.cluster.kubectl_command(&words.iter().map(String::as_str).collect::<Vec<_>>())
    }

    /// Runs a line with this on its standard input; gives whether it succeeded, and all that it said.
    fn run(&self, line: &str, input: &str) -> (bool, String) {
        let mut command = self.command(line);
        command.env("KUBE_EDITOR", self.folder.join("editor"));
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("kubectl starts");
        // It may end without reading.
        let _ = child.stdin.take().expect("piped").write_all(input.as_bytes());
        let output = child.wait_with_output().expect("kubectl ends");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        (output.status.success(), format!("{}{}", text(&output.stdout), text(&output.stderr)))
    }

    /// Runs line after line: each must succeed and say these words, which a bar separates; or, behind `=`, exactly this.
    fn does(&self, lines: &[(&str, &str)]) {
        for (line, words) in lines {
            self.reads(line, "", words);
        }
    }

    /// The same for one line with this on its standard input.
    fn reads(&self, line: &str, input: &str, words: &str) {
        let (fine, said) = self.run(line, input);
        assert!(fine, "kubectl {line}: {said}");
        has(line, &said, words);
    }

    /// A line that must fail, and say these words.
    fn refuses(&self, line: &str, input: &str, words: &str) {
        let (fine, said) = self.run(line, input);
        assert!(!fine, "kubectl {line}: {said}");
        has(line, &said, words);
    }

    /// Repeats a line until it says these words: what must come about by itself.
    fn until(&self, line: &str, words: &str) {
        let look = || Ok(words.split('|').all(|word| self.run(line, "").1.contains(word)).then_some(()));
        self.cluster.wait(&format!("{words:?} of kubectl {line}"), PATIENCE, look).expect("it comes about");
    }

    /// Waits until the controllers have done what the lines so far ask for.
    fn settle(&self) {
        self.cluster.settle().unwrap_or_else(|error| panic!("{error}"));
    }

    /// A line that goes on until its owner is dropped.
    fn starts(&self, line: &str) -> Running {
        let mut child = self.command(line).stdout(Stdio::piped()).spawn().expect("kubectl starts");
        let lines = BufReader::new(child.stdout.take().expect("piped"));
        Running { child, lines }
    }
}

fn has(line: &str, said: &str, words: &str) {
    if let Some(all) = words.strip_prefix('=') {
        assert_eq!(said.trim(), all, "kubectl {line}");
        return;
    }
    for word in words.split('|') {
        assert!(said.contains(word), "kubectl {line}: {word:?} is missing in:\n{said}");
    }
}

struct Running {
    child: Child,
    lines: BufReader<ChildStdout>,
}

impl Running {
    /// Reads until a line has this in it, and gives that line.
    fn says(&mut self, word: &str) -> String {
        loop {
            let mut line = String::new();
            assert_ne!(self.lines.read_line(&mut line).expect("text"), 0, "it ended without {word:?}");
            if line.contains(word) {
                return line;
            }
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

const WEB: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: main, image: "web:1", command: [sh, -c, "echo started; sleep infinity"], ports: [{containerPort: 80}]}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {colour: blue}
"#;
