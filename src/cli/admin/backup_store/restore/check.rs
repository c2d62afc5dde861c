//! The checks of a plan, before anything is changed: the store has each backup, and the cluster has the space, the quota and
//! a node for each claim and its pods.

use std::sync::Arc;

use backup_model::api::{ClaimName, PlannedRestore, Request, RestoreRequest};
use backup_model::job::{Operation, Output};
use backup_model::{Backup, JobError, Record, RepositoryRef, restore, template, text};
use bucket::Relay;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use placement::claims;
use serde_json::Value;

use super::plan::{Plan, claims_path, decode, find};
use crate::Error;
use crate::admin::backup_store::args::{RestoreArgs, Target};
use crate::admin::backup_store::connection::{Connection, refused};
use crate::progress::Progress;

/// The stack of a job's thread. Its depth is that of the backup's directories.
const STACK_BYTES: usize = 8 << 20;

/// Checks all restores that a plan begins, and adds what it finds to the plan. The claims of a node are independent, so a
/// refused one only leaves the plan.
pub async fn run(connection: &Connection, plan: &mut Plan, args: &RestoreArgs) -> Result<(), Error> {
    let mut progress = Progress::new();
    let mut planned = Vec::new();
    let mut refusals = Vec::new();
    for mut request in std::mem::take(&mut plan.restores) {
        request.skips_damaged = args.skip_damaged;
        if request.resumes {
            plan.restores.push(request);
            continue;
        }
        progress.begin(&format!("Checking the backup of {}", request.source));
        match Box::pin(check_claim(connection, plan, &mut request, args)).await {
            Ok(manifest) => planned.push(PlannedRestore { request, manifest }),
            Err(error) => {
                progress.fail();
                refusals.push(error.to_string());
            }
        }
    }
    progress.done();
    let answers = check_cluster(connection, &planned, args).await?;
    for (one, refusal) in planned.into_iter().zip(answers) {
        match refusal {
            Some(reason) => refusals.push(reason),
            None => plan.restores.push(one.request),
        }
    }
    if !refusals.is_empty() && (plan.restores.is_empty() || !matches!(args.target, Target::Node(_))) {
        return Err(refused(format!("{}. Nothing was changed", refusals.join("; "))));
    }
    plan.lines.extend(refusals.iter().map(|reason| format!("One of these claims is NOT RESTORED: {reason}.")));
    plan.failures.append(&mut refusals);
    Ok(())
}

/// Checks one claim and its backup, and returns the claim's manifest.
async fn check_claim(
    connection: &Connection,
    plan: &mut Plan,
    request: &mut RestoreRequest,
    args: &RestoreArgs,
) -> Result<Value, Error> {
    let ClaimName { namespace, name } = request.target.clone();
    let source = ClaimName { namespace: request.source.namespace.clone(), name: request.source.name.clone() };
    let records = connection.records(&source).await?;
    let record = records.iter().find(|record| record.subject == request.source);
    let backup = record.and_then(|record| record.backups.iter().find(|backup| backup.snapshot == request.snapshot));
    let (Some(record), Some(backup)) = (record, backup) else {
        return Err(refused(format!("the backup of {} has expired: see `barque backup list`", request.source)));
    };
    if args.skip_damaged
        && args.at.is_none()
        && let Some(damaged) = record.superseded_damaged_backup()
    {
        return Err(refused(format!(
            "claim {} was backed up again after its repository was found damaged: pass --at {:.0} for the damaged \
             backup, or --at {:.0} for the newest one",
            record.subject, damaged.time, backup.time
        )));
    }
    let present: Option<PersistentVolumeClaim> = find(&connection.client, &claims_path(&namespace), &name).await?;
    let has_volume = present.as_ref().is_some_and(|claim| claims::bound_volume(claim).is_some());
    let claim = match present {
        Some(claim) => claim,
        None => check_creation(connection, plan, &request.target).await?,
    };
    // Only a download finds corrupted data. That is worth its time if pods would otherwise stop for a restore that fails.
    let is_suspect = backup.generation < record.generation && matches!(args.target, Target::Claim(_));
    let found = read(connection, record, backup, is_suspect && has_volume && !args.skip_damaged).await?;
    let is_damaged = found.as_ref().map_or_else(|it| it.is_damage, |it| it.damage.is_some() || it.has_rebuilt_index);
    if is_damaged && !args.dry_run && connection.foreign.is_none() {
        connection.ask_if_known::<()>(Request::ReportDamage(record.subject.clone(), backup.generation)).await?;
    }
    let unreadable = |error: JobError| {
        let remedy = if error.is_damage { ". --at chooses another backup" } else { "" };
        refused(format!("failed to read the backup of {} of {:.0}: {error}{remedy}", record.subject, backup.time))
    };
    let found = found.map_err(unreadable)?;
    match &found.damage {
        Some(damage) if args.skip_damaged => {
            plan.lines.push(format!("Claim {namespace}/{name} will lack {damage}, because {}.", damage.cause));
        }
        Some(damage) => return Err(unreadable(JobError::damaged_files(damage, backup.time))),
        None => {}
    }
    // Release 0.4.0 did not count the files of a backup.
    let backup = Backup { inodes: found.inodes, directories: found.directories, ..backup.clone() };
    let size = request.size.unwrap_or_else(|| claims::requested_bytes(&claim));
    if let Some(larger) = restore::larger_size(&backup, size)
        && !matches!(args.target, Target::Claim(_))
    {
        request.size = Some(larger);
        plan.lines
            .push(format!("Claim {namespace}/{name} grows to {} for its files.", text::size(larger.unsigned_abs())));
    }
    restore::check_target(&claim, &record.template, &backup, request.size).map_err(refused)?;
    Ok(template::of(&claim))
}

