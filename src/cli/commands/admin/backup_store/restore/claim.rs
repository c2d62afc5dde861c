//! Plans `barque restore pvc/NAME`.
//!
//! A backup of the *source* claim fills the *target* claim. Those are the same, except with `--as`. This file only
//! reads, and returns the `Plan` that the user then confirms:
//!
//! | the target | the plan |
//! |---|---|
//! | exists | gives it a new volume with the backup |
//! | was deleted | creates it again from the manifest that was saved with its backups, and fills it |
//! | is a new name from `--as` | creates a copy of the source, and fills it |
//! | is being restored from this backup | only waits for that restore |
//! | was restored from this backup already | does nothing without `--again` |
//!
//! The last two rows make it safe to repeat an interrupted command, which must not discard what pods have written
//! since.
//!
//! A `Record` is the cluster's list of the backups of one claim. One name has several records if its claim was deleted
//! and created again.

use backup_model::api::ClaimName;
use backup_model::{Backup, Record, restore, template, text};
use explain::ObjectRef;
use explain::undelete::Step;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use objects::quantity::Quantity;
use placement::claims;
use serde_json::{Value, json};

use super::deleted;
use super::lookup::{CLAIMS, claims_path, find_bound_volume, find_claim, record_of};
use super::plan::Plan;
use crate::Error;
use crate::admin::backup_store::args::RestoreArgs;
use crate::admin::backup_store::connection::{Connection, newest_backup};
use crate::admin::backup_store::errors::refused;

const NO_ANNOTATIONS: &str = "Its annotations were not kept. If Helm installed it, set meta.helm.sh/release-name and \
    meta.helm.sh/release-namespace again.";
/// For this long after a claim's restore, another one is taken for an accidental repetition, and needs `--again`.
const REPETITION_WINDOW: SignedDuration = SignedDuration::from_hours(7 * 24);

/// Plans the restore of the newest backup of `source`, or of the newest up to the time `--at`.
pub async fn plan(connection: &Connection, source: ClaimName, args: &RestoreArgs) -> Result<Plan, Error> {
    let records = connection.records(&source).await?;
    let (record, backup) = newest_backup(&records, &source, args.at)?;
    // `args.copy` is the name given with `--as`.
    let target = ClaimName { name: args.copy.clone().unwrap_or_else(|| source.name.clone()), ..source.clone() };

    let existing = ExistingClaim::find(connection, &target).await?;
    if let Some(existing) = &existing
        && let Some(plan) = existing.plan_for_repetition(backup, args)?
    {
        return Ok(plan);
    }

    let mut plan = Plan::default();
    // `barque undelete` may bring a deleted claim back with its volume, which has newer data than the backup. Without
    // `--as`, the target is the source, so a missing target means a deleted source.
    let is_source_deleted = record.deleted.is_some() || (existing.is_none() && args.copy.is_none());
    if is_source_deleted {
        plan.lines.extend(deleted::undelete_advice(connection, &source).await);
    }
    plan.add(target.clone(), record, backup, args.size);
    match existing {
        // The claim has the annotation of an unfinished restore. Its pods are stopped already, so the plan does not
        // name a volume that is replaced.
        Some(existing) if claims::restore_of(&existing.claim).is_some() => {}
        Some(existing) => plan.replaced_volume = existing.volume,
        None if target == source => {
            let manifest = original_manifest(connection, record, &mut plan).await;
            plan.objects.steps.push(creation_step(&target, manifest, args.size));
        }
        None => {
            // The record's template is the source's manifest.
            let manifest = template::copy(&record.template, &target.name);
            plan.objects.steps.push(creation_step(&target, manifest, args.size));
        }
    }
    plan.lines.extend(mention_earlier_claim(&records, record, args.at));
    Ok(plan)
}

/// Returns the manifest that creates a deleted claim again. Older releases saved the record's template without
/// annotations. If `complete_manifest` does not find them elsewhere, this adds a warning to the plan.
async fn original_manifest(connection: &Connection, record: &Record, plan: &mut Plan) -> Value {
    if let Some(complete) = deleted::complete_manifest(connection, record).await {
        return complete;
    }
    plan.lines.push(NO_ANNOTATIONS.to_owned());
    record.template.clone()
}

/// The target of a restore, if it exists already.
struct ExistingClaim {
    name: ClaimName,
    claim: PersistentVolumeClaim,
    volume: Option<PersistentVolume>,
    record: Record,
}

impl ExistingClaim {
    async fn find(connection: &Connection, name: &ClaimName) -> Result<Option<Self>, Error> {
        let Some(claim) = find_claim(connection, name).await? else { return Ok(None) };
        let volume = find_bound_volume(connection, &claim).await?;
        let record = record_of(connection, name, &claim).await?;
        Ok(Some(Self { name: name.clone(), claim, volume, record }))
    }

