//! CustomResourceDefinitions: accept their names, and delete their custom resources before them.
//!
//! As upstream's `apiextensions-apiserver/pkg/controller/{status,establish,finalizer}`; the decisions are in the crate
//! `crd`.

use std::sync::Arc;

use crd::definition::{self, CLEANUP_FINALIZER, Removal, TakenNames};
use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource, kind};
use registry::{Draft, value_of};
use serde_json::Value;
use state::{Event, EventKind, Revision, State, Stored};
use tokio::sync::Mutex;

use crate::extensions::custom_resources::{CustomResources, Summary, crd_key, crds};
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::framework::writes::{delete_all, has_undeleted};
use crate::{Context, Error};

/// Delay before objects are deleted again that changed during their deletion.
const RETRY: std::time::Duration = std::time::Duration::from_millis(100);

/// The controller.
pub(crate) struct CustomResourceDefinitions {
    context: Context,
    custom_resources: CustomResources,
    /// Held while names are accepted, so that two definitions cannot get the same ones.
    names: Mutex<()>,
}

impl CustomResourceDefinitions {
    pub fn new(context: Context) -> Self {
        Self { context, custom_resources: CustomResources::default(), names: Mutex::default() }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        match state.get(key) {
            None => Ok(Requeue::Never),
            Some(stored) if stored.meta().deleting => self.finalize(stored).await,
            Some(_) => self.accept_names(key).await,
        }
    }

    /// Updates the status: accepted names, and whether the definition is established.
    async fn accept_names(&self, key: &Key) -> Result<Requeue, Error> {
        let _names = self.names.lock().await;
        let state = self.context.store.current();
        let Some(stored) = state.get(key).filter(|stored| !stored.meta().deleting) else {
            return Ok(Requeue::Never);
        };
        let Some(status) = new_status(&state, stored)? else { return Ok(Requeue::Never) };
        let mut draft = Draft::new();
        draft.edit(stored, |value| value["status"] = status)?;
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }

    /// Deletes the custom resources of a definition that is being deleted, and then removes its finalizer.
    async fn finalize(&self, stored: &Arc<Stored>) -> Result<Requeue, Error> {
        if !stored.meta().finalizers.iter().any(|finalizer| &**finalizer == CLEANUP_FINALIZER) {
            return Ok(Requeue::Never);
        }
        let value = value_of(stored)?;
        let spec = &value["spec"];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let resource = Resource::new(&text(&spec["group"]), &text(&spec["names"]["plural"]));
        let found: Vec<Arc<Stored>> = self.context.store.current().list(&resource).cloned().collect();
        if has_undeleted(&found) {
            self.update_removal(stored, &Removal::InProgress).await?;
        }
        let failures = delete_all(&self.context.store, found).await?;
        let state = self.context.store.current();
        let left: Vec<Arc<Stored>> = state.list(&resource).cloned().collect();
        let step = match failures.first() {
            Some(why) => Removal::Failed(why.clone()),
            None if !left.is_empty() => Removal::InProgress,
            None if definition::is_established(&value) => Removal::Done,
            None => Removal::NeverEstablished,
        };
        if let Some(now) = state.get(&stored.key).filter(|now| now.meta().uid == stored.meta().uid) {
            self.update_removal(now, &step).await?;
        }
        Ok(if has_undeleted(&left) { Requeue::After(RETRY) } else { Requeue::Never })
    }

    /// Reports the progress of a deletion in the definition's status; the last step removes the finalizer.
    async fn update_removal(&self, stored: &Stored, step: &Removal) -> Result<(), Error> {
        let mut draft = Draft::new();
        draft.edit(stored, |value| definition::record_removal(value, step, base::clock::now()))?;
        draft.commit(&self.context.store).await?;
        Ok(())
    }
}

/// The new status of a definition; `None` if it does not change. Every tenure asks this of all definitions, so the
/// schemas are decoded only of one whose status does change. Validation has refused schemas that would change it.
fn new_status(state: &State, stored: &Stored) -> Result<Option<Value>, Error> {
    let own = Summary::of(stored)?;
    let others: Vec<Arc<Summary>> =
        same_group(state, &stored.key).map(|other| Summary::of(other)).collect::<Result<_, _>>()?;
    let built_in = kind::all().iter().map(AsRef::as_ref);
    let (taken, now) =
        (TakenNames::of_others(&own.0, others.iter().map(|other| &other.0), built_in), base::clock::now());
    if definition::new_status(&own.0, &taken, now).is_none() {
        return Ok(None);
    }
    Ok(definition::new_status(&value_of(stored)?, &taken, now))
}

/// The other definitions of a definition's group, which is part of their names.
fn same_group<'a>(state: &'a State, key: &'a Key) -> impl Iterator<Item = &'a Arc<Stored>> {
    let group = |key: &'a Key| key.name.split_once('.').map_or("", |(_, group)| group);
    let of = group(key);
    state.list(&crds()).filter(move |stored| stored.key != *key && group(&stored.key) == of)
}

impl Controller for CustomResourceDefinitions {
    fn name(&self) -> &'static str {
        "crd-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![crds()]
    }

    fn dynamic_resources(&self, state: &State) -> Vec<(Resource, Revision)> {
        self.custom_resources.watched(state)
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        if key.resource != crds() {
            // A definition that is being deleted waits for the deletion of its last object.
            let crd = crd_key(&key.resource);
            let waits = event.kind == EventKind::Deleted && state.get(&crd).is_some_and(|crd| crd.meta().deleting);
            return waits.then_some(crd).into_iter().collect();
        }
        // Names that one definition no longer has may be accepted for another.
        let mut keys = keys_of(same_group(state, key));
        keys.push(key.clone());
        keys
    }

    fn is_paced(&self) -> bool {
        true
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

#[cfg(test)]
mod tests {
    use objects::Object;
    use serde_json::json;
    use state::Change;
    use store::testing::DirectProposer;

    use super::*;
    use crate::extensions::custom_resources;

    /// An established definition whose schema is too deep to be decoded.
    fn undecodable(plural: &str) -> Change {
        let mut value = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.example.com"), "uid": plural},
            "spec": {"group": "example.com", "scope": "Cluster", "names": {"plural": plural, "kind": plural},
                "versions": [{"name": "v1", "served": true}]},
        });
        value["status"] = definition::new_status(&value, &TakenNames::default(), base::clock::now()).unwrap();
        let schema = (0..objects::json::DEPTH_MAX).fold(json!(1), |below, _| Value::Array(vec![below]));
        value["spec"]["versions"][0]["schema"] = schema;
        let object = Arc::new(Object::new(kind::by_resource(&crds()).unwrap(), &value).unwrap());
        Change::Put { key: crd_key(&Resource::new("example.com", plural)), object }
    }

    #[tokio::test]
    async fn new_leader_does_not_decode_established_crds() {
        let (store, direct) = DirectProposer::start();
        direct.write(vec![undecodable("widgets"), undecodable("gadgets")]);
        let summaries_in_new_tenure = || {
            direct.lead(1);
            let state = store.current();
            let mut summaries = Vec::new();
            for stored in state.list(&crds()) {
                assert!(value_of(stored).is_err());
                assert_eq!(custom_resources::read(stored).unwrap().versions, ["v1"]);
                assert_eq!(new_status(&state, stored).unwrap(), None);
                summaries.push(Summary::of(stored).unwrap());
            }
            summaries
        };
        let (first, second) = (summaries_in_new_tenure(), summaries_in_new_tenure());
        assert_eq!(first.len(), 2);
        assert!(first.iter().zip(&second).all(|(first, second)| Arc::ptr_eq(first, second)));
    }
}
