//! Claims that are missing or unbound, and volumes on nodes that are gone.

mod directories;
mod matching;
mod persistence;
mod pitfalls;
mod sharing;
mod templates;
mod unbound;
mod volume;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use objects::Key;
use objects::selector::Labels;
use placement::claims::{self, Health, UsedClaim};
use serde_json::json;
use state::Stored;

use self::matching::CLAIMS;
use super::diagnosis::Diagnosis;
use super::{candidates, node, template};
use crate::backups;
use crate::finding::{Cause, Finding, Severity};
use crate::inspector::{Inspector, Lookup, Purpose};
use crate::summaries::{self, Basic, PodHealth};
pub(super) use matching::{claim_of, size, volumes};
pub(super) use pitfalls::{of_bound, of_running};
pub(super) use volume::{of_volume, passed_over};

/// The faults of a pending pod's claims.
pub(super) fn of_pod<'a>(view: &Inspector<'a>, stored: &'a Stored, pod: &Pod) -> Diagnosis<'a> {
    let examine = |UsedClaim { name, is_ephemeral, .. }: UsedClaim| {
        let key = Key::new(CLAIMS, &stored.key.namespace, &name);
        match view.lookup(&key) {
            Lookup::Found(claim) if claim.meta().deleting && stored.meta().field("spec.nodeName").is_empty() => {
                Some(deleted(view, claim))
            }
            Lookup::Found(found) => {
                let claim = found.decode::<PersistentVolumeClaim>().ok()?;
                Some(fault(view, found, &claim, true)?.because_of(outdated(view, stored, &claim)))
            }
            Lookup::Missing if is_ephemeral => {
                let event = view.event(&stored.key, &["FailedBinding"])?;
                Some(Cause::ClaimMissing.problem(format!("{} cannot be created: {}", view.name(&key), event.message)))
            }
            Lookup::Missing => Some(missing(view, stored, pod, &key)),
            Lookup::Hidden => None,
        }
    };
    claims::of_pod(pod).filter_map(examine).collect::<Vec<_>>().into()
}

fn missing(view: &Inspector<'_>, stored: &Stored, pod: &Pod, key: &Key) -> Finding {
    // A claim that is bound has data, which may be another program's.
    let repair = || {
        let near = candidates::evident_typo(view, key)?;
        let claim = view.get(CLAIMS, &key.namespace, near).found()?.decode().ok()?;
        let mut volumes = pod.spec.as_ref()?.volumes.as_ref()?.iter();
        let volume = volumes.find(|one| claims::of_volume(pod, one).is_some_and(|used| used.name == *key.name))?;
        let change =
            json!({"spec": {"volumes": [{"name": volume.name, "persistentVolumeClaim": {"claimName": near}}]}});
        let is_generated = stored.meta().controller().is_some_and(|owner| &*owner.kind == "StatefulSet");
        template::patch(view, stored, &change).filter(|_| !is_generated && claims::bound_volume(&claim).is_none())
    };
    Cause::ClaimMissing
        .problem(format!("{} does not exist.", view.name(key)))
        .because_of(candidates::similar(view, key))
        .fix("Create the claim, or correct claimName in the pod.")
        .repair(repair())
}

fn deleted(view: &Inspector<'_>, claim: &Stored) -> Finding {
    let pods = if view.may_search_for(&claim.key) { protectors(view, claim) } else { Vec::new() };
    Cause::VolumeUnavailable
        .problem(format!("{} is being deleted, so no new pod can use it.", view.name(&claim.key)))
        .because_of((!pods.is_empty()).then(|| format!("It stays while it is used by {}.", candidates::listed(view, &pods))))
        .fix("To keep the data, set its volume's reclaim policy to Retain. Then stop its pods, and create the claim again.")
}

/// The pods that use a claim and have not ended.
pub(super) fn users<'a>(view: &Inspector<'a>, claim: &Stored) -> Vec<&'a Stored> {
    pods_with(view, claim, candidates::is_active)
}

/// The pods that keep a claim from being deleted: all that have a node, even if they have ended.
pub(super) fn protectors<'a>(view: &Inspector<'a>, claim: &Stored) -> Vec<&'a Stored> {
    pods_with(view, claim, |pod| !pod.meta().field("spec.nodeName").is_empty())
}

