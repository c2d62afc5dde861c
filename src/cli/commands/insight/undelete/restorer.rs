//! Creates the objects of an undelete or a restore, and connects them to their owners again.
//!
//! Each object gets a new uid, while the owner references in the plan have the *former* uids. The garbage collector would delete
//! an object with such a reference. So an object is created only with references to owners that exist, under their new uids. An
//! object that comes before its owner, such as a ReplicaSet, is an *orphan* until it is patched at the end.
//!
//! An object that exists is left as it is, so an interrupted run can be repeated.

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use base::Backoff;
use base::percent::encode;
use client::{Client, PatchKind};
use explain::text::counted;
use explain::undelete::{Restoration, Step, release_refused_address};
use objects::managed_fields::UNDELETE_MANAGER;
use serde_json::{Value, json};

use super::{Outcome, Restored};
use crate::Error;

/// How long a restored CRD may take until its kind is served, and a quota until it is enforced.
const EFFECTIVE_DEADLINE: Duration = Duration::from_secs(10);
/// How long a restored workload may take until it answers as a webhook.
const WEBHOOK_DEADLINE: Duration = Duration::from_secs(90);
/// How often a patch of owner references is repeated after a conflict.
const CONFLICTS_MAX: usize = 8;
/// The JSON pointer to the owner references within an entry of `managedFields`.
const MANAGED_OWNER_REFERENCES: &str = "/fieldsV1/f:metadata/f:ownerReferences";
/// The run stops if an object of these kinds fails. Workloads would fail in a missing namespace, or start on empty volumes.
const ESSENTIAL_KINDS: [&str; 3] = ["Namespace", "PersistentVolume", "PersistentVolumeClaim"];
/// The kinds whose pods could serve a webhook.
const SERVER_KINDS: [&str; 4] = ["Deployment", "StatefulSet", "DaemonSet", "Pod"];

/// Carries out the steps of a plan, even of one that loses data.
pub struct Restorer<'a> {
    /// The results so far.
    pub results: Vec<Restored>,
    client: &'a Client,
    restoration: &'a Restoration,
    /// The present uid of each object that exists, by its former uid.
    present_uids: HashMap<String, Value>,
    /// The former uids of the custom resources whose operator has yet to adopt their claims. Those claims get no reference to
    /// them, because the operator treats only claims without an owner as restored data.
    adopted_by_operator: HashSet<String>,
    orphans: Vec<&'a Step>,
    /// The steps that have failed because a webhook did not answer.
    awaiting_webhook: Vec<&'a Step>,
    has_created_namespace: bool,
}

impl<'a> Restorer<'a> {
    pub fn new(client: &'a Client, restoration: &'a Restoration) -> Self {
        Self {
            results: Vec::new(),
            client,
            restoration,
            present_uids: restoration.owners.iter().map(|uid| (uid.clone(), json!(uid))).collect(),
            adopted_by_operator: HashSet::new(),
            orphans: Vec::new(),
            awaiting_webhook: Vec::new(),
            has_created_namespace: false,
        }
    }

