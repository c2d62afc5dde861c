//! What the objects of a healed cluster must come to. Each check returns the first thing that is still missing.

use serde_json::Value;

use super::model::{
    Objects, is_healthy, is_terminating, items, name, node_of, number, references, requested_cpu, thousandths, title,
};

fn require(holds: bool, object: &Value, otherwise: &str) -> Result<(), String> {
    if holds { Ok(()) } else { Err(format!("{} {otherwise}", title(object))) }
}

/// All nodes take pods, no deletion is pending, and every pod that fits on a node runs.
pub fn pods(objects: &Objects) -> Result<(), String> {
    for node in objects.of("Node") {
        require(is_healthy(node) && items(&node["spec"]["taints"]).is_empty(), node, "is not ready, or has taints")?;
    }
    for object in objects.all() {
        require(!is_terminating(object), object, "is terminating")?;
        let is_owned = references(object).is_empty() || objects.owners(object).next().is_some();
        require(is_owned, object, "has outlived its owners")?;
    }
    for pod in objects.of("Pod") {
        if node_of(pod).is_some() {
            require(is_healthy(pod), pod, "is not ready")?;
        } else if let Some(node) = objects.of("Node").find(|node| objects.free_cpu(node) >= requested_cpu(pod)) {
            return Err(format!("{} is not bound, but fits on {}", title(pod), name(node)));
        }
    }
    Ok(())
}

/// Also, each workload has exactly its replicas, of its present template, and every status is true.
pub fn workloads(objects: &Objects) -> Result<(), String> {
    pods(objects)?;
    let image = |template: &Value| template["spec"]["containers"][0]["image"].clone();
    for set in objects.of("Deployment").chain(objects.of("StatefulSet")) {
        let (wanted, all) = (number(&set["spec"]["replicas"]), objects.selected(set).count() as i64);
        let is_current = |pod: &&Value| is_healthy(pod) && image(pod) == image(&set["spec"]["template"]);
        let current = objects.selected(set).filter(is_current).count() as i64;
        let counts = format!("wants {wanted} pods and has {all}, of which {current} are ready and current");
        require((all, current) == (wanted, wanted), set, &counts)?;
        let status = &set["status"];
        let is_reported = status["observedGeneration"] == set["metadata"]["generation"]
            && ["replicas", "readyReplicas", "updatedReplicas"].iter().all(|field| number(&status[field]) == wanted);
        require(is_reported, set, &format!("has {wanted} pods and the status {status}"))?;
    }
    for budget in objects.of("PodDisruptionBudget") {
        let is_counted = number(&budget["status"]["currentHealthy"]) == objects.healthy(budget);
        require(is_counted, budget, "has a wrong number of healthy pods")?;
    }
    for quota in objects.of("ResourceQuota") {
        for (limit, used) in quota["status"]["used"].as_object().into_iter().flatten() {
            let is_counted = objects.usage(quota, limit).is_none_or(|(_, usage)| usage == thousandths(used));
            require(is_counted, quota, &format!("has a wrong usage of {limit}: {used}"))?;
        }
    }
    Ok(())
}
