//! Keeps the last log lines of a failed revision before its pods are deleted, and removes them with their ReplicaSet.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use objects::{CompactSort, Key};
use registry::Draft;
use rollout_model::kept_logs::{KeptLogs, PODS_MAX, PodLog};
use state::{State, Stored};

use super::evidence::PATIENCE;
use super::pods::{NodeState, Replica};
use crate::options::AskAgent;
use crate::{Context, Error};

/// The longest time for which the agents may delay a rollback.
const READ_DEADLINE: Duration = Duration::from_secs(2);

/// A revision that has failed.
pub(super) struct Failed<'a> {
    pub deployment: &'a Key,
    pub set: &'a Stored,
    pub revision: i64,
    pub pods: &'a [Replica],
}

/// Stores the lines of a revision, unless they are stored already. Returns whether it has written them.
///
/// The record is written even without any lines, so that a retry does not wait for the agents again.
pub(super) async fn keep(context: &Context, state: &State, failed: Failed<'_>) -> Result<bool, Error> {
    let Some(ask) = &context.options.ask_agent else { return Ok(false) };
    let key = KeptLogs::key(failed.deployment);
    let replica_set_uid = failed.set.meta().uid.to_string();
    let known = state.get(&key).and_then(|record| KeptLogs::read(&record.object));
    if known.is_some_and(|known| known.replica_set_uid == replica_set_uid && known.revision == failed.revision) {
        return Ok(false);
    }

    let mut reads = Vec::new();
    for pod in most_telling(failed.pods) {
        reads.push(read(ask, state, &failed.deployment.namespace, pod));
    }
    let pods = futures::future::join_all(reads).await.into_iter().flatten().collect();
    let logs = KeptLogs { replica_set_uid, revision: failed.revision, pods };
    let mut draft = Draft::new();
    draft.require_exists(failed.set);
    let record = logs.record(failed.deployment, base::clock::now())?;
    match state.get(&key) {
        Some(earlier) => draft.replace(earlier, record),
        None => draft.record(key, record),
    }
    draft.commit(&context.store).await?;
    Ok(true)
}

/// Removes a Deployment's record, unless it belongs to one of these sets.
pub(super) async fn remove_orphaned(
    context: &Context,
    state: &State,
    deployment: &Key,
    sets: &[Arc<Stored>],
) -> Result<(), Error> {
    let Some(record) = state.get(&KeptLogs::key(deployment)) else { return Ok(()) };
    let uid = KeptLogs::read(&record.object).map(|logs| logs.replica_set_uid);
    if sets.iter().any(|set| uid.as_deref() == Some(&*set.meta().uid)) {
        return Ok(());
    }
    let mut draft = Draft::new();
    draft.forget(record);
    draft.commit(&context.store).await?;
    Ok(())
}

/// The failing pods whose agents can be asked, those with the most crashes first.
fn most_telling(pods: &[Replica]) -> Vec<&Replica> {
    let mut failing: Vec<&Replica> = pods.iter().filter(|pod| matches!(pod.node, NodeState::UpSince(_))).collect();
    failing.retain(|pod| pod.health.crash.is_some() || pod.health.unready_container.is_some());
    failing.compact_sort_by_key(|pod| Reverse(pod.health.crash.as_ref().map_or(0, |crash| crash.count)));
    failing.truncate(PODS_MAX);
    failing
}

/// Reads the lines before a pod's last crash, or those of its unready container if that has run for a while since.
async fn read(ask: &AskAgent, state: &State, namespace: &str, pod: &Replica) -> Option<PodLog> {
    let hangs = pod.health.lost_readiness_at.is_some_and(|since| base::clock::now().as_second() - since >= PATIENCE);
    let crashed = if hangs { None } else { pod.health.crash.as_ref().map(|crash| &crash.container) };
    let container = crashed.or(pod.health.unready_container.as_ref())?;
    let node = state.get(&Key::new("nodes", "", &pod.node_name))?.to_value().ok()?;
    let path = format!("/lastLines/{namespace}/{}/{container}?ended={}", pod.name, crashed.is_some());
    let error = match base::within(READ_DEADLINE, "the agent's response", ask(node, path)).await {
        Ok(Ok(answer)) => {
            let log = PodLog::new(&pod.name, container, answer["output"].as_str()?);
            return (!log.lines.is_empty()).then_some(log);
        }
        Ok(Err(status)) => status.message,
        Err(elapsed) => elapsed.to_string(),
    };
    tracing::warn!(namespace, pod = %pod.name, %error, "failed to read the last log lines before a rollback");
    None
}
