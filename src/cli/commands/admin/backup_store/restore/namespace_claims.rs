//! The part of a namespace's restore that concerns its claims: decides for each claim in the backup whether it gets the
//! data of a backup, keeps its present data, or stays empty. `namespace.rs` calls it after it has planned the objects.
//!
//! A *step* is the planned creation of one object. The *source* namespace was backed up, and the *target* namespace is
//! restored; they differ with `--as`. A `Record` lists the backups of one claim, and has its restore in progress.

use backup_model::api::ClaimName;
use backup_model::restore::Restore;
use backup_model::{Record, restore};
use explain::text::quoted;
use explain::undelete::Step;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use placement::claims;
use serde_json::Value;

use super::alternatives::refused_with_advice;
use super::lookup::{CLAIMS, decode, find_claim, record_of};
use super::plan::{NamespaceNames, Plan};
use crate::Error;
use crate::admin::backup_store::args::RestoreArgs;
use crate::admin::backup_store::connection::Connection;

pub struct ClaimPlanner<'a> {
    pub connection: &'a Connection,
    pub args: &'a RestoreArgs,
    pub names: NamespaceNames<'a>,
    /// The advice to use `barque undelete`, which is added to the error for a claim without a backup.
    pub undelete_advice: &'a [String],
}

impl ClaimPlanner<'_> {
    /// Adds the claims among `steps` to the plan. `backed_up` are the namespace's objects in the backup, each with its
    /// resource.
    pub async fn plan(&self, plan: &mut Plan, steps: &mut [Step], backed_up: &[(String, Value)]) -> Result<(), Error> {
        let mut originals: Vec<PersistentVolumeClaim> = Vec::new();
        for (resource, object) in backed_up {
            if resource == CLAIMS {
                originals.push(decode(object)?);
            }
        }
        for step in steps {
            if step.object.resource == CLAIMS
                && let Some(original) = originals.iter().find(|claim| claim.metadata.uid.as_ref() == Some(&step.uid))
            {
                self.plan_claim(plan, step, original).await?;
            }
        }
        if !plan.restores.is_empty() {
            let note = "Restored claims get local volumes, even if they had NFS or CSI volumes that still exist.";
            // `lines` is the text that the user sees.
            plan.lines.push(note.to_owned());
        }
        Ok(())
    }

    /// Plans one claim. `step` creates it unless it exists, and `original` is the claim as it was backed up.
    async fn plan_claim(
        &self,
        plan: &mut Plan,
        step: &mut Step,
        original: &PersistentVolumeClaim,
    ) -> Result<(), Error> {
        let name = &step.object.name;
        let source = ClaimName { namespace: self.names.source.to_owned(), name: name.clone() };
        let target = ClaimName { namespace: self.names.target.to_owned(), name: name.clone() };

        // A claim that exists keeps its data, unless it still waits for a restore.
        let mut restore_in_progress = None;
        if let Some(present) = find_claim(self.connection, &target).await? {
            restore_in_progress = record_of(self.connection, &target, &present).await?.restore;
            if !awaits_data(&present, restore_in_progress.as_ref()) {
                plan.lines.push(self.describe_kept_claim(name));
                return Ok(());
            }
        }

        let records = self.connection.records(&source).await?;
        if let Some(restore) = restore_in_progress
            && self.can_resume(&restore, &records)
        {
            plan.resume(target, restore);
        } else if let Some(record) = Record::of_claim(&records, &step.uid)
            && let Some(backup) = record.backup_at(self.args.at)
        {
            // Mark the new claim, so that no pod starts with it until it is restored.
            restore::hold(&mut step.manifest);
            let new_size = None;
            plan.add(target, record, backup, new_size);
        } else if had_data(original) {
            plan.lines.push(self.accept_missing_backup(name, original)?);
        }
        Ok(())
    }

    /// Returns whether the command follows a restore that is in progress, instead of beginning another.
    fn can_resume(&self, restore: &Restore, records: &[Record]) -> bool {
        // `--at` may select another backup than the one that is being restored.
        if self.args.at.is_some() {
            return false;
        }
        // This cluster never deletes a backup that is being restored. But with `--from`, the backup belongs to another
        // cluster, which may have deleted it meanwhile.
        let mut backups = records.iter().flat_map(|record| &record.backups);
        self.args.from.is_none() || backups.any(|backup| backup.snapshot == restore.backup.snapshot)
    }

    fn describe_kept_claim(&self, name: &str) -> String {
        let namespace = self.names.target;
        let command = format!("barque restore pvc/{name} -n {namespace}");
        let advice = match &self.args.from {
            None => format!("`{command}` replaces that"),
            Some(_) if self.names.is_copy() => "delete it and repeat this command to replace that".to_owned(),
            Some(file) => format!("`{command} --from {}` replaces that", quoted(&file.to_string_lossy())),
        };
        format!("Claim {namespace}/{name} exists and keeps its data; {advice}.")
    }

    /// Returns the plan's line for a claim whose data has no backup. Fails unless `--without-data` accepts that.
    fn accept_missing_backup(&self, name: &str, original: &PersistentVolumeClaim) -> Result<String, Error> {
        let NamespaceNames { source, target } = self.names;
        if !self.args.without_data {
            let refusal = format!("claim {source}/{name} has no backup: pass --without-data to accept an empty volume");
            return Err(refused_with_advice(refusal, self.undelete_advice));
        }
        // A claim with the empty class gets no new volume, but binds one that an administrator has created.
        let is_static = original.spec.as_ref().is_some_and(|spec| spec.storage_class_name.as_deref() == Some(""));
        let result = if is_static { "binds any available PersistentVolume that matches" } else { "will be EMPTY" };
        Ok(format!("Claim {target}/{name} has no backup, and {result}."))
    }
}

/// Returns whether an existing claim still waits for the data of a backup.
fn awaits_data(claim: &PersistentVolumeClaim, restore_in_progress: Option<&Restore>) -> bool {
    match restore_in_progress {
        Some(restore) => !restore.is_cancelled,
        // An interrupted command may have created the claim without beginning its restore. The claim then has the
        // annotation that `restore::hold` sets.
        None => claims::restore_of(claim).is_some(),
    }
}

/// Returns whether a claim had a volume, or was about to get data from a restore, a snapshot or another claim.
fn had_data(claim: &PersistentVolumeClaim) -> bool {
    claims::bound_or_lost_volume(claim).is_some()
        || claims::restore_of(claim).is_some()
        || claims::data_source(claim).is_some()
}
