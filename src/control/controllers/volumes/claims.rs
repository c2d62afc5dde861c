//! Claims: bound to existing volumes where they wait for no pod, protected while a pod uses them, and told why they wait.
//!
//! Follows `pkg/controller/volume/{persistentvolume,pvcprotection}`.

use std::collections::HashMap;
use std::sync::Arc;

use admission::storage_protection::CLAIM_FINALIZER;
use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use objects::{Key, Resource, conditions};
use placement::claims::Classes;
use registry::{Draft, value_of};
use serde_json::json;
use state::{Event, EventKind, State, Stored};

use super::{CLAIMS, CLASSES, VOLUMES, read_classes};
use crate::framework::finalizers;
use crate::framework::indexes::Indexes;
use crate::framework::relations::{Relation, claims_of, reserved_for};
use crate::framework::runner::{Controller, Requeue, keys_of, versions};
use crate::{Context, Error, EventText};

const COMPONENT: &str = "persistentvolume-controller";
const GROWS: &str = "FileSystemResizePending";
/// The condition of a claim whose volume is a plain folder.
const UNLIMITED: &str = "WithoutLimit";
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";

/// What a claim needs next.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    /// Nothing, or only the pod that it waits for.
    Nothing,
    /// Bind it to this volume.
    Bind(String),
    /// Its volume is gone.
    Lose,
    /// Give it the default class.
    AssignClass(String),
    /// Its volume has grown.
    Grown,
    /// Its volume grows when a pod uses it next.
    Growing,
    /// Say that nothing limits the size of its volume, and what is in it.
    Unlimited(String),
    /// Ask this program for a volume.
    Request(String),
    /// Say why it waits.
    Tell(EventText),
}

/// The controller.
pub(crate) struct Claims {
    context: Context,
    indexes: Arc<Indexes>,
}

impl Claims {
    pub fn new(context: Context, indexes: Arc<Indexes>) -> Self {
        Self { context, indexes }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let Some(stored) = state.get(key) else {
            return Ok(Requeue::Never);
        };
        let mut draft = Draft::new();
        if stored.meta().deleting {
            if !is_in_use(&state, &self.indexes, key) {
                draft.edit(stored, |value| finalizers::remove(value, CLAIM_FINALIZER))?;
                draft.commit(&self.context.store).await?;
            }
            return Ok(Requeue::Never);
        }
        let claim = stored.typed::<PersistentVolumeClaim>()?;
        let classes = read_classes(&state);
        let volumes = read_volumes(&state, &self.indexes, key, &claim, &classes);
        let step = decide(&claim, &volumes, &classes);
        let mut told = None;
        let mut volume = None;
        match &step {
            Step::Nothing | Step::Growing | Step::Unlimited(_) => {}
            Step::Grown => {
                let message = "The file system has been expanded to the requested size";
                told = Some(EventText::new(false, "FileSystemResizeSuccessful", message));
            }
            Step::Bind(name) => volume = state.get(&Key::new(VOLUMES, "", name)),
            Step::Lose => {
                told = Some(EventText::new(
                    true,
                    "ClaimLost",
                    "Bound claim has lost its PersistentVolume. Data on the volume is lost!",
                ));
            }
            Step::AssignClass(class) => {
                told = Some(EventText::new(
                    false,
                    "DefaultStorageClass",
                    format!("Assigned the default storage class {class:?}"),
                ));
            }
            Step::Request(provisioner) => {
                let message = format!(
                    "Waiting for a volume to be created either by the external provisioner '{provisioner}' or manually by \
                     the system administrator"
                );
                told = Some(EventText::new(false, "ExternalProvisioning", message));
            }
            Step::Tell(text) => told = Some(text.clone()),
        }
        let bound = volume.map(|volume| value_of(volume)).transpose()?;
        let own = named_volume(&claim).and_then(|name| volumes.get(name));
        let capacity = own.and_then(|volume| volume.spec.as_ref()?.capacity.as_ref());
        let now = base::clock::now();
        if let Some(volume) = volume {
            let claim = value_of(stored)?;
            draft.edit(volume, |value| placement::claims::bind_volume(value, &claim))?;
        }
        draft.edit(stored, |value| {
            finalizers::add(value, CLAIM_FINALIZER);
            // A client that replaces the claim drops it.
            if value["status"]["phase"] == "Bound" {
                value["metadata"]["annotations"][BIND_COMPLETED] = json!("yes");
            }
            match &step {
                Step::Bind(_) => {
                    if let Some(volume) = &bound {
                        placement::claims::bind_claim(value, volume);
                    }
                }
                Step::Lose => value["status"]["phase"] = json!("Lost"),
                Step::AssignClass(class) => value["spec"]["storageClassName"] = json!(class),
                Step::Request(provisioner) => placement::claims::request_volume(value, provisioner),
                Step::Grown => {
                    value["status"]["capacity"] = json!(capacity);
                    conditions::remove(&mut value["status"], GROWS);
                }
                Step::Growing => {
                    let message = if own.is_some_and(|volume| placement::claims::replicas::is_replicated(volume)) {
                        "The volume has been expanded; its file system is resized once both copies have grown"
                    } else {
                        "The volume has been expanded; its file system is resized no later than the next pod start"
                    };
                    let condition = json!({"type": GROWS, "status": "True", "message": message});
                    if !conditions::is_true(&value["status"], GROWS) {
                        conditions::set(&mut value["status"], condition, now);
                    }
                }
                Step::Unlimited(message) => {
                    let condition = json!({"type": UNLIMITED, "status": "True", "message": message});
                    conditions::set(&mut value["status"], condition, now);
                }
                Step::Nothing | Step::Tell(_) => {}
            }
        })?;
        draft.commit(&self.context.store).await?;
        if let Some(text) = told {
            self.context.record(COMPONENT, stored, text);
        }
        Ok(Requeue::Never)
    }
}

