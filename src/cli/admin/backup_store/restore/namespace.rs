//! The plan for a namespace. Objects and claims that exist are left as they are, so the command can be repeated.

use std::collections::BTreeMap;

use backup_model::api::{ClaimName, NamespaceBackup, Request};
use backup_model::{restore, text};
use explain::text::counted;
use explain::undelete::from_backup;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use placement::claims;

use super::claims::record_of;
use super::plan::{Plan, claims_path, decode, find};
use crate::Error;
use crate::admin::backup_store::args::RestoreArgs;
use crate::admin::backup_store::connection::{Connection, POLL_INTERVAL, refused};
use crate::progress::Progress;

const CLAIMS: &str = "persistentvolumeclaims";

pub async fn plan(connection: &Connection, name: &str, args: &RestoreArgs) -> Result<Plan, Error> {
    let NamespaceBackup { time, objects } = download(connection, name, args).await?;
    let copy = args.copy.as_deref().filter(|copy| *copy != name);
    let (mut restoration, mut plan, namespace) = (from_backup(&objects, copy), Plan::default(), copy.unwrap_or(name));
    let mut kinds = BTreeMap::<&str, usize>::new();
    restoration.steps.iter().for_each(|step| *kinds.entry(&step.object.kind).or_default() += 1);
    let kinds: Vec<String> = kinds.iter().map(|(kind, count)| format!("{count} {kind}")).collect();
    let (count, age) = (counted(restoration.steps.len(), "object"), text::ago(time, base::clock::now()));
    plan.lines.push(format!(
        "Namespace {namespace} gets {count} as of {time:.0} ({age}), unless they exist: {}.",
        kinds.join(", ")
    ));
    plan.lines.append(&mut restoration.notes);
    let originals = objects.iter().filter(|(resource, _)| resource == CLAIMS).map(|(_, claim)| decode(claim));
    let originals: Vec<PersistentVolumeClaim> = originals.collect::<Result<_, _>>()?;
    for step in restoration.steps.iter_mut().filter(|step| step.object.resource == CLAIMS) {
        let Some(original) = originals.iter().find(|claim| claim.metadata.uid.as_ref() == Some(&step.uid)) else {
            continue;
        };
        let claim = &step.object.name;
        let target = ClaimName { namespace: namespace.to_owned(), name: claim.clone() };
        let present = find(&connection.client, &claims_path(namespace), claim).await?;
        let running = match &present {
            Some(present) => record_of(connection, &target, present).await?.restore,
            None => None,
        };
        if present.is_some_and(|it| running.as_ref().map_or(claims::restore_of(&it).is_none(), |it| it.is_cancelled)) {
            let command = format!("barque restore pvc/{claim} -n {namespace}");
            plan.lines.push(format!("Claim {namespace}/{claim} exists and keeps its data; `{command}` replaces that."));
            continue;
        }
        if let Some(restore) = running.filter(|_| args.at.is_none()) {
            plan.resume(target, restore);
            continue;
        }
        let records = connection.records(&connection.claim(Some(name), claim)).await?;
        let record = backup_model::Record::of_claim(&records, &step.uid);
        match record.and_then(|record| Some((record, record.backup_at(args.at)?))) {
            Some((record, backup)) => {
                restore::hold(&mut step.manifest);
                plan.add(target, (record, backup), restore::larger_size(backup, claims::requested_bytes(original)));
            }
            None if claims::bound_or_lost_volume(original).or(claims::restore_of(original)).is_none()
                && claims::data_source(original).is_none() => {}
            None if args.without_data => {
                let is_static = original.spec.as_ref().is_some_and(|it| it.storage_class_name.as_deref() == Some(""));
                let result =
                    if is_static { "binds any available PersistentVolume that matches" } else { "will be EMPTY" };
                plan.lines.push(format!("Claim {namespace}/{claim} has no backup, and {result}."));
            }
            None => {
                return Err(refused(format!(
                    "claim {name}/{claim} has no backup: pass --without-data to accept an empty volume"
                )));
            }
        }
    }
    if !plan.restores.is_empty() {
        plan.lines
            .push("Restored claims get local volumes, even if they had NFS or CSI volumes that still exist.".into());
    }
    Ok(Plan { objects: restoration, ..plan })
}

async fn download(connection: &Connection, name: &str, args: &RestoreArgs) -> Result<NamespaceBackup, Error> {
    let mut progress = Progress::new();
    progress.begin("Reading the backup of the cluster's state");
    loop {
        if let Some(found) = connection.ask(Request::Namespace(name.to_owned(), args.at)).await? {
            progress.done();
            return Ok(found);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