/// Has a master admit a claim that the plan creates, without storing it, and returns that claim.
async fn check_creation(
    connection: &Connection,
    plan: &Plan,
    claim: &ClaimName,
) -> Result<PersistentVolumeClaim, Error> {
    let ClaimName { namespace, name } = claim;
    let steps = &plan.objects.steps;
    let step = steps.iter().find(|step| step.object.resource == "persistentvolumeclaims" && step.object.name == *name);
    let step = step.ok_or_else(|| refused(format!("claim {namespace}/{name} was just deleted: repeat the command")))?;
    let mut manifest = step.manifest.clone();
    if let Some(metadata) = manifest["metadata"].as_object_mut() {
        metadata.remove("ownerReferences");
    }
    match connection.client.create(&format!("{}?dryRun=All", step.path), &manifest).await {
        Ok(admitted) => decode(&admitted),
        Err(error) if error.is_not_found() && steps.iter().any(|step| step.object.kind == "Namespace") => {
            decode(&manifest)
        }
        Err(error) if error.is_not_found() => Err(refused(format!(
            "namespace {namespace} not found: create it, or run `barque restore namespace/{namespace}`"
        ))),
        Err(error) => Err(refused(format!("claim {namespace}/{name} cannot be created: {error}"))),
    }
}

/// Reads a backup's directories through a master, and with `reads_data` its files too. The inner error is the store's.
async fn read(
    connection: &Connection,
    record: &Record,
    backup: &Backup,
    reads_data: bool,
) -> Result<Result<Output, JobError>, Error> {
    let password = connection.ask(Request::Password(record.subject.clone())).await?;
    let source = RepositoryRef { subject: record.subject.clone(), generation: backup.generation, password };
    let for_check = connection.files();
    let for_salvage = connection.files();
    let runtime = tokio::runtime::Handle::current();
    let execute = move |files: Relay, operation| {
        let files = Box::new(files);
        repository::execute(files, &source, operation, Box::new(std::io::empty()), (runtime.clone(), &Arc::default()))
    };
    let snapshot = backup.snapshot.clone();
    let job = move || -> Result<Output, JobError> {
        let mut found = execute(for_check, Operation::Check { snapshot: snapshot.clone() })?;
        if reads_data {
            found.damage = execute(for_salvage, Operation::Salvage { snapshot, target: None })?.damage;
        }
        Ok(found)
    };
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || sender.send(job()).is_ok());
    thread.map_err(|error| refused(format!("failed to start a thread: {error}")))?;
    receiver.await.map_err(|_| refused(format!("the check of the backup of {} has crashed", record.subject)))
}

/// Returns for each restore why the cluster would refuse it.
async fn check_cluster(
    connection: &Connection,
    planned: &[PlannedRestore],
    args: &RestoreArgs,
) -> Result<Vec<Option<String>>, Error> {
    if planned.is_empty() && !args.skip_damaged {
        return Ok(Vec::new());
    }
    match connection.ask_if_known(Request::CheckRestores(planned.to_vec())).await? {
        Some(refusals) => Ok(refusals),
        None if args.skip_damaged => Err(refused("--skip-damaged needs newer masters, and `barque upgrade finish`")),
        // A master of release 0.4.0 checks the capacity when a restore begins.
        None => Ok(vec![None; planned.len()]),
    }
}
