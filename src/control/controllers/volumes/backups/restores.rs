//! Carries out the [`Step`]s of a claim's restore on the claim, its pods and its former volume.

use std::sync::Arc;

use backup_model::Record;
use backup_model::restore::{Restore, Step};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use objects::quantity::Quantity;
use objects::{Key, conditions, pod_phase};
use placement::claims;
use registry::{Draft, value_of};
use serde_json::{Value, json};
use state::{State, Stored};

use crate::Error;
use crate::framework::relations::VOLUMES;
use crate::framework::writes::{background, forced};

/// Adds the next step of the record's restore, if it has one, to the draft and to the record.
pub(super) fn advance(
    state: &State,
    stored: &Stored,
    pods: &[&Arc<Stored>],
    record: &mut Record,
    draft: &mut Draft,
) -> Result<(), Error> {
    let Some(restore) = &mut record.restore else { return Ok(()) };
    let claim = stored.typed::<PersistentVolumeClaim>()?;
    let active: Vec<&Stored> =
        pods.iter().map(|pod| &***pod).filter(|pod| !pod_phase::is_terminal(phase(pod))).collect();
    // A pod that names its node and is newer than the annotation waits by itself. Its successor would be the same.
    let may_have_mounted =
        |pod: &&Stored| !node(pod).is_empty() && (pod.created <= stored.revision || phase(pod) == "Running");
    let mounted: Vec<&Stored> = active.iter().copied().filter(may_have_mounted).collect();
    let former = restore.former.clone().and_then(|it| Some((state.get(&Key::new(VOLUMES, "", &it.volume))?, it)));
    (restore.waits_for, restore.awaits_pod) = (None, false);
    match restore.step(&claim, !mounted.is_empty(), state.count(&"nodes".into()), base::clock::now()) {
        Step::Annotate(value) => {
            draft.edit(stored, |claim| claim["metadata"]["annotations"][claims::RESTORE] = json!(value))?;
        }
        Step::StopPods => restore.waits_for = Some(stop(state, &mounted, draft)?),
        Step::AwaitNodes(count) => restore.waits_for = Some(format!("{count} nodes to join, for five minutes at most")),
        Step::Unbind => {
            if let Some((volume, _)) = former {
                set_policy(draft, volume, "Retain")?;
            }
            delete_abandoned_volume(state, &claim, restore, draft)?;
            draft.edit_immutable(stored, |claim| unbind(claim, restore))?;
            restore.is_unbound = true;
        }
        Step::DeleteFormer => match volume_in_the_way(state, &claim, restore)? {
            None => {
                restore.deletes_former = false;
                // Its node may purge the data, so a volume that is created again under that name is no way back.
                if former.is_none_or(|(volume, _)| volume.meta().deleting) {
                    restore.former = None;
                }
            }
            Some(_) if active.is_empty() => {
                restore.awaits_pod = true;
                restore.waits_for = Some("a pod that uses the claim".to_owned());
            }
            Some(volume) => restore.waits_for = Some(delete_former(state, volume, draft)?),
        },
        Step::Fill if claims::bound_volume(&claim).is_some() => {}
        Step::Fill => {
            restore.awaits_pod = active.is_empty();
            restore.waits_for = Some(active.first().map_or("a pod that uses the claim".to_owned(), |pod| {
                format!("a node for its pod: see `barque why pod/{} -n {}`", pod.key.name, pod.key.namespace)
            }));
        }
        Step::Complete => {
            if restore.former.as_ref().is_some_and(|it| it.reclaim_policy == "Retain")
                && let Some(new) = bound_volume(state, &claim)
            {
                set_policy(draft, new, "Retain")?;
            }
            // A node keeps a deleted volume for a day. A driver does not, and a node that is down may have newer data.
            let is_released =
                |node: &String| is_ready(state, node) || state.get(&Key::new("nodes", "", node)).is_none();
            if let Some((volume, former)) = former.filter(|(_, former)| former.node.as_ref().is_some_and(is_released)) {
                set_policy(draft, volume, &former.reclaim_policy)?;
            }
            draft.edit(stored, claims::end_restore)?;
            // The newest backup may have the data that was just rolled back.
            record.outdated = true;
            record.restored = record.restore.take().map(|restore| restore.backup.snapshot);
        }
        Step::Revert => {
            // A cancellation can come too late for a volume that was to make space.
            let former = former.filter(|(volume, _)| !(restore.deletes_former && volume.meta().deleting));
            let Some((volume, former)) = former else {
                restore.waits_for = Some("another `barque restore`, because the former volume is gone".to_owned());
                return Ok(());
            };
            // A volume that an earlier restore has replaced may name another uid of the claim, or none.
            let claim = value_of(stored)?;
            draft.edit(volume, |volume| {
                volume["spec"]["persistentVolumeReclaimPolicy"] = json!(former.reclaim_policy);
                claims::bind_volume(volume, &claim);
            })?;
            let volume = value_of(volume)?;
            draft.edit_immutable(stored, |claim| {
                request(claim, restore.size.and(former.requested));
                claims::bind_claim(claim, &volume);
                claims::end_restore(claim);
            })?;
            record.restore = None;
            record.withdraw_tentative_heir();
        }
    }
    Ok(())
}