    /// Tries each step once. `progress` gets each result as soon as it is known.
    pub async fn create_all(&mut self, progress: impl Fn(&Restored)) {
        for step in &self.restoration.steps {
            let restored = self.attempt(step).await;
            let is_fatal = restored.error.is_some() && ESSENTIAL_KINDS.contains(&step.object.kind.as_str());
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
        if self.awaiting_webhook.is_empty() || !self.results.iter().any(may_serve_webhook) {
            return;
        }
        let objects = counted(self.awaiting_webhook.len(), "object");
        eprintln!("Retrying {objects} for up to {WEBHOOK_DEADLINE:?}, because a webhook may still be starting...");

        let mut deadline = Instant::now() + WEBHOOK_DEADLINE;
        let mut backoff = Backoff::doubling(Duration::from_millis(250), Duration::from_secs(2));
        while !self.awaiting_webhook.is_empty() && Instant::now() < deadline {
            // If the webhook still does not answer, the attempt puts the step back at the end.
            let step = self.awaiting_webhook.remove(0);
            let restored = self.attempt(step).await;
            if got_no_webhook_answer(&restored) {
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
        let restored = match Box::pin(self.restore(step)).await {
            Ok(restored) => restored,
            Err(error) => Restored::failed(step, &error.to_string()),
        };
        if got_no_webhook_answer(&restored) {
            self.awaiting_webhook.push(step);
        }
        restored
    }

    /// Carries out one step.
    async fn restore(&mut self, step: &'a Step) -> Result<Restored, Error> {
        // A volume that still exists is not created, but freed for its claim.
        let is_json_patch = step.manifest.is_array();
        if is_json_patch {
            self.client.patch(&with_manager(&path_of(step)), PatchKind::Json, &step.manifest).await?;
            return Ok(Restored::new(step, Outcome::Restored));
        }

        let mut manifest = step.manifest.clone();
        if let Some(metadata) = manifest["metadata"].as_object_mut() {
            metadata.remove("ownerReferences");
        }
        self.add_owners(step, &mut manifest);
        let (object, restored) = self.create(step, &mut manifest).await?;
        require_usable(step, &object)?;

        let is_new = restored.result == Outcome::Restored;
        self.present_uids.insert(step.uid.clone(), object["metadata"]["uid"].clone());
        if self.restoration.operated.contains(&step.uid) && (is_new || object["status"].is_null()) {
            self.adopted_by_operator.insert(step.uid.clone());
        }
        if is_new && step.object.kind == "Namespace" {
            self.has_created_namespace = true;
        }
        if !is_effective(step, &object) {
            self.wait_until_effective(step).await;
        }

        let lacks_owners = owners_of(&manifest).len() < owners_of(&step.manifest).len();
        if (is_new && lacks_owners) || manages_former_owner(step, &object) {
            self.orphans.push(step);
        }
        Ok(restored)
    }

    /// Returns the new object, or the existing one that has its name, together with the step's result.
    async fn create(&self, step: &Step, manifest: &mut Value) -> Result<(Value, Restored), client::Error> {
        let mut collection = with_manager(&step.path);
        if self.restoration.converted.contains(&step.object.resource) {
            // Otherwise the fields that the new API version lacks would be dropped silently.
            collection += "&fieldValidation=Strict";
        }

        let mut restored = Restored::new(step, Outcome::Restored);
        // Only a Service gets further rounds, each without one more port or address that it cannot have.
        let existing = loop {
            let refusal = match self.client.create(&collection, manifest).await {
                Ok(object) => return Ok((object, restored)),
                Err(error) if error.is_already_exists() => break self.client.get(&path_of(step)).await?,
                Err(error) if matches!(error.code(), Some(400 | 403 | 422 | 500)) => error,
                Err(error) => return Err(error),
            };
            // Admission comes before the check of the name, so a full quota also refuses an object that exists.
            if let Ok(existing) = self.client.get(&path_of(step)).await {
                break existing;
            }
            if step.object.resource != "services" {
                return Err(refusal);
            }
            match release_refused_address(manifest, &refusal.to_string()) {
                Some(note) => restored.notes.push(note),
                None => return Err(refusal),
            }
        };

        if is_default_account(step) && (self.has_created_namespace || lacks_former_settings(step, &existing)) {
            let account = self.client.patch(&with_manager(&path_of(step)), PatchKind::Merge, manifest).await?;
            return Ok((account, restored));
        }
        Ok((existing, Restored::new(step, Outcome::Exists)))
    }

    /// Waits until [`is_effective`] holds. A timeout is not reported: the objects of a CRD then fail and say why, and a quota
    /// applies later.
    async fn wait_until_effective(&self, step: &Step) {
        let effective = async {
            let mut backoff = Backoff::doubling(Duration::from_millis(50), Duration::from_secs(1));
            while !self.watch_until_effective(step).await {
                backoff.wait().await;
            }
        };
        let _ = tokio::time::timeout(EFFECTIVE_DEADLINE, effective).await;
    }

    /// Returns `false` if the watch fails or ends first, as when its master dies.
    async fn watch_until_effective(&self, step: &Step) -> bool {
        let path = format!("{}?fieldSelector={}", step.path, encode(&format!("metadata.name={}", step.object.name)));
        let Ok(mut watch) = self.client.watch(&path, None).await else { return false };
        while let Some(Ok(event)) = watch.next().await {
            if is_effective(step, &event.object) {
                return true;
            }
        }
        false
    }

    async fn adopt_orphans(&mut self, progress: impl Fn(&Restored)) {
        for step in &self.orphans {
            // This attempt replaces an earlier one that has failed.
            self.results.retain(|earlier| earlier.error.is_none() || earlier.object != step.object);
            if let Err(error) = self.adopt(step).await {
                let failed = Restored::failed(step, &format!("failed to restore its owner references: {error}"));
                progress(&failed);
                self.results.push(failed);
            }
        }
    }

    /// Gives an orphan the references to the owners that were restored after it, unless a controller has done so.
    async fn adopt(&self, step: &Step) -> Result<(), client::Error> {
        let path = path_of(step);
        let mut conflicts = 0;
        loop {
            let mut object = match self.client.get(&path).await {
                Ok(object) => object,
                // Its controller has adopted it, and has deleted it.
                Err(error) if error.is_not_found() => return Ok(()),
                Err(error) => return Err(error),
            };
            let has_changed = self.add_owners(step, &mut object);
            if !has_changed {
                return Ok(());
            }
            // The metadata has the resource version, so a concurrent change causes a conflict.
            let patch = json!({"metadata": object["metadata"]});
            match self.client.patch(&with_manager(&path), PatchKind::Merge, &patch).await {
                Ok(_) => return Ok(()),
                Err(error) if error.code() == Some(409) && conflicts < CONFLICTS_MAX => conflicts += 1,
                Err(error) => return Err(error),
            }
        }
    }

    /// Adds the step's former owner references to `object`, as far as the owners exist now and it lacks them. Returns whether it
    /// has added any.
    fn add_owners(&self, step: &Step, object: &mut Value) -> bool {
        let mut owners = owners_of(object).to_vec();
        let mut has_added = false;
        for former in owners_of(&step.manifest) {
            let former_uid = former["uid"].as_str().unwrap_or_default();
            if step.object.kind == "PersistentVolumeClaim" && self.adopted_by_operator.contains(former_uid) {
                continue;
            }
            let Some(present_uid) = self.present_uids.get(former_uid) else { continue };
            if owners.iter().any(|owner| owner["uid"] == *present_uid) {
                continue;
            }

            let mut owner = former.clone();
            owner["uid"] = present_uid.clone();
            owners.push(owner);
            replace_managed_owner(object, &former["uid"], present_uid);
            has_added = true;
        }
        if has_added {
            object["metadata"]["ownerReferences"] = json!(owners);
        }
        has_added
    }
}

/// Returns the API path of a step's object.
pub fn path_of(step: &Step) -> String {
    format!("{}/{}", step.path, encode(&step.object.name))
}

fn with_manager(path: &str) -> String {
    format!("{path}?fieldManager={UNDELETE_MANAGER}")
}

pub fn owners_of(object: &Value) -> &[Value] {
    object["metadata"]["ownerReferences"].as_array().map_or(&[], Vec::as_slice)
}

/// Fails if the object that has a step's name now cannot stand for the former one.
fn require_usable(step: &Step, object: &Value) -> Result<(), Error> {
    if !object["metadata"]["deletionTimestamp"].is_null() {
        return Err(Error::Insight("it is still being deleted: wait until it is gone, or ask `barque why`".to_owned()));
    }
    let former_volume = &step.manifest["spec"]["volumeName"];
    let is_bound_claim = step.object.kind == "PersistentVolumeClaim" && former_volume.is_string();
    if is_bound_claim && object["spec"]["volumeName"] != *former_volume {
        return Err(Error::Insight("a new claim has just taken its name".to_owned()));
    }
    Ok(())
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

/// Returns the key of an owner reference in `managedFields`.
fn managed_key(owner_uid: &Value) -> String {
    format!("k:{}", json!({"uid": owner_uid}))
}

/// Makes the managers of a former owner reference the managers of the present one.
fn replace_managed_owner(object: &mut Value, former_uid: &Value, present_uid: &Value) {
    let Some(entries) = object.pointer_mut("/metadata/managedFields").and_then(Value::as_array_mut) else { return };
    for entry in entries {
        if let Some(references) = entry.pointer_mut(MANAGED_OWNER_REFERENCES).and_then(Value::as_object_mut)
            && let Some(fields) = references.remove(&managed_key(former_uid))
        {
            references.insert(managed_key(present_uid), fields);
        }
    }
}

/// Whether an object's `managedFields` still name a former owner. That shows an orphan that an interrupted run has created.
fn manages_former_owner(step: &Step, object: &Value) -> bool {
    let entries = object["metadata"]["managedFields"].as_array().into_iter().flatten();
    for references in entries.filter_map(|entry| entry.pointer(MANAGED_OWNER_REFERENCES)) {
        if owners_of(&step.manifest).iter().any(|former| references.get(managed_key(&former["uid"])).is_some()) {
            return true;
        }
    }
    false
}

/// Whether a step is for the ServiceAccount `default`. A controller creates that with each namespace, but without its former
/// settings, so it is the one object that is patched if it exists.
pub(super) fn is_default_account(step: &Step) -> bool {
    step.object.resource == "serviceaccounts" && step.object.name == "default"
}

/// Whether an existing ServiceAccount is a blank successor of the step's, which had settings such as pull secrets.
pub(super) fn lacks_former_settings(step: &Step, existing: &Value) -> bool {
    existing["metadata"]["uid"] != *step.uid && !has_settings(existing) && has_settings(&step.manifest)
}

/// Whether a ServiceAccount has more than its controller creates.
fn has_settings(account: &Value) -> bool {
    let pointers =
        ["/imagePullSecrets", "/secrets", "/automountServiceAccountToken", "/metadata/labels", "/metadata/annotations"];
    pointers.iter().any(|pointer| account.pointer(pointer).is_some())
}

fn may_serve_webhook(restored: &Restored) -> bool {
    restored.result == Outcome::Restored && SERVER_KINDS.contains(&restored.object.kind.as_str())
}

/// Whether an object has failed because a webhook did not answer. A denial is an answer.
fn got_no_webhook_answer(restored: &Restored) -> bool {
    let error = restored.error.as_deref().unwrap_or_default();
    error.contains("failed calling webhook") || error.contains("conversion webhook for")
}