/// The volume that a claim names.
fn named_volume(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.volume_name.as_deref().filter(|name| !name.is_empty())
}

/// The volumes that a claim can have: the one that it names; or else those that are reserved for it and, unless it waits
/// for a pod, the free ones.
fn read_volumes(
    state: &State,
    indexes: &Indexes,
    key: &Key,
    claim: &PersistentVolumeClaim,
    classes: &Classes,
) -> HashMap<String, Arc<PersistentVolume>> {
    let read = |stored: &Arc<Stored>| Some((stored.key.name.to_string(), stored.typed().ok()?));
    if let Some(name) = named_volume(claim) {
        return state.get(&Key::new(VOLUMES, "", name)).and_then(read).into_iter().collect();
    }
    let mut volumes = indexes.find(state, &Relation::ReservedFor(key.clone()));
    if placement::claims::class_of(claim).and_then(|name| classes.get(name)).is_none_or(|class| !class.waits_for_pod) {
        let mut free = indexes.find(state, &Relation::Free);
        // A bound volume that has lost its claimRef still has the data of its claim.
        free.retain(|volume| !indexes.any(state, &Relation::BoundTo(volume.key.name.to_string())));
        volumes.extend(free);
    }
    volumes.into_iter().filter_map(read).collect()
}

/// Whether a deleted claim named a volume that has no claimRef, which other claims may now take.
fn leaves_free_volume(state: &State, claim: &Stored) -> bool {
    let Ok(claim) = claim.typed::<PersistentVolumeClaim>() else { return false };
    let volume = named_volume(&claim).and_then(|name| state.get(&Key::new(VOLUMES, "", name)));
    volume.is_some_and(|volume| volume.typed::<PersistentVolume>().is_ok_and(|volume| reserved_for(&volume).is_none()))
}

/// Whether a pod that has a node uses the claim, also one that has ended: its volumes may still be mounted.
fn is_in_use(state: &State, indexes: &Indexes, claim: &Key) -> bool {
    let users = indexes.find(state, &Relation::UsesClaim(claim.clone()));
    users.iter().any(|pod| !pod.meta().field("spec.nodeName").is_empty())
}

