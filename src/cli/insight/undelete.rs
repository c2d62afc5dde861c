//! `barque undelete`: asks a master how to undo a deletion, and creates the objects with the user's own permissions.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::time::{Duration, Instant};

use base::Backoff;
use base::percent::encode;
use client::{Client, PatchKind};
use explain::ObjectRef;
use explain::text::{counted, paragraph, printable};
use explain::undelete::{Loss, PATH, Request, Restoration, Step};
use objects::managed_fields::UNDELETE_MANAGER;
use serde::Serialize;
use serde_json::{Value, json};

use crate::Error;
use crate::admin::quorum;
use crate::args::Output;
use crate::insight::args::UndeleteArgs;
use crate::insight::request;

/// How long a restored CRD may take until its kind is served, and a quota until it is enforced.
const EFFECTIVE_DEADLINE: Duration = Duration::from_secs(10);
/// How long the deletion of claims and volumes is awaited: more than the default grace period of their pods.
const DELETION_DEADLINE: Duration = Duration::from_secs(45);
/// How often a patch of owner references is repeated after a conflict.
const CONFLICTS_MAX: usize = 8;
/// Where an entry of managed fields has the owner references.
const OWNED_REFERENCES: &str = "/fieldsV1/f:metadata/f:ownerReferences";

/// The stable form of `barque undelete -o json`. It has no manifests, which would show Secrets.
#[derive(Serialize)]
struct Report {
    lost: Vec<String>,
    notes: Vec<String>,
    objects: Vec<Restored>,
}

/// The result for one object.
#[derive(Serialize)]
pub struct Restored {
    pub object: ObjectRef,
    /// `planned`, `restored`, `exists` or `failed`.
    pub result: &'static str,
    pub error: Option<String>,
}

impl Restored {
    fn new(step: &Step, outcome: Result<&'static str, String>) -> Self {
        let (result, error) = outcome.map_or_else(|error| ("failed", Some(printable(&error))), |result| (result, None));
        Self { object: step.object.clone(), result, error }
    }

    /// Its line, and its error.
    pub fn render(&self) -> String {
        let error = self.error.as_deref().map(|error| paragraph("          ", error)).unwrap_or_default();
        format!("{}\n{error}", printable(&format!("{:<9} {}", self.result, self.object)))
    }
}

/// Creates a deleted object again, with what was deleted with it.
pub async fn run(args: UndeleteArgs) -> Result<(), Error> {
    let (client, usual) = request::connect(args.cluster.kubeconfig)?;
    let namespace = args.namespace.or(usual);
    let request = Request { object: args.object, namespace, revision: args.revision, volumes: args.volume };
    let mut restoration = ask(&client, &request).await?;
    let is_pending = |restoration: &Restoration| restoration.losses.iter().any(|loss| loss.pending);
    if !args.dry_run && is_pending(&restoration) {
        eprintln!("Waiting until the deletion of its claims and volumes has finished...");
        let (start, mut backoff) =
            (Instant::now(), Backoff::doubling(Duration::from_millis(100), Duration::from_secs(2)));
        while is_pending(&restoration) && start.elapsed() < DELETION_DEADLINE {
            backoff.wait().await;
            restoration = ask(&client, &request).await?;
        }
    }
    let print = |text: String| {
        if args.cluster.output == Output::Text {
            request::show(Output::Text, &(), || text);
        }
    };
    let lost: Vec<String> = restoration.losses.iter().map(|loss| loss.text.clone()).collect();
    if !lost.is_empty() {
        print(format!("Cannot be restored\n{}\n", lost.iter().map(|text| paragraph("  - ", text)).collect::<String>()));
    }
    let is_refused = !args.dry_run && !args.without_data && restoration.loses_data();
    let progress = |restored: &Restored| print(restored.render());
    let objects = if args.dry_run {
        restoration.steps.iter().map(|step| Restored::new(step, Ok("planned"))).inspect(progress).collect()
    } else if is_refused {
        Vec::new()
    } else {
        perform(&client, &restoration, progress).await
    };
    // Masters up to release 0.4.0 do not say which losses are failures.
    let is_incomplete = restoration.steps.is_empty() || restoration.losses.iter().any(|loss| loss.failure);
    let report = Report { lost, notes: restoration.notes, objects };
    request::show(args.cluster.output, &report, || report.notes.iter().map(|note| paragraph("", note)).collect());
    if is_refused {
        let message = "nothing was restored: remove the causes above, or pass --without-data to accept empty volumes";
        return Err(Error::Insight(message.to_owned()));
    }
    match report.objects.iter().filter(|restored| restored.error.is_some()).count() {
        0 if is_incomplete && !args.dry_run => Err(Error::Insight(
            "failed to restore all that was deleted: see the causes above. If the cluster has a backup store, `barque \
             restore namespace/NAME` creates what is missing"
                .to_owned(),
        )),
        0 => Ok(()),
        failed => Err(Error::Insight(format!(
            "failed to restore {}: remove the cause, and undelete them or their namespace again",
            counted(failed, "object")
        ))),
    }
}

