//! The client for workstations: which commands it runs, what it says about the others, and its work with a cluster.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use harness::{Cluster, Shape};
use serde_json::Value;
use tempfile::TempDir;

const BARQUE: &str = env!("CARGO_BIN_EXE_barque");

/// Command lines that need a machine, each with the name under which it is refused.
const MACHINE_COMMANDS: &[(&str, &str)] = &[
    ("init", "init"),
    ("join TOKEN", "join"),
    ("leave --dry-run", "leave"),
    ("up", "up"),
    ("down", "down"),
    ("doctor", "doctor"),
    ("node", "node"),
    ("gateway --kubeconfig k", "gateway"),
    ("hollow --nodes 1", "hollow"),
    ("master --config c", "master"),
    ("master rebuild --config c", "master rebuild"),
    ("master restore --config c --backup b --keys k", "master restore"),
    ("status --dir d", "status --dir"),
    ("kubeconfig", "kubeconfig"),
    ("kubeconfig --install", "kubeconfig --install"),
    ("backup file create --to b", "backup file create --to"),
    ("backup file verify b", "backup file verify"),
    ("backup file keys --to k", "backup file keys"),
    ("backup dump pvc/data", "backup dump"),
    ("restore pvc/data", "restore"),
    ("restore namespace/shop", "restore"),
    ("restore node/n1", "restore"),
];

/// Command lines that call the API with a kubeconfig.
const API_COMMANDS: &[&str] = &[
    "access",
    "api-address show",
    "api-name list",
    "auth show",
    "backup file create",
    "backup list",
    "dashboard",
    "drain n1",
    "history",
    "image list",
    "ingress show",
    "keys show",
    "kubeconfig --update config",
    "logout",
    "maintenance cancel",
    "maintenance status",
    "master remove m1",
    "net check",
    "notify test",
    "plan --drain n1",
    "rebalance",
    "reboot --all",
    "reboot schedule",
    "restore --resume-cronjobs",
    "restore namespace/shop --without-data",
    "restore pvc/data --cancel",
    "restore pvc/data --volume v",
    "revoke user/alice",
    "site resume",
    "status",
    "token create --role node",
    "undelete deployment/web",
    "upgrade apply --installed",
    "upgrade check",
    "user list",
    "volume list",
    "why",
];

/// Command lines that need no kubeconfig, and for which both programs print the same.
const COMMON_COMMANDS: &[&str] = &["version -o json", "completion bash", "man", "login https://"];

/// An empty home directory, in which programs run.
struct Workstation {
    home: TempDir,
}

#[derive(Debug, PartialEq, Eq)]
struct Outcome {
    code: Option<i32>,
    stdout: String,
    stderr: String,
}

impl Workstation {
    fn new() -> Self {
        Self { home: tempfile::tempdir().expect("a directory") }
    }

    /// Runs the client. The arguments in `line` are separated by spaces.
    fn run(&self, line: &str) -> Outcome {
        let client = harness::program_beside("barque-client").expect("the client");
        self.run_program(&client, line)
    }

    fn run_program(&self, program: &Path, line: &str) -> Outcome {
        let home = self.home.path();
        let mut command = Command::new(program);
        command.args(line.split(' ')).current_dir(home).env("HOME", home);
        // No command must find the kubeconfig of the machine that runs the test.
        command.env("KUBECONFIG", home.join("config"));
        let output = command.output().expect("the program starts");
        Outcome {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        }
    }
}

fn assert_refused(outcome: &Outcome, name: &str) {
    let beginning = format!("barque: `barque {name}` needs the full package for Linux, ");
    assert!(outcome.code == Some(2) && outcome.stderr.starts_with(&beginning), "{name}: {outcome:?}");
}

#[test]
fn every_top_level_command_is_classified() {
    let help = Workstation::new().run("--help").stdout;
    let (commands, _) = help.split_once("\nOptions:").expect(&help);
    let listed = commands.lines().filter(|line| line.starts_with("  "));
    let listed: BTreeSet<&str> = listed.filter_map(|line| line.split_whitespace().next()).collect();

    let lines = MACHINE_COMMANDS.iter().map(|(line, _)| line).chain(API_COMMANDS).chain(COMMON_COMMANDS);
    let classified: BTreeSet<&str> = lines.filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(classified, listed, "add the command to one of the lists in this file");
}

#[test]
fn machine_commands_are_refused_even_without_their_required_arguments() {
    let workstation = Workstation::new();
    for (line, name) in MACHINE_COMMANDS {
        assert_refused(&workstation.run(line), name);
        // The target decides whether `restore` needs a machine.
        if *name != "restore" && !name.contains("--") {
            assert_refused(&workstation.run(name), name);
        }
    }
    assert_eq!(workstation.home.path().read_dir().unwrap().count(), 0, "a refused command has written a file");

    let outcome = workstation.run("master remove");
    assert!(outcome.code == Some(2) && outcome.stderr.contains("Usage: barque master remove"), "{outcome:?}");
}

