//! Plans `barque restore namespace/NAME`, which brings back a namespace's objects and the data of its claims.
//!
//! The objects are read from a backup of the cluster's state. As for `barque undelete`, they become a `Restoration`: a list of
//! *steps* that each create one object. Objects and claims that exist are left as they are, so the command can be repeated.
//!
//! In `RestoreArgs`, `copy` is the name given with `--as`, and `from` selects the backups of another cluster. The
//! plan's `lines` are the text that the user confirms.

use std::collections::{BTreeMap, BTreeSet};

use backup_model::api::{NamespaceBackup, Request};
use backup_model::text;
use explain::text::{counted, quoted};
use explain::undelete::{CopyOptions, Restoration, Step, from_backup, from_other_cluster};
use jiff::Timestamp;
use serde_json::Value;

use super::alternatives::{self, OmittedClaim, refused_with_advice};
use super::existing::Existing;
use super::lookup::{CLAIMS, claims_path};
use super::namespace_claims::ClaimPlanner;
use super::plan::{NamespaceNames, Plan};
use super::{access, download};
use crate::Error;
use crate::admin::backup_store::args::RestoreArgs;
use crate::admin::backup_store::connection::Connection;
use crate::admin::backup_store::images;
use crate::insight::undelete;
use crate::progress::Progress;

pub async fn plan(connection: &Connection, name: &str, args: &RestoreArgs) -> Result<Plan, Error> {
    let names = NamespaceNames { source: name, target: args.copy.as_deref().unwrap_or(name) };
    let NamespaceBackup { time, objects, missing_images } = read_backup_or_advise(connection, name, args).await?;

    // Decide which objects to create.
    let mut restoration = restoration_of(&objects, names, args);
    // Fit the steps to the cluster as it is now, in which CRDs may have other versions, for example.
    Box::pin(undelete::adapt(&connection.client, &mut restoration)).await?;
    let existing = Existing::read(&connection.client, names.target, &restoration.steps).await?;
    restoration.adapt_to_existing(&|step| existing.has(step));
    // Leave out tokens and role bindings that may have been removed on purpose. `withheld` has the lines that say so.
    let withheld = Box::pin(access::withhold(connection, names, &existing, &mut restoration, args)).await?;

    let Advice { omitted, undelete_advice } =
        advise(connection, names, args, time, &restoration.steps, &existing).await?;

    let mut plan = Plan { lines: undelete_advice.clone(), ..Plan::default() };
    // With nothing to create, `describe` says that the namespace has every object of the backup. That would be wrong if
    // objects were withheld, so it is skipped then.
    let creates_objects = restoration.steps.iter().any(|step| !existing.has(step));
    if creates_objects || withheld.is_empty() {
        plan.lines.extend(describe(names.target, time, &restoration.steps, &existing));
    }
    plan.lines.extend(withheld);
    plan.lines.extend(omitted.into_iter().map(|claim| claim.advice));
    plan.lines.extend(missing_images.iter().map(images::describe_missing));
    plan.lines.append(&mut restoration.notes);

    // Decide for each claim whether it gets the data of a backup, keeps its present data, or stays empty.
    let claim_planner = ClaimPlanner { connection, args, names, undelete_advice: &undelete_advice };
    claim_planner.plan(&mut plan, &mut restoration.steps, &objects).await?;
    plan.objects = restoration;
    Ok(plan)
}

/// Reads the backup. If the masters offer none, the error says whether `barque undelete` can bring the namespace back.
async fn read_backup_or_advise(
    connection: &Connection,
    name: &str,
    args: &RestoreArgs,
) -> Result<NamespaceBackup, Error> {
    match read_backup(connection, name, args).await {
        // An undelete is no alternative to a copy.
        Err(Error::Backup(refusal)) if args.copy.is_none() => {
            let advice = alternatives::undelete_namespace(connection, name).await;
            Err(refused_with_advice(refusal, advice.as_slice()))
        }
        result => result,
    }
}

async fn read_backup(connection: &Connection, name: &str, args: &RestoreArgs) -> Result<NamespaceBackup, Error> {
    let mut progress = Progress::new();
    progress.begin("Reading the backup of the cluster's state");
    let ask = || connection.ask(Request::Namespace(name.to_owned(), args.at));
    let backup = download::wait("the backup of the cluster's state", ask).await?;
    progress.done();
    Ok(backup)
}

