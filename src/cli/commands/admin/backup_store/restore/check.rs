//! Checks the plan of `barque restore` before anything is changed: that the backup store has each backup, that each
//! backup fits its claim, and that the cluster has the space, the quota and a node for each claim and its pods.
//!
//! The command checks each claim and its backup itself (`check_each_claim`). A master then checks the remaining claims
//! together, because they compete for space and quota (`check_cluster`). The checks may also amend the plan: they can
//! enlarge a claim that is too small, or have its present volume deleted to make space.
//!
//! A `Plan` has `objects` to create, `restores` (one request for each claim to fill), `lines` to show to the user, and
//! `failures` to report at the end. A request fills its `target` claim from a backup of its `source` claim.

use backup_model::api::{ClaimName, PlannedRestore, Request, RestoreRequest};
use backup_model::space::FileSystem;
use backup_model::{Backup, restore, template, text};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::api::storage::v1::StorageClass;
use placement::claims;
use serde_json::Value;

use super::lookup::{CLAIMS, decode, find, find_claim, volume_to_replace};
use super::plan::Plan;
use super::source::Source;
use crate::admin::backup_store::args::{RestoreArgs, Target};
use crate::admin::backup_store::connection::Connection;
use crate::admin::backup_store::errors::refused;
use crate::progress::Progress;
use crate::{Error, Host};

const STORAGE_CLASSES: &str = "/apis/storage.k8s.io/v1/storageclasses";

/// Checks all restores that a plan begins, and adds what it finds to the plan's lines.
///
/// A refused restore fails the whole command. The exception is `barque restore node/NAME`, for the claims of a lost
/// node: those claims are independent, so a refused one is only moved to the plan's failures.
pub async fn run(connection: &Connection, host: Host, plan: &mut Plan, args: &RestoreArgs) -> Result<(), Error> {
    // The candidates leave the plan here, and return to it if the master accepts them too.
    let (mut candidates, mut refusals) = check_each_claim(connection, host, plan, args).await;
    let cluster_refusals = check_cluster(connection, &mut candidates, args).await?;
    for (candidate, refusal) in candidates.into_iter().zip(cluster_refusals) {
        match refusal {
            Some(reason) => refusals.push(reason),
            None => plan.restores.push(candidate.request),
        }
    }

    let may_restore_the_rest = matches!(args.target, Target::Node(_)) && !plan.restores.is_empty();
    if !refusals.is_empty() && !may_restore_the_rest {
        return Err(refused(format!("{}. Nothing was changed", refusals.join("; "))));
    }
    plan.lines.extend(refusals.iter().map(|reason| format!("One of these claims is NOT RESTORED: {reason}.")));
    plan.failures.append(&mut refusals);
    Ok(())
}

/// Takes the new restores out of the plan. Returns the ones that pass `check_claim`, and why the others are refused.
async fn check_each_claim(
    connection: &Connection,
    host: Host,
    plan: &mut Plan,
    args: &RestoreArgs,
) -> (Vec<PlannedRestore>, Vec<String>) {
    let mut progress = Progress::new();
    let mut candidates = Vec::new();
    let mut refusals = Vec::new();
    for mut request in std::mem::take(&mut plan.restores) {
        request.skips_damaged = args.skip_damaged;
        // A restore that is in progress was checked when it began.
        if request.resumes {
            plan.restores.push(request);
            continue;
        }
        progress.begin(&format!("Checking the backup of {}", request.source));
        match Box::pin(check_claim(connection, host, plan, &mut request, args)).await {
            Ok(manifest) => candidates.push(PlannedRestore { request, manifest }),
            Err(error) => {
                progress.fail();
                refusals.push(error.to_string());
            }
        }
    }
    progress.done();
    (candidates, refusals)
}

/// Checks one claim and its backup, and returns the claim's manifest. It may raise the size in `request`.
async fn check_claim(
    connection: &Connection,
    host: Host,
    plan: &mut Plan,
    request: &mut RestoreRequest,
    args: &RestoreArgs,
) -> Result<Value, Error> {
    let ClaimName { namespace, name } = request.target.clone();
    let source = Source::of(connection, request).await?;
    if args.skip_damaged && args.at.is_none() {
        refuse_ambiguous_backup(&source)?;
    }
    let claim = match find_claim(connection, &request.target).await? {
        Some(claim) => claim,
        None => create_in_dry_run(connection, plan, &request.target).await?,
    };

    let checked = source.check_directories(connection, host, args).await?;
    if let Some(damage) = &checked.damage {
        plan.lines.push(format!("Claim {namespace}/{name} will lack {damage}, because {}.", damage.cause));
    }
    // The numbers of inodes and directories decide whether the backup fits. They are taken from the check, because
    // backups of release 0.4.0 lack them.
    let backup = Backup { inodes: checked.inodes, directories: checked.directories, ..source.backup.clone() };

    // The restore of a namespace or a node has no `--size`, so a claim that is too small is enlarged here. For a single
    // claim, the check below fails instead, and the user chooses the size.
    let file_system = file_system_for(connection, &claim).await?;
    let size = request.size.unwrap_or_else(|| claims::requested_bytes(&claim));
    if !matches!(args.target, Target::Claim(_))
        && let Some(larger) = restore::larger_size(&backup, size, file_system)
    {
        request.size = Some(larger);
        let larger = text::size(larger.unsigned_abs());
        plan.lines.push(format!("Claim {namespace}/{name} grows to {larger} for its files."));
    }
    // The record's `template` is the manifest of the claim that was backed up.
    restore::check_target(&claim, &source.record.template, &backup, request.size, file_system).map_err(refused)?;
    // The manifest as its user wrote it, without the fields that the cluster has added.
    Ok(template::of(&claim))
}

