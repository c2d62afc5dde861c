//! PodDisruptionBudgets: keep `disruptionsAllowed` up to date. The API lowers it with each eviction.

mod decide;
mod owners;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::selector::Labels;
use objects::{Key, Resource, kind};
use serde_json::Value;
use state::{Event, Revision, State, Stored, Term};

use crate::extensions::custom_resources::{CustomResources, crds};
use crate::framework::controller_refs::selector_of;
use crate::framework::owner_index::changes_spec;
use crate::framework::runner::{Controller, Requeue, keys_of, versions};
use crate::framework::selector_index::SelectorIndex;
use crate::framework::writes::update_status;
use crate::pods::{PodInfo, changes_replica, pods};
use crate::workloads::scale::servers::Servers;
use crate::{Context, Error};
use decide::BudgetPod;
use owners::Owners;

const BUDGETS: &str = "poddisruptionbudgets.policy";
/// The interval at which replicas are read again that depend on another server.
const POLL: Duration = Duration::from_secs(15);
/// Built-in controllers of pods with the scale subresource.
const SCALED: [&str; 4] = ["deployments.apps", "replicasets.apps", "statefulsets.apps", "replicationcontrollers"];

/// The controller.
pub(crate) struct DisruptionBudgets {
    context: Context,
    selectors: SelectorIndex,
    servers: Servers,
    custom_resources: CustomResources,
    /// The budgets that a change of a CustomResourceDefinition may concern.
    with_custom_owners: Mutex<BTreeSet<Key>>,
}

impl DisruptionBudgets {
    pub fn new(context: Context) -> Self {
        Self {
            selectors: SelectorIndex::new(selector_of),
            servers: Servers::new(Arc::clone(&context.registry.extensions)),
            custom_resources: CustomResources::default(),
            with_custom_owners: Mutex::default(),
            context,
        }
    }

    fn with_custom_owners(&self) -> MutexGuard<'_, BTreeSet<Key>> {
        self.with_custom_owners.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        self.with_custom_owners().remove(key);
        let Some(stored) = state.get(key) else {
            return Ok(Requeue::Never);
        };
        let budget = stored.typed::<Value>()?;
        // A budget selects no pods without a selector, and all with an empty one.
        let selector = Labels::from_value(&budget["spec"]["selector"]).unwrap_or_else(|_| Labels::nothing());
        let select = |state: &State| state.select(&pods(), &key.namespace, &selector).cloned().collect::<Vec<_>>();
        let (mut selected, mut replicas) = (select(&state), Ok(0));
        let mut owners =
            Owners { registry: &self.context.registry, servers: &self.servers, state: &state, needs_polling: false };
        if decide::needs_replicas(&budget["spec"]) {
            let is_custom = selected.iter().any(|pod| has_custom_owner(pod));
            self.with_custom_owners().extend(is_custom.then(|| key.clone()));
            replicas = owners.replicas(&selected).await;
            if is_custom {
                // Pods may have failed while a server was asked.
                selected = select(&self.context.store.current());
            }
        }
        let selected = selected.iter().map(|pod| read_pod(pod)).collect::<Result<Vec<_>, Error>>()?;
        let (generation, now) = (stored.meta().generation, base::clock::now());
        let status = decide::status(&budget["status"], &budget["spec"], generation, &selected, replicas, now);
        let next = decide::next(&status, now).into_iter().chain(owners.needs_polling.then_some(POLL)).min();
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

fn read_pod(pod: &Stored) -> Result<BudgetPod, Error> {
    let info = PodInfo::of(pod)?;
    let healthy = info.ready_since.is_some() && !info.terminating;
    Ok(BudgetPod { name: info.name.into(), terminating: info.terminating, healthy })
}

fn has_custom_owner(pod: &Stored) -> bool {
    pod.meta().controller().is_some_and(|owner| kind::by_kind(&owner.api_version, &owner.kind).is_none())
}

impl Controller for DisruptionBudgets {
    fn name(&self) -> &'static str {
        "disruption-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        [BUDGETS, "pods"].into_iter().chain(SCALED).map(Resource::from).chain([crds()]).collect()
    }

    fn dynamic_resources(&self, state: &State) -> Vec<(Resource, Revision)> {
        self.custom_resources.watched(state)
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
            _ if key.resource == crds() => self.with_custom_owners().iter().cloned().collect(),
            // Budgets read the replicas and the owner of a controller, not its status.
            _ => {
                let changes_owner = versions(event).any(|one| one.meta().owners != event.current.meta().owners);
                let is_relevant = (changes_spec(event) || changes_owner)
                    && state.list_in(&BUDGETS.into(), &key.namespace).next().is_some();
                if is_relevant { self.budgets_of(state, &event.current) } else { Vec::new() }
            }
        }
    }

    /// Budgets that wait for a server must not hold up the others.
    fn concurrency(&self) -> usize {
        64
    }

    fn is_paced(&self) -> bool {
        true
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
