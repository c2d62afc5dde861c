//! A real log collector: syslog-ng's Kubernetes source, in a pod with the mounts of collectors' charts.

use std::fs;
use std::path::{Path, PathBuf};

use harness::small_node::SmallNode;
use harness::{Error, SYSLOG_NG_IMAGE};
use serde_json::{Value, json};
use testkit::require;

use super::{REQUIREMENT, start, store};
use crate::containers::pressure::checked;
use crate::containers::{ok, wait};

const DIRS: [&str; 2] = ["pods", "containers"];

/// Writes more than fits into one file, and exits once.
const WRITER: &str = "
    await() { until [ -e /signals/$1 ]; do sleep 0.2; done; }
    if [ -e /signals/exit ]; then echo marked restarted >&2; exec sleep 1000000; fi
    echo marked started; await rotate
    busybox yes $(busybox seq 2000) | busybox head -n 1300; echo marked rotated; await exit; exit 1";

/// A collector of one directory of /var/log, after which it and its output are named.
fn collector(node: &SmallNode, dir: &str) -> Value {
    fs::write(node.signals().join("syslog-ng.conf"), include_str!("syslog-ng.conf")).expect("a file");
    let mut pod = node.neighbor(dir);
    pod["spec"]["containers"] = json!([{
        "name": "main", "image": SYSLOG_NG_IMAGE, "args": ["--cfgfile=/signals/syslog-ng.conf"],
        "resources": {"requests": {"cpu": "500m"}},
        "env": [{"name": "LOG_DIR", "value": dir}],
        "volumeMounts": [
            {"name": "log", "mountPath": "/var/log", "readOnly": true},
            {"name": "docker", "mountPath": "/var/lib/docker/containers", "readOnly": true},
            {"name": "signals", "mountPath": "/signals"},
        ],
    }]);
    pod["spec"]["volumes"] = json!([
        {"name": "log", "hostPath": {"path": "/var/log"}},
        {"name": "docker", "hostPath": {"path": "/var/lib/docker/containers"}},
        {"name": "signals", "hostPath": {"path": node.signals()}},
    ]);
    pod
}

/// The entries of the pod `writer` in a directory of /var/log.
fn entries(dir: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(Path::new("/var/log").join(dir))
        .expect("the directory")
        .map(|entry| entry.expect("an entry").path());
    paths.filter(|path| path.to_string_lossy().contains("writer_")).collect()
}

#[test]
fn collector_follows_a_pods_log_through_a_rotation_and_a_restart() {
    require!(store().is_some(), "{REQUIREMENT}");
    harness::ensure_syslog_ng_image().expect("the collector's image");
    let node = start(json!({"containerLogsDir": "/var/log"}));
    let cluster = &node.cluster;
    ok(cluster, &["create", "clusterrolebinding", "logs", "--clusterrole=view", "--serviceaccount=default:default"]);
    let mut writer = node.pod("writer", WRITER);
    writer["metadata"]["labels"] = json!({"app": "shop"});
    checked(&node, node.run(&DIRS.map(|dir| collector(&node, dir))));
    checked(&node, node.run(&[writer]));

    for (signal, line) in
        [("writer", "stdout marked started"), ("rotate", "stdout marked rotated"), ("exit", "stderr marked restarted")]
    {
        node.release(signal).unwrap();
        for dir in DIRS {
            wait(cluster, &format!("{line:?} from /var/log/{dir}"), || {
                let collected = fs::read_to_string(node.signals().join(dir)).unwrap_or_default();
                if collected.contains(&format!("default/writer/main shop {line}\n")) {
                    Ok(Some(()))
                } else {
                    Err(Error::Answer(collected + &cluster.kubectl(&["logs", dir, "--tail=20"])?))
                }
            });
        }
    }
    let first = fs::read_to_string(entries("pods")[0].join("main/0.log")).unwrap();
    assert!(first.contains("marked rotated") && !first.contains("marked started"), "the log was rotated");

    ok(cluster, &["delete", "pod", "writer"]);
    wait(cluster, "the removal of the links", || Ok(DIRS.iter().all(|dir| entries(dir).is_empty()).then_some(())));
}
