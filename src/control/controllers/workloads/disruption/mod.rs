//! PodDisruptionBudgets: keep `disruptionsAllowed` up to date. The API lowers it with each eviction.

mod decide;

use std::collections::HashMap;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::selector::Labels;
use objects::{Key, Owner, Resource, kind};
use serde_json::Value;
use state::{Event, State, Stored, Term};

use crate::framework::controller_refs::selector_of;
use crate::framework::owner_index::changes_spec;
use crate::framework::runner::{Controller, Requeue, keys_of, versions};
use crate::framework::selector_index::SelectorIndex;
use crate::framework::writes::update_status;
use crate::pods::{PodInfo, changes_replica, pods};
use crate::{Context, Error};
use decide::{BudgetPod, PodController};

const BUDGETS: &str = "poddisruptionbudgets.policy";
/// Controllers of pods with the scale subresource.
const SCALED: [&str; 4] = ["deployments.apps", "replicasets.apps", "statefulsets.apps", "replicationcontrollers"];

/// The controller.
pub(crate) struct DisruptionBudgets {
    context: Context,
    selectors: SelectorIndex,
}

impl DisruptionBudgets {
    pub fn new(context: Context) -> Self {
        Self { context, selectors: SelectorIndex::new(selector_of) }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let Some(stored) = state.get(key) else {
            return Ok(Requeue::Never);
        };
        let budget = stored.typed::<Value>()?;
        // A budget selects no pods without a selector, and all with an empty one.
        let selector = Labels::from_value(&budget["spec"]["selector"]).unwrap_or_else(|_| Labels::nothing());
        let (selected, now) = (read_pods(&state, &key.namespace, &selector)?, base::clock::now());
        let status = decide::status(&budget["status"], &budget["spec"], stored.meta().generation, &selected, now);
        let next = decide::next(&status, now);
        update_status(&self.context.store, stored, &budget, status).await?;
        Ok(next.map_or(Requeue::Never, Requeue::After))
    }

    /// The budgets that select a pod of a controller, or of one of its ReplicaSets.
    fn budgets_of(&self, state: &State, controller: &Stored) -> Vec<Key> {
        let namespace = &controller.key.namespace;
        let sets = state.find(&"replicasets.apps".into(), namespace, Term::Owner(&controller.meta().uid));
        let owners = sets.map(|set| &set.meta().uid).chain([&controller.meta().uid]);
        let owned = owners.flat_map(|uid| state.find(&pods(), namespace, Term::Owner(uid)));
        owned.flat_map(|pod| self.selectors.selecting(pod)).collect()
    }
}

/// Reads the pods that a budget selects.
fn read_pods(state: &State, namespace: &str, selector: &Labels) -> Result<Vec<BudgetPod>, Error> {
    let mut controllers: HashMap<Option<&str>, PodController> = HashMap::new();
    let mut selected = Vec::new();
    for pod in state.select(&pods(), namespace, selector) {
        let (info, owner) = (PodInfo::of(pod)?, pod.meta().controller().map(|owner| &*owner.uid));
        let controller = match controllers.get(&owner) {
            Some(known) => known.clone(),
            None => pod_controller(state, pod)?,
        };
        controllers.entry(owner).or_insert_with(|| controller.clone());
        let healthy = info.ready_since.is_some() && !info.terminating;
        selected.push(BudgetPod { name: info.name.into(), terminating: info.terminating, healthy, controller });
    }
    Ok(selected)
}

/// The controller of a pod; of one that belongs to a Deployment the Deployment, not its ReplicaSet.
fn pod_controller(state: &State, pod: &Stored) -> Result<PodController, Error> {
    let Some(owner) = pod.meta().controller() else {
        return Ok(PodController::None);
    };
    let find = |owner: &Owner| {
        let kind = kind::by_kind(&owner.api_version, &owner.kind)?;
        let key = Key::new(kind.resource(), &pod.key.namespace, &owner.name);
        state.get(&key).filter(|found| found.meta().uid == owner.uid)
    };
    let Some(mut found) = find(owner) else {
        // The pod will be garbage collected.
        return Ok(PodController::None);
    };
    if found.key.resource.as_str() == "replicasets.apps"
        && let Some(above) = found.meta().controller().and_then(find)
    {
        found = above;
    }
    if !SCALED.contains(&found.key.resource.as_str()) {
        return Ok(PodController::Unscaled(found.key.resource.to_string()));
    }
    let number = found.typed::<Value>()?["spec"]["replicas"].as_i64().unwrap_or(1);
    Ok(PodController::Scaled(found.meta().uid.clone(), number))
}

impl Controller for DisruptionBudgets {
    fn name(&self) -> &'static str {
        "disruption-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        [BUDGETS, "pods"].into_iter().chain(SCALED).map(Resource::from).collect()
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        let budgets: Vec<&Arc<Stored>> = state.list(&BUDGETS.into()).collect();
        self.selectors.reset(budgets.iter().copied());
        keys_of(budgets)
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        match key.resource.as_str() {
            BUDGETS => {
                self.selectors.update(event);
                vec![key.clone()]
            }
            "pods" => {
                let keys: Vec<Key> = versions(event).flat_map(|pod| self.selectors.selecting(pod)).collect();
                if keys.is_empty() || changes_replica(event) { keys } else { Vec::new() }
            }
            // Budgets read the replicas and the owner of a controller, not its status.
            _ => {
                let changes_owner = versions(event).any(|one| one.meta().owners != event.current.meta().owners);
                let is_relevant = (changes_spec(event) || changes_owner)
                    && state.list_in(&BUDGETS.into(), &key.namespace).next().is_some();
                if is_relevant { self.budgets_of(state, &event.current) } else { Vec::new() }
            }
        }
    }

    fn is_paced(&self) -> bool {
        true
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