/// Decides what a claim needs next.
fn decide(claim: &PersistentVolumeClaim, volumes: &HashMap<String, Arc<PersistentVolume>>, classes: &Classes) -> Step {
    let tell = |reason: &str, message: String| Step::Tell(EventText::new(true, reason, message));
    let phase = claim.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or_default();
    if let Some(name) = named_volume(claim) {
        let annotations = claim.metadata.annotations.as_ref();
        let was_bound =
            matches!(phase, "Bound" | "Lost") || annotations.is_some_and(|all| all.contains_key(BIND_COMPLETED));
        return match volumes.get(name).map(|volume| (placement::claims::named_volume_fits(claim, volume), volume)) {
            Some((_, volume)) if was_bound && placement::claims::is_reserved_for(volume, claim) => match phase {
                "Bound" => growth(claim, volume),
                _ => Step::Bind(name.to_owned()),
            },
            // The volume has lost its claimRef, as in a restore. It need not match the claim if it was reserved for it.
            Some((_, volume)) if was_bound && reserved_for(volume).is_none() => Step::Bind(name.to_owned()),
            _ if phase == "Lost" => Step::Nothing,
            None | Some((Err(_), _)) if was_bound => Step::Lose,
            Some((Ok(()), _)) => Step::Bind(name.to_owned()),
            Some((Err(reason), _)) => tell("VolumeMismatch", reason),
            None => tell("FailedBinding", format!("volume {name:?} not found")),
        };
    }
    // Its former volume is still reserved for it. The scheduler gives it a new one.
    if placement::claims::restore_of(claim).is_some() {
        return Step::Nothing;
    }
    let class = match (placement::claims::class_of(claim), classes.default_name()) {
        (None, Some(default)) => return Step::AssignClass(default.to_owned()),
        (class, _) => class.unwrap_or_default(),
    };
    let known = classes.get(class);
    // A claim that waits for its pod takes no other volume beforehand than one that is kept for it.
    let usable = |volume: &PersistentVolume| {
        known.is_none_or(|class| !class.waits_for_pod) || placement::claims::is_reserved_for(volume, claim)
    };
    if let Some(volume) = placement::claims::best(claim, volumes.values(), usable) {
        return Step::Bind(volume.metadata.name.clone().unwrap_or_default());
    }
    match known {
        None if class.is_empty() => tell(
            "FailedBinding",
            "no persistent volumes available for this claim and no storage class is set".to_owned(),
        ),
        None => tell("ProvisioningFailed", classes.missing(class)),
        Some(class) if class.waits_for_pod => Step::Tell(EventText::new(
            false,
            "WaitForFirstConsumer",
            "waiting for first consumer to be created before binding",
        )),
        Some(class) if class.is_external() => Step::Request(class.provisioner.clone()),
        Some(_) => tell("FailedBinding", "no persistent volumes available for this claim".to_owned()),
    }
}

/// What a bound claim needs for its volume's growth.
fn growth(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Step {
    let known = claim.status.as_ref().and_then(|status| status.capacity.as_ref());
    let offered = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref());
    match placement::claims::is_local(volume) && known != offered {
        true if placement::claims::is_growing(volume) => Step::Growing,
        true => Step::Grown,
        false => unlimited(claim, volume),
    }
}

