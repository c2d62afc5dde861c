//! The number of pods that the controllers of a budget's pods ask for (`getExpectedScale`).

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::autoscaling::v2::CrossVersionObjectReference;
use objects::{Key, Owner};
use registry::Registry;
use state::{State, Stored};

use crate::workloads::deployment::deployment_of;
use crate::workloads::scale::servers::{Server, Servers};
use crate::workloads::scale::target::{self, Place, Target};

/// Reads the controllers of the pods of one budget.
pub(super) struct Owners<'a> {
    pub registry: &'a Registry,
    pub servers: &'a Servers,
    pub state: &'a State,
    /// Set when the result depends on another server, and so can change without an event.
    pub needs_polling: bool,
}

impl Owners<'_> {
    /// The sum of the replicas of all controllers. Pods without a controller do not count.
    ///
    /// # Errors
    /// Why the replicas of a controller are not known.
    pub async fn replicas(&mut self, pods: &[Arc<Stored>]) -> Result<i64, String> {
        let mut owners: BTreeMap<&str, (&Owner, &Key)> = BTreeMap::new();
        for pod in pods {
            if let Some(owner) = pod.meta().controller() {
                owners.entry(&owner.uid).or_insert((owner, &pod.key));
            }
        }
        let (state, mut replicas) = (self.state, BTreeMap::new());
        for (owner, pod) in owners.into_values() {
            let owner = deployment_of(state, &pod.namespace, owner).unwrap_or(owner);
            let target = self.read(&pod.namespace, owner).await?.filter(|target| *target.uid() == *owner.uid);
            let target = target.ok_or_else(|| format!("found no controllers for pod {:?}", pod.name))?;
            replicas.insert(&owner.uid, target.replicas());
        }
        Ok(replicas.values().sum())
    }

    /// The Scale of the object that has the owner's name; `None` if there is no such object.
    async fn read(&mut self, namespace: &str, owner: &Owner) -> Result<Option<Target>, String> {
        let place = match target::kind_named(self.registry, &owner.api_version, &owner.kind) {
            Some(kind) if kind.has_scale && kind.namespaced => {
                let key = Key::new(kind.resource(), namespace, &owner.name);
                let Some(stored) = self.state.get(&key) else { return Ok(None) };
                Place::Stored(kind, Arc::clone(stored))
            }
            Some(kind) => return Err(format!("{} does not implement the scale subresource", kind.resource())),
            None => {
                self.needs_polling = true;
                let (group, version) = target::split(&owner.api_version);
                let unknown = || format!("no matches for kind {:?} in version {:?}", owner.kind, owner.api_version);
                Place::Aggregated(Server::find(self.state, group, &[version]).ok_or_else(unknown)?)
            }
        };
        let reference = CrossVersionObjectReference {
            api_version: Some(owner.api_version.to_string()),
            kind: owner.kind.to_string(),
            name: owner.name.to_string(),
        };
        let target = Target::read(place, self.registry, self.servers, namespace, &reference).await;
        // A conversion webhook may be down.
        self.needs_polling |= target.is_err();
        target.map(Some).map_err(|why| format!("failed to read the scale of {} {}: {why}", owner.kind, owner.name))
    }
}