    /// Returns the whole plan if this command repeats an earlier one, and `None` if a new restore is to begin. Fails if the
    /// claim must not be overwritten.
    fn plan_for_repetition(&self, backup: &Backup, args: &RestoreArgs) -> Result<Option<Plan>, Error> {
        let mut plan = Plan::default();
        // `restored` is the ID of the backup that was restored last, and `snapshot` is the ID of this backup.
        let was_restored_from_this_backup = self.record.restored.as_ref() == Some(&backup.snapshot);
        if was_restored_from_this_backup && !args.again {
            let how = if args.copy.is_some() { "delete it first" } else { "pass --again" };
            plan.lines.push(format!(
                "Claim {} was restored already from {}. To discard what was written since, {how}.",
                self.name.name,
                text::backup(backup, base::clock::now())
            ));
            return Ok(Some(plan));
        }

        if args.copy.is_some() {
            self.require_unfinished_copy()?;
        } else if !args.again {
            self.refuse_if_restored_recently(backup, args.at)?;
        }

        // If the restore in progress does what this command asks for, wait for it instead of beginning another.
        if let Some(running) = &self.record.restore
            && !running.is_cancelled
            && running.backup == *backup
            && (args.size.is_none() || args.size == running.size)
        {
            plan.resume(self.name.clone(), running.clone());
            return Ok(Some(plan));
        }
        Ok(None)
    }

    /// With `--as`, the target may exist only if an interrupted restore has created it, and it never had a volume.
    fn require_unfinished_copy(&self) -> Result<(), Error> {
        let awaits_data = claims::restore_of(&self.claim).is_some();
        // `restore` is the restore in progress, and `former` is the volume that the claim had before it.
        let had_volume = self.record.restore.as_ref().is_some_and(|restore| restore.former.is_some());
        if awaits_data && !had_volume {
            return Ok(());
        }
        let ClaimName { namespace, name } = &self.name;
        Err(refused(format!("claim {namespace}/{name} exists: choose another name for --as")))
    }

    /// Fails if the claim was restored within `REPETITION_WINDOW`, unless `--at` selects a backup from before that.
    ///
    /// Comparing the IDs of backups does not find every repetition. A claim is backed up again after its restore, and
    /// the repeated command then selects that newer backup.
    fn refuse_if_restored_recently(&self, backup: &Backup, at: Option<Timestamp>) -> Result<(), Error> {
        let Some(restored_at) = self.restored_at() else { return Ok(()) };
        let now = base::clock::now();
        let is_recent = now.duration_since(restored_at) < REPETITION_WINDOW;
        let chose_older_backup = at.is_some() && backup.time < restored_at;
        if !is_recent || chose_older_backup {
            return Ok(());
        }
        Err(refused(format!(
            "claim {} was restored {}: pass --again to discard what was written since the backup",
            self.name.name,
            text::ago(restored_at, now)
        )))
    }

    /// Returns when the claim was last restored, which is when its volume was created.
    fn restored_at(&self) -> Option<Timestamp> {
        match (&self.record.restored, &self.volume) {
            (Some(_), Some(volume)) => volume.metadata.creation_timestamp.as_ref().map(|created| created.0),
            _ => None,
        }
    }
}

/// Returns the step that creates a claim. The claim is marked, so that no pod starts with it until it is restored.
fn creation_step(claim: &ClaimName, mut manifest: Value, size: Option<i64>) -> Step {
    manifest["metadata"]["name"] = json!(claim.name);
    if let Some(size) = size {
        manifest["spec"]["resources"] = json!({"requests": {"storage": Quantity::from_bytes(size).to_string()}});
    }
    restore::hold(&mut manifest);
    let object = ObjectRef {
        kind: "PersistentVolumeClaim".to_owned(),
        resource: CLAIMS.to_owned(),
        namespace: claim.namespace.clone(),
        name: claim.name.clone(),
    };
    Step { object, uid: String::new(), path: claims_path(&claim.namespace), manifest }
}

/// Returns a line about the backups of other claims that have had this name. A claim that was deleted by mistake may have
/// been replaced by an empty one, whose backup is then the newest.
fn mention_earlier_claim(records: &[Record], chosen: &Record, at: Option<Timestamp>) -> Option<String> {
    // A record's `subject` identifies its claim, with the UID.
    let others = records.iter().filter(|record| record.subject != chosen.subject);
    let time = others.filter_map(|record| record.backup_at(at)).map(|backup| backup.time).max()?;
    Some(format!("An earlier claim of this name has backups too. For its newest, pass --at {time:.0}."))
}
