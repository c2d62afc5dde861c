//! The class of local volumes and the description of their driver: created at the start of a tenure, and again after a
//! deletion. The class of replicated volumes waits for a node with DRBD, so that other clusters can use its name.

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::records::level::LEVELS;
use objects::{Key, Resource};
use placement::claims::{DRIVER, LOCAL_CLASS, REPLICATED_CLASS, replicas};
use registry::Draft;
use serde_json::{Value, json};
use state::{Event, EventKind, State, Stored};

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
        let (kind, object) = if *key.name == *REPLICATED_CLASS {
            if state.level() < state::level::REPLICATED_VOLUMES || !state.list(&"nodes".into()).any(|it| has_drbd(it)) {
                return Ok(Requeue::Never);
            }
            let mut replicated = class(false);
            (replicated["metadata"], replicated["parameters"]) = (json!({"name": key.name}), json!({"replicas": "2"}));
            ("StorageClass", replicated)
        } else if key.resource.as_str() == CLASSES {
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

/// Searches the JSON, which is much faster than decoding a Node at each of its changes.
fn has_drbd(node: &Stored) -> bool {
    std::str::from_utf8(&node.object.bytes()).is_ok_and(|json| json.contains(replicas::DRBD))
}

fn keys() -> [Key; 3] {
    [Key::new(CLASSES, "", LOCAL_CLASS), Key::new(CLASSES, "", REPLICATED_CLASS), Key::new(DRIVERS, "", DRIVER)]
}

impl Controller for StorageClasses {
    fn name(&self) -> &'static str {
        "storage-class-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![CLASSES.into(), DRIVERS.into(), "nodes".into(), LEVELS.into()]
    }

    fn all_keys(&self, _: &State) -> Vec<Key> {
        keys().into()
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        match event.key().resource.as_str() {
            "nodes" if !has_drbd(&event.current) => Vec::new(),
            "nodes" | LEVELS => vec![Key::new(CLASSES, "", REPLICATED_CLASS)],
            _ => keys().into_iter().filter(|key| event.kind == EventKind::Deleted && key == event.key()).collect(),
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
