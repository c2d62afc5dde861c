//! The spread constraints of a pod that has none of its own: it is spread among the pods that all its Services and its
//! controller select (`podtopologyspread/plugin.go`, `helper/spread.go`).

use std::collections::HashMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use objects::Key;
use objects::selector::{Labels, Selectors};

use crate::pod_terms::Spread;
use crate::selectors::{HOST, LabelPairs, ZONE};

pub(crate) const SERVICES: &str = "services";
pub(crate) const REPLICATION_CONTROLLERS: &str = "replicationcontrollers";
pub(crate) const REPLICA_SETS: &str = "replicasets.apps";
pub(crate) const STATEFUL_SETS: &str = "statefulsets.apps";
/// The resources whose selectors count.
pub(crate) const RESOURCES: [&str; 4] = [SERVICES, REPLICATION_CONTROLLERS, REPLICA_SETS, STATEFUL_SETS];

/// The selectors of Services and controllers.
#[derive(Debug, Clone, Default)]
pub(crate) struct SpreadSelectors {
    services: Selectors,
    controllers: HashMap<Key, Labels>,
    /// Increases whenever a selector is set or removed.
    pub version: u64,
}

impl SpreadSelectors {
    pub fn set(&mut self, key: &Key, selector: Option<Labels>) {
        let selector = selector.filter(|selector| !selector.is_everything() && !selector.is_nothing());
        if key.resource.as_str() == SERVICES {
            self.services.set(key, selector);
        } else if let Some(selector) = selector {
            self.controllers.insert(key.clone(), selector);
        } else {
            self.controllers.remove(key);
        }
        self.version += 1;
    }

    /// The selector for a pod; `None` if it has neither a Service nor a controller.
    pub fn of(&self, namespace: &str, labels: &LabelPairs, controller: Option<&Key>) -> Option<Labels> {
        let services = self.services.matching(namespace, labels).into_iter().filter_map(|key| self.services.get(&key));
        let mut all = services.chain(controller.and_then(|key| self.controllers.get(key)));
        let first = all.next()?.clone();
        Some(all.fold(first, Labels::and))
    }
}

/// The default constraints with a selector.
pub(crate) fn constraints(selector: &Labels) -> [Spread; 2] {
    [(HOST, 3), (ZONE, 5)].map(|(key, skew_max)| Spread {
        selector: selector.clone(),
        topology_key: key.to_owned(),
        skew_max,
        domains_min: 1,
        required: false,
        honors_affinity: true,
        honors_taints: false,
    })
}

/// The key of a pod's controller, if it is of a kind whose selector counts.
pub(crate) fn controller_key(namespace: &str, owner: &OwnerReference) -> Option<Key> {
    let resource = match (owner.api_version.as_str(), owner.kind.as_str()) {
        ("v1", "ReplicationController") => REPLICATION_CONTROLLERS,
        ("apps/v1", "ReplicaSet") => REPLICA_SETS,
        ("apps/v1", "StatefulSet") => STATEFUL_SETS,
        _ => return None,
    };
    Some(Key::new(resource, namespace, &owner.name))
}