/// What a claim says of a volume that is a plain folder.
fn unlimited(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Step {
    let used = volume.metadata.annotations.as_ref().and_then(|annotations| annotations.get(placement::claims::USED));
    let Some(used) = used.and_then(|used| used.parse::<i64>().ok()) else { return Step::Nothing };
    let wanted = placement::claims::requested_bytes(claim);
    let used = used >> 20 << 20;
    let more = if used > wanted { ", more than requested" } else { "" };
    let message = format!(
        "The volume is a plain directory, so its size limit is not enforced. It uses {}{more}",
        objects::quantity::Quantity::from_bytes(used)
    );
    let conditions = claim.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let known = conditions.into_iter().find(|condition| condition.type_ == UNLIMITED);
    if known.is_some_and(|known| known.message.as_ref() == Some(&message)) {
        Step::Nothing
    } else {
        Step::Unlimited(message)
    }
}

impl Controller for Claims {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn resources(&self) -> Vec<Resource> {
        vec![CLAIMS.into(), VOLUMES.into(), CLASSES.into(), "pods".into()]
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let unbound = || keys_of(self.indexes.find(state, &Relation::Unbound));
        match event.key().resource.as_str() {
            CLAIMS if event.kind == EventKind::Deleted && leaves_free_volume(state, &event.current) => unbound(),
            CLAIMS => vec![event.key().clone()],
            CLASSES => unbound(),
            VOLUMES => {
                let mut keys = keys_of(self.indexes.find(state, &Relation::BoundTo(event.key().name.to_string())));
                match event.current.typed::<PersistentVolume>().ok().and_then(|volume| reserved_for(&volume)) {
                    Some(claim) if !keys.contains(&claim) => keys.push(claim),
                    // A free volume is for whoever waits.
                    None if event.kind != EventKind::Deleted => keys.extend(unbound()),
                    _ => {}
                }
                keys
            }
            // A claim that is being deleted waits for the end of its pods.
            _ if event.kind == EventKind::Deleted => versions(event)
                .flat_map(|pod| claims_of(pod))
                .map(|claim| Key::new(CLAIMS, &event.key().namespace, &claim.name))
                .collect(),
            _ => Vec::new(),
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    fn classes() -> Classes {
        let class = |name: &str, provisioner: &str, mode: &str, default: &str| {
            json!({"metadata": {"name": name, "annotations": {"storageclass.kubernetes.io/is-default-class": default}},
                "provisioner": provisioner, "volumeBindingMode": mode})
        };
        let classes: Vec<k8s_openapi::api::storage::v1::StorageClass> = serde_json::from_value(json!([
            class("local", "volumes.barque", "WaitForFirstConsumer", "true"),
            class("cloud", "disks.example.com", "Immediate", "false"),
            class("by-hand", "kubernetes.io/no-provisioner", "Immediate", "false"),
        ]))
        .unwrap();
        Classes::of(&classes)
    }

    fn step(spec: Value, status: Value, volumes: &[Value]) -> Step {
        let mut whole = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
        spec.as_object().unwrap().iter().for_each(|(key, value)| whole[key] = value.clone());
        let claim = json!({"metadata": {"name": "c", "namespace": "d", "uid": "u"}, "spec": whole, "status": status});
        let volumes: Vec<Arc<PersistentVolume>> =
            volumes.iter().map(|volume| Arc::new(serde_json::from_value(volume.clone()).unwrap())).collect();
        let volumes = volumes.into_iter().map(|volume| (volume.metadata.name.clone().unwrap(), volume)).collect();
        decide(&serde_json::from_value(claim).unwrap(), &volumes, &classes())
    }

    fn volume(class: &str, owner: Value) -> Value {
        json!({"metadata": {"name": "v"}, "spec": {"storageClassName": class, "claimRef": owner,
            "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}}})
    }

    #[test]
    fn claims_are_bound_at_once_unless_they_wait_for_a_pod() {
        let (free, kept) = (json!(null), json!({"namespace": "d", "name": "c"}));
        let theirs = json!({"namespace": "d", "name": "c", "uid": "earlier"});
        let told = |step: Step| match step {
            Step::Tell(text) => text.reason,
            other => format!("{other:?}"),
        };
        let bind = "Bind(\"v\")";
        for (spec, volumes, expected) in [
            (json!({"storageClassName": ""}), vec![volume("", free.clone())], bind),
            (json!({"storageClassName": ""}), vec![], "FailedBinding"),
            (json!({}), vec![volume("", free.clone())], "AssignClass(\"local\")"),
            (json!({"storageClassName": "local"}), vec![volume("local", free.clone())], "WaitForFirstConsumer"),
            (json!({"storageClassName": "local"}), vec![volume("local", kept.clone())], bind),
            (json!({"storageClassName": "local"}), vec![volume("local", theirs.clone())], "WaitForFirstConsumer"),
            (json!({"storageClassName": "by-hand"}), vec![volume("by-hand", free.clone())], bind),
            (json!({"storageClassName": "by-hand"}), vec![], "FailedBinding"),
            (json!({"storageClassName": "cloud"}), vec![], "Request(\"disks.example.com\")"),
            (json!({"storageClassName": "gp2"}), vec![], "ProvisioningFailed"),
            (json!({"storageClassName": "", "volumeName": "v"}), vec![volume("", free.clone())], bind),
            (json!({"storageClassName": "local"}), vec![volume("", kept.clone())], bind),
            (json!({"storageClassName": "", "volumeName": "v"}), vec![volume("x", kept)], bind),
            (json!({"storageClassName": "", "volumeName": "v"}), vec![volume("x", free)], "VolumeMismatch"),
            (json!({"storageClassName": "", "volumeName": "v"}), vec![], "FailedBinding"),
        ] {
            assert_eq!(told(step(spec.clone(), json!({"phase": "Pending"}), &volumes)), expected, "{spec} {volumes:?}");
        }
    }

    #[test]
    fn bound_claim_grows_with_its_volume_and_is_lost_until_the_volume_returns() {
        let named = json!({"storageClassName": "", "volumeName": "v"});
        let own = json!({"namespace": "d", "name": "c", "uid": "u"});
        let other = json!({"namespace": "d", "name": "c", "uid": "later"});
        assert_eq!(step(named.clone(), json!({"phase": "Bound"}), &[volume("", own.clone())]), Step::Nothing);
        let mut grown = volume("", own.clone());
        grown["spec"]["csi"] = json!({"driver": "volumes.barque", "volumeHandle": "v"});
        grown["metadata"]["annotations"] = json!({"volumes.barque/size": "1073741824"});
        let smaller = json!({"phase": "Bound", "capacity": {"storage": "512Mi"}});
        assert_eq!(step(named.clone(), smaller.clone(), &[grown.clone()]), Step::Grown);
        grown["metadata"]["annotations"] = json!({"volumes.barque/size": "536870912"});
        assert_eq!(step(named.clone(), smaller, &[grown]), Step::Growing);
        assert_eq!(step(named.clone(), json!({"phase": "Bound"}), &[]), Step::Lose);
        assert_eq!(step(named.clone(), json!({"phase": "Bound"}), &[volume("x", json!(null))]), Step::Bind("v".into()));
        assert_eq!(step(named.clone(), json!({"phase": "Bound"}), &[volume("", other.clone())]), Step::Lose);
        let lost = |volumes: &[Value]| step(named.clone(), json!({"phase": "Lost"}), volumes);
        assert_eq!([lost(&[]), lost(&[volume("", other)])], [Step::Nothing, Step::Nothing]);
        assert_eq!(lost(&[volume("", own)]), Step::Bind("v".into()));
    }

    #[test]
    fn claim_reports_the_usage_of_a_volume_without_a_size_limit() {
        let said = |used: &str| {
            let mut own = volume("local", json!({"namespace": "d", "name": "c", "uid": "u"}));
            own["metadata"]["annotations"] = json!({"volumes.barque/used-without-limit": used});
            let bound = json!({"phase": "Bound", "capacity": {"storage": "1Gi"}});
            match step(json!({"storageClassName": "local", "volumeName": "v"}), bound, &[own]) {
                Step::Unlimited(message) => message,
                other => panic!("{other:?}"),
            }
        };
        assert!(said("0").ends_with("It uses 0"));
        assert!(said("3221225472").ends_with("It uses 3Gi, more than requested"));
    }
}
