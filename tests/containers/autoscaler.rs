//! A HorizontalPodAutoscaler scales real containers by the CPU usage that their agents measure.

use chaos::{Cluster, Error};
use serde_json::json;
use testkit::require;

use crate::{apply, cluster, deployment, ok, wait};

/// Waits until kubectl prints all of these parts.
fn prints(cluster: &Cluster, line: &str, parts: &[&str]) -> String {
    wait(cluster, &format!("kubectl {line} with {parts:?}"), || {
        let text = cluster.kubectl(&line.split(' ').collect::<Vec<_>>())?;
        if parts.iter().all(|part| text.contains(part)) { Ok(Some(text)) } else { Err(Error::Answer(text)) }
    })
}

#[test]
fn busy_containers_get_more_replicas() {
    require!(let Some(cluster) = cluster(), "a Docker engine");
    let mut web = deployment(1);
    let container = &mut web["spec"]["template"]["spec"]["containers"][0];
    container["command"] = json!(["sh", "-c", "while :; do :; done"]);
    container["resources"] = json!({"requests": {"cpu": "10m"}, "limits": {"cpu": "100m"}});
    apply(&cluster, &web);
    ok(&cluster, &["autoscale", "deployment", "web", "--max=2"]);

    // Meanwhile, an autoscaler that cannot work says why.
    let mut blind = deployment(1);
    blind["metadata"]["name"] = json!("blind");
    blind["spec"]["selector"]["matchLabels"]["app"] = json!("blind");
    blind["spec"]["template"]["metadata"]["labels"]["app"] = json!("blind");
    apply(&cluster, &blind);
    ok(&cluster, &["autoscale", "deployment", "blind", "--max=2"]);
    prints(
        &cluster,
        "describe hpa blind",
        &["<unknown> / 80%", "missing request for cpu in container main of Pod blind-"],
    );

    prints(&cluster, "get deployment web", &["2/2"]);
    prints(&cluster, "describe hpa web", &["ValidMetricFound", "TooManyReplicas", "New size: 2; reason: cpu resource"]);
    let row = prints(&cluster, "get hpa web", &["Deployment/web", "%/80%"]);
    assert!(!row.contains("<unknown>"), "{row}");
    let line = "get horizontalpodautoscalers.v1.autoscaling web -o jsonpath={.status.currentCPUUtilizationPercentage}";
    let percent: u32 = prints(&cluster, line, &[]).parse().unwrap();
    assert!(percent > 80, "{percent}");
    let managers = "get deployment web --show-managed-fields -o jsonpath={.metadata.managedFields[*].subresource}";
    prints(&cluster, managers, &["scale"]);
}
