//! Creates the objects of an undelete or a restore, and connects them to their owners.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use base::Backoff;
use base::percent::encode;
use client::{Client, PatchKind};
use explain::text::counted;
use explain::undelete::{Restoration, Step, release_refused_address};
use objects::managed_fields::UNDELETE_MANAGER;
use serde_json::{Value, json};

use super::Restored;
use crate::Error;

/// How long a restored CRD may take until its kind is served, and a quota until it is enforced.
const EFFECTIVE_DEADLINE: Duration = Duration::from_secs(10);
/// How long a restored workload may take until it answers as a webhook.
const WEBHOOK_DEADLINE: Duration = Duration::from_secs(90);
/// How often a patch of owner references is repeated after a conflict.
const CONFLICTS_MAX: usize = 8;
/// Where an entry of managed fields has the owner references.
const OWNED_REFERENCES: &str = "/fieldsV1/f:metadata/f:ownerReferences";

pub fn path_of(step: &Step) -> String {
    format!("{}/{}", step.path, encode(&step.object.name))
}

fn with_manager(path: &str) -> String {
    format!("{path}?fieldManager={UNDELETE_MANAGER}")
}

pub fn owners_of(object: &Value) -> &[Value] {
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

/// A controller creates the ServiceAccount `default` with each namespace, without its pull secrets.
pub(super) fn is_default_account(step: &Step) -> bool {
    step.object.resource == "serviceaccounts" && step.object.name == "default"
}

/// Whether an existing ServiceAccount is a blank successor of one that had settings.
pub(super) fn lacks_settings(step: &Step, existing: &Value) -> bool {
    existing["metadata"]["uid"] != *step.uid && !has_settings(existing) && has_settings(&step.manifest)
}

/// Whether a ServiceAccount has more than its controller creates.
fn has_settings(account: &Value) -> bool {
    let paths =
        ["/imagePullSecrets", "/secrets", "/automountServiceAccountToken", "/metadata/labels", "/metadata/annotations"];
    paths.iter().any(|path| account.pointer(path).is_some())
}

/// Whether an object failed because a webhook did not answer. A denial is an answer.
fn lacks_webhook(restored: &Restored) -> bool {
    let error = restored.error.as_deref().unwrap_or_default();
    error.contains("failed calling webhook") || error.contains("conversion webhook for")
}

/// Carries out the steps of a restoration, also of one that loses data.
pub struct Restorer<'a> {
    /// The results so far.
    pub results: Vec<Restored>,
    client: &'a Client,
    restoration: &'a Restoration,
    /// The present uid of each object that exists, by its former one.
    uids: HashMap<String, Value>,
    /// The former uids of those in [`Restoration::operated`] whose operator has yet to adopt their claims.
    adopting: HashSet<String>,
    /// The objects that were created before an owner.
    orphans: Vec<&'a Step>,
    /// The objects whose webhook did not answer.
    unanswered: Vec<&'a Step>,
    has_new_namespace: bool,
}

impl<'a> Restorer<'a> {
    pub fn new(client: &'a Client, restoration: &'a Restoration) -> Self {
        Self {
            results: Vec::new(),
            client,
            restoration,
            uids: restoration.owners.iter().map(|uid| (uid.clone(), json!(uid))).collect(),
            adopting: HashSet::new(),
            orphans: Vec::new(),
            unanswered: Vec::new(),
            has_new_namespace: false,
        }
    }

    /// Tries each step once. `progress` gets each result as soon as it is known.
    pub async fn create_all(&mut self, progress: impl Fn(&Restored)) {
        for step in &self.restoration.steps {
            let restored = self.attempt(step).await;
            // Workloads would fail in a missing namespace, and would start on empty volumes.
            let is_fatal = restored.error.is_some()
                && ["Namespace", "PersistentVolume", "PersistentVolumeClaim"].contains(&&*step.object.kind);
            progress(&restored);
            self.results.push(restored);
            if is_fatal {
                break;
            }
        }
        self.adopt_orphans(progress).await;
    }

