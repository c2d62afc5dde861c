//! Aggregated cluster roles: update their rules to those of the roles that they select.
//!
//! As upstream's `pkg/controller/clusterroleaggregation`.

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::managed_fields::Manager;
use objects::{Key, Resource};
use rbac::RbacKind;
use registry::{Draft, value_of};
use serde_json::Value;
use state::{Event, State, Stored};

use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::{Context, Error};

/// The controller.
pub(crate) struct ClusterRoleAggregation {
    context: Context,
}

impl ClusterRoleAggregation {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let Some(stored) = state.get(key) else { return Ok(Requeue::Never) };
        let rules = rbac::aggregation::rules_to_write(&value_of(stored)?, &roles(&state));
        let Some(rules) = rules.map_err(|error| error.status())? else { return Ok(Requeue::Never) };
        let mut draft = Draft::new();
        let manager = Manager::applying("clusterrole-aggregation-controller");
        draft.edit_as(manager, stored, |value: &mut Value| value["rules"] = rules)?;
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }
}

/// All cluster roles that can be read.
fn roles(state: &State) -> Vec<Value> {
    state.list(&RbacKind::ClusterRole.resource()).filter_map(|stored| value_of(stored).ok()).collect()
}

/// The keys of the cluster roles with an aggregation rule.
fn aggregated(state: &State) -> Vec<Key> {
    struct IsAggregated(bool);
    let read = |stored: &Stored| IsAggregated(value_of(stored).is_ok_and(|role| !role["aggregationRule"].is_null()));
    keys_of(state.list(&RbacKind::ClusterRole.resource()).filter(|stored| stored.summary(read).0))
}

impl Controller for ClusterRoleAggregation {
    fn name(&self) -> &'static str {
        "clusterrole-aggregation-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![RbacKind::ClusterRole.resource()]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        aggregated(state)
    }

    /// Every aggregated role may select the one that has changed.
    fn keys_for_event(&self, _: &Event, state: &State) -> Vec<Key> {
        aggregated(state)
    }

    fn is_paced(&self) -> bool {
        true
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
