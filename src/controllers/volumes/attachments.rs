//! Attachments: a node that gets a pod with the volume of a storage driver gets a VolumeAttachment, which the driver's own programs
//! carry out. It goes once the node no longer uses the volume.
//!
//! Follows `pkg/controller/volume/attachdetach`. The key of this controller is a node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::{CSIDriver, VolumeAttachment};
use objects::{Key, Resource};
use serde_json::json;
use state::{Event, State, Stored};

use super::{CLAIMS, VOLUMES};
use crate::pods::{is_terminal, on_node};
use crate::runner::{Controller, Requeue, keys_of, versions};
use crate::writes::{background, kind_named};
use crate::{Context, Error, EventText};
use registry::Draft;

const COMPONENT: &str = "attachdetach-controller";
const ATTACHMENTS: &str = "volumeattachments.storage.k8s.io";
const DRIVERS: &str = "csidrivers.storage.k8s.io";
/// The annotation of attachments that this controller makes.
const OWN: &str = "volumes.barque/attached-for-pods";
/// How long a node that does not answer keeps its volumes, as upstream.
const UNREACHABLE: Duration = Duration::from_secs(6 * 60);

/// An attachment that a node needs.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Wanted {
    driver: String,
    volume: String,
    /// Whether several nodes may have the volume at once.
    shared: bool,
    /// The pod that needs it, for its events.
    pod: Key,
}

/// An attachment that there is.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Existing {
    /// Whether this controller made it: others belong to whoever did.
    own: bool,
    node: String,
    volume: String,
    deleting: bool,
}

/// What is to be done about the attachments of a node.
#[derive(Debug, Default, PartialEq, Eq)]
struct Plan {
    create: Vec<String>,
    delete: Vec<String>,
    /// Attachments that wait for another node, with that node.
    wait: Vec<(String, String)>,
}

/// Compares what a node needs with all attachments, both by name. `holds` are the volumes that the node says it still uses.
fn plan(
    node: &str,
    wanted: &BTreeMap<String, Wanted>,
    existing: &BTreeMap<String, Existing>,
    holds: impl Fn(&str) -> bool,
) -> Plan {
    let mut plan = Plan::default();
    for (name, one) in wanted.iter().filter(|(name, _)| !existing.contains_key(*name)) {
        // Two nodes with the same disk destroy what is on it.
        let elsewhere = existing.values().find(|other| !one.shared && other.volume == one.volume && other.node != node);
        match elsewhere {
            Some(other) => plan.wait.push((name.clone(), other.node.clone())),
            None => plan.create.push(name.clone()),
        }
    }
    let own = existing.iter().filter(|(_, one)| one.own && one.node == node && !one.deleting);
    let unused = own.filter(|(name, one)| !wanted.contains_key(*name) && !holds(&one.volume));
    plan.delete = unused.map(|(name, _)| name.clone()).collect();
    plan
}

/// The controller.
pub(crate) struct VolumeAttachments {
    context: Context,
}

impl VolumeAttachments {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let (state, node) = (self.context.store.current(), &*key.name);
        let existing = existing(&state);
        let wanted = wanted(&state, node);
        if wanted.is_empty() && !existing.values().any(|one| one.node == node) {
            return Ok(Requeue::Never);
        }
        let (in_use, lost_in) = held(&state, node, base::clock::now());
        let holds = |volume: &str| in_use.contains(volume);
        let plan = plan(node, &wanted, &existing, holds);
        let mut draft = Draft::new();
        for name in &plan.create {
            let Some(one) = wanted.get(name) else { continue };
            let object = json!({
                "apiVersion": "storage.k8s.io/v1", "kind": "VolumeAttachment",
                "metadata": {"name": name, "annotations": {OWN: "true"}},
                "spec": {"attacher": one.driver, "nodeName": node, "source": {"persistentVolumeName": one.volume}},
            });
            let kind = kind_named("storage.k8s.io/v1", "VolumeAttachment")?;
            draft.create(&self.context.registry, &state, kind, object).await?;
        }
        for name in &plan.delete {
            if let Some(stored) = state.get(&Key::new(ATTACHMENTS, "", name)) {
                draft.delete(stored, &background(), base::clock::now())?;
            }
        }
        draft.commit(&self.context.store).await?;
        for (name, other) in &plan.wait {
            let one = wanted.get(name);
            if let Some((one, pod)) = one.and_then(|one| Some((one, state.get(&one.pod)?))) {
                let message =
                    format!("Multi-Attach error for volume {:?}: it is still attached to {other}", one.volume);
                self.context.record(COMPONENT, pod, EventText::new(true, "FailedAttachVolume", message));
            }
        }
        Ok(lost_in.map_or(Requeue::Never, Requeue::After))
    }
}

