//! The class of local volumes and the description of their driver: created at the start of a tenure, and again after a
//! deletion.

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource};
use placement::claims::{DRIVER, LOCAL_CLASS};
use registry::Draft;
use serde_json::{Value, json};
use state::{Event, EventKind, State};

use super::{CLASSES, read_classes};
use crate::framework::runner::{Controller, Requeue};
use crate::framework::writes::kind_named;
use crate::{Context, Error};

const DRIVERS: &str = "csidrivers.storage.k8s.io";

/// The controller.
pub(crate) struct StorageClasses {
    context: Context,
}

impl StorageClasses {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        if state.get(key).is_some() {
            return Ok(Requeue::Never);
        }
        let (kind, object) = if key.resource.as_str() == CLASSES {
            ("StorageClass", class(read_classes(&state).default_name().is_none()))
        } else {
            ("CSIDriver", driver())
        };
        let mut draft = Draft::new();
        draft.create(&self.context.registry, &state, kind_named("storage.k8s.io/v1", kind)?, object).await?;
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }
}

/// The class of local volumes. It is the default one unless the cluster has another.
fn class(is_default: bool) -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "StorageClass",
        "metadata": {
            "name": LOCAL_CLASS,
            "annotations": {"storageclass.kubernetes.io/is-default-class": is_default.to_string()},
        },
        "provisioner": DRIVER, "reclaimPolicy": "Delete", "volumeBindingMode": "WaitForFirstConsumer",
        "allowVolumeExpansion": true,
    })
}

fn driver() -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1", "kind": "CSIDriver", "metadata": {"name": DRIVER},
        "spec": {"attachRequired": false, "podInfoOnMount": false, "fsGroupPolicy": "File", "volumeLifecycleModes": ["Persistent"]},
    })
}

fn keys() -> [Key; 2] {
    [Key::new(CLASSES, "", LOCAL_CLASS), Key::new(DRIVERS, "", DRIVER)]
}

impl Controller for StorageClasses {
    fn name(&self) -> &'static str {
        "storage-class-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![CLASSES.into(), DRIVERS.into()]
    }

    fn all_keys(&self, _: &State) -> Vec<Key> {
        keys().into()
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        let is_missing = |key: &Key| event.kind == EventKind::Deleted && key == event.key();
        keys().into_iter().filter(is_missing).collect()
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
