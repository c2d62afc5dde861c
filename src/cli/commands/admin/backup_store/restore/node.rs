//! Plans `barque restore node/NAME`, which restores the claims whose local volumes were on a lost node. They get new volumes
//! on other nodes. A claim that cannot be restored does not hold up the others.
//!
//! The `Plan` collects the `restores` to begin, the `lines` to show to the user, and the `failures` to report at the
//! end. `at` is the flag `--at`, which selects the newest backups up to that time.

use backup_model::Record;
use backup_model::api::ClaimName;
use base::percent::encode;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use objects::conditions;
use placement::claims;
use serde_json::Value;

use super::lookup::{NODES, VOLUMES, decode, find, find_claim, items, record_of};
use super::plan::Plan;
use crate::Error;
use crate::admin::backup_store::connection::Connection;
use crate::admin::backup_store::errors::refused;

/// Returns the plan for the claims of `node`. Refuses a node that is Ready.
pub async fn plan(connection: &Connection, node: &str, at: Option<Timestamp>) -> Result<Plan, Error> {
    let node_object: Option<Value> = find(&connection.client, NODES, node).await?;
    if node_object.as_ref().is_some_and(|object| conditions::is_true(&object["status"], "Ready")) {
        return Err(refused(format!(
            "node {node} is Ready, so its volumes may have newer data than any backup. If its machine was replaced and \
             the data is gone, restore each claim: `barque restore pvc/NAME -n NAMESPACE`"
        )));
    }

    let mut plan = Plan::default();
    let selector = encode(&format!("{}={node}", claims::NODE_LABEL));
    let volumes = connection.client.list(&format!("{VOLUMES}?labelSelector={selector}")).await?;
    for volume in items(&volumes) {
        if let Some(claim) = AffectedClaim::of_volume(connection, decode(volume)?).await? {
            claim.add_to(&mut plan, node, at);
        }
    }

    if plan.restores.is_empty() {
        return without_restores(plan, node, node_object.is_some());
    }
    plan.lines
        .push(format!("Their pods are deleted by force, and start on other nodes. Make sure that {node} is off."));
    Ok(plan)
}

/// Completes a plan that restores nothing. Fails if a claim cannot be restored, or if nothing is known of the node.
fn without_restores(mut plan: Plan, node: &str, node_exists: bool) -> Result<Plan, Error> {
    if !plan.failures.is_empty() {
        return Err(refused(format!("no claim on node {node} can be restored. {}", plan.lines.join(" "))));
    }
    // The node has claims that need no new restore, and the lines say so.
    if !plan.lines.is_empty() {
        return Ok(plan);
    }
    if !node_exists {
        return Err(refused(format!("node {node} not found, and no claim has its data there")));
    }
    plan.lines.push(format!("No claim has its data on node {node}."));
    Ok(plan)
}

/// A claim that has its data on the lost node.
struct AffectedClaim {
    name: ClaimName,
    claim: PersistentVolumeClaim,
    /// The claim's backups, and its restore if one is in progress.
    record: Record,
    /// Whether the volume is replicated, and another node has a current copy.
    has_current_copy: bool,
}

impl AffectedClaim {
    /// Returns the claim that is bound to a volume, or was until a restore that is still in progress.
    async fn of_volume(connection: &Connection, volume: PersistentVolume) -> Result<Option<Self>, Error> {
        let has_current_copy = claims::replicas::has_current_secondary(&volume);
        let Some(volume_name) = volume.metadata.name else { return Ok(None) };
        let reference = volume.spec.and_then(|spec| spec.claim_ref).unwrap_or_default();
        let (Some(namespace), Some(name)) = (reference.namespace, reference.name) else { return Ok(None) };
        let name = ClaimName { namespace, name };
        let Some(claim) = find_claim(connection, &name).await? else { return Ok(None) };
        let record = record_of(connection, &name, &claim).await?;

        let is_bound = claims::bound_volume(&claim) == Some(&volume_name);
        // `former` is the volume that the claim had before the restore in progress.
        let former = record.restore.as_ref().and_then(|restore| restore.former.as_ref());
        let was_bound = former.is_some_and(|former| former.volume == volume_name);
        if !is_bound && !was_bound {
            return Ok(None);
        }
        Ok(Some(Self { name, claim, record, has_current_copy }))
    }

    /// Adds the claim's restore to the plan, or the reason why it gets none.
    fn add_to(self, plan: &mut Plan, node: &str, at: Option<Timestamp>) {
        let Self { name, claim, record, has_current_copy } = self;
        // A repeated command waits for the restore in progress, unless `--at` asks for a particular backup.
        if at.is_none()
            && let Some(running) = &record.restore
            && !running.is_cancelled
        {
            plan.resume(name, running.clone());
            return;
        }

        let full_name = format!("{}/{}", name.namespace, name.name);
        if has_current_copy {
            plan.lines.push(format!("Claim {full_name} has a current copy on another node, and needs no restore."));
            return;
        }
        let Some(backup) = record.backup_at(at) else {
            let which = if record.backups.is_empty() { "" } else { " as old as --at" };
            plan.lines.push(format!("Claim {full_name} has NO BACKUP{which}, and its pods keep waiting."));
            plan.failures.push(format!(
                "claim {full_name} has no backup{which}: bring {node} back, or recreate the claim to start without its data"
            ));
            return;
        };
        if claim.metadata.deletion_timestamp.is_some() {
            // The subject of a record is its claim, and is displayed as `NAMESPACE/NAME`.
            let subject = &record.subject;
            plan.lines.push(format!("Claim {subject} is being deleted, and is left out."));
            plan.failures.push(format!("claim {subject} is being deleted: restore it by its name once it is gone"));
            return;
        }
        let new_size = None;
        plan.add(name, &record, backup, new_size);
    }
}