#[test]
fn api_commands_without_a_kubeconfig_say_how_to_get_one() {
    let workstation = Workstation::new();
    for line in API_COMMANDS {
        let outcome = workstation.run(line);
        assert!(
            outcome.code == Some(1) && outcome.stderr.contains("config: run `barque login URL`"),
            "{line}: {outcome:?}"
        );
    }
}

#[test]
fn help_and_version_are_those_of_the_full_program() {
    let workstation = Workstation::new();
    for line in COMMON_COMMANDS.iter().chain(&["--help", "--version", "join --help"]) {
        assert_eq!(workstation.run(line), workstation.run_program(Path::new(BARQUE), line), "{line}");
    }
}

#[test]
fn file_that_is_no_package_is_refused_before_a_cluster_is_asked() {
    let workstation = Workstation::new();
    std::fs::write(workstation.home.path().join("barque.deb"), "<html>Not found</html>").unwrap();
    for name in ["barque.deb", "missing.deb"] {
        let outcome = workstation.run(&format!("upgrade apply {name}"));
        let beginning = format!("barque: cannot upgrade with {name}: ");
        assert!(outcome.code == Some(1) && outcome.stderr.starts_with(&beginning), "{outcome:?}");
    }
}

#[test]
fn local_cluster_refuses_a_reboot_and_keeps_a_schedule() {
    let cluster = Cluster::start(Path::new(BARQUE), Shape { masters: 1, nodes: 1, runtime: "sim" }).unwrap();
    let workstation = Workstation::new();
    std::fs::copy(cluster.kubeconfig(), workstation.home.path().join("config")).unwrap();
    let json = |line: &str, code: i32| -> Value {
        let outcome = workstation.run(&format!("{line} -o json"));
        assert_eq!(outcome.code, Some(code), "{line}: {outcome:?}");
        serde_json::from_str(&outcome.stdout).unwrap()
    };

    // A dry run, so that not even a defect can reboot the machine of this test.
    let report = json("reboot --all --allow-downtime --dry-run", 3);
    assert!(report["operation"].is_null() && report["preview"]["refusals"][0].is_string(), "{report}");
    assert!(json("maintenance status", 0)["operation"].is_null());
    let outcome = workstation.run("maintenance resume");
    assert!(outcome.code == Some(1) && outcome.stderr.contains("no reboot or upgrade is under way"), "{outcome:?}");

    // The window opens half a year from now, for the same reason.
    let month: u32 = base::clock::now().strftime("%m").to_string().parse().unwrap();
    let cron = format!("0\t3\t1\t{}\t*", (month + 5) % 12 + 1);
    json(&format!("reboot schedule {cron} --for 3h"), 0);
    assert_eq!(json("reboot schedule", 0)["schedule"]["windowSeconds"], 10_800);
    assert_eq!(workstation.run("reboot schedule never --for 3h").code, Some(1));
    assert!(json("reboot schedule --remove", 0)["schedule"].is_null());
}

#[test]
fn status_why_and_plan_work_against_a_cluster() {
    let cluster = Cluster::start(Path::new(BARQUE), Shape { masters: 1, nodes: 1, runtime: "sim" }).unwrap();
    let workstation = Workstation::new();
    let home = workstation.home.path();
    std::fs::copy(cluster.kubeconfig(), home.join("config")).unwrap();

    let outcome = workstation.run("status -o json");
    assert_eq!(outcome.code, Some(0), "{outcome:?}");
    let status: Value = serde_json::from_str(&outcome.stdout).unwrap();
    assert_eq!(status["masters"][0]["name"], cluster.masters().unwrap()[0].name);

    let manifest = "\
apiVersion: v1
kind: Pod
metadata: {name: huge}
spec:
  containers: [{name: app, image: sim, resources: {requests: {cpu: '10000'}}}]
";
    let file = home.join("pod.yaml");
    std::fs::write(&file, manifest).unwrap();
    let outcome = workstation.run("plan -f pod.yaml");
    assert!(outcome.code == Some(3) && outcome.stdout.contains("huge"), "{outcome:?}");

    cluster.kubectl(&["apply", "-f", file.to_str().unwrap()]).unwrap();
    cluster.kubectl(&["wait", "pod/huge", "--for=condition=PodScheduled=false"]).unwrap();
    let outcome = workstation.run("why pod/huge");
    assert!(outcome.code == Some(3) && outcome.stdout.to_lowercase().contains("cpu"), "{outcome:?}");
}