fn pods_with<'a>(view: &Inspector<'a>, claim: &Stored, counts: fn(&Stored) -> bool) -> Vec<&'a Stored> {
    let mut pods = view.list("pods", &claim.key.namespace);
    pods.retain(|pod| counts(pod) && summaries::claims_of(pod).0.iter().any(|name| **name == *claim.key.name));
    pods
}

/// How a claim differs from its template in the pod's StatefulSet, which never updates claims.
fn outdated(view: &Inspector<'_>, pod: &Stored, claim: &PersistentVolumeClaim) -> Option<String> {
    let owner = view.controller(pod).filter(|owner| owner.key.resource.as_str() == "statefulsets.apps")?;
    let set = owner.typed::<StatefulSet>().ok()?;
    let name = claim.metadata.name.as_deref()?;
    let prefix = name.strip_suffix(&*pod.key.name)?.strip_suffix('-')?;
    let template =
        set.spec.volume_claim_templates.as_ref()?.iter().find(|one| one.metadata.name.as_deref() == Some(prefix))?;
    let is_older = claim.metadata.creation_timestamp < set.metadata.creation_timestamp;
    let differs = claims::class_of(template) != claims::class_of(claim) && claims::class_of(template).is_some();
    ((is_older || differs) && claims::bound_or_lost_volume(claim).is_none()).then(|| {
        format!("The claim {name} was not made from the current volumeClaimTemplates of {}, which reuses it until it is deleted.", view.name(&owner.key))
    })
}

pub(super) fn of_claim<'a>(view: &Inspector<'a>, stored: &Stored, purpose: Purpose) -> Diagnosis<'a> {
    let Ok(claim) = stored.decode::<PersistentVolumeClaim>() else { return Diagnosis::default() };
    Diagnosis::from(fault(view, stored, &claim, false)).or(|| {
        if claims::bound_volume(&claim).is_some() {
            return Diagnosis::from(degraded(view, stored, &claim)).and(resize(view, stored, &claim));
        }
        let pods = users(view, stored);
        let unused = (pods.is_empty() && purpose == Purpose::Object).then(|| {
            let name = view.name(&stored.key);
            let near = matching::candidates(view, &claim);
            let fits = near.first().is_some_and(matching::Comparison::fits);
            Cause::Starting
                .notice(format!(
                    "{name} gets its volume when a pod uses it: its class binds with WaitForFirstConsumer."
                ))
                .adding(view.may_list("pods", &name.namespace).then(|| "no pod uses it".to_owned()))
                .because_of(if fits { Vec::new() } else { unbound::sentences(&near) })
                .fix("Mount it in a pod. If nothing needs it, leave it out: `helm install --wait` waits for it.")
        });
        Diagnosis::from(unused).then(pods.into_iter().filter(|pod| !PodHealth::of(pod).is_ready))
    })
}

/// What is wrong with a claim whichever pod uses it.
fn fault(view: &Inspector<'_>, stored: &Stored, claim: &PersistentVolumeClaim, is_needed: bool) -> Option<Finding> {
    if claims::restore_of(claim).is_some() {
        return backups::restore_in_progress(view, stored);
    }
    if let Some(volume) = claims::bound_volume(claim) {
        return lost_volume(view, stored, volume);
    }
    let lost = claims::bound_or_lost_volume(claim).and_then(|volume| lost_volume(view, stored, volume));
    lost.or_else(|| unbound::diagnose(view, stored, claim, is_needed))
}

/// A bound claim that has less than it requests.
fn resize(view: &Inspector<'_>, stored: &Stored, claim: &PersistentVolumeClaim) -> Option<Finding> {
    let capacity: objects::quantity::Quantity =
        claim.status.as_ref()?.capacity.as_ref()?.get("storage")?.0.parse().ok()?;
    let request = Some(claims::requested_bytes(claim)).filter(|request| *request > capacity.to_bytes())?;
    let name = view.name(&stored.key);
    let finding =
        Cause::VolumeResize.problem(format!("{name} has not been expanded from {capacity} to {}.", size(request)));
    if summaries::of::<Basic>(stored).status.conditions.with("FileSystemResizePending", "True").is_some() {
        if degraded(view, stored, claim).is_some() {
            return Some(
                finding.adding(Some("a replicated volume grows once both nodes work".to_owned())).only_if(false),
            );
        }
        let finding = finding.adding(Some("its file system is resized when a pod next mounts it".to_owned()));
        return Some(finding.fix("Start or restart its pod.").only_if(false));
    }
    Some(match view.event(&stored.key, &["VolumeResizeFailed"]) {
        Some(event) => finding
            .adding(Some(event.message))
            .fix(format!("Free space, or lower the request again. It has to stay above {capacity}.")),
        None => finding
            .because("Only a volume's driver can expand it; hostPath, local and nfs volumes have none.")
            .only_if(false),
    })
}