/// The former volume, if it may be deleted and the new one still needs its space.
fn volume_in_the_way<'a>(
    state: &'a State,
    claim: &PersistentVolumeClaim,
    restore: &Restore,
) -> Result<Option<&'a Arc<Stored>>, Error> {
    let Some(former) = &restore.former else { return Ok(None) };
    if former.node.is_none() || former.reclaim_policy != "Delete" {
        return Ok(None);
    }
    if let Some(new) = bound_volume(state, claim) {
        let new = new.typed::<PersistentVolume>()?;
        // The scheduler finds space only for a volume that reserves it.
        if claims::reserved_bytes(&new) > 0 || claims::local_node(&new) != former.node.as_deref() {
            return Ok(None);
        }
    }
    Ok(state.get(&Key::new(VOLUMES, "", &former.volume)))
}

/// Takes the next step to delete the former volume, and returns what the restore waits for.
fn delete_former(state: &State, stored: &Stored, draft: &mut Draft) -> Result<String, Error> {
    let volume = stored.typed::<PersistentVolume>()?;
    let node = claims::local_node(&volume).unwrap_or_default();
    if !is_ready(state, node) {
        return Ok(format!("node {node} to be ready"));
    }
    if is_cordoned(state, node) {
        return Ok(format!("node {node} to be uncordoned"));
    }
    // Only the cluster that writes to the store can keep the backup from being pruned.
    if !registry::backups::settings(state).is_some_and(|settings| settings.is_active()) {
        return Ok("space for both volumes, because this cluster no longer backs up to the store".to_owned());
    }
    if !has_delete_policy(&volume) {
        set_policy(draft, stored, "Delete")?;
    } else if !stored.meta().deleting {
        draft.delete(stored, &background(), base::clock::now())?;
    }
    Ok(format!("the deletion of its former volume {}", stored.key.name))
}

/// Deletes the volume of an unfinished restore that this one replaces. Otherwise that volume would keep its space until
/// the claim has the next one.
fn delete_abandoned_volume(
    state: &State,
    claim: &PersistentVolumeClaim,
    restore: &Restore,
    draft: &mut Draft,
) -> Result<(), Error> {
    let Some(stored) = bound_volume(state, claim) else { return Ok(()) };
    let volume = stored.typed::<PersistentVolume>()?;
    let is_former = restore.former.as_ref().is_some_and(|former| *former.volume == *stored.key.name);
    if !is_former && claims::is_local(&volume) && has_delete_policy(&volume) {
        draft.delete(stored, &background(), base::clock::now())?;
    }
    Ok(())
}

fn bound_volume<'a>(state: &'a State, claim: &PersistentVolumeClaim) -> Option<&'a Arc<Stored>> {
    state.get(&Key::new(VOLUMES, "", claims::bound_volume(claim)?))
}

fn has_delete_policy(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()) == Some("Delete")
}

/// Deletes the pods that a controller will replace, and returns what the restore waits for.
fn stop(state: &State, pods: &[&Stored], draft: &mut Draft) -> Result<String, Error> {
    let mut waits_for = "its pods to stop".to_owned();
    for pod in pods {
        if pod.meta().controller().is_none() && !pod.meta().deleting {
            waits_for = format!("you to delete pod {}, which no controller would recreate", pod.key.name);
            continue;
        }
        let options = if is_ready(state, node(pod)) { background() } else { forced() };
        draft.delete(pod, &options, base::clock::now())?;
        draft.allow_split();
    }
    Ok(waits_for)
}

fn unbind(claim: &mut Value, restore: &Restore) {
    claims::unbind_claim(claim);
    claim["metadata"]["annotations"][claims::RESTORE] = json!(restore.id);
    request(claim, restore.size);
}

fn request(claim: &mut Value, size: Option<i64>) {
    if let Some(bytes) = size {
        claim["spec"]["resources"]["requests"]["storage"] = json!(Quantity::from_bytes(bytes).to_string());
    }
}

fn set_policy(draft: &mut Draft, volume: &Stored, policy: &str) -> Result<(), Error> {
    draft.edit(volume, |volume| volume["spec"]["persistentVolumeReclaimPolicy"] = json!(policy))?;
    Ok(())
}

pub(super) fn is_ready(state: &State, node: &str) -> bool {
    let node = state.get(&Key::new("nodes", "", node)).and_then(|node| node.to_value().ok());
    node.is_some_and(|node| conditions::is_true(&node["status"], "Ready"))
}

fn is_cordoned(state: &State, node: &str) -> bool {
    let node = state.get(&Key::new("nodes", "", node)).and_then(|node| node.to_value().ok());
    node.is_some_and(|node| node["spec"]["unschedulable"] == true)
}

fn node(pod: &Stored) -> &str {
    pod.meta().field("spec.nodeName")
}

fn phase(pod: &Stored) -> &str {
    pod.meta().field("status.phase")
}