/// The attachments that the pods of a node need, by name.
fn wanted(state: &State, node: &str) -> BTreeMap<String, Wanted> {
    let mut wanted = BTreeMap::new();
    for stored in on_node(state, node).filter(|pod| !is_terminal(pod)) {
        let Ok(pod) = stored.typed::<Pod>() else { continue };
        for used in ::claims::of_pod(&pod) {
            let claim = state.get(&Key::new(CLAIMS, &stored.key.namespace, &used.name));
            let claim = claim.and_then(|claim| claim.typed::<PersistentVolumeClaim>().ok());
            let volume =
                claim.and_then(|claim| state.get(&Key::new(VOLUMES, "", ::claims::bound_volume(&claim)?)).cloned());
            let Some(volume) = volume.and_then(|volume| volume.typed::<PersistentVolume>().ok()) else { continue };
            let spec = volume.spec.as_ref();
            let Some(source) = spec.and_then(|spec| spec.csi.as_ref()).filter(|_| !::claims::is_local(&volume)) else {
                continue;
            };
            if !is_attached(state, &source.driver) {
                continue;
            }
            let mut modes = spec.iter().flat_map(|spec| spec.access_modes.iter().flatten());
            let one = Wanted {
                driver: source.driver.clone(),
                volume: volume.metadata.name.clone().unwrap_or_default(),
                shared: modes.any(|mode| mode.ends_with("Many")),
                pod: stored.key.clone(),
            };
            wanted.insert(::claims::attachment_name(&source.driver, &source.volume_handle, node), one);
        }
    }
    wanted
}

/// Whether the volumes of a driver are attached to nodes; a driver may say that they need not be.
fn is_attached(state: &State, driver: &str) -> bool {
    let known = state.get(&Key::new(DRIVERS, "", driver)).and_then(|stored| stored.typed::<CSIDriver>().ok());
    known.is_none_or(|driver| driver.spec.attach_required != Some(false))
}

fn existing(state: &State) -> BTreeMap<String, Existing> {
    let read = |stored: &Arc<Stored>| {
        let attachment = stored.typed::<VolumeAttachment>().ok()?;
        let existing = Existing {
            own: attachment.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(OWN)),
            node: attachment.spec.node_name.clone(),
            volume: attachment.spec.source.persistent_volume_name.clone().unwrap_or_default(),
            deleting: stored.meta().deleting,
        };
        Some((stored.key.name.to_string(), existing))
    };
    state.list(&ATTACHMENTS.into()).filter_map(read).collect()
}

/// The volumes that a node still uses by its own word. That of a node that has left, is out of service or has been silent for long
/// no longer counts; the other value is when that will be.
fn held(state: &State, node: &str, now: Timestamp) -> (BTreeSet<String>, Option<Duration>) {
    let Some(stored) = state.get(&Key::new("nodes", "", node)) else { return (BTreeSet::new(), None) };
    let Ok(known) = stored.typed::<Node>() else { return (BTreeSet::new(), None) };
    let status = known.status.as_ref();
    let silent = status.iter().flat_map(|status| status.conditions.iter().flatten()).find(|one| one.type_ == "Ready");
    let silent = silent.filter(|ready| ready.status == "Unknown").and_then(|ready| ready.last_transition_time.as_ref());
    let is_out = silent.is_some() && ::claims::is_out_of_service(&known);
    let left = silent.map(|since| UNREACHABLE.saturating_sub(Duration::try_from(now - since.0).unwrap_or_default()));
    if is_out || left == Some(Duration::ZERO) {
        return (BTreeSet::new(), None);
    }
    let listed: BTreeSet<&String> = status.iter().flat_map(|status| status.volumes_in_use.iter().flatten()).collect();
    let volumes = state.list(&VOLUMES.into()).filter_map(|stored| {
        let volume = stored.typed::<PersistentVolume>().ok()?;
        listed.contains(&::claims::volume_in_use(&volume)?).then(|| stored.key.name.to_string())
    });
    (if listed.is_empty() { BTreeSet::new() } else { volumes.collect() }, left)
}

