//! Delays the deletion of a VolumeAttributesClass while a claim or volume names it.
//!
//! Follows `pkg/controller/volume/vacprotection`.

use std::sync::Arc;

use admission::storage_protection::ATTRIBUTES_CLASS_FINALIZER;
use futures::FutureExt;
use futures::future::BoxFuture;
use objects::records::level;
use objects::{Key, Resource};
use registry::Draft;
use state::level::PROTECTION_FINALIZERS;
use state::{Event, State};

use super::{CLAIMS, VOLUMES};
use crate::framework::finalizers;
use crate::framework::indexes::Indexes;
use crate::framework::relations::{Relation, attributes_classes};
use crate::framework::runner::{Controller, Requeue, versions};
use crate::{Context, Error};

const ATTRIBUTES_CLASSES: &str = "volumeattributesclasses.storage.k8s.io";

/// The controller.
pub(crate) struct AttributesClassProtection {
    context: Context,
    indexes: Arc<Indexes>,
}

impl AttributesClassProtection {
    pub fn new(context: Context, indexes: Arc<Indexes>) -> Self {
        Self { context, indexes }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let Some(class) = state.get(key) else { return Ok(Requeue::Never) };
        let mut draft = Draft::new();
        if class.meta().deleting {
            if !self.indexes.any(&state, &Relation::UsesAttributesClass(key.name.to_string())) {
                draft.edit(class, |value| finalizers::remove(value, ATTRIBUTES_CLASS_FINALIZER))?;
            }
        } else if state.level() >= PROTECTION_FINALIZERS {
            draft.edit(class, |value| finalizers::add(value, ATTRIBUTES_CLASS_FINALIZER))?;
        }
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }
}

impl Controller for AttributesClassProtection {
    fn name(&self) -> &'static str {
        "volumeattributesclass-protection-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        [ATTRIBUTES_CLASSES, CLAIMS, VOLUMES, level::LEVELS].map(Resource::from).into()
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        match event.key().resource.as_str() {
            ATTRIBUTES_CLASSES => vec![event.key().clone()],
            level::LEVELS => self.all_keys(state),
            _ => {
                let names = versions(event).flat_map(|user| attributes_classes(user));
                names.map(|name| Key::new(ATTRIBUTES_CLASSES, "", &name)).collect()
            }
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
