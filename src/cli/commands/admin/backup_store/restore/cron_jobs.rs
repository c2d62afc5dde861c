//! `barque restore --resume-cronjobs`.
//!
//! A restore of a whole cluster, or from another cluster, suspends and labels the CronJobs, so that none runs before the
//! administrator has checked the data. This command resumes the CronJobs with that label.

use backup_model::restore::SUSPENDED_LABEL;
use base::percent::encode;
use client::{Client, PatchKind};
use serde_json::{Value, json};

use super::lookup::{NAMESPACES, find, items};
use crate::Error;
use crate::admin::backup_store::args::RestoreArgs;
use crate::admin::backup_store::errors::refused;

pub async fn resume(client: &Client, args: &RestoreArgs) -> Result<(), Error> {
    let collection = match &args.namespace {
        Some(namespace) => {
            if find::<Value>(client, NAMESPACES, namespace).await?.is_none() {
                return Err(refused(format!("namespace {namespace} not found: check -n")));
            }
            format!("/apis/batch/v1/namespaces/{}/cronjobs", encode(namespace))
        }
        None => "/apis/batch/v1/cronjobs".to_owned(),
    };
    let list = client.list(&format!("{collection}?labelSelector={}", encode(SUSPENDED_LABEL))).await?;
    let suspended = items(&list);
    if suspended.is_empty() {
        println!("No CronJob is suspended by a restore.");
    }

    for cron_job in suspended {
        let namespace = cron_job["metadata"]["namespace"].as_str().unwrap_or_default();
        let name = cron_job["metadata"]["name"].as_str().unwrap_or_default();
        if args.dry_run {
            println!("CronJob {namespace}/{name} would be resumed.");
            continue;
        }
        let path = format!("/apis/batch/v1/namespaces/{namespace}/cronjobs/{name}");
        let patch = json!({"metadata": {"labels": {SUSPENDED_LABEL: null}}, "spec": {"suspend": false}});
        client.patch(&path, PatchKind::Merge, &patch).await?;
        println!("CronJob {namespace}/{name} is resumed.");
    }
    Ok(())
}