fn node_key(name: &str) -> Key {
    Key::new("nodes", "", name)
}

impl Controller for VolumeAttachments {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn resources(&self) -> Vec<Resource> {
        vec!["nodes".into(), "pods".into(), CLAIMS.into(), ATTACHMENTS.into(), DRIVERS.into()]
    }

    /// All nodes, and those that are gone but still have attachments.
    fn all_keys(&self, state: &State) -> Vec<Key> {
        let nodes = keys_of(state.list(&"nodes".into())).into_iter();
        let attached = existing(state).into_values().map(|one| node_key(&one.node));
        nodes.chain(attached).collect::<BTreeSet<Key>>().into_iter().collect()
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        match key.resource.as_str() {
            "nodes" => vec![key.clone()],
            "pods" => {
                let uses =
                    |pod: &&Arc<Stored>| pod.typed::<Pod>().is_ok_and(|pod| ::claims::of_pod(&pod).next().is_some());
                let pods = versions(event).filter(uses).map(|pod| pod.meta().field("spec.nodeName").to_owned());
                pods.filter(|node| !node.is_empty()).map(|node| node_key(&node)).collect()
            }
            // A pod that was put on a node by hand gets its volume only there.
            CLAIMS => {
                let uses = |pod: &&Arc<Stored>| {
                    let pod = pod.typed::<Pod>();
                    pod.is_ok_and(|pod| ::claims::of_pod(&pod).any(|claim| claim.name == *key.name))
                };
                let pods = state.list_in(&"pods".into(), &key.namespace).filter(uses);
                let nodes = pods.map(|pod| pod.meta().field("spec.nodeName")).filter(|node| !node.is_empty());
                nodes.map(node_key).collect()
            }
            // Another node may wait for this one to let go.
            _ => self.all_keys(state),
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_attached_where_it_is_needed_and_never_twice_unless_it_may_be() {
        let wants = |shared| {
            let one = Wanted { driver: "d".into(), volume: "v".into(), shared, pod: Key::new("pods", "d", "p") };
            BTreeMap::from([("new".to_owned(), one)])
        };
        let has = |node: &str, deleting| {
            BTreeMap::from([(
                "old".to_owned(),
                Existing { own: true, node: node.into(), volume: "v".into(), deleting },
            )])
        };
        let (yes, no) = (|_: &str| true, |_: &str| false);
        let created = Plan { create: vec!["new".into()], ..Plan::default() };
        let waits = Plan { wait: vec![("new".into(), "n2".into())], ..Plan::default() };
        let deleted = Plan { delete: vec!["old".into()], ..Plan::default() };
        assert_eq!(plan("n1", &wants(false), &BTreeMap::new(), no), created);
        assert_eq!(plan("n1", &wants(false), &has("n2", false), no), waits);
        assert_eq!(plan("n1", &wants(false), &has("n2", true), no), waits, "it is being detached");
        assert_eq!(plan("n1", &wants(true), &has("n2", false), no), created);
        assert_eq!(plan("n2", &BTreeMap::new(), &has("n2", false), no), deleted);
        assert_eq!(plan("n2", &BTreeMap::new(), &has("n2", false), yes), Plan::default(), "the node still uses it");
        assert_eq!(plan("n2", &BTreeMap::new(), &has("n2", true), no), Plan::default());
        let mut others = has("n2", false);
        others.values_mut().for_each(|one| one.own = false);
        assert_eq!(plan("n2", &BTreeMap::new(), &others, no), Plan::default(), "somebody else made it");
    }
}
