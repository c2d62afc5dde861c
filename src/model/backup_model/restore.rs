//! The steps of a claim's restore.
//!
//! A restore never writes into an existing volume. The claim's pods are stopped, the claim is unbound, and the scheduler
//! gives it a new local volume, which its node fills. The former volume is kept until then, so a restore can be cancelled.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use placement::claims::{self, RESTORE, RESTORE_PENDING};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{Backup, Subject, text};

/// The label of a CronJob that a restore has suspended.
pub const SUSPENDED_LABEL: &str = "backup.barque/suspended";

/// A restore in progress.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Restore {
    /// Random; the end of the new volume's name.
    pub id: String,
    /// Whose backup is restored.
    pub source: Subject,
    /// The backup.
    pub backup: Backup,
    /// The claim's new size in bytes, if it is to grow.
    pub size: Option<i64>,
    /// The volume that the claim had before.
    pub former: Option<Former>,
    /// After a restore of the cluster: the number of nodes to wait for, and until when, so that volumes are spread.
    pub awaits_nodes: Option<(usize, Timestamp)>,
    /// Whether the claim was unbound for this restore.
    pub is_unbound: bool,
    /// Whether the new volume is complete.
    pub is_filled: bool,
    /// Whether the claim is to get its former volume back.
    pub is_cancelled: bool,
    /// What it waits for.
    pub waits_for: Option<String>,
    /// Whether the new volume will be created only when a pod uses the claim.
    pub awaits_pod: bool,
}

/// The volume that a claim had before its restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Former {
    /// Its name.
    pub volume: String,
    /// Its node, if it is a local volume.
    pub node: Option<String>,
    /// Its reclaim policy, which is `Retain` during the restore.
    pub reclaim_policy: String,
    /// The bytes that the claim requested.
    pub requested: Option<i64>,
}

/// What a restore needs next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Sets the claim's annotation [`RESTORE`], which keeps pods from starting.
    Annotate(String),
    /// Deletes the claim's pods, and waits until they are gone.
    StopPods,
    /// Waits until this many nodes have joined.
    AwaitNodes(usize),
    /// Takes the claim's volume from it.
    Unbind,
    /// Waits for the scheduler, and then for the node.
    Fill,
    /// Lets pods start on the new volume.
    Complete,
    /// Lets pods start on the former volume.
    Revert,
}

impl Restore {
    /// Whether the new volume is to be filled.
    pub fn needs_data(&self) -> bool {
        self.is_unbound && !self.is_filled && !self.is_cancelled
    }

    /// The next step. `has_pods` says whether a pod may have the claim's present volume mounted.
    pub fn step(&self, claim: &PersistentVolumeClaim, has_pods: bool, nodes: usize, now: Timestamp) -> Step {
        let is_filling = self.is_unbound && !self.is_cancelled;
        let annotation = if is_filling { &self.id } else { RESTORE_PENDING };
        let has_former = self.former.as_ref().is_some_and(|it| claims::bound_volume(claim) == Some(&it.volume));
        match self.awaits_nodes {
            _ if is_filling && self.is_filled => Step::Complete,
            _ if self.is_cancelled && has_former => Step::Revert,
            _ if claims::restore_of(claim) != Some(annotation) => Step::Annotate(annotation.to_owned()),
            _ if is_filling => Step::Fill,
            _ if has_pods => Step::StopPods,
            _ if self.is_cancelled => Step::Revert,
            Some((wanted, until)) if nodes < wanted && now < until => Step::AwaitNodes(wanted),
            _ => Step::Unbind,
        }
    }
}

/// What a record keeps of a claim, to create another one like it.
pub fn template(claim: &PersistentVolumeClaim) -> Value {
    let spec = claim.spec.clone().unwrap_or_default();
    let mut metadata = json!({"labels": claim.metadata.labels});
    if let Some(count) = placement::claims::replicas::requested(claim) {
        metadata["annotations"][placement::claims::REPLICAS] = json!(count);
    }
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": metadata,
        "spec": {
            "accessModes": spec.access_modes,
            "resources": spec.resources,
            "storageClassName": spec.storage_class_name,
            "volumeMode": spec.volume_mode,
        },
    })
}

/// Marks a claim so that no pod starts with it until it is restored.
pub fn hold(claim: &mut Value) {
    claim["metadata"]["annotations"][RESTORE] = json!(RESTORE_PENDING);
}

/// Suspends a CronJob until `barque restore cronjobs`, and returns whether it was active.
pub fn suspend(cron_job: &mut Value) -> bool {
    let is_active = cron_job["spec"]["suspend"] != true;
    if is_active {
        cron_job["spec"]["suspend"] = json!(true);
        cron_job["metadata"]["labels"][SUSPENDED_LABEL] = json!("true");
    }
    is_active
}

/// Makes the NFS and CSI volumes read-only that a pod or a template names without a claim. Returns whether it has any.
pub fn protect_inline_volumes(object: &mut Value) -> bool {
    let mut has_any = false;
    for spec in ["/spec", "/spec/template/spec", "/spec/jobTemplate/spec/template/spec", "/data/spec/template/spec"] {
        let volumes = object.pointer_mut(spec).and_then(|spec| spec.get_mut("volumes")?.as_array_mut());
        for (kind, source) in volumes.into_iter().flatten().filter_map(Value::as_object_mut).flatten() {
            if matches!(kind.as_str(), "nfs" | "csi") && source.is_object() {
                (source["readOnly"], has_any) = (json!(true), true);
            }
        }
    }
    has_any
}

/// A size that holds a backup, in whole MiB, if the `requested` bytes do not.
pub fn larger_size(backup: &Backup, requested: i64) -> Option<i64> {
    let bytes = i64::try_from(backup.bytes).unwrap_or(i64::MAX);
    // Smaller claims get a volume of 16 MiB.
    (bytes > requested.max(16 << 20)).then(|| bytes.saturating_add(bytes / 4 + (32 << 20)) >> 20 << 20)
}

/// Checks that a claim, grown to `size`, can take a backup of the claim whose [`template`] is `source`.
///
/// # Errors
/// With the flag that helps.
pub fn check_target(
    claim: &PersistentVolumeClaim,
    source: &Value,
    backup: &Backup,
    size: Option<i64>,
) -> Result<(), String> {
    let (name, requested) = (claim.metadata.name.as_deref().unwrap_or_default(), claims::requested_bytes(claim));
    let is_block = |template: &Value| template["spec"]["volumeMode"] == "Block";
    if is_block(&template(claim)) != is_block(source) {
        return Err(format!("claim {name} has another volumeMode than the backup: restore to a new claim with --as"));
    }
    if size.is_some_and(|size| size < requested) {
        return Err(format!("claim {name} is larger than --size, and cannot shrink"));
    }
    larger_size(backup, size.unwrap_or(requested)).map_or(Ok(()), |needed| {
        let (has, needed) = (text::size(backup.bytes), needed >> 20);
        Err(format!("claim {name} is too small for the {has} of its backup: pass --size {needed}Mi"))
    })
}
