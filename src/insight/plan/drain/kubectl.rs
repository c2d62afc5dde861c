//! Finds out how `kubectl drain` would differ from `barque drain`.

use explain::text::names;
use objects::Status;
use plan_model::Effect;
use rollout_model::Moving;
use rollout_model::annotations::{EVICTION, MOVE};
use serde_json::json;
use state::Stored;

use super::effects::{Judged, is_serving};
use super::{cordon, evict, has_empty_dir, is_daemon};
use crate::agents::place;
use crate::world::Basis;

/// Returns the differences as sentences. `on_node` are all pods of the node.
///
/// The workloads that `barque drain` moves, or evicts one pod at a time, get kubectl's first round of plain evictions,
/// on a copy of their own.
pub(super) async fn differences(
    basis: &Basis<'_>,
    node: &str,
    on_node: &[&Stored],
    workloads: &[Judged<'_>],
) -> Result<Vec<String>, Status> {
    let mut differences = required_flags(on_node);
    let (api, _) = basis.open_copy()?;
    cordon(&*api, node).await?;

    let mut down = Vec::new();
    let mut blocked = Vec::new();
    let mut short = Vec::new();
    let mut annotation_helps = false;
    for workload in workloads {
        let can_move = workload.verdict.effect == Effect::ReplacedFirst;
        if !can_move && !workload.takes_turns {
            continue;
        }
        let mut stopped = 0;
        let mut is_moved = false;
        for pod in workload.pods.iter().filter(|pod| is_serving(pod)) {
            match evict(&*api, pod, &json!({})).await {
                Ok(()) => stopped += 1,
                Err(status) => is_moved |= Moving::parse(&status.message).is_some(),
            }
        }
        if is_moved {
            continue;
        }
        annotation_helps |= can_move;
        let name = workload.verdict.workload.to_string();
        match stopped {
            0 => blocked.push(name),
            _ if stopped == workload.serving_before => down.push(name),
            _ => short.push(name),
        }
    }

    if !down.is_empty() {
        differences.push(format!("It causes an outage of {}.", names(&down)));
    }
    if !blocked.is_empty() {
        differences.push(format!("It waits for the disruption budget of {}.", names(&blocked)));
    }
    if !short.is_empty() {
        differences.push(format!("It stops pods of {} before they are replaced.", names(&short)));
    }
    if annotation_helps {
        differences.push(format!("It moves pods too if their Deployment or namespace is annotated {EVICTION}={MOVE}."));
    }
    Ok(differences)
}

/// Returns a sentence for each flag without which kubectl refuses. Follows `pkg/drain/filters.go` of kubectl, where
/// pods that have ended pass every filter, and those of DaemonSets reach only the first.
fn required_flags(on_node: &[&Stored]) -> Vec<String> {
    let mut daemons = Vec::new();
    let mut with_empty_dir = Vec::new();
    let mut bare = Vec::new();
    for pod in on_node.iter().filter(|pod| place(pod).is_some()) {
        let name = format!("{}/{}", pod.key.namespace, pod.key.name);
        if is_daemon(pod) {
            daemons.push(name);
            continue;
        }
        if has_empty_dir(pod) {
            with_empty_dir.push(name.clone());
        }
        if pod.meta().controller().is_none() {
            bare.push(name);
        }
    }
    let flags = [("--ignore-daemonsets", daemons), ("--delete-emptydir-data", with_empty_dir), ("--force", bare)];
    let required = flags.into_iter().filter(|(_, pods)| !pods.is_empty());
    required.map(|(flag, pods)| format!("It needs {flag} for {}.", names(&pods))).collect()
}