/// How to undo a deletion. Changes nothing.
pub async fn ask(client: &Client, request: &Request) -> Result<Restoration, Error> {
    let mut restoration: Restoration = quorum::guard(client, request::ask(client, PATH, request)).await?;
    if restoration.revision.is_none() {
        if request.revision.is_some() || !request.volumes.is_empty() {
            return Err(Error::Insight(request::TOO_OLD.to_owned()));
        }
        let omitted = omitted_claim(client, &restoration.steps).await?;
        restoration.losses.extend(omitted);
    }
    Ok(restoration)
}

/// A master of release 0.3.0 omits claims that were deleted separately, which their StatefulSet would replace by empty ones.
async fn omitted_claim(client: &Client, steps: &[Step]) -> Result<Option<Loss>, Error> {
    let restored: HashSet<String> = steps.iter().map(path_of).collect();
    for step in steps {
        let namespace = &step.object.namespace;
        for name in step.generated_claims() {
            let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{}", encode(&name));
            if restored.contains(&path) {
                continue;
            }
            match client.get(&path).await {
                Ok(claim) if claim["metadata"]["deletionTimestamp"].is_null() => {}
                Err(error) if !error.is_not_found() => return Err(error.into()),
                _ => {
                    let text = format!(
                        "PersistentVolumeClaim {namespace}/{name} would be empty: undelete it first, or upgrade all masters."
                    );
                    return Ok(Some(Loss { text: printable(&text), data: true, pending: false, failure: false }));
                }
            }
        }
    }
    Ok(None)
}

/// Carries out a restoration, also one that loses data. `progress` gets each result as soon as it is known.
pub async fn perform(client: &Client, restoration: &Restoration, progress: impl Fn(&Restored)) -> Vec<Restored> {
    let uids = restoration.owners.iter().map(|uid| (uid.clone(), json!(uid))).collect();
    let mut restorer = Restorer {
        client,
        uids,
        operated: &restoration.operated,
        adopting: HashSet::new(),
        orphans: Vec::new(),
        has_new_namespace: false,
    };
    let mut results = Vec::new();
    let mut report = |step: &Step, outcome| {
        let restored = Restored::new(step, outcome);
        progress(&restored);
        results.push(restored);
    };
    for step in &restoration.steps {
        let outcome = restorer.restore(step).await.map_err(|error| error.to_string());
        // Workloads would fail in a missing namespace, and would start on empty volumes.
        let is_fatal = outcome.is_err()
            && ["Namespace", "PersistentVolume", "PersistentVolumeClaim"].contains(&&*step.object.kind);
        report(step, outcome);
        if is_fatal {
            break;
        }
    }
    for step in &restorer.orphans {
        if let Err(error) = restorer.adopt(step).await {
            report(step, Err(format!("failed to restore its owner references: {error}")));
        }
    }
    results
}

fn path_of(step: &Step) -> String {
    format!("{}/{}", step.path, encode(&step.object.name))
}

fn with_manager(path: &str) -> String {
    format!("{path}?fieldManager={UNDELETE_MANAGER}")
}

fn owners_of(object: &Value) -> &[Value] {
    object["metadata"]["ownerReferences"].as_array().map_or(&[], Vec::as_slice)
}

/// Whether later steps can rely on an object: a CRD's kind is served, and a quota is enforced.
fn is_effective(step: &Step, object: &Value) -> bool {
    match step.object.resource.as_str() {
        "customresourcedefinitions.apiextensions.k8s.io" => {
            objects::conditions::is_true(&object["status"], "Established")
        }
        "resourcequotas" => object["spec"]["hard"].is_null() || object["status"]["hard"].is_object(),
        _ => true,
    }
}

/// The key of an owner reference in managed fields.
fn field_key(uid: &Value) -> String {
    format!("k:{}", json!({"uid": uid}))
}

/// Carries out the steps of a restoration.
struct Restorer<'a> {
    client: &'a Client,
    /// The present uid of each object that exists, by its former one.
    uids: HashMap<String, Value>,
    /// See [`Restoration::operated`].
    operated: &'a BTreeSet<String>,
    /// The former uids of those among them whose operator has yet to adopt their claims.
    adopting: HashSet<String>,
    /// The objects that were created before an owner.
    orphans: Vec<&'a Step>,
    has_new_namespace: bool,
}

impl<'a> Restorer<'a> {
    /// Adds those of an object's former owner references whose owners exist; another one would have it deleted again.
    /// Returns whether there were any.
    fn add_owners(&self, step: &Step, object: &mut Value) -> bool {
        let mut owners = owners_of(object).to_vec();
        let known = owners.len();
        for former in owners_of(&step.manifest) {
            let former_uid = former["uid"].as_str().unwrap_or_default();
            if step.object.kind == "PersistentVolumeClaim" && self.adopting.contains(former_uid) {
                continue;
            }
            let uid = self.uids.get(former_uid);
            let Some(uid) = uid.filter(|uid| owners.iter().all(|owner| owner["uid"] != **uid)) else { continue };
            let mut owner = former.clone();
            owner["uid"] = uid.clone();
            owners.push(owner);
            let entries = object.pointer_mut("/metadata/managedFields").and_then(Value::as_array_mut);
            for entry in entries.into_iter().flatten() {
                if let Some(owned) = entry.pointer_mut(OWNED_REFERENCES).and_then(Value::as_object_mut)
                    && let Some(fields) = owned.remove(&field_key(&former["uid"]))
                {
                    owned.insert(field_key(uid), fields);
                }
            }
        }
        let has_added = owners.len() > known;
        if has_added {
            object["metadata"]["ownerReferences"] = json!(owners);
        }
        has_added
    }

