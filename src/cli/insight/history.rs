//! `barque history` and `barque undelete`.

use std::collections::HashMap;
use std::time::Duration;

use base::Backoff;
use base::percent::encode;
use client::{Client, PatchKind};
use explain::ObjectRef;
use explain::history::{self, History, Query};
use explain::text::{counted, paragraph, printable};
use explain::undelete::{self, Request, Restoration, Step};
use serde::Serialize;
use serde_json::{Value, json};

use crate::Error;
use crate::admin::quorum;
use crate::args::Output;
use crate::insight::args::{HistoryArgs, UndeleteArgs};
use crate::insight::request;

const MANAGER: &str = "fieldManager=barque-undelete";
/// How long a restored CRD may take until its kind is served.
const ESTABLISHED_DEADLINE: Duration = Duration::from_secs(10);

/// Shows who changed what.
pub async fn run(args: HistoryArgs) -> Result<(), Error> {
    let (client, usual) = request::connect(args.cluster.kubeconfig)?;
    let query = Query {
        namespace: args.namespace.or(usual.filter(|_| args.object.is_some())),
        object: args.object,
        since_seconds: args.since.map(|since| since.as_secs()),
        limit: args.limit.into(),
        diffs: !args.no_diff,
    };
    let history: History = quorum::guard(&client, request::ask(&client, history::PATH, &query)).await?;
    request::show(args.cluster.output, &history, || history.render());
    Ok(())
}

/// The stable form of `barque undelete -o json`. It has no manifests, which would show Secrets.
#[derive(Default, Serialize)]
struct Report {
    lost: Vec<String>,
    objects: Vec<Restored>,
}

#[derive(Serialize)]
struct Restored {
    object: ObjectRef,
    /// `planned`, `restored`, `exists` or `failed`.
    result: &'static str,
    error: Option<String>,
}

/// Creates a deleted object again, with what was deleted with it.
pub async fn undelete(args: UndeleteArgs) -> Result<(), Error> {
    let (client, usual) = request::connect(args.cluster.kubeconfig)?;
    let request = Request { object: args.object, namespace: args.namespace.or(usual) };
    let Restoration { losses, steps, owners } =
        quorum::guard(&client, request::ask(&client, undelete::PATH, &request)).await?;
    let is_text = args.cluster.output == Output::Text;
    if is_text && !losses.is_empty() {
        println!("Cannot be restored\n{}", losses.iter().map(|loss| paragraph("  - ", &loss.text)).collect::<String>());
    }
    let is_refused = !args.without_data && losses.iter().any(|loss| loss.data);
    let mut report = Report { lost: losses.into_iter().map(|loss| loss.text).collect(), objects: Vec::new() };
    let uids = owners.into_iter().map(|uid| (uid.clone(), json!(uid))).collect();
    let mut restorer = Restorer { client: &client, uids, orphans: Vec::new(), has_new_namespace: false };
    let mut failed = 0;
    for step in steps.into_iter().filter(|_| !is_refused || args.dry_run) {
        let outcome = if args.dry_run { Ok("planned") } else { restorer.restore(&step).await };
        let (result, error) =
            outcome.map_or_else(|error| ("failed", Some(printable(&error.to_string()))), |result| (result, None));
        if is_text {
            let line = printable(&format!("{result:<9} {}", step.object));
            print!("{line}\n{}", error.as_deref().map(|error| paragraph("          ", error)).unwrap_or_default());
        }
        failed += usize::from(error.is_some());
        // Workloads would fail in a missing namespace, and would start on empty volumes.
        let is_fatal =
            error.is_some() && ["Namespace", "PersistentVolume", "PersistentVolumeClaim"].contains(&&*step.object.kind);
        report.objects.push(Restored { object: step.object, result, error });
        if is_fatal {
            break;
        }
    }
    request::show(args.cluster.output, &report, String::new);
    for (path, former) in &restorer.orphans {
        if let Err(error) = restorer.adopt(path, former).await {
            eprintln!("{}", printable(&format!("Failed to restore the owner references of {path}: {error}")));
            failed += 1;
        }
    }
    if is_refused && !args.dry_run {
        return Err(Error::Insight(
            "nothing was restored; pass --without-data to continue with empty volumes".to_owned(),
        ));
    }
    match failed {
        0 => Ok(()),
        _ => Err(Error::Insight(format!(
            "failed to restore {}: remove the cause, and undelete them or their namespace again",
            counted(failed, "object")
        ))),
    }
}

