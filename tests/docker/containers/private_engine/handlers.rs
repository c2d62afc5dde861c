//! RuntimeClasses on an engine with a second handler, which records its calls.

use std::process::Command;

use harness::fixture::run;
use harness::small_node::NODE;
use serde_json::json;
use testkit::require;

use super::{REQUIREMENT, start, store};
use crate::containers::{apply, containers, until_event, until_phase};

#[test]
fn pod_runs_under_the_handler_of_its_class_or_not_at_all() {
    require!(store().is_some(), "{REQUIREMENT}");
    let node = start(json!({}));
    let cluster = &node.cluster;
    for handler in ["recorded", "absent"] {
        let metadata = json!({"name": format!("class-{handler}")});
        apply(
            cluster,
            &json!({"apiVersion": "node.k8s.io/v1", "kind": "RuntimeClass", "metadata": metadata, "handler": handler}),
        );
        let mut pod = node.neighbor(handler);
        pod["spec"]["runtimeClassName"] = metadata["name"].clone();
        apply(cluster, &pod);
    }
    until_phase(cluster, "recorded", "Running");
    until_event(cluster, "reason=FailedCreatePodSandBox", &["needs the handler \"absent\"", "daemon.json"]);

    let (calls, ids) = (std::fs::read_to_string("/run/recorded-calls").unwrap(), containers(&cluster.id().unwrap()));
    assert_eq!(ids.len(), 2, "one sandbox and its container");
    assert!(ids.iter().all(|id| calls.contains(&format!("start {id}"))), "{ids:?}: {calls}");
    assert!(node.status(&format!("node/{NODE}")).unwrap()["runtimeHandlers"].to_string().contains("recorded"));
    let mut barque = Command::new(env!("CARGO_BIN_EXE_barque"));
    let check = run(barque.args(["upgrade", "check", "--kubeconfig"]).arg(cluster.kubeconfig())).unwrap();
    assert!(check.contains("default/absent on node-1: the node lacks") && !check.contains("recorded"), "{check}");
}