    /// Creates one object. One that exists is left as it is.
    async fn restore(&mut self, step: &'a Step) -> Result<&'static str, Error> {
        let (own, mut manifest) = (path_of(step), step.manifest.clone());
        if manifest.is_array() {
            self.client.patch(&with_manager(&own), PatchKind::Json, &manifest).await?;
            return Ok("restored");
        }
        if let Some(metadata) = manifest["metadata"].as_object_mut() {
            metadata.remove("ownerReferences");
        }
        self.add_owners(step, &mut manifest);
        let is_default_account = step.object.kind == "ServiceAccount" && step.object.name == "default";
        let (object, result) = match self.client.create(&with_manager(&step.path), &manifest).await {
            // A controller has just created the account `default`, without its pull secrets.
            Err(error) if error.is_already_exists() && self.has_new_namespace && is_default_account => {
                (self.client.patch(&with_manager(&own), PatchKind::Merge, &manifest).await?, "restored")
            }
            Err(error) if error.is_already_exists() => (self.client.get(&own).await?, "exists"),
            // Admission comes before the check of the name, so a full quota refuses an object that exists too.
            Err(error) if matches!(error.code(), Some(400 | 403 | 422 | 500)) => {
                (self.client.get(&own).await.map_err(|_| error)?, "exists")
            }
            outcome => (outcome?, "restored"),
        };
        if !object["metadata"]["deletionTimestamp"].is_null() {
            return Err(Error::Insight(
                "it is still being deleted: wait until it is gone, or ask `barque why`".to_owned(),
            ));
        }
        let volume = &manifest["spec"]["volumeName"];
        if step.object.kind == "PersistentVolumeClaim" && volume.is_string() && object["spec"]["volumeName"] != *volume
        {
            return Err(Error::Insight("a new claim has just taken its name".to_owned()));
        }
        self.uids.insert(step.uid.clone(), object["metadata"]["uid"].clone());
        if self.operated.contains(&step.uid) && (result == "restored" || object["status"].is_null()) {
            self.adopting.insert(step.uid.clone());
        }
        self.has_new_namespace |= result == "restored" && step.object.kind == "Namespace";
        if !is_effective(step, &object) {
            self.wait_until_effective(step).await;
        }
        let former = owners_of(&step.manifest);
        // If an earlier attempt has created it, its managed fields still name the former owner.
        let entries = object["metadata"]["managedFields"].as_array().into_iter().flatten();
        let mut owned = entries.filter_map(|entry| entry.pointer(OWNED_REFERENCES));
        let was_restored = owned.any(|owned| former.iter().any(|owner| owned.get(field_key(&owner["uid"])).is_some()));
        if was_restored || result == "restored" && owners_of(&manifest).len() < former.len() {
            self.orphans.push(step);
        }
        Ok(result)
    }

    /// Gives up silently: the creation of a definition's objects then fails and says why, and a quota applies later.
    async fn wait_until_effective(&self, step: &Step) {
        let path = format!("{}?fieldSelector={}", step.path, encode(&format!("metadata.name={}", step.object.name)));
        let watch_once = async || {
            let mut watch = self.client.watch(&path, None).await.ok()?;
            while !is_effective(step, &watch.next().await?.ok()?.object) {}
            Some(())
        };
        let effective = async {
            // A watch ends with its master.
            let mut backoff = Backoff::doubling(Duration::from_millis(50), Duration::from_secs(1));
            while watch_once().await.is_none() {
                backoff.wait().await;
            }
        };
        let _ = tokio::time::timeout(EFFECTIVE_DEADLINE, effective).await;
    }

    /// Adds the references to owners that were restored after this dependent, unless a controller has done so.
    async fn adopt(&self, step: &Step) -> Result<(), client::Error> {
        let (path, mut conflicts) = (path_of(step), 0);
        loop {
            let mut object = match self.client.get(&path).await {
                // Its controller has adopted it, and has no use for it.
                Err(error) if error.is_not_found() => return Ok(()),
                found => found?,
            };
            if !self.add_owners(step, &mut object) {
                return Ok(());
            }
            // With its resource version.
            let patch = json!({"metadata": object["metadata"]});
            match self.client.patch(&with_manager(&path), PatchKind::Merge, &patch).await {
                Err(error) if error.code() == Some(409) && conflicts < CONFLICTS_MAX => conflicts += 1,
                outcome => return outcome.map(drop),
            }
        }
    }
}