/// The problem of a ready pod's replicated volume. Its probes may pass while its writes stand still.
pub(super) fn of_ready_pod(view: &Inspector<'_>, pod: &Stored) -> Option<Finding> {
    summaries::claims_of(pod).0.iter().find_map(|name| {
        // `lookup` would list a claim that the caller may not read under "Not checked", for every pod with a claim.
        if !view.may_list(CLAIMS, &pod.key.namespace) {
            return None;
        }
        let stored = view.get(CLAIMS, &pod.key.namespace, name).found()?;
        let claim = stored.decode::<PersistentVolumeClaim>().ok()?;
        let volume = claims::bound_volume(&claim)?;
        let copies = crate::volumes::copies(view.state, view.state.get(&Key::new("persistentvolumes", "", volume))?)?;
        match copies.health {
            Health::Unavailable if copies.wanted > 1 => lost_volume(view, stored, volume),
            Health::Degraded => degraded(view, stored, &claim),
            _ => None,
        }
    })
}

/// A replicated volume that works with one copy.
fn degraded(view: &Inspector<'_>, stored: &Stored, claim: &PersistentVolumeClaim) -> Option<Finding> {
    let volume = view.state.get(&Key::new("persistentvolumes", "", claims::bound_volume(claim)?))?;
    let copies = crate::volumes::copies(view.state, volume)
        .filter(|it| matches!(it.health, Health::Degraded | Health::Syncing))?;
    let state = if copies.current.len() > 1 { "has a copy with a fault" } else { "has only one current copy" };
    let finding = Cause::VolumeDegraded.problem(format!("{} {state}.", view.name(&stored.key)));
    Some(finding.only_if(copies.health == Health::Degraded).because(copies.text()).run("barque volume list"))
}

fn lost_volume(view: &Inspector<'_>, claim: &Stored, volume: &str) -> Option<Finding> {
    let name = view.name(&claim.key);
    let Some(volume) = view.state.get(&Key::new("persistentvolumes", "", volume)) else {
        let finding =
            Cause::VolumeUnavailable.problem(format!("{name} is Lost: its PersistentVolume {volume} was deleted."));
        return Some(finding.fix("Restore the PersistentVolume, or recreate the claim to start without the data."));
    };
    if let Some(copies) = crate::volumes::copies(view.state, volume).filter(|copies| copies.wanted > 1) {
        let finding = Cause::VolumeUnavailable.problem(format!("{name} has no copy that a pod can use."));
        let refusal = view.event(&claim.key, &["ReplicationFailed"]).map(|event| event.message);
        let finding = finding.because(copies.message).because_of(refusal).fix(copies.remedy);
        return (copies.health == Health::Unavailable).then_some(finding);
    }
    let volume = volume.typed::<PersistentVolume>().ok()?;
    let host = claims::local_node(&volume)?;
    let selector = Labels::parse(&format!("kubernetes.io/hostname={host}")).ok()?;
    let node = view.state.select(&"nodes".into(), "", &selector).next().map_or(host, |node| &node.key.name);
    let failure = node::failure(view, node)?;
    let place = view.describe(&Key::new("nodes", "", node));
    let finding = Cause::VolumeOnDeadNode
        .problem(format!("The data of {name} is only on {place}, which is down."))
        .only_if(failure.severity == Severity::Problem)
        .because(failure.summary)
        .fix("Bring that node back. To start without the data, delete the node, the claim and the pod.");
    Some(if finding.severity == Severity::Problem { backups::with_node_restore(view, host, finding) } else { finding })
}