/// Fails if the claim was backed up again after damage was found. A user who passes `--skip-damaged` probably wants the
/// damaged backup and not the newest one, and has to choose with `--at`.
fn refuse_ambiguous_backup(source: &Source) -> Result<(), Error> {
    let Some(damaged) = source.record.superseded_damaged_backup() else { return Ok(()) };
    Err(refused(format!(
        "claim {} was backed up again after its repository was found damaged: pass --at {:.0} for the damaged backup, or \
         --at {:.0} for the newest one",
        source.record.subject, damaged.time, source.backup.time
    )))
}

/// Returns the file system that the claim's new volume will have.
async fn file_system_for(connection: &Connection, claim: &PersistentVolumeClaim) -> Result<FileSystem, Error> {
    let class: Option<StorageClass> = match claims::class_of(claim) {
        Some(name) if !name.is_empty() => find(&connection.client, STORAGE_CLASSES, name).await?,
        _ => None,
    };
    Ok(FileSystem::for_restore(class.as_ref()))
}

/// Has a master admit a claim that the plan creates, without storing it, and returns the admitted claim.
async fn create_in_dry_run(
    connection: &Connection,
    plan: &Plan,
    claim: &ClaimName,
) -> Result<PersistentVolumeClaim, Error> {
    let ClaimName { namespace, name } = claim;
    let steps = &plan.objects.steps;
    let Some(step) = steps.iter().find(|step| step.object.resource == CLAIMS && step.object.name == *name) else {
        return Err(refused(format!("claim {namespace}/{name} was just deleted: repeat the command")));
    };
    let mut manifest = step.manifest.clone();
    // The claim's owners may not exist yet.
    if let Some(metadata) = manifest["metadata"].as_object_mut() {
        metadata.remove("ownerReferences");
    }

    let creates_namespace = steps.iter().any(|step| step.object.kind == "Namespace");
    match connection.client.create(&format!("{}?dryRun=All", step.path), &manifest).await {
        Ok(admitted) => decode(&admitted),
        // A dry run is impossible until the plan has created the namespace, so the manifest is used as it is.
        Err(error) if error.is_not_found() && creates_namespace => decode(&manifest),
        Err(error) if error.is_not_found() => Err(refused(format!(
            "namespace {namespace} not found: create it, or run `barque restore namespace/{namespace}`"
        ))),
        Err(error) => Err(refused(format!("claim {namespace}/{name} cannot be created: {error}"))),
    }
}

/// Returns for each restore why the cluster would refuse it, or `None`.
///
/// A restore normally keeps the claim's present volume beside the new one, and there may be no space for both. So if
/// the restore of a single claim is refused, its request is changed to delete the present volume, and is checked again.
async fn check_cluster(
    connection: &Connection,
    candidates: &mut [PlannedRestore],
    args: &RestoreArgs,
) -> Result<Vec<Option<String>>, Error> {
    let refusals = ask_master(connection, candidates, args).await?;
    if !matches!(args.target, Target::Claim(_)) || refusals.iter().all(Option::is_none) {
        return Ok(refusals);
    }
    for candidate in candidates.iter_mut() {
        candidate.request.volume_to_delete = volume_to_replace(connection, &candidate.request.target).await?;
    }
    ask_master(connection, candidates, args).await
}

async fn ask_master(
    connection: &Connection,
    candidates: &[PlannedRestore],
    args: &RestoreArgs,
) -> Result<Vec<Option<String>>, Error> {
    // With `--skip-damaged`, even an empty request is sent: it shows whether the masters support that flag.
    if candidates.is_empty() && !args.skip_damaged {
        return Ok(Vec::new());
    }
    // The answer is `None` if the master is of an older release that does not know this request.
    match connection.ask_if_supported(Request::CheckRestores(candidates.to_vec())).await? {
        Some(refusals) => Ok(refusals),
        None if args.skip_damaged => Err(refused("--skip-damaged needs newer masters, and `barque upgrade finish`")),
        // A master of release 0.4.0 checks the capacity when a restore begins.
        None => Ok(vec![None; candidates.len()]),
    }
}
