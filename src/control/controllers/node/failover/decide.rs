//! Which pods get a failover lease, and when a pod has certainly stopped. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use objects::{Key, Owner};
use placement::failover::{CLASS_PARAMETER, LEASE, OPT_IN, PODS, RENEW_TIME, REQUESTED, STOPPED_AFTER_MS};
use serde_json::Value;
use state::{State, Stored};

use crate::framework::relations::{CLAIMS, VOLUMES};
use crate::node::replacement::{self, Irreplaceable};

pub(super) const SETS: &str = "statefulsets.apps";
pub(super) const CLASSES: &str = "storageclasses.storage.k8s.io";

/// What an agent has promised with the last write of its Lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Promise {
    /// The uids of the pods that it stops.
    pub pods: BTreeSet<String>,
    /// The time after the write by which they have stopped.
    pub stopped_after: Duration,
}

impl Promise {
    /// `None` if the Lease has none, or was last renewed by an agent that knows nothing of it.
    pub fn of(lease: &Value) -> Option<Self> {
        let annotation = |key: &str| lease["metadata"]["annotations"][key].as_str();
        if annotation(RENEW_TIME)? != lease["spec"]["renewTime"].as_str()? {
            return None;
        }
        let stopped_after = Duration::from_millis(annotation(STOPPED_AFTER_MS)?.parse().ok()?);
        Some(Self { pods: annotation(PODS)?.split(',').map(str::to_owned).collect(), stopped_after })
    }
}

/// What becomes of a pod that has opted in, on a node that has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Its agent has not promised to stop it.
    Unpromised,
    /// It may run for this much longer.
    Wait(Duration),
    /// It has stopped.
    HandOver,
}

/// `unchanged_for` is the time since this leader first saw the present revision of the Lease.
pub(super) fn verdict(promise: Option<&Promise>, uid: &str, unchanged_for: Duration) -> Verdict {
    match promise.filter(|promise| promise.pods.contains(uid)) {
        None => Verdict::Unpromised,
        Some(promise) if unchanged_for < promise.stopped_after => Verdict::Wait(promise.stopped_after - unchanged_for),
        Some(_) => Verdict::HandOver,
    }
}

/// Whether a pod should run under a lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Choice {
    No,
    Lease,
    /// It has opted in, but no other node can use the volume of this claim.
    LocalVolume(String),
    /// The setting has this unknown value.
    Invalid(String),
}

/// The StatefulSet that controls a pod.
pub(super) fn set_of(pod: &Stored) -> Option<&Owner> {
    let is_set = |owner: &&Owner| owner.controller && &*owner.kind == "StatefulSet" && &*owner.api_version == "apps/v1";
    pod.meta().owners.iter().find(is_set)
}

/// Whether an object's JSON has this text. Much faster than decoding it.
pub(super) fn mentions(stored: &Stored, text: &str) -> bool {
    std::str::from_utf8(&stored.object.bytes()).is_ok_and(|json| json.contains(text))
}

pub(super) fn is_requested(pod: &Pod) -> bool {
    annotation(pod.metadata.annotations.as_ref(), REQUESTED).is_some()
}

fn annotation(all: Option<&BTreeMap<String, String>>, key: &str) -> Option<String> {
    all?.get(key).cloned()
}

/// The setting of a StatefulSet.
pub(super) fn set_setting(set: &Stored) -> Option<String> {
    let set = mentions(set, OPT_IN).then(|| set.typed::<StatefulSet>().ok())??;
    annotation(set.metadata.annotations.as_ref(), OPT_IN)
}

/// The setting of a StorageClass. The annotation is for drivers that refuse unknown parameters; another value of the
/// parameter may be meant for the driver.
pub(super) fn class_setting(class: &Stored) -> Option<String> {
    let class = class.typed::<StorageClass>().ok()?;
    let parameter = annotation(class.parameters.as_ref(), CLASS_PARAMETER).filter(|value| value == LEASE);
    annotation(class.metadata.annotations.as_ref(), OPT_IN).or(parameter)
}

/// The setting that follows from a volume's replication.
pub(super) fn volume_setting(volume: &Stored) -> Option<String> {
    placement::claims::replicas::is_replicated(&*volume.typed().ok()?).then(|| LEASE.to_owned())
}