    /// Repeats the steps whose webhook did not answer, if a workload that was just created may be that webhook.
    pub async fn await_webhooks(&mut self, progress: impl Fn(&Restored)) {
        let is_new_workload = |one: &Restored| {
            one.result == "restored" && ["Deployment", "StatefulSet", "DaemonSet", "Pod"].contains(&&*one.object.kind)
        };
        if self.unanswered.is_empty() || !self.results.iter().any(is_new_workload) {
            return;
        }
        let objects = counted(self.unanswered.len(), "object");
        eprintln!("Retrying {objects} for up to {WEBHOOK_DEADLINE:?}, because a webhook may still be starting...");
        let mut deadline = Instant::now() + WEBHOOK_DEADLINE;
        let mut backoff = Backoff::doubling(Duration::from_millis(250), Duration::from_secs(2));
        while !self.unanswered.is_empty() && Instant::now() < deadline {
            let step = self.unanswered.remove(0);
            let restored = self.attempt(step).await;
            if lacks_webhook(&restored) {
                backoff.wait().await;
                continue;
            }
            deadline = Instant::now() + WEBHOOK_DEADLINE;
            progress(&restored);
            self.results.retain(|earlier| earlier.object != step.object);
            self.results.push(restored);
        }
        self.adopt_orphans(progress).await;
    }

    async fn attempt(&mut self, step: &'a Step) -> Restored {
        let outcome = Box::pin(self.restore(step)).await;
        let restored = outcome.unwrap_or_else(|error| Restored::failed(step, &error.to_string()));
        if lacks_webhook(&restored) {
            self.unanswered.push(step);
        }
        restored
    }

    async fn adopt_orphans(&mut self, progress: impl Fn(&Restored)) {
        for step in &self.orphans {
            self.results.retain(|earlier| earlier.error.is_none() || earlier.object != step.object);
            if let Err(error) = self.adopt(step).await {
                let failed = Restored::failed(step, &format!("failed to restore its owner references: {error}"));
                progress(&failed);
                self.results.push(failed);
            }
        }
    }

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
    async fn restore(&mut self, step: &'a Step) -> Result<Restored, Error> {
        let mut manifest = step.manifest.clone();
        if manifest.is_array() {
            self.client.patch(&with_manager(&path_of(step)), PatchKind::Json, &manifest).await?;
            return Ok(Restored::new(step, "restored"));
        }
        if let Some(metadata) = manifest["metadata"].as_object_mut() {
            metadata.remove("ownerReferences");
        }
        self.add_owners(step, &mut manifest);
        let (object, restored) = self.create(step, &mut manifest).await?;
        let result = restored.result;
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
        if self.restoration.operated.contains(&step.uid) && (result == "restored" || object["status"].is_null()) {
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
        Ok(restored)
    }

    /// Returns the new object, or the one that has its name.
    async fn create(&self, step: &Step, manifest: &mut Value) -> Result<(Value, Restored), client::Error> {
        let mut collection = with_manager(&step.path);
        if self.restoration.converted.contains(&step.object.resource) {
            // Otherwise the fields that the new version lacks would be dropped silently.
            collection += "&fieldValidation=Strict";
        }
        let mut restored = Restored::new(step, "restored");
        // Each round removes a field of a Service.
        let existing = loop {
            let refusal = match self.client.create(&collection, manifest).await {
                Ok(object) => return Ok((object, restored)),
                Err(error) if error.is_already_exists() => break self.client.get(&path_of(step)).await?,
                Err(error) if matches!(error.code(), Some(400 | 403 | 422 | 500)) => error,
                Err(error) => return Err(error),
            };
            // Admission comes before the check of the name, so a full quota refuses an object that exists too.
            if let Ok(existing) = self.client.get(&path_of(step)).await {
                break existing;
            }
            if step.object.resource != "services" {
                return Err(refusal);
            }
            let note = release_refused_address(manifest, &refusal.to_string());
            restored.notes.push(note.ok_or(refusal)?);
        };
        if is_default_account(step) && (self.has_new_namespace || lacks_settings(step, &existing)) {
            let account = self.client.patch(&with_manager(&path_of(step)), PatchKind::Merge, manifest).await?;
            return Ok((account, restored));
        }
        Ok((existing, Restored::new(step, "exists")))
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
        let path = path_of(step);
        let mut conflicts = 0;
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
