//! DaemonSets: run one pod on every eligible node.

mod decide;
mod nodes;
mod template;

use std::borrow::Cow;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::PodSpec;
use objects::{Key, Resource};
use serde_json::{Value, json};
use state::{Event, State, Stored, Term};
use tokio::time::Instant;

use crate::framework::controller_refs::{ControllerRefs, Owner};
use crate::framework::owner_index::OwnerIndex;
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::framework::writes::{map_at, update_status};
use crate::pods::{self, BURST_REPLICAS, Phase, from_template};
use crate::workloads::backoff::PodBackoff;
use crate::workloads::revisions::{self, HASH_LABEL, RevisionHistory};
use crate::{Context, Error};
use decide::{DaemonPod, Spec, Step};
use nodes::{NODES, NodeTracker, SetPod};

const COMPONENT: &str = "daemonset-controller";
/// The longest delay before a terminated pod is replaced.
const BACKOFF_MAX: Duration = Duration::from_secs(15 * 60);

const DAEMON_SETS: ControllerRefs =
    ControllerRefs { owners: "daemonsets.apps", kind: "DaemonSet", managed: "pods", can_adopt: |_, _| true };

const REVISIONS: ControllerRefs = ControllerRefs { managed: revisions::RESOURCE, ..DAEMON_SETS };

/// The controller.
pub(crate) struct DaemonSets {
    context: Context,
    owners: OwnerIndex,
    nodes: Mutex<NodeTracker>,
    backoff: Mutex<PodBackoff>,
}

impl DaemonSets {
    pub fn new(context: Context) -> Self {
        Self {
            context,
            owners: OwnerIndex::new(&DAEMON_SETS),
            nodes: Mutex::default(),
            backoff: Mutex::new(PodBackoff::up_to(BACKOFF_MAX)),
        }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let (store, state) = (&self.context.store, self.context.store.current());
        let Some(owner) = DAEMON_SETS.read(&state, key)? else {
            self.nodes().forget(key);
            return Ok(Requeue::Never);
        };
        let (stored, set) = (&owner.stored, &*owner.value);
        if owner.selector.is_everything() {
            let message = "This daemon set is selecting all pods. A non-empty selector is required.";
            self.context.record_event(COMPONENT, stored, true, "SelectingAll", message.into());
            return Ok(Requeue::Never);
        }
        let unsettled = self.nodes().unsettled_pods(&state, stored);
        if DAEMON_SETS.claim_with(store, &state, &owner, &unsettled).await?
            || REVISIONS.claim(store, &state, &owner).await?
        {
            return Ok(Requeue::Now);
        }
        if stored.meta().deleting {
            return Ok(Requeue::Never);
        }
        let history = RevisionHistory::read(&state, &REVISIONS, &owner)?;
        if history.ensure_latest(&self.context, &state, &owner, HASH_LABEL).await? {
            return Ok(Requeue::Now);
        }
        let Some(latest) = history.all.last() else {
            return Ok(Requeue::Never);
        };
        let pod_spec = template::with_tolerations(&set["spec"]["template"]["spec"]);
        let (spec, owned) = self.read_nodes(&owner, &pod_spec, &latest.hash)?;
        let infos: Vec<DaemonPod> = owned.iter().map(|(_, pod)| pod.clone()).collect();
        let step = decide::step(&spec, &infos, base::clock::now());
        let mut refused = None;
        let mut delay = None;
        match self.apply(stored, set, pod_spec, &latest.hash, &owned, step).await {
            Ok(Applied::Changed) => return Ok(Requeue::Now),
            Ok(Applied::Unchanged(wait)) => delay = wait,
            Err(error @ Error::Invalid(_)) => refused = Some(error),
            Err(error) => return Err(error),
        }
        let generation = stored.meta().generation;
        let (status, wait) = decide::status(&spec, &set["status"], generation, &infos, base::clock::now());
        update_status(store, stored, set, status).await?;
        let live = history.all.iter().filter(|one| one.name == latest.name || has_pod(&state, &owner, &one.hash));
        let live = live.map(|one| one.name.as_str()).collect();
        history.truncate(&self.context, &state, &owner, &live).await?;
        if let Some(error) = refused {
            return Err(error);
        }
        let wait = wait.map(|seconds| Duration::from_secs(seconds.unsigned_abs()));
        Ok(wait.into_iter().chain(delay).min().map_or(Requeue::Never, Requeue::After))
    }

