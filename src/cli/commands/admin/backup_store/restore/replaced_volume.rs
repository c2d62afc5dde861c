//! The precautions of `barque restore` for a claim that is in use, and so gets a new volume in place of its present one.
//!
//! [`describe`] tells the user what becomes of the present volume. [`verify`] downloads the whole backup first, so that no
//! pod is stopped, and no volume is deleted, for a backup that turns out to be damaged.
//!
//! Normally the present volume, `plan.replaced_volume`, is kept beside the new one. If there is no space for both,
//! `plan.deletes_volume()` is true. A *local* volume is one that Barque has created on a node's disk.

use std::io::IsTerminal;

use placement::claims;

use super::plan::Plan;
use super::source::Source;
use crate::admin::backup_store::args::RestoreArgs;
use crate::admin::backup_store::connection::Connection;
use crate::admin::backup_store::errors::refused;
use crate::{Error, Host};

// The sentences of the plan that the user is asked to confirm.
const PODS_ARE_STOPPED: &str = "The claim's pods are stopped, and start again on a new volume.";
const NOT_KEPT: &str = "There is no space for both volumes, so the former one CANNOT BE KEPT. It is deleted once the whole \
    backup is verified, and what was written since the backup is lost. To keep it, add a node or raise volumesSize.";
const BECOMES_LOCAL: &str = "The new volume is local: all pods must run on one node, and the claim's manifest must \
    not set volumeName. To keep its volume, restore with --as and copy the files.";
const VERIFIES_FIRST: &str = "Before any pod stops, this command downloads the whole backup to verify it. If the \
    application is down already, --skip-verify saves that time.";

/// Returns the lines about the replaced volume. Call this after the plan's checks, which decide whether the volume can
/// be kept.
pub fn describe(plan: &Plan, args: &RestoreArgs) -> Vec<String> {
    if plan.deletes_volume() {
        return vec![PODS_ARE_STOPPED.to_owned(), NOT_KEPT.to_owned()];
    }
    let Some(volume) = &plan.replaced_volume else { return Vec::new() };
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let policy = volume.spec.as_ref().and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref());
    let fate = if claims::is_local(volume) && policy == Some("Delete") {
        "is kept for a day, unless another volume or restore needs its space"
    } else {
        "is retained"
    };
    let mut lines = vec![format!("{PODS_ARE_STOPPED} The volume {name} {fate}.")];
    if !claims::is_local(volume) {
        lines.push(BECOMES_LOCAL.to_owned());
    }
    if needs_verification(plan, args) {
        lines.push(VERIFIES_FIRST.to_owned());
    }
    lines
}

/// Refuses a confirmed plan that would stop pods or delete a volume for a damaged backup.
pub async fn verify(connection: &Connection, host: Host, plan: &Plan, args: &RestoreArgs) -> Result<(), Error> {
    // Without a terminal nobody was asked, and the loss of data needs consent.
    if plan.deletes_volume() && !args.yes && !std::io::stdin().is_terminal() {
        return Err(refused(
            "the claim's former volume cannot be kept: pass --yes to accept that. Nothing was changed",
        ));
    }
    if !needs_verification(plan, args) {
        return Ok(());
    }
    // There is one request for each claim that gets the data of a backup.
    for request in &plan.restores {
        let source = Source::of(connection, request).await?;
        let verified = source
            .verify_data(connection, host, args)
            .await
            .map_err(|error| refused(format!("{error}. Nothing was changed")))?;
        // Damage gets this far only with `--skip-damaged`, for a plan that deletes the present volume.
        if let Some(damage) = verified.damage {
            return Err(refused(format!(
                "the backup lacks {damage}, and the volume of claim {} may have the last good copy: make space for both \
                 volumes, or save those files and delete the claim first. Nothing was changed",
                request.target.name
            )));
        }
    }
    Ok(())
}

/// Returns whether the backup is verified first. No flag skips that if a volume is to be deleted.
fn needs_verification(plan: &Plan, args: &RestoreArgs) -> bool {
    plan.deletes_volume() || (plan.replaced_volume.is_some() && !args.skip_verify && !args.skip_damaged)
}
