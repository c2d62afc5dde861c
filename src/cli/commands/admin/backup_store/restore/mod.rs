//! `barque restore`: restores a claim, a namespace, or the claims of a lost node from the backup store.
//!
//! The command has four stages:
//!
//! 1. The module `claim`, `namespace` or `node` makes a [`Plan`]: the objects to create, and the claims to fill.
//! 2. The module `check` checks the plan against the store and the cluster. Nothing has been changed so far.
//! 3. The plan is shown, and the user confirms it.
//! 4. The command creates the missing objects, with the user's own permissions. It asks the cluster to fill the claims, and
//!    `follow` waits for that.

mod access;
mod alternatives;
mod check;
mod claim;
mod cron_jobs;
mod deleted;
mod download;
mod existing;
mod follow;
mod lookup;
mod namespace;
mod namespace_claims;
mod node;
mod other_cluster;
mod plan;
mod replaced_volume;
mod source;
mod undo;

use backup_model::api::Request;
use explain::text::{counted, paragraph, printable};

use self::follow::StartedRestore;
use self::plan::{Plan, confirm};
use self::undo::UndoCommand;
use super::args::{RestoreArgs, Target};
use super::connection::Connection;
use super::errors::{fail_if_any, refused};
use crate::insight::undelete::{Restored, Restorer};
use crate::{Error, Host};

pub async fn run(args: RestoreArgs, host: Host) -> Result<(), Error> {
    check_flags(&args)?;
    if reads_backups(&args) {
        host.machine("restore")?;
    }
    let connection = &Box::pin(other_cluster::connect(&args)).await?;
    let mut plan = match &args.target {
        Target::CronJobs => return cron_jobs::resume(&connection.client, &args).await,
        Target::Claim(name) => {
            let claim = connection.claim_name(args.namespace.as_deref(), name);
            if let Some(volume) = &args.volume {
                return Box::pin(undo::run(connection, claim, volume, &args)).await;
            }
            if args.cancel {
                return follow::cancel(connection, claim).await;
            }
            Box::pin(claim::plan(connection, claim, &args)).await?
        }
        Target::Node(name) => Box::pin(node::plan(connection, name, args.at)).await?,
        Target::Namespace(name) => Box::pin(namespace::plan(connection, name, &args)).await?,
    };
    // This does nothing without `--from`, which restores from the store of another cluster.
    other_cluster::adapt(connection, &mut plan);

    Box::pin(check::run(connection, host, &mut plan, &args)).await?;
    // A claim that is in use gets a new volume. Say what becomes of its present one, and how to go back to that.
    plan.lines.extend(replaced_volume::describe(&plan, &args));
    let undo_commands = undo::commands(connection, &plan).await?;

    print_plan(&plan, &undo_commands);
    if args.dry_run || plan.changes_nothing() {
        println!("Nothing was changed.");
        return if plan.failures.is_empty() { Ok(()) } else { Err(refused(plan.failures.join("; "))) };
    }
    confirm(&args)?;

    // Before the pods of such a claim are stopped, download its backup to verify it.
    Box::pin(replaced_volume::verify(connection, host, &plan, &args)).await?;
    perform(connection, plan, &undo_commands).await
}

/// Refuses a flag that does not apply to the kind of the target.
fn check_flags(args: &RestoreArgs) -> Result<(), Error> {
    let is_claim = matches!(args.target, Target::Claim(_));
    let is_namespace = matches!(args.target, Target::Namespace(_));
    let is_cron_jobs = matches!(args.target, Target::CronJobs);
    // Each flag, whether it was given, and whether it applies.
    let flags = [
        ("--cancel", args.cancel, is_claim),
        ("--volume", args.volume.is_some(), is_claim),
        ("--skip-damaged", args.skip_damaged, !is_cron_jobs),
        ("--skip-verify", args.skip_verify, is_claim),
        ("--again", args.again, is_claim && args.copy.is_none()),
        ("--size", args.size.is_some(), is_claim),
        ("--as", args.copy.is_some(), is_claim || is_namespace),
        ("--without-data", args.without_data, is_namespace),
        ("--with-access", args.with_access, is_namespace),
        ("--keep-references", args.keep_references, is_namespace),
        ("--namespace", args.namespace.is_some(), is_claim || is_cron_jobs),
        ("--at", args.at.is_some(), !is_cron_jobs),
    ];
    for (flag, is_given, applies) in flags {
        if is_given && !applies {
            return Err(Error::Usage(format!("{flag} does not apply to this kind: see `barque restore --help`")));
        }
    }
    Ok(())
}

/// Whether the command restores the data of claims. It then reads their backups itself, to check them.
fn reads_backups(args: &RestoreArgs) -> bool {
    match args.target {
        Target::CronJobs => false,
        Target::Claim(_) => args.volume.is_none() && !args.cancel,
        Target::Namespace(_) => !args.without_data,
        Target::Node(_) => true,
    }
}

fn print_plan(plan: &Plan, undo_commands: &[UndoCommand]) {
    for line in &plan.lines {
        // `printable` escapes characters that could control the terminal.
        print!("{}", paragraph("", &printable(line)));
    }
    if !undo_commands.is_empty() {
        println!("To go back after the restore:");
    }
    for undo in undo_commands {
        println!("  {}", undo.command);
    }
}

/// Creates the plan's objects, restores its claims, and waits for them.
async fn perform(connection: &Connection, plan: Plan, undo_commands: &[UndoCommand]) -> Result<(), Error> {
    // `Restorer` creates the objects, as it does for `barque undelete`. It keeps a result for each object.
    let mut restorer = Restorer::new(&connection.client, &plan.objects);
    restorer.create_all(print_created).await;
    if restorer.results.iter().any(prevents_restores) {
        return require_all_created(&restorer.results);
    }

    // One claim that is refused does not hold up the others.
    let mut started = Vec::new();
    let mut errors = Vec::new();
    for request in plan.restores {
        let snapshot = request.snapshot.clone();
        let undo_command =
            undo_commands.iter().find(|undo| undo.claim == request.target).map(|undo| undo.command.clone());
        // The answer, `subject`, identifies the claim whose restore has begun.
        match connection.ask(Request::Restore(Box::new(request))).await {
            Ok(subject) => started.push(StartedRestore { subject, snapshot, undo_command }),
            Err(error) => errors.push(error),
        }
    }
    match follow::wait_for_restores(connection, started).await {
        Ok(failures) => errors.extend(failures),
        Err(error) => errors.push(error),
    }

    // Retry the objects whose admission webhook did not answer. The webhook's pod may have needed a restored claim.
    restorer.await_webhooks(print_created).await;

    errors.extend(plan.failures.iter().map(refused));
    fail_if_any(errors)?;
    require_all_created(&restorer.results)
}

/// Prints the result for one object. The text is that of `barque undelete`, with "created" in place of "restored",
/// because a claim's data is not restored yet.
fn print_created(result: &Restored) {
    print!("{}", result.render().replacen("restored ", "created  ", 1));
}

/// Returns whether an object that the claims' restores need could not be created.
fn prevents_restores(result: &Restored) -> bool {
    result.error.is_some() && matches!(result.object.kind.as_str(), "Namespace" | "PersistentVolumeClaim")
}

fn require_all_created(results: &[Restored]) -> Result<(), Error> {
    let failed = results.iter().filter(|result| result.error.is_some()).count();
    if failed == 0 {
        return Ok(());
    }
    Err(refused(format!("failed to create {}: remove the cause, and repeat the command", counted(failed, "object"))))
}
