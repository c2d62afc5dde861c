//! Marks the pods of a node that is not ready as not ready, because their state is unknown.
//!
//! Most pods of a lost node are evicted two seconds later, and that write marks them. Endpoints do not wait for it: they
//! read the node.

use std::sync::Arc;

use futures::future::join_all;
use jiff::{SignedDuration, Timestamp};
use objects::defaulting::TOLERATION_SECONDS;
use registry::Draft;
use state::{State, Stored};

use super::decide;
use super::taint_eviction::is_evicted_soon;
use crate::pods::{PodInfo, on_node};
use crate::{Context, Error};

/// How long after the loss of a node its pods are left to their eviction, which a backlog or a new leader can delay.
const DEFERRAL_MAX: SignedDuration = SignedDuration::from_secs(TOLERATION_SECONDS + 4);

/// The result of [`is_evicted_soon`], kept with a pod because a lost node is checked twice a second.
struct EvictedSoon(bool);

/// Marks the pods of `node`. `lost_since` is that of [`decide::lost_since`].
pub(super) async fn mark_not_ready(
    context: &Context,
    state: &State,
    node: &Stored,
    lost_since: Option<Timestamp>,
    now: Timestamp,
) -> Result<(), Error> {
    let is_recent = lost_since.is_some_and(|since| now.duration_since(since).abs() < DEFERRAL_MAX);
    let is_deferred = |pod: &Stored| is_recent && pod.summary(|pod| EvictedSoon(is_evicted_soon(pod, state))).0;
    let is_ready = |pod: &Arc<Stored>| PodInfo::of(pod).is_ok_and(|pod| pod.ready_since.is_some());
    let mut commits = Vec::new();
    for pod in on_node(state, &node.key.name).filter(|pod| is_ready(pod) && !is_deferred(pod)) {
        let mut draft = Draft::new();
        draft.edit_pod_status(pod, |status| decide::mark_pod_not_ready(status, now))?;
        commits.push(draft.commit(&context.store));
    }
    // A conflict means that the pod has a newer status, or is gone.
    let mut errors = join_all(commits).await.into_iter().filter_map(|outcome| outcome.err().map(Error::from));
    errors.find(|error| !error.is_conflict()).map_or(Ok(()), Err)
}
