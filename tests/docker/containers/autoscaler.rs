//! A HorizontalPodAutoscaler scales real containers by the CPU usage that their agents measure.

use std::path::Path;

use harness::fixture::wait_for_cause;
use harness::{Cluster, Error};
use serde_json::{Value, json};
use testkit::require;

use crate::containers::{apply, cluster, deployment, ok, wait};

/// Waits until kubectl prints all of these parts.
fn prints(cluster: &Cluster, line: &str, parts: &[&str]) -> String {
    wait(cluster, &format!("kubectl {line} with {parts:?}"), || {
        let text = cluster.kubectl(&line.split(' ').collect::<Vec<_>>())?;
        if parts.iter().all(|part| text.contains(part)) { Ok(Some(text)) } else { Err(Error::Answer(text)) }
    })
}

/// A Deployment of idle pods without requests.
fn named(name: &str, replicas: usize) -> Value {
    let mut value = deployment(replicas);
    value["metadata"]["name"] = json!(name);
    value["spec"]["selector"]["matchLabels"]["app"] = json!(name);
    value["spec"]["template"]["metadata"]["labels"]["app"] = json!(name);
    value
}

/// Runs the first commands that users try, for the Deployment `web`.
fn top_and_autoscale(cluster: &Cluster) {
    prints(cluster, "top pods --containers", &["CPU(cores)", "web-", "main"]);
    prints(cluster, "autoscale deployment web --min=2 --max=10", &["web autoscaled"]);
    prints(cluster, "get hpa", &["Deployment/web"]);
    prints(cluster, "get hpa web", &["%/80%"]);
}

#[test]
fn hpa_scales_up_a_deployment_with_high_cpu_usage() {
    require!(let Some(cluster) = cluster(), "a Docker engine");
    let mut busy = named("busy", 1);
    let container = &mut busy["spec"]["template"]["spec"]["containers"][0];
    container["command"] = json!(["sh", "-c", "while :; do :; done"]);
    container["resources"] = json!({"requests": {"cpu": "10m"}, "limits": {"cpu": "100m"}});
    apply(&cluster, &busy);
    ok(&cluster, &["autoscale", "deployment", "busy", "--max=2", "--warnings-as-errors"]);
    let mut web = deployment(2);
    web["spec"]["template"]["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "100m"}});
    apply(&cluster, &web);

    // Meanwhile, an autoscaler that cannot work says why.
    apply(&cluster, &named("blind", 1));
    ok(&cluster, &["autoscale", "deployment", "blind", "--max=2"]);
    prints(
        &cluster,
        "describe hpa blind",
        &["<unknown> / 80%", "missing request for cpu in container main of Pod blind-"],
    );
    top_and_autoscale(&cluster);

    prints(&cluster, "get deployment busy", &["2/2"]);
    prints(
        &cluster,
        "describe hpa busy",
        &["ValidMetricFound", "TooManyReplicas", "New size: 2; reason: cpu resource"],
    );
    let row = prints(&cluster, "get hpa busy", &["Deployment/busy", "%/80%"]);
    assert!(!row.contains("<unknown>"), "{row}");
    let line = "get horizontalpodautoscalers.v1.autoscaling busy -o jsonpath={.status.currentCPUUtilizationPercentage}";
    let percent: u32 = prints(&cluster, line, &[]).parse().unwrap();
    assert!(percent > 80, "{percent}");
    let managers = "get deployment busy --show-managed-fields -o jsonpath={.metadata.managedFields[*].subresource}";
    prints(&cluster, managers, &["scale"]);
    let program = Path::new(env!("CARGO_BIN_EXE_barque"));
    wait_for_cause(program, &cluster.kubeconfig(), "hpa/busy", "wants more than its maximum of 2 replicas").unwrap();
}
