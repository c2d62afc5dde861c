//! The kinds of snapshots, which upstream has as CustomResourceDefinitions too: whoever installs another snapshot controller for
//! another driver applies its definitions over these. Created at the start of a tenure, and again after a deletion, with a class
//! for local volumes.

use futures::FutureExt;
use futures::future::BoxFuture;
use objects::{Key, Resource};
use placement::claims::{DRIVER, SNAPSHOT_CLASSES, SNAPSHOT_CONTENTS, SNAPSHOTS};
use registry::Draft;
use serde_json::{Value, json};
use state::{Event, EventKind, State};

use crate::extensions::custom_resources::crds;
use crate::framework::runner::{Controller, Requeue};
use crate::framework::writes::kind_named;
use crate::{Context, Error};

const GROUP: &str = "snapshot.storage.k8s.io";
/// The class of snapshots of local volumes, which is the default one for them.
const CLASS: &str = "local";
/// Where upstream approved this group.
const APPROVAL: &str = "https://github.com/kubernetes-csi/external-snapshotter/pull/419";
/// The texts of a quantity, as upstream's definition has them.
const QUANTITY: &str = r"^(\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\+|-)?(([0-9]+(\.[0-9]*)?)|(\.[0-9]+))))?$";

/// The controller.
pub(crate) struct SnapshotKinds {
    context: Context,
}

impl SnapshotKinds {
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    async fn reconcile(&self, key: &Key) -> Result<Requeue, Error> {
        let state = self.context.store.current();
        if state.get(key).is_some() {
            return Ok(Requeue::Never);
        }
        let mut draft = Draft::new();
        if key.resource == crds() {
            let kind = kind_named("apiextensions.k8s.io/v1", "CustomResourceDefinition")?;
            let Some(definition) = definitions().into_iter().find(|one| one["metadata"]["name"] == *key.name) else {
                return Ok(Requeue::Never);
            };
            draft.create(&self.context.registry, &state, kind, definition).await?;
        } else {
            // Served once its definition is established, which wakes this controller again.
            let served = self.context.registry.custom_kinds.current();
            let Some(kind) = served.get(GROUP, "v1", "volumesnapshotclasses") else { return Ok(Requeue::Never) };
            draft.create(&self.context.registry, &state, kind, class()).await?;
        }
        draft.commit(&self.context.store).await?;
        Ok(Requeue::Never)
    }
}

fn class() -> Value {
    json!({
        "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshotClass",
        "metadata": {"name": CLASS, "annotations": {"snapshot.storage.kubernetes.io/is-default-class": "true"}},
        "driver": DRIVER, "deletionPolicy": "Delete",
    })
}

fn keys() -> Vec<Key> {
    let definitions = [SNAPSHOTS, SNAPSHOT_CONTENTS, SNAPSHOT_CLASSES].map(|name| Key::new(crds(), "", name));
    definitions.into_iter().chain([Key::new(SNAPSHOT_CLASSES, "", CLASS)]).collect()
}

impl Controller for SnapshotKinds {
    fn name(&self) -> &'static str {
        "snapshot-kinds-controller"
    }

    fn resources(&self) -> Vec<Resource> {
        vec![crds(), SNAPSHOT_CLASSES.into()]
    }

    fn all_keys(&self, _: &State) -> Vec<Key> {
        keys()
    }

    fn keys_for_event(&self, event: &Event, _: &State) -> Vec<Key> {
        let is_missing = |key: &Key| event.kind == EventKind::Deleted && key == event.key();
        // The class follows its definition.
        let may_follow = |key: &Key| key.resource != crds() && &*event.key().name == SNAPSHOT_CLASSES;
        keys().into_iter().filter(|key| is_missing(key) || may_follow(key)).collect()
    }

    fn sync<'a>(&'a self, key: &'a Key) -> BoxFuture<'a, Result<Requeue, Error>> {
        self.reconcile(key).boxed()
    }
}

fn text(description: &str) -> Value {
    json!({"type": "string", "description": description})
}

fn object(description: &str, required: &[&str], properties: Value) -> Value {
    let mut schema = json!({"type": "object", "description": description, "properties": properties});
    if !required.is_empty() {
        schema["required"] = json!(required);
    }
    schema
}

fn error() -> Value {
    let time = json!({"type": "string", "format": "date-time", "description": "When it happened."});
    object("What went wrong last.", &[], json!({"message": text("The reason in words."), "time": time}))
}

/// Exactly one of two fields is set, and stays as it is.
fn one_of(mut source: Value, first: &str, second: &str) -> Value {
    source["oneOf"] = json!([{"required": [first]}, {"required": [second]}]);
    source["x-kubernetes-validations"] =
        json!([{"rule": "self == oldSelf", "message": "the source of a snapshot does not change"}]);
    source
}

/// A definition. `columns` are names, paths and types.
fn definition(
    (kind, plural, short): (&str, &str, &[&str]),
    namespaced: bool,
    schema: Value,
    columns: &[(&str, &str, &str)],
) -> Value {
    let columns = columns.iter().chain(&[("Age", ".metadata.creationTimestamp", "date")]);
    let columns: Vec<Value> =
        columns.map(|(name, path, kind)| json!({"name": name, "jsonPath": path, "type": kind})).collect();
    let mut version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema},
        "additionalPrinterColumns": columns});
    if schema["properties"]["status"].is_object() {
        version["subresources"] = json!({"status": {}});
    }
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{plural}.{GROUP}"), "annotations": {"api-approved.kubernetes.io": APPROVAL}},
        "spec": {
            "group": GROUP, "scope": if namespaced { "Namespaced" } else { "Cluster" }, "versions": [version],
            "names": {"kind": kind, "listKind": format!("{kind}List"), "plural": plural, "singular": kind.to_lowercase(),
                "shortNames": short},
        },
    })
}

