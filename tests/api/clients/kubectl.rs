//! kubectl, an older version and the newest: commands that are under way when the leader dies succeed, and so does the
//! next one.

use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use testkit::require;

use super::{Harbour, Program, Way};

/// ConfigMaps that are being applied when the leader dies.
const MAPS: usize = 100;
/// How long a rollout and a program take, which begin before the leader dies and end after it.
const LASTING_SECONDS: u32 = 12;

/// One kubectl on one way to the cluster. What it makes bears its name.
struct Hand<'a> {
    harbour: &'a Harbour,
    way: &'a Way,
    name: &'static str,
    kubectl: PathBuf,
}

impl Hand<'_> {
    /// Starts a command. `MINE` in it stands for this hand's name.
    fn starts(&self, line: &str) -> Program {
        let line = line.replace("MINE", self.name);
        let mut command = Command::new(&self.kubectl);
        command.args(["-n", self.way.name]).args(line.split_whitespace());
        self.harbour.start(self.way, &format!("kubectl {line}"), &mut command)
    }

    /// Runs a command, which must succeed and say this.
    fn does(&self, line: &str, words: &str) {
        let said = self.starts(line).finish();
        assert!(said.contains(words), "kubectl {line}: {words:?} is missing in:\n{said}");
    }

    /// The command that applies these objects.
    fn applying(&self, what: &str, objects: Vec<Value>) -> String {
        let path = self.harbour.folder.path().join(format!("{what}-{}-{}.json", self.way.name, self.name));
        let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
        std::fs::write(&path, list.to_string()).expect("a file");
        format!("apply -f {}", path.display())
    }

    /// A Deployment whose rollout takes its time, and a pod that has its last word late.
    fn long_work(&self) -> Vec<Value> {
        let name = self.name;
        let container = json!({"name": "main", "image": "web:1"});
        let script = format!("echo first; sleep {LASTING_SECONDS}; echo last");
        let talker = json!({"name": "main", "image": "web:1", "command": ["sh", "-c", script]});
        vec![
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": {
                "replicas": 2, "minReadySeconds": LASTING_SECONDS, "selector": {"matchLabels": {"app": name}},
                "template": {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}}}),
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name},
                "spec": {"restartPolicy": "Never", "containers": [talker]}}),
        ]
    }

    fn maps(&self) -> Vec<Value> {
        let map = |number: usize| {
            let metadata = json!({"name": format!("{}-{number}", self.name), "labels": {"of": self.name}});
            json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})
        };
        (0..MAPS).map(map).collect()
    }
}

#[test]
fn kubectl_works_through_the_leaders_death() {
    let clients = [("old", "kubectl-1.32"), ("new", "kubectl-1.37")];
    let found = clients.map(|(name, client)| Some((name, harness::fetched_client(client)?)));
    require!(let [Some(old), Some(new)] = found, "kubectl 1.32 and 1.37, which `make test` fetches");
    let harbour = Harbour::open();
    let hands = harbour.ways.each_ref().map(|way| {
        [&old, &new].map(|client| Hand { harbour: &harbour, way, name: client.0, kubectl: client.1.clone() })
    });
    let [by_gateway, by_follower] = &hands;
    let all = || hands.iter().flatten();

    for hand in by_gateway {
        hand.does(&hand.applying("work", hand.long_work()), "created");
    }
    // Streams end with the master that serves them: those of a follower go on.
    let mut streams = by_follower.each_ref().map(|hand| {
        hand.does(&hand.applying("work", hand.long_work()), "created");
        // At once, because the pod is Ready only until its script ends.
        hand.does("wait pod/MINE --for=condition=Ready --timeout=60s", "condition met");
        (hand.starts("get configmaps --watch -o name"), hand.starts("logs --follow MINE"))
    });
    let mut waiting: Vec<Program> = all()
        .flat_map(|hand| {
            let available = "wait deployment/MINE --for=condition=Available --timeout=60s";
            [hand.starts("rollout status deployment/MINE --timeout=60s"), hand.starts(available)]
        })
        .collect();
    let mut applying: Vec<Program> = all().map(|hand| hand.starts(&hand.applying("maps", hand.maps()))).collect();
    for (hand, program) in all().zip(&mut applying) {
        program.says(&format!("configmap/{}-10 created", hand.name));
    }
    harbour.kill_leader();

    for (hand, mut program) in all().zip(applying) {
        // Clients that were connected to the dead master get an error, and ask again.
        let done = program.running.wait().success();
        assert!(done || hand.way.name == "gateway", "{}", program.running.log());
        // Otherwise kubectl parses the OpenAPI document again for each object, which can take longer than the test waits.
        hand.does(&format!("{} --openapi-patch=false", hand.applying("maps", hand.maps())), "unchanged");
        let there = harbour.kubectl(hand.way, &format!("get configmaps -l of={} -o name", hand.name));
        assert_eq!(there.lines().count(), MAPS);
        hand.does("create configmap after-MINE", "created");
    }
    for (hand, (watch, log)) in by_follower.iter().zip(&mut streams) {
        watch.says(&format!("configmap/after-{}", hand.name));
        let said = log.finish();
        assert!(said.ends_with("first\nlast\n"), "{said}");
    }
    for program in &mut waiting {
        program.finish();
    }
    for hand in all() {
        hand.does("scale deployment MINE --replicas=3", "scaled");
        hand.does("wait deployment/MINE --for=jsonpath={.status.readyReplicas}=3 --timeout=60s", "condition met");
    }
}
