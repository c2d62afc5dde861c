//! The steps of a claim's restore.
//!
//! A restore never writes into an existing volume. The claim's pods are stopped, the claim is unbound, and the scheduler
//! gives it a new local volume, which its node fills. The former volume is kept until then, so a restore can be cancelled.
//! Only where there is no space for both volumes is the former one deleted first.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use placement::claims::{self, RESTORE, RESTORE_PENDING};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::space::FileSystem;
pub use crate::space::larger_size;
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
    /// The store that has the backup, if that is not this cluster's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub foreign: Option<ForeignStore>,
    /// The claim's new size in bytes, if it is to grow.
    pub size: Option<i64>,
    /// Whether files that are damaged in the store are left out. Otherwise they fail the restore.
    #[serde(default)]
    pub skips_damaged: bool,
    /// The volume that the claim had before, until that is deleted to make space.
    pub former: Option<Former>,
    /// Whether the former volume has yet to be deleted, to make space for the new one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deletes_former: bool,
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

/// The store of another cluster, for as long as a claim is restored from it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForeignStore {
    /// The store's address, for people.
    pub location: String,
    /// The store's credentials and the password of this one claim's backups, encrypted with a key that only masters have.
    pub sealed: String,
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
    /// Deletes the former volume once a pod needs its space, and waits until it is gone.
    DeleteFormer,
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
        self.is_unbound && !self.deletes_former && !self.is_filled && !self.is_cancelled
    }

    /// Whether it only returns the claim to an earlier volume, for `barque restore --volume`. It then has no backup, and
    /// the claim's present volume has the newest data.
    pub fn is_return(&self) -> bool {
        self.is_cancelled && self.backup.snapshot.is_empty()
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
            _ if is_filling && self.deletes_former => Step::DeleteFormer,
            _ if is_filling => Step::Fill,
            _ if has_pods => Step::StopPods,
            _ if self.is_cancelled => Step::Revert,
            Some((wanted, until)) if nodes < wanted && now < until && !objects::time::is_ahead(until, now) => {
                Step::AwaitNodes(wanted)
            }
            _ => Step::Unbind,
        }
    }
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

/// Checks that a claim, grown to `size`, can take a backup of the claim whose [`template`](crate::template) is `source`.
///
/// # Errors
/// With the flag that helps.
pub fn check_target(
    claim: &PersistentVolumeClaim,
    source: &Value,
    backup: &Backup,
    size: Option<i64>,
    file_system: FileSystem,
) -> Result<(), String> {
    let (name, requested) = (claim.metadata.name.as_deref().unwrap_or_default(), claims::requested_bytes(claim));
    let is_block = claim.spec.as_ref().is_some_and(|spec| spec.volume_mode.as_deref() == Some("Block"));
    if is_block != (source["spec"]["volumeMode"] == "Block") {
        return Err(format!("claim {name} has another volumeMode than the backup: restore to a new claim with --as"));
    }
    if size.is_some_and(|size| size < requested) {
        return Err(format!("claim {name} is larger than --size, and cannot shrink"));
    }
    let size = size.unwrap_or(requested);
    let Some(needed) = larger_size(backup, size, file_system) else { return Ok(()) };
    let mut content = text::size(backup.bytes);
    if backup.bytes <= size.unsigned_abs() {
        content += &format!(" in {} files and directories", backup.inodes);
    }
    Err(format!("claim {name} is too small for the {content} of its backup: pass --size {}Mi", needed >> 20))
}

/// Checks that a claim can exchange its `present` volume for a `former` one, and lose the data of neither.
///
/// # Errors
/// With the remedy.
pub fn check_return(
    claim: &PersistentVolumeClaim,
    present: Option<&PersistentVolume>,
    former: &PersistentVolume,
) -> Result<(), String> {
    let claim_name = claim.metadata.name.as_deref().unwrap_or_default();
    let name = former.metadata.name.as_deref().unwrap_or_default();
    let spec = former.spec.clone().unwrap_or_default();
    let owner = spec.claim_ref.unwrap_or_default();
    if owner.namespace != claim.metadata.namespace || owner.name != claim.metadata.name {
        return Err(format!("volume {name} is not a former volume of claim {claim_name}: check both names and -n"));
    }
    let is_block = |mode: Option<&str>| mode == Some("Block");
    if is_block(spec.volume_mode.as_deref()) != is_block(claim.spec.as_ref().and_then(|it| it.volume_mode.as_deref())) {
        return Err(format!("volume {name} has another volumeMode than claim {claim_name}"));
    }
    // A node keeps a deleted volume for a day. A driver does not.
    if let Some(present) = present
        && !claims::is_local(present)
        && present.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()) != Some("Retain")
    {
        let present = present.metadata.name.as_deref().unwrap_or_default();
        return Err(format!(
            "the present volume {present} would be deleted for good: set its reclaim policy to Retain"
        ));
    }
    Ok(())
}