/// Returns the steps that create the backed-up objects, adapted if they go to another namespace or another cluster.
fn restoration_of(objects: &[(String, Value)], names: NamespaceNames<'_>, args: &RestoreArgs) -> Restoration {
    // The objects of a copy may still point to the original. The messages about those suggest this command line.
    let command_to_keep = command_with("--keep-references");
    let options =
        CopyOptions { name: names.target, keeps_references: args.keep_references, command_to_keep: &command_to_keep };
    if names.is_copy() {
        from_backup(objects, Some(&options))
    } else if args.from.is_some() {
        from_other_cluster(objects, &options)
    } else {
        from_backup(objects, None)
    }
}

/// Returns this process's command line with one more flag, and without `--dry-run`.
fn command_with(flag: &str) -> String {
    let arguments = std::env::args_os().skip(1).filter(|argument| argument != "--dry-run");
    let words: Vec<String> = arguments.map(|argument| quoted(&argument.to_string_lossy())).collect();
    format!("barque {} {flag}", words.join(" "))
}

/// The data that a backup lacks, and better ways to get it.
struct Advice {
    /// The claims that have backups of their data, but are neither in this backup of the state nor in the cluster.
    omitted: Vec<OmittedClaim>,
    /// The lines that suggest `barque undelete`.
    undelete_advice: Vec<String>,
}

/// Compares the claims among the `steps` of the backup from `time` with those in the cluster and in other backups.
async fn advise(
    connection: &Connection,
    names: NamespaceNames<'_>,
    args: &RestoreArgs,
    time: Timestamp,
    steps: &[Step],
    existing: &Existing,
) -> Result<Advice, Error> {
    let backed_up: BTreeSet<String> =
        steps.iter().filter(|step| step.object.resource == CLAIMS).map(|step| step.object.name.clone()).collect();
    let present: BTreeSet<String> = existing.names(&claims_path(names.target)).cloned().collect();

    let known: BTreeSet<String> = backed_up.union(&present).cloned().collect();
    // An omitted claim is in neither set, but has backups of its data: it was deleted before the backup, for example.
    let omitted = alternatives::omitted_claims(connection, names.source, &known, time, args.at).await?;

    // A missing claim is in the backup, but no longer in the cluster.
    let missing: BTreeSet<String> = backed_up.difference(&present).cloned().collect();
    let undelete_advice = advise_undelete(connection, names, existing, &missing, &omitted).await;
    Ok(Advice { omitted, undelete_advice })
}

/// Returns the lines that suggest `barque undelete`, where that would bring back newer data than the backup has.
async fn advise_undelete(
    connection: &Connection,
    names: NamespaceNames<'_>,
    existing: &Existing,
    missing_claims: &BTreeSet<String>,
    omitted_claims: &[OmittedClaim],
) -> Vec<String> {
    // An undelete is no alternative to a copy.
    if names.is_copy() {
        return Vec::new();
    }
    if !existing.has_namespace() {
        return Vec::from_iter(alternatives::undelete_namespace(connection, names.source).await);
    }
    let mut advice = Vec::new();
    for name in missing_claims.iter().chain(omitted_claims.iter().map(|claim| &claim.name)) {
        let claim = connection.claim_name(Some(names.source), name);
        advice.extend(alternatives::undelete_claim(connection, &claim).await);
    }
    advice
}

/// Returns the lines about the objects that will be created, and about those that cannot be.
fn describe(namespace: &str, time: Timestamp, steps: &[Step], existing: &Existing) -> Vec<String> {
    let backup = format!("the backup of {time:.0} ({})", text::ago(time, base::clock::now()));
    let missing: Vec<&Step> = steps.iter().filter(|step| !existing.has(step)).collect();
    if missing.is_empty() {
        return vec![format!(
            "Namespace {namespace} has every object of {backup}. For objects that were deleted before that, pass --at with \
             an earlier time of `barque backup list state`."
        )];
    }

    let objects = counted(missing.len(), "object");
    let mut summary = format!("Namespace {namespace} gets {objects} of {backup}: {}.", count_by_kind(&missing));
    if missing.len() < steps.len() {
        summary += " Those that exist are left as they are.";
    }

    let mut warnings = BTreeSet::new();
    for step in missing {
        if existing.lacks_kind(step) {
            let kind = &step.object.kind;
            let version = step.manifest["apiVersion"].as_str().unwrap_or_default();
            warnings.insert(format!(
                "The cluster lacks the kind {kind} of {version}, so its objects will fail: install its CRD."
            ));
        }
    }
    std::iter::once(summary).chain(warnings).collect()
}

/// Returns a text such as "2 ConfigMap, 1 Deployment".
fn count_by_kind(steps: &[&Step]) -> String {
    let mut counts = BTreeMap::<&str, usize>::new();
    for step in steps {
        *counts.entry(&step.object.kind).or_default() += 1;
    }
    let parts: Vec<String> = counts.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    parts.join(", ")
}
