//! Snapshots of local volumes: each VolumeSnapshot gets a VolumeSnapshotContent, whose data the volume's node makes once the
//! scheduler has given it room.
//!
//! Names, finalizers and the way in which both name each other are upstream's (`external-snapshotter/pkg/common-controller`), so
//! that its controller can run beside this one, for other drivers.

mod decide;
mod definitions;

pub(crate) use definitions::SnapshotKinds;

use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use objects::{Key, Resource};
use placement::claims::{DATA_FINALIZER, SNAPSHOT_CLASSES, SNAPSHOT_CONTENTS, SNAPSHOTS, SnapshotData};
use registry::{Draft, value_of};
use serde_json::Value;
use state::{Event, EventKind, State, Stored, Term};

use super::{CLAIMS, VOLUMES};
use crate::framework::finalizers;
use crate::framework::indexes::Indexes;
use crate::framework::relations::{Relation, copy_of, snapshot_source};
use crate::framework::runner::{Controller, Requeue, keys_of};
use crate::framework::writes::background;
use crate::{Context, Error, EventText};
use decide::{Step, decide};

const COMPONENT: &str = "snapshot-controller";
/// The finalizer of a VolumeSnapshot: its data have not been deleted yet.
const BOUND: &str = "snapshot.storage.kubernetes.io/volumesnapshot-bound-protection";
/// The finalizer of a claim of which a snapshot is being taken.
const SOURCE: &str = "snapshot.storage.kubernetes.io/pvc-as-source-protection";

/// What a decision about a VolumeSnapshot is made by.
struct Facts {
    /// The claim that it is to be taken of.
    claim: Option<Value>,
    /// The volume of that claim.
    volume: Option<Value>,
    /// The data.
    content: Option<Value>,
    /// All classes.
    classes: Vec<Value>,
    /// Whether a claim is being made from it.
    is_copied: bool,
}

/// The controller.
pub(crate) struct Snapshots {
    context: Context,
    indexes: Arc<Indexes>,
}

impl Snapshots {
    pub fn new(context: Context, indexes: Arc<Indexes>) -> Self {
        Self { context, indexes }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        let Some(stored) = state.get(key) else {
            return Ok(Requeue::Never);
        };
        if key.resource == SNAPSHOT_CONTENTS.into() {
            return self.reconcile_content(stored, &state).await;
        }
        let snapshot = value_of(stored)?;
        let facts = facts(&snapshot, &state, &self.indexes)?;
        let step = decide(&snapshot, &facts, base::clock::now());
        let mut draft = Draft::new();
        let content = content_key(&snapshot).and_then(|key| state.get(&key));
        let source = snapshot_source(&snapshot).and_then(|key| state.get(&key));
        let mut told = None;
        match step {
            Step::Nothing => {}
            Step::Create(content) => {
                let served = self.context.registry.custom_kinds.current();
                let kind = served.get("snapshot.storage.k8s.io", "v1", "volumesnapshotcontents");
                let kind = kind.ok_or(Error::Unserved("VolumeSnapshotContent"))?;
                let name = content["metadata"]["name"].clone();
                draft.create(&self.context.registry, &state, kind, content).await?;
                draft.edit(stored, |value| {
                    finalizers::add(value, BOUND);
                    value["status"]["boundVolumeSnapshotContentName"] = name;
                    value["status"]["readyToUse"] = false.into();
                })?;
                if let Some(source) = source {
                    draft.edit(source, |value| finalizers::add(value, SOURCE))?;
                }
                let message = "Waiting for the volume's node to take the snapshot";
                told = Some(EventText::new(false, "CreatingSnapshot", message));
            }
            Step::Adopt => {
                if let Some(content) = content {
                    draft.edit(content, |value| {
                        value["spec"]["volumeSnapshotRef"]["uid"] = snapshot["metadata"]["uid"].clone()
                    })?;
                }
            }
            Step::Report { status, event } => {
                let is_ready = status["readyToUse"] == true;
                draft.edit(stored, |value| {
                    finalizers::add(value, BOUND);
                    value["status"] = status;
                })?;
                if let Some(source) = source.filter(|_| is_ready) {
                    release(&mut draft, source, key, &state, &self.indexes)?;
                }
                told = event;
            }
            Step::DeleteContent => {
                if let Some(content) = content {
                    draft.delete(content, &background(), base::clock::now())?;
                }
            }
            Step::Release => {
                draft.edit(stored, |value| finalizers::remove(value, BOUND))?;
                if let Some(source) = source {
                    release(&mut draft, source, key, &state, &self.indexes)?;
                }
            }
        }
        let changes = !draft.is_empty();
        draft.commit(&self.context.store).await?;
        if let Some(text) = told.filter(|_| changes) {
            self.context.record(COMPONENT, stored, text);
        }
        Ok(Requeue::Never)
    }

    /// Completes data that another controller has asked for, and lets those go whose node has left the cluster.
    async fn reconcile_content(&self, stored: &Arc<Stored>, state: &State) -> Result<Requeue, Error> {
        let value = value_of(stored)?;
        let Some(data) = SnapshotData::of(&value) else { return Ok(Requeue::Never) };
        let mut draft = Draft::new();
        let abandoned = !data.node.is_empty() && state.get(&Key::new("nodes", "", &data.node)).is_none();
        if stored.meta().deleting {
            if abandoned {
                draft.edit(stored, |value| finalizers::remove(value, DATA_FINALIZER))?;
            }
        } else if data.node.is_empty()
            && let Some(volume) = data.volume.and_then(|handle| state.get(&Key::new(VOLUMES, "", &handle)))
        {
            let own = placement::claims::new_content(
                &value["spec"]["volumeSnapshotRef"],
                &value_of(volume)?,
                (None, "Delete"),
            );
            draft.edit(stored, |value| {
                for part in ["labels", "annotations"] {
                    let all = crate::framework::writes::map_at(&mut value["metadata"], part);
                    for (key, own) in own["metadata"][part].as_object().into_iter().flatten() {
                        all[key.as_str()] = own.clone();
                    }
                }
                finalizers::add(value, DATA_FINALIZER);
            })?;
        }
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }
}