    /// Reads a set whose pods have this spec and this hash, with the nodes and pods that its next step can depend on.
    fn read_nodes(&self, owner: &Owner, pod_spec: &Value, hash: &str) -> Result<(Spec, Vec<SetPod>), Error> {
        let pod_spec: PodSpec =
            views::from_value(pod_spec).map_err(|error| objects::Error::Malformed(error.to_string()))?;
        let mut spec = Spec {
            hash: hash.to_owned(),
            min_ready_seconds: owner.value["spec"]["minReadySeconds"].as_i64().unwrap_or(0),
            strategy: owner.value["spec"]["updateStrategy"].clone(),
            ..Spec::default()
        };
        let pods = self.nodes().read(&self.context.store.current(), owner, &pod_spec, &mut spec, base::clock::now())?;
        Ok((spec, pods))
    }

    /// Creates and deletes pods as a step says.
    async fn apply(
        &self,
        stored: &Stored,
        set: &Value,
        pod_spec: Value,
        hash: &str,
        owned: &[SetPod],
        step: Step,
    ) -> Result<Applied, Error> {
        let Step { create, mut delete, ended } = step;
        let mut delay: Option<Duration> = None;
        for (node, name) in ended {
            let wait = self.backoff().delay(&format!("{}/{node}", stored.meta().uid), Instant::now());
            if let Some(wait) = wait {
                delay = Some(delay.map_or(wait, |known| known.min(wait)));
                continue;
            }
            let done = |pod: &DaemonPod| pod.info.name == name && pod.info.phase == Phase::Succeeded;
            let (warning, how, reason, end) = if owned.iter().any(|(_, pod)| done(pod)) {
                (false, "succeeded", "SucceededDaemonPod", "delete")
            } else {
                (true, "failed", "FailedDaemonPod", "kill")
            };
            let pod = format!("{}/{name}", stored.key.namespace);
            let message = format!("Found {how} daemon pod {pod} on node {node}, will try to {end} it");
            self.context.record_event(COMPONENT, stored, warning, reason, message);
            delete.push(name);
        }
        if create.is_empty() && delete.is_empty() {
            return Ok(Applied::Unchanged(delay));
        }
        delete.truncate(BURST_REPLICAS);
        pods::delete(&self.context, COMPONENT, stored, owned, &delete, |_| {}).await?;
        let mut plain = from_template(stored, &set["spec"]["template"])?;
        plain["spec"] = pod_spec;
        map_at(&mut plain["metadata"], "labels")[HASH_LABEL] = json!(hash);
        let pinned = |node: &String| {
            let mut pod = plain.clone();
            template::pin_to_node(&mut pod["spec"], node);
            pod
        };
        let created: Vec<Cow<'_, Value>> = create.iter().take(BURST_REPLICAS).map(pinned).map(Cow::Owned).collect();
        pods::create(&self.context, COMPONENT, stored, created).await?;
        Ok(Applied::Changed)
    }

    fn nodes(&self) -> MutexGuard<'_, NodeTracker> {
        self.nodes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn backoff(&self) -> MutexGuard<'_, PodBackoff> {
        // It is consistent after each of its methods.
        self.backoff.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The effect of a step.
enum Applied {
    /// Something was written.
    Changed,
    /// Nothing was written; terminated pods are replaced after this time.
    Unchanged(Option<Duration>),
}

/// Whether a set has a pod of the template with this hash.
fn has_pod(state: &State, owner: &Owner, hash: &str) -> bool {
    let (set, uid) = (&owner.stored.key, &*owner.stored.meta().uid);
    let terms = [vec![Term::Owner(uid)], vec![Term::Label(HASH_LABEL, hash)]];
    let found = state.candidates(Key::new(pods::pods(), &set.namespace, ""), &terms);
    found.take_while(|pod| pod.key.namespace == set.namespace).any(|pod| pod.meta().label(HASH_LABEL) == Some(hash))
}

impl Controller for DaemonSets {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn resources(&self) -> Vec<Resource> {
        let mut resources = self.owners.watched_with_pods();
        resources.extend([NODES, revisions::RESOURCE].map(Resource::from));
        resources
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        *self.nodes() = NodeTracker::at(state);
        self.owners.all_keys(state)
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let resource = event.key().resource.as_str();
        if resource == NODES || resource == DAEMON_SETS.managed {
            self.nodes().observe(event);
        }
        if resource != NODES {
            return self.owners.keys_for_event(event);
        }
        let mut sets = state.list(&DAEMON_SETS.resource()).peekable();
        if sets.peek().is_some() && nodes::changes_placement(event) { keys_of(sets) } else { Vec::new() }
    }

    fn is_paced(&self) -> bool {
        true
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.owners.track(key, self.reconcile(key).boxed()).boxed()
    }
}
