//! Copies of local volumes: the data behind VolumeSnapshots, and what a new volume is a copy of.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use serde_json::{Value, json};

use crate::claims::DRIVER;

/// The resource of VolumeSnapshots, which people ask for.
pub const SNAPSHOTS: &str = "volumesnapshots.snapshot.storage.k8s.io";
/// The resource of VolumeSnapshotContents: the data of a snapshot, wherever they are.
pub const SNAPSHOT_CONTENTS: &str = "volumesnapshotcontents.snapshot.storage.k8s.io";
/// The resource of VolumeSnapshotClasses.
pub const SNAPSHOT_CLASSES: &str = "volumesnapshotclasses.snapshot.storage.k8s.io";

/// The annotation of a VolumeSnapshotContent with the bytes that it takes of its node's room for volumes.
pub const SNAPSHOT_ROOM: &str = "volumes.barque/snapshot-room";
/// The annotation of a VolumeSnapshotContent that has got its room.
pub const ROOM_GRANTED: &str = "volumes.barque/room-granted";
/// The annotation of a VolumeSnapshotContent with the file system in it.
pub const FILE_SYSTEM: &str = "volumes.barque/file-system";

/// The data of a snapshot of a local volume, as its VolumeSnapshotContent describes them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SnapshotData {
    /// The name of the VolumeSnapshotContent.
    pub content: String,
    /// The node that has them.
    pub node: String,
    /// The name of their file. It exists once the data are ready.
    pub handle: String,
    /// The volume that they are taken from; `None` for data that a person has registered.
    pub volume: Option<String>,
    /// The bytes that they take of the node's room.
    pub room: i64,
    /// Whether they have got that room.
    pub is_granted: bool,
    /// Whether they are complete.
    pub is_ready: bool,
    /// The size of a volume with them.
    pub size: i64,
    /// The file system in them.
    pub file_system: String,
    /// Whether they are of a block device.
    pub is_block: bool,
    /// Namespace, name and uid of the VolumeSnapshot.
    pub snapshot: (String, String, String),
}

impl SnapshotData {
    /// Reads a VolumeSnapshotContent; `None` for one of another driver.
    pub fn of(content: &Value) -> Option<Self> {
        let (metadata, spec, status) = (&content["metadata"], &content["spec"], &content["status"]);
        if spec["driver"] != DRIVER {
            return None;
        }
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let annotation = |name: &str| text(&metadata["annotations"][name]);
        let (source, owner) = (&spec["source"], &spec["volumeSnapshotRef"]);
        let given = source["snapshotHandle"].as_str();
        Some(Self {
            content: text(&metadata["name"]),
            node: text(&metadata["labels"][crate::claims::NODE_LABEL]),
            handle: given.map_or_else(|| format!("snapshot-{}", text(&metadata["uid"])), str::to_owned),
            volume: source["volumeHandle"].as_str().map(str::to_owned),
            room: annotation(SNAPSHOT_ROOM).parse().unwrap_or(0),
            is_granted: !annotation(ROOM_GRANTED).is_empty(),
            is_ready: status["readyToUse"] == true,
            size: status["restoreSize"].as_i64().unwrap_or(0),
            file_system: Some(annotation(FILE_SYSTEM)).filter(|kind| !kind.is_empty()).unwrap_or("ext4".to_owned()),
            is_block: spec["sourceVolumeMode"] == "Block",
            snapshot: (text(&owner["namespace"]), text(&owner["name"]), text(&owner["uid"])),
        })
    }

    /// Whether these are the data of a VolumeSnapshot: both name each other.
    pub fn belong_to(&self, snapshot: &Value) -> bool {
        snapshot["metadata"]["uid"] == self.snapshot.2.as_str()
            && snapshot["status"]["boundVolumeSnapshotContentName"] == self.content.as_str()
    }
}

/// Whether a handle can be the name of a file with data. A person may have written it.
pub fn is_file_name(handle: &str) -> bool {
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'.';
    !handle.is_empty() && !handle.starts_with('.') && handle.len() <= 200 && handle.bytes().all(is_safe)
}

/// What the volume of a claim begins with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DataSource<'a> {
    /// The data of a VolumeSnapshot of its namespace.
    Snapshot(&'a str),
    /// Those of another claim there.
    Claim(&'a str),
    /// Something else, by kind and name.
    Other(&'a str, &'a str),
}

/// What the volume of a claim is to begin with; `None` for an empty one.
pub fn data_source(claim: &PersistentVolumeClaim) -> Option<DataSource<'_>> {
    let source = claim.spec.as_ref()?.data_source_ref.as_ref()?;
    let (group, kind) = (source.api_group.as_deref().unwrap_or_default(), source.kind.as_str());
    let elsewhere = source.namespace.as_ref().is_some_and(|other| Some(other) != claim.metadata.namespace.as_ref());
    Some(match (group, kind) {
        _ if elsewhere => DataSource::Other(kind, &source.name),
        ("snapshot.storage.k8s.io", "VolumeSnapshot") => DataSource::Snapshot(&source.name),
        ("", "PersistentVolumeClaim") => DataSource::Claim(&source.name),
        _ => DataSource::Other(kind, &source.name),
    })
}

/// The VolumeSnapshotContent of a new snapshot of a local volume. `class` is the name and the deletion policy of its class.
pub fn new_content(snapshot: &Value, volume: &Value, class: (Option<&str>, &str)) -> Value {
    let (metadata, spec) = (&snapshot["metadata"], &volume["spec"]);
    let typed = views::from_value(volume);
    let room = typed.as_ref().map_or(0, crate::claims::reserved_bytes);
    let mut content = json!({
        "apiVersion": "snapshot.storage.k8s.io/v1",
        "kind": "VolumeSnapshotContent",
        "metadata": {
            "name": format!("snapcontent-{}", metadata["uid"].as_str().unwrap_or_default()),
            "labels": {crate::claims::NODE_LABEL: volume["metadata"]["labels"][crate::claims::NODE_LABEL]},
            "annotations": {SNAPSHOT_ROOM: room.to_string(), FILE_SYSTEM: spec["csi"]["fsType"]},
            "finalizers": [crate::claims::DATA_FINALIZER],
        },
        "spec": {
            "driver": DRIVER,
            "deletionPolicy": class.1,
            "source": {"volumeHandle": spec["csi"]["volumeHandle"]},
            "sourceVolumeMode": spec["volumeMode"],
            "volumeSnapshotRef": {
                "apiVersion": "snapshot.storage.k8s.io/v1", "kind": "VolumeSnapshot",
                "namespace": metadata["namespace"], "name": metadata["name"], "uid": metadata["uid"],
            },
        },
    });
    if let Some(name) = class.0 {
        content["spec"]["volumeSnapshotClassName"] = json!(name);
    }
    content
}
