//! Looks up what the cluster still has of a deleted claim that is to be restored: its volume, which has newer data than any
//! backup, and its manifest. Both are found through the *journal*, the cluster's history of changes, which
//! `barque undelete` also uses.
//!
//! The plan of an undelete is a `Restoration`: `steps` that each create an object, and `losses`, which describe what
//! does not come back. A `Record` lists the backups of one claim, its `subject`, and has its manifest as `template`.

use backup_model::api::{ClaimName, NamespaceBackup, Request};
use backup_model::{Record, template};
use explain::undelete::Restoration;
use jiff::SignedDuration;
use serde_json::Value;

use super::lookup::{CLAIMS, claim_name_of, decode};
use super::{alternatives, download};
use crate::Error;
use crate::admin::backup_store::connection::Connection;
use crate::insight::undelete;

/// Returns the advice to use `barque undelete`, if that can bring back the volume of a deleted claim with this name.
pub async fn undelete_advice(connection: &Connection, claim: &ClaimName) -> Option<String> {
    let ClaimName { namespace, name } = claim;
    // In the first case a plain undelete brings the volume back. In the second, the user has to choose among volumes.
    let advice = if let Some(advice) = alternatives::undelete_claim(connection, claim).await {
        advice
    } else if undelete_offers_volumes(connection, claim).await {
        format!(
            "The volume of a deleted claim of this name still exists, and may have the writes since the backup. \
             `barque undelete pvc/{name} -n {namespace} --dry-run` says how to get it back."
        )
    } else {
        return None;
    };
    Some(format!(
        "{advice} If its node lacks the space for both volumes, this restore removes the deleted one for good."
    ))
}

/// Returns whether an undelete would ask the user to choose a volume. It asks if claims of this name have had several
/// volumes, or if another claim has the name now. Only its messages show that: they offer values for `--volume`.
async fn undelete_offers_volumes(connection: &Connection, claim: &ClaimName) -> bool {
    const FLAG: &str = "--volume=";
    match plan_undelete(connection, claim).await {
        Ok(restoration) => restoration.losses.iter().any(|loss| loss.text.contains(FLAG)),
        Err(error) => error.to_string().contains(FLAG),
    }
}

/// Returns the manifest from which to create a deleted claim again, with its annotations; `None` if those are lost.
///
/// The record of a claim's backups has that manifest, but release 0.4.0 left out the annotations. The manifest is then taken
/// from the journal, or from a backup of the cluster's state.
pub async fn complete_manifest(connection: &Connection, record: &Record) -> Option<Value> {
    if template::is_complete(&record.template) {
        return Some(record.template.clone());
    }
    let manifest = match find_in_journal(connection, record).await {
        Some(manifest) => manifest,
        None => find_in_state_backup(connection, record).await?,
    };
    let claim = decode(&manifest).ok()?;
    // Reduce the claim to the form in which a record keeps it.
    Some(template::of(&claim))
}

async fn find_in_journal(connection: &Connection, record: &Record) -> Option<Value> {
    let restoration = plan_undelete(connection, &claim_name_of(&record.subject)).await.ok()?;
    let step = restoration.steps.into_iter().find(|step| step.object.resource == CLAIMS)?;
    // The journal's last deletion may be that of another claim with this name.
    if step.uid == record.subject.uid { Some(step.manifest) } else { None }
}

/// Looks for the claim in the last backup of the state before its deletion.
async fn find_in_state_backup(connection: &Connection, record: &Record) -> Option<Value> {
    let subject = &record.subject;
    let before_deletion = record.deleted.and_then(|time| time.checked_sub(SignedDuration::from_secs(1)).ok());
    // This asks for the objects of a namespace, from the last backup up to that time.
    let ask = || connection.ask(Request::Namespace(subject.namespace.clone(), before_deletion));
    let backup: NamespaceBackup = download::wait("the backup of the cluster's state", ask).await.ok()?;
    for (resource, object) in backup.objects {
        if resource == CLAIMS && object["metadata"]["uid"] == *subject.uid {
            return Some(object);
        }
    }
    None
}

/// Asks a master what `barque undelete` would do for a claim.
async fn plan_undelete(connection: &Connection, claim: &ClaimName) -> Result<Restoration, Error> {
    let request = explain::undelete::Request {
        object: format!("pvc/{}", claim.name),
        namespace: Some(claim.namespace.clone()),
        ..Default::default()
    };
    undelete::ask(&connection.client, &request).await
}
