//! `barque restore --from RECOVERY_FILE`: restores a namespace or a claim from the backup store of another cluster.
//!
//! The recovery file has that store's address, credentials and encryption key. [`connect`] downloads the store's
//! *catalog*: one record for each claim and for the cluster's state, which lists its backups. The rest of the command
//! then works as usual. [`adapt`] changes the resulting plan, because the other cluster may still be running.

use backup_model::api::{ForeignBackups, Request};
use backup_model::{Record, Recovery, restore};
use serde_json::json;

use super::download;
use super::plan::Plan;
use crate::Error;
use crate::admin::backup_store::args::{RestoreArgs, Target};
use crate::admin::backup_store::connection::Connection;
use crate::admin::backup_store::errors::refused;
use crate::admin::backup_store::recovery_file;
use crate::progress::Progress;

/// Connects to the cluster. With `--from`, the connection offers the other store's backups in place of the cluster's.
pub async fn connect(args: &RestoreArgs) -> Result<Connection, Error> {
    let mut connection = Connection::open(&args.cluster)?;
    let Some(file) = &args.from else { return Ok(connection) };
    let namespace = match &args.target {
        Target::Namespace(name) => name.clone(),
        Target::Claim(name) => connection.claim_name(args.namespace.as_deref(), name).namespace,
        _ => return Err(Error::Usage("--from applies only to pvc/NAME and namespace/NAME".into())),
    };

    let recovery = recovery_file::read(file)?;
    let records = read_catalog(&connection, &recovery, &namespace).await?;
    let has_backup =
        |name: &str| records.iter().any(|record| record.subject.name == name && !record.backups.is_empty());
    if let Target::Claim(name) = &args.target
        && !has_backup(name)
    {
        let location = &recovery.store.location;
        return Err(refused(format!("{location} has no backup of claim {namespace}/{name}: check its name and -n")));
    }
    connection.foreign = Some(ForeignBackups { recovery, records });
    Ok(connection)
}

/// Has a master download the other cluster's records of its state and of the claims in one namespace.
async fn read_catalog(connection: &Connection, recovery: &Recovery, namespace: &str) -> Result<Vec<Record>, Error> {
    let mut progress = Progress::new();
    progress.begin("Reading the other cluster's catalog");
    let ask = || async move {
        let request = Request::ForeignCatalog(Box::new(recovery.clone()), namespace.to_owned());
        // The outer `None` means that the master is too old. The inner one means that it is still downloading.
        let answer = connection.ask_if_supported::<Option<Vec<Record>>>(request).await?;
        answer.ok_or_else(|| refused("--from needs newer masters, and `barque upgrade finish`"))
    };
    let records = download::wait("the other cluster's catalog", ask).await?;
    progress.done();
    Ok(records)
}

/// With `--from`, adds warnings to the plan, and suspends its Jobs and CronJobs: they must not repeat the work of the other
/// cluster, which may still run.
pub fn adapt(connection: &Connection, plan: &mut Plan) {
    let Some(ForeignBackups { recovery, .. }) = &connection.foreign else { return };
    let source =
        format!("The backups are of cluster {}. Its store {} is only read.", recovery.cluster, recovery.store.location);
    plan.lines.insert(0, source);
    if recovery.store.credentials.is_some() && !plan.restores.is_empty() {
        let warning = "Its credentials enter this cluster's state, and so this cluster's backups: use read-only ones.";
        plan.lines.insert(1, warning.to_owned());
    }

    // Each step creates one object from its manifest.
    for step in plan.objects.steps.iter_mut().filter(|step| step.manifest.is_object()) {
        let name = &step.object.name;
        if step.object.resource == "cronjobs.batch" && restore::suspend(&mut step.manifest) {
            plan.lines.push(format!(
                "CronJob {name} is suspended until `barque restore --resume-cronjobs`, unless it exists."
            ));
        }
        if step.object.resource == "jobs.batch" {
            step.manifest["spec"]["suspend"] = json!(true);
            plan.lines.push(format!("Job {name} would run twice, and is suspended unless it exists."));
        }
    }

    if plan.objects.steps.iter().any(|step| step.object.kind == "Secret") {
        plan.lines.push("The pods get that cluster's Secrets, and can use the same outside services.".to_owned());
    }
}