fn definitions() -> [Value; 3] {
    let policy = json!({"type": "string", "enum": ["Delete", "Retain"],
        "description": "Whether the data go with the VolumeSnapshot."});
    let driver = text("The driver that takes the snapshots.");
    let parameters = json!({"type": "object", "additionalProperties": {"type": "string"},
        "description": "Parameters for the driver."});
    let class = object(
        "How snapshots are taken.",
        &["deletionPolicy", "driver"],
        json!({"deletionPolicy": policy, "driver": driver, "parameters": parameters}),
    );

    let source = object(
        "What the snapshot is taken of.",
        &[],
        json!({
            "persistentVolumeClaimName": text("A claim of the same namespace, of whose volume a snapshot is taken."),
            "volumeSnapshotContentName": text("A VolumeSnapshotContent that exists already."),
        }),
    );
    let size = json!({"anyOf": [{"type": "integer"}, {"type": "string"}], "x-kubernetes-int-or-string": true, "pattern": QUANTITY,
        "description": "The smallest size of a claim that is made from the snapshot."});
    let taken = json!({"type": "string", "format": "date-time", "description": "The moment that the data are of."});
    let snapshot = object(
        "The data of a claim at one moment.",
        &["spec"],
        json!({
            "spec": object("What is wanted.", &["source"], json!({
                "source": one_of(source, "persistentVolumeClaimName", "volumeSnapshotContentName"),
                "volumeSnapshotClassName": text("The class. Without one, the driver's default class is used."),
            })),
            "status": object("What there is.", &[], json!({
                "boundVolumeSnapshotContentName": text("The VolumeSnapshotContent with the data."),
                "creationTime": taken, "error": error(), "restoreSize": size,
                "readyToUse": {"type": "boolean", "description": "Whether claims can be made from the snapshot."},
                "volumeGroupSnapshotName": text("The group of snapshots that this one was taken with."),
            })),
        }),
    );

    let source = object(
        "What the data are taken of.",
        &[],
        json!({
            "volumeHandle": text("The volume of which a snapshot is taken."),
            "snapshotHandle": text("A snapshot that the driver has already."),
        }),
    );
    let names = ["apiVersion", "fieldPath", "kind", "name", "namespace", "resourceVersion", "uid"];
    let reference: serde_json::Map<String, Value> =
        names.iter().map(|name| ((*name).to_owned(), json!({"type": "string"}))).collect();
    let mut reference = object("The VolumeSnapshot whose data these are.", &[], Value::Object(reference));
    reference["x-kubernetes-map-type"] = json!("atomic");
    let amount = |description: &str| json!({"type": "integer", "format": "int64", "description": description});
    let content = object(
        "The data of a snapshot, wherever its driver keeps them.",
        &["spec"],
        json!({
            "spec": object("What is wanted.", &["deletionPolicy", "driver", "source", "volumeSnapshotRef"], json!({
                "deletionPolicy": policy, "driver": driver, "volumeSnapshotRef": reference,
                "source": one_of(source, "volumeHandle", "snapshotHandle"),
                "sourceVolumeMode": text("Whether the data are a file system or a block device."),
                "volumeSnapshotClassName": text("The class."),
            })),
            "status": object("What there is.", &[], json!({
                "creationTime": amount("The moment that the data are of, in nanoseconds since 1970."),
                "restoreSize": amount("The smallest size in bytes of a volume with these data."),
                "readyToUse": {"type": "boolean", "description": "Whether the data are complete."},
                "snapshotHandle": text("The driver's name for the data."),
                "volumeGroupSnapshotHandle": text("The driver's name for the group."),
                "error": error(),
            })),
        }),
    );

    [
        definition(
            ("VolumeSnapshot", "volumesnapshots", &["vs"]),
            true,
            snapshot,
            &[
                ("ReadyToUse", ".status.readyToUse", "boolean"),
                ("SourcePVC", ".spec.source.persistentVolumeClaimName", "string"),
                ("SourceSnapshotContent", ".spec.source.volumeSnapshotContentName", "string"),
                ("RestoreSize", ".status.restoreSize", "string"),
                ("SnapshotClass", ".spec.volumeSnapshotClassName", "string"),
                ("SnapshotContent", ".status.boundVolumeSnapshotContentName", "string"),
                ("CreationTime", ".status.creationTime", "date"),
            ],
        ),
        definition(
            ("VolumeSnapshotContent", "volumesnapshotcontents", &["vsc", "vscs"]),
            false,
            content,
            &[
                ("ReadyToUse", ".status.readyToUse", "boolean"),
                ("RestoreSize", ".status.restoreSize", "integer"),
                ("DeletionPolicy", ".spec.deletionPolicy", "string"),
                ("Driver", ".spec.driver", "string"),
                ("VolumeSnapshotClass", ".spec.volumeSnapshotClassName", "string"),
                ("VolumeSnapshot", ".spec.volumeSnapshotRef.name", "string"),
                ("VolumeSnapshotNamespace", ".spec.volumeSnapshotRef.namespace", "string"),
            ],
        ),
        definition(
            ("VolumeSnapshotClass", "volumesnapshotclasses", &["vsclass", "vsclasses"]),
            false,
            class,
            &[("Driver", ".driver", "string"), ("DeletionPolicy", ".deletionPolicy", "string")],
        ),
    ]
}