/// Carries out the steps of a restoration.
struct Restorer<'a> {
    client: &'a Client,
    /// The present uid of each object that exists, by its former one.
    uids: HashMap<String, Value>,
    /// The paths and former owner references of objects that were created before an owner.
    orphans: Vec<(String, Vec<Value>)>,
    has_new_namespace: bool,
}

impl Restorer<'_> {
    /// The references whose owners exist. Another one would have the object deleted again.
    fn renewed(&self, references: &[Value]) -> Vec<Value> {
        let renew = |reference: &Value| {
            let mut reference = reference.clone();
            reference["uid"] = self.uids.get(reference["uid"].as_str()?)?.clone();
            Some(reference)
        };
        references.iter().filter_map(renew).collect()
    }

    /// Creates one object. One that exists is left as it is.
    async fn restore(&mut self, step: &Step) -> Result<&'static str, client::Error> {
        let (own, mut manifest) = (format!("{}/{}", step.path, encode(&step.object.name)), step.manifest.clone());
        if manifest.is_array() {
            return self.client.patch(&own, PatchKind::Json, &manifest).await.map(|_| "restored");
        }
        let former = manifest["metadata"]["ownerReferences"].as_array().cloned().unwrap_or_default();
        let owners = self.renewed(&former);
        let is_orphan = owners.len() < former.len();
        let is_default_account = step.object.kind == "ServiceAccount" && step.object.name == "default";
        if !former.is_empty() {
            manifest["metadata"]["ownerReferences"] = json!(owners);
        }
        let (object, result) = match self.client.create(&format!("{}?{MANAGER}", step.path), &manifest).await {
            // A controller has just created the account `default`, without its pull secrets.
            Err(error) if error.is_already_exists() && self.has_new_namespace && is_default_account => {
                (self.client.patch(&format!("{own}?{MANAGER}"), PatchKind::Merge, &manifest).await?, "restored")
            }
            Err(error) if error.is_already_exists() => (self.client.get(&own).await?, "exists"),
            outcome => (outcome?, "restored"),
        };
        self.uids.insert(step.uid.clone(), object["metadata"]["uid"].clone());
        if result == "restored" {
            self.has_new_namespace |= step.object.kind == "Namespace";
            if step.object.kind == "CustomResourceDefinition" {
                self.wait_until_established(step).await;
            }
        }
        // An earlier attempt may have created it.
        let mut managers = object["metadata"]["managedFields"].as_array().into_iter().flatten();
        if is_orphan && (result == "restored" || managers.any(|entry| entry["manager"] == "barque-undelete")) {
            self.orphans.push((own, former));
        }
        Ok(result)
    }

    /// Gives up silently: the creation of the definition's objects then fails, and says why.
    async fn wait_until_established(&self, step: &Step) {
        let path = format!("{}?fieldSelector={}", step.path, encode(&format!("metadata.name={}", step.object.name)));
        let watch_once = async || {
            let mut watch = self.client.watch(&path, None).await.ok()?;
            while !objects::conditions::is_true(&watch.next().await?.ok()?.object["status"], "Established") {}
            Some(())
        };
        let established = async {
            // A watch ends with its master.
            let mut backoff = Backoff::doubling(Duration::from_millis(50), Duration::from_secs(1));
            while watch_once().await.is_none() {
                backoff.wait().await;
            }
        };
        let _ = tokio::time::timeout(ESTABLISHED_DEADLINE, established).await;
    }

    /// Adds the references to owners that were restored after this dependent, unless a controller has done so.
    async fn adopt(&self, path: &str, former: &[Value]) -> Result<(), client::Error> {
        let mut missing = self.renewed(former);
        if missing.is_empty() {
            return Ok(());
        }
        let present =
            self.client.get(path).await?["metadata"]["ownerReferences"].as_array().cloned().unwrap_or_default();
        missing.retain(|owner| present.iter().all(|known| known["uid"] != owner["uid"]));
        if !missing.is_empty() {
            let patch = json!({"metadata": {"ownerReferences": ([present, missing].concat())}});
            self.client.patch(&format!("{path}?{MANAGER}"), PatchKind::Merge, &patch).await?;
        }
        Ok(())
    }
}