/// Lets a claim go unless another snapshot of it is still being taken.
fn release(draft: &mut Draft, claim: &Stored, snapshot: &Key, state: &State, indexes: &Indexes) -> Result<(), Error> {
    let all = indexes.find(state, &Relation::SnapshotOf(claim.key.clone()));
    let mut others = all.into_iter().filter(|other| other.key != *snapshot);
    let is_taken = |other: &Value| {
        other["spec"]["source"]["persistentVolumeClaimName"] == *claim.key.name
            && other["status"]["boundVolumeSnapshotContentName"].is_string()
            && other["status"]["readyToUse"] != true
            && other["metadata"]["finalizers"].as_array().is_some_and(|all| all.iter().any(|one| one == BOUND))
    };
    if let Some(other) = others.find(|other| value_of(other).is_ok_and(|other| is_taken(&other))) {
        // Two that end at the same time must not leave the claim to each other.
        draft.require_unchanged(other);
    } else {
        draft.edit(claim, |value| finalizers::remove(value, SOURCE))?;
    }
    Ok(())
}

fn facts(snapshot: &Value, state: &State, indexes: &Indexes) -> Result<Facts, Error> {
    let read = |key: Option<Key>| key.and_then(|key| state.get(&key)).map(|stored| value_of(stored)).transpose();
    let claim = read(snapshot_source(snapshot))?;
    let bound = claim.as_ref().and_then(|claim| {
        let claim: PersistentVolumeClaim = views::from_value(claim).ok()?;
        placement::claims::bound_volume(&claim).map(|name| Key::new(VOLUMES, "", name))
    });
    let content = read(content_key(snapshot))?;
    let handle = content.as_ref().and_then(SnapshotData::of).map(|data| data.handle);
    let classes = state.list(&SNAPSHOT_CLASSES.into()).map(|class| value_of(class)).collect::<Result<_, _>>()?;
    let is_copied = handle.is_some_and(|handle| !indexes.find(state, &Relation::CopyOf(handle)).is_empty());
    Ok(Facts { claim, volume: read(bound)?, content, classes, is_copied })
}

/// Whether a volume is being made from a snapshot.
fn is_copy(volume: &Stored) -> bool {
    volume.typed::<PersistentVolume>().is_ok_and(|volume| copy_of(&volume).is_some())
}

/// The data of a VolumeSnapshot: those that it names, or the ones that are made for it.
fn content_key(snapshot: &Value) -> Option<Key> {
    let named = [
        &snapshot["spec"]["source"]["volumeSnapshotContentName"],
        &snapshot["status"]["boundVolumeSnapshotContentName"],
    ];
    let named = named.into_iter().find_map(Value::as_str).map(str::to_owned);
    let own = || Some(format!("snapcontent-{}", snapshot["metadata"]["uid"].as_str()?));
    Some(Key::new(SNAPSHOT_CONTENTS, "", &named.or_else(own)?))
}

/// The VolumeSnapshot of a VolumeSnapshotContent.
fn owner(content: &Arc<Stored>) -> Option<Key> {
    let data = SnapshotData::of(&value_of(content).ok()?)?;
    Some(Key::new(SNAPSHOTS, &data.snapshot.0, &data.snapshot.1))
}

impl Controller for Snapshots {
    fn name(&self) -> &'static str {
        COMPONENT
    }

    fn resources(&self) -> Vec<Resource> {
        vec![
            SNAPSHOTS.into(),
            SNAPSHOT_CONTENTS.into(),
            SNAPSHOT_CLASSES.into(),
            CLAIMS.into(),
            VOLUMES.into(),
            "nodes".into(),
        ]
    }

    fn all_keys(&self, state: &State) -> Vec<Key> {
        [SNAPSHOTS, SNAPSHOT_CONTENTS].iter().flat_map(|resource| keys_of(state.list(&(*resource).into()))).collect()
    }

    fn keys_for_event(&self, event: &Event, state: &State) -> Vec<Key> {
        let key = event.key();
        match key.resource.as_str() {
            SNAPSHOTS => vec![key.clone()],
            SNAPSHOT_CONTENTS => owner(&event.current).into_iter().chain([key.clone()]).collect(),
            SNAPSHOT_CLASSES => keys_of(state.list(&SNAPSHOTS.into())),
            // Snapshots wait until their claim is bound.
            CLAIMS => keys_of(self.indexes.find(state, &Relation::SnapshotOf(key.clone()))),
            // A snapshot that is being deleted waits for the volumes that are made from it.
            VOLUMES if event.previous.as_ref().is_some_and(|volume| is_copy(volume)) => {
                keys_of(state.find(&SNAPSHOTS.into(), "", Term::Deleting))
            }
            VOLUMES => Vec::new(),
            _ if event.kind == EventKind::Deleted => keys_of(state.find(&SNAPSHOT_CONTENTS.into(), "", Term::Deleting)),
            _ => Vec::new(),
        }
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}