/// The claims of a pod by name, each with its volume once it is bound.
pub(super) fn volumes(pod: &Pod, state: &State) -> Vec<(String, Option<std::sync::Arc<PersistentVolume>>)> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let volume = |name: &str| {
        let claim = state.get(&Key::new(CLAIMS, namespace, name))?.typed::<PersistentVolumeClaim>().ok()?;
        state.get(&Key::new(VOLUMES, "", placement::claims::bound_volume(&claim)?))?.typed::<PersistentVolume>().ok()
    };
    placement::claims::of_pod(pod).map(|used| (used.name.clone(), volume(&used.name))).collect()
}

/// Decides by the first setting that there is: of the StatefulSet, of the pod, or of the class of a volume.
/// Without one, a replicated volume opts in.
pub(super) fn choose(stored: &Stored, pod: &Pod, state: &State) -> Choice {
    let Some(owner) = set_of(stored) else { return Choice::No };
    let set = state.get(&Key::new(SETS, &stored.key.namespace, &owner.name));
    let volumes = volumes(pod, state);
    let of_class = |volume: &PersistentVolume| {
        class_setting(state.get(&Key::new(CLASSES, "", volume.spec.as_ref()?.storage_class_name.as_deref()?))?)
    };
    let setting = set
        .and_then(|set| set_setting(set))
        .or_else(|| annotation(pod.metadata.annotations.as_ref(), OPT_IN))
        .or_else(|| volumes.iter().find_map(|(_, volume)| of_class(volume.as_deref()?)));
    let is_replicated =
        volumes.iter().filter_map(|(_, it)| it.as_deref()).any(placement::claims::replicas::is_replicated);
    match setting.as_deref().or(is_replicated.then_some(LEASE)) {
        None | Some("none") => return Choice::No,
        Some(LEASE) => {}
        Some(other) => return Choice::Invalid(other.chars().take(64).collect()),
    }
    // Such a pod does not run yet, and its volume may turn out to be local.
    if volumes.iter().any(|(_, volume)| volume.is_none()) {
        return Choice::No;
    }
    match replacement::obstacle(pod, None, state) {
        Some(Irreplaceable::LocalVolume(claim)) => Choice::LocalVolume(claim),
        _ => Choice::Lease,
    }
}

/// The names under which a Node lists the volumes of a pod as in use.
pub(super) fn names_in_use(pod: &Pod, state: &State) -> Vec<String> {
    let bound = volumes(pod, state).into_iter().filter_map(|(_, volume)| volume);
    bound
        .filter_map(|volume| {
            placement::claims::volume_in_use(&volume).or_else(|| placement::claims::nfs_volume_in_use(&volume))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn pod_fails_over_only_after_the_stop_deadline_declared_by_its_agent() {
        // The annotations, the Lease's renewTime, and the seconds since this leader saw it.
        for ((pods, after, renewed), renew_time, seconds, expected) in [
            (("a,u", "51000", "t1"), "t1", 0, Verdict::Wait(Duration::from_secs(51))),
            (("a,u", "51000", "t1"), "t1", 50, Verdict::Wait(Duration::from_secs(1))),
            (("a,u", "51000", "t1"), "t1", 51, Verdict::HandOver),
            // The pod opted in after the last renewal.
            (("a,uu", "51000", "t1"), "t1", 999, Verdict::Unpromised),
            // The agent was downgraded.
            (("a,u", "51000", "t1"), "t2", 999, Verdict::Unpromised),
            (("a,u", "-1", "t1"), "t1", 999, Verdict::Unpromised),
            (("a,u", "", "t1"), "t1", 999, Verdict::Unpromised),
        ] {
            let annotations = json!({PODS: pods, STOPPED_AFTER_MS: after, RENEW_TIME: renewed});
            let lease = json!({"metadata": {"annotations": annotations}, "spec": {"renewTime": renew_time}});
            let found = verdict(Promise::of(&lease).as_ref(), "u", Duration::from_secs(seconds));
            assert_eq!(found, expected, "{lease} after {seconds} s");
        }
        assert_eq!(Promise::of(&json!({"spec": {"renewTime": "t1"}})), None);
    }
}
