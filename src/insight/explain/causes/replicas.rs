//! Pods and drains that wait for a copy of a replicated volume.

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use objects::Key;
use placement::claims::{self, replicas};
use state::Stored;

use super::containers::Subject;
use crate::finding::{Cause, Finding};
use crate::inspector::Inspector;
use crate::volumes;

const LIST: &str = "barque volume list";

/// The finding for an agent's message, if that says that the pod's node does not serve one of its volumes.
pub(super) fn not_served(subject: &Subject<'_, '_>, message: &str) -> Option<Finding> {
    let Subject { view, stored, pod, owner } = subject;
    let (_, rest) = message.split_once(replicas::NOT_SERVING)?;
    let name = rest.split(':').next()?.trim();
    let volume = volumes_of(view, stored, pod).into_iter().find(|volume| *volume.key.name == *name);
    let copies = volume.and_then(|volume| volumes::copies(view.state, volume));
    let remedy = match &copies {
        Some(copies) if !copies.remedy.is_empty() => copies.remedy.as_str(),
        _ => "Leave the pod as it is. It starts once its node serves the volume, or is replaced on the node that does.",
    };
    let node = stored.meta().field("spec.nodeName");
    let summary = format!("A pod of {owner} does not start, because {node} is not serving its replicated volume.");
    let finding = Cause::VolumeUnavailable.problem(summary).fix(remedy).because(message);
    Some(finding.because_of(copies.map(|copies| copies.message)).run(LIST))
}

/// The finding for a running pod on a cordoned node, if its eviction waits for the second copy of a volume.
pub(super) fn delays_drain(view: &Inspector<'_>, stored: &Stored) -> Option<Finding> {
    let pod = stored.typed::<Pod>().ok()?;
    let node = stored.meta().field("spec.nodeName");
    let copies = volumes_of(view, stored, &pod).into_iter().find_map(|volume| {
        let volume = volume.typed::<PersistentVolume>().ok()?;
        claims::only_current_copy(&volume, node, &|node| volumes::is_up(view.state, node))
    })?;
    let name = view.name(&stored.key);
    let summary = format!("A drain waits for {name}: only {node} has the current data of claim {}.", copies.name());
    let remedy = format!("Wait until the other copy is current, or stop the pod with `{}`.", name.kubectl("delete"));
    Some(Cause::DrainRefused.notice(summary).because(copies.text()).fix(remedy).run(LIST))
}

/// The volumes of those claims of a pod that the caller may read.
fn volumes_of<'a>(view: &Inspector<'a>, stored: &Stored, pod: &Pod) -> Vec<&'a Stored> {
    let volume_of = |name: &str| {
        let claim = view.get("persistentvolumeclaims", &stored.key.namespace, name).found()?;
        let claim = claim.typed::<PersistentVolumeClaim>().ok()?;
        view.state.get(&Key::new("persistentvolumes", "", claims::bound_volume(&claim)?))
    };
    claims::of_pod(pod).filter_map(|used| volume_of(&used.name)).map(|volume| &**volume).collect()
}
