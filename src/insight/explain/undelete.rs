//! `barque undelete`: the manifests that bring back a deleted object with what went with it, and what cannot come back.
//! The caller creates them like any other objects. So undelete needs no rights or write path of its own.

use std::collections::{BTreeMap, BTreeSet};

use objects::{CompactSort, Key, Status, conditions, pod_phase};
use placement::claims;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use state::journal::{DEFINITIONS, Entry, Verb};

use crate::finding::ObjectRef;
use crate::history::{content, is_readable, locate, require_level, time_of};
use crate::inspector::{Inspector, Lookup};
use crate::text::{counted, printable};

/// The path to which a [`Request`] is posted.
pub const PATH: &str = "/barque/v1/undelete";
/// How long an agent keeps the data of a deleted local volume.
const DATA_KEPT_SECONDS: i64 = 24 * 60 * 60;
/// The order of creation by kind. Other kinds come at the empty name: after configuration, before workloads.
const ORDER: [&str; 19] = [
    "CustomResourceDefinition",
    "Namespace",
    "ServiceAccount",
    "LimitRange",
    "NetworkPolicy",
    "Role",
    "RoleBinding",
    "Secret",
    "ConfigMap",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "Service",
    "",
    "Deployment",
    "StatefulSet",
    "DaemonSet",
    "CronJob",
    "Job",
    "Pod",
];

/// What is to come back.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Request {
    /// `KIND/NAME`.
    pub object: String,
    /// Its namespace.
    pub namespace: Option<String>,
}

/// One object to create.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Step {
    /// Its name.
    pub object: ObjectRef,
    /// The uid that it had, which owner references of later steps name.
    pub uid: String,
    /// The path of its collection.
    pub path: String,
    /// Its manifest; for a retained volume, a JSON patch that frees it for its claim.
    pub manifest: Value,
}

/// Something that does not come back.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Loss {
    /// What and why, as a sentence.
    pub text: String,
    /// Whether it is the data of a claim, which would come back empty.
    pub data: bool,
}

/// How to undo a deletion. It has the values of Secrets.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Restoration {
    /// What cannot come back.
    pub losses: Vec<Loss>,
    /// What can, in order.
    pub steps: Vec<Step>,
    /// The uids of their owners that still exist.
    pub owners: BTreeSet<String>,
}

/// The last deletion of each PersistentVolume, by name.
type DeletedVolumes<'a> = BTreeMap<&'a str, &'a Entry>;

fn is_deletion(entry: &Entry) -> bool {
    entry.verb == Verb::Deleted
}

/// Plans how to undo the last deletion of an object.
///
/// # Errors
/// 404 without such a deletion; 409 while it is not finished, or if the object exists again.
pub fn restoration(view: &Inspector<'_>, request: &Request) -> Result<Restoration, Status> {
    require_level(view)?;
    let (journal, conflict) =
        (view.state.journal(), |message: String| Status::new(409, "Conflict", printable(&message)));
    let key = locate(view, &request.object, request.namespace.as_deref(), is_deletion).map_err(|mut status| {
        status.message += " The journal has no deletion of it: see `barque history`.";
        status
    })?;
    let name = view.name(&key);
    let [is_namespace, is_definition] = ["namespaces", DEFINITIONS].map(|one| key.resource.as_str() == one);
    let deletion = journal.of(&key).rev().find(|entry| is_deletion(entry) && is_readable(view, entry, false));
    let deletion =
        deletion.ok_or_else(|| conflict(format!("{name} exists, and the journal has no deletion of it.")))?;
    let present = view.state.get(&key);
    match present {
        Some(stored) if stored.meta().deleting => {
            return Err(conflict(format!(
                "{name} is still being deleted: wait, or see `barque why {}`.",
                name.arguments()
            )));
        }
        // These can be filled again after an interrupted attempt.
        Some(_) if !is_namespace && !is_definition => {
            return Err(conflict(format!("{name} exists again, and is not overwritten.")));
        }
        _ => {}
    }
    let (mut entries, mut uids) = (vec![&**deletion], BTreeSet::from([&deletion.uid]));
    let later = journal.entries().filter(|entry| entry.revision > deletion.revision && is_deletion(entry));
    for entry in later.take_while(|entry| present.is_none_or(|stored| entry.revision < stored.created)) {
        let mut owners = entry.before.iter().flat_map(|object| &object.meta.owners);
        if is_namespace && entry.key.namespace == key.name
            || is_definition && entry.key.resource.as_str() == &*key.name
            || owners.any(|it| uids.contains(&it.uid))
        {
            entries.push(entry);
            uids.insert(&entry.uid);
        }
    }
    let mut restoration = Restoration::default();
    let (readable, hidden): (Vec<&Entry>, Vec<&Entry>) =
        entries.into_iter().partition(|it| it.key == key || is_readable(view, it, true));
    if !hidden.is_empty() {
        let data = hidden.iter().any(|entry| entry.key.resource.as_str() == "persistentvolumeclaims");
        restoration
            .losses
            .push(Loss { text: format!("{} that you may not read.", counted(hidden.len(), "object")), data });
    }
    let is_volume = |entry: &&Entry| is_deletion(entry) && entry.key.resource.as_str() == "persistentvolumes";
    let volumes = journal.entries().map(|entry| &**entry).filter(is_volume).map(|it| (&*it.key.name, it)).collect();
    for entry in readable {
        restoration.add(view, &volumes, entry, entry.key == key);
        if !is_definition
            && view.kind(&entry.key.resource).is_none()
            && restoration.steps.pop_if(|it| *it.uid == *entry.uid).is_some()
        {
            restoration.lose(&view.name(&entry.key), "its kind no longer exists", false);
        }
    }
    restoration.sort();
    Ok(restoration)
}

impl Restoration {
    fn lose(&mut self, name: &ObjectRef, why: &str, data: bool) {
        self.losses.push(Loss { text: printable(&format!("{name}: {why}.")), data });
    }

    fn add(&mut self, view: &Inspector<'_>, volumes: &DeletedVolumes<'_>, entry: &Entry, is_named: bool) {
        let name = view.name(&entry.key);
        let Some(mut manifest) = content(view, entry, entry.before.as_ref()) else {
            return self.lose(
                &name,
                "the content of a Secret is kept for a day, and only until its key is retired",
                false,
            );
        };
        let status = &manifest["status"];
        let has_ended = match name.kind.as_str() {
            "Pod" => status["phase"].as_str().is_some_and(pod_phase::is_terminal),
            "Job" => conditions::is_true(status, "Complete") || conditions::is_true(status, "Failed"),
            _ => false,
        };
        if has_ended && !is_named {
            return self.lose(&name, "it had finished, and would run again", false);
        }
        // The cluster recreates these: the CA for each namespace, and a pod's own claim.
        let is_of_pod = manifest["metadata"]["ownerReferences"][0]["kind"] == "Pod";
        if name.kind == "ConfigMap" && name.name == "kube-root-ca.crt" || is_of_pod && !is_named {
            return;
        }
        if entry.key.resource.as_str() == "persistentvolumeclaims"
            && let Err(why) = self.add_volume(view, volumes, entry, &manifest)
        {
            self.lose(&name, &format!("its data cannot be restored, because {why}"), true);
            remove(&mut manifest, "/spec", &["volumeName"]);
        }
        let spec = &manifest["spec"];
        if name.kind == "Service" && spec["selector"].is_null() && spec["type"] != "ExternalName" {
            self.lose(&name, "it has no selector, and the journal does not keep endpoints", false);
        }
        for owner in entry.before.iter().flat_map(|object| &object.meta.owners) {
            let key = view.key_of(&owner.api_version, &owner.kind, &entry.key.namespace, &owner.name);
            if key
                .and_then(|key| view.state.get(&key))
                .is_some_and(|it| it.meta().uid == owner.uid && !it.meta().deleting)
            {
                self.owners.insert(owner.uid.to_string());
            }
        }
        self.push(view, entry, manifest);
    }

    fn push(&mut self, view: &Inspector<'_>, entry: &Entry, mut manifest: Value) {
        let [version, kind] = ["apiVersion", "kind"].map(|field| manifest[field].as_str().unwrap_or_default());
        let (object, plural) =
            (ObjectRef { kind: kind.to_owned(), ..view.name(&entry.key) }, entry.key.resource.plural());
        let scope =
            if object.namespace.is_empty() { String::new() } else { format!("/namespaces/{}", object.namespace) };
        let path = format!("/{}/{version}{scope}/{plural}", if version.contains('/') { "apis" } else { "api" });
        renew(&mut manifest, entry.key.resource.as_str());
        self.steps.push(Step { object, uid: entry.uid.to_string(), path, manifest });
    }

    /// Adds the step that gives a claim its volume back.
    fn add_volume(
        &mut self,
        view: &Inspector<'_>,
        volumes: &DeletedVolumes<'_>,
        claim: &Entry,
        manifest: &Value,
    ) -> Result<(), &'static str> {
        let Some(volume) = manifest["spec"]["volumeName"].as_str() else { return Ok(()) };
        if let Some(present) = view.state.get(&claim.key) {
            let is_same = present.to_value().is_ok_and(|present| present["spec"]["volumeName"] == volume);
            return if is_same { Ok(()) } else { Err("a new claim has its name") };
        }
        let key = Key::new("persistentvolumes", "", volume);
        let is_own = |volume: &Value| {
            let reference = &volume["spec"]["claimRef"];
            let is_reserved = reference["namespace"] == *claim.key.namespace && reference["name"] == *claim.key.name;
            reference["uid"] == *claim.uid || is_reserved && reference["uid"].is_null()
        };
        match view.lookup(&key) {
            Lookup::Hidden => Err("you may not read PersistentVolumes"),
            Lookup::Found(stored) => {
                let volume = stored.to_value().ok().filter(is_own).ok_or("another claim has its volume")?;
                if volume["spec"]["claimRef"]["uid"].is_null() {
                    return Ok(());
                }
                if stored.meta().deleting || volume["spec"]["persistentVolumeReclaimPolicy"] == "Delete" {
                    return Err("its volume is still being deleted; try again when that is done");
                }
                let path = "/spec/claimRef/uid";
                let manifest =
                    json!([{"op": "test", "path": path, "value": claim.uid}, {"op": "remove", "path": path}]);
                let path = "/api/v1/persistentvolumes".to_owned();
                self.steps.push(Step { object: view.name(&key), uid: String::new(), path, manifest });
                Ok(())
            }
            Lookup::Missing => {
                let entry = *volumes.get(volume).ok_or("its volume is gone")?;
                let volume = content(view, entry, entry.before.as_ref()).filter(is_own).ok_or("its volume is gone")?;
                let node = volume["metadata"]["labels"][claims::NODE_LABEL]
                    .as_str()
                    .ok_or("its driver has deleted its volume")?;
                if view.seconds_since(Some(time_of(entry))) > DATA_KEPT_SECONDS {
                    return Err("a node keeps a deleted volume for only a day");
                }
                if view
                    .state
                    .find(&"nodes".into(), "", state::Term::Label("kubernetes.io/hostname", node))
                    .next()
                    .is_none()
                {
                    return Err("its node has left the cluster");
                }
                self.push(view, entry, volume);
                Ok(())
            }
        }
    }

    /// By kind. Configuration and data come before their owners, whose controllers would make new ones; all else comes
    /// after its owners. A quota would refuse all others until its status is computed.
    fn sort(&mut self) {
        let rank = |kind: &str| match kind {
            "ResourceQuota" => Some(ORDER.len()),
            _ => ORDER.iter().position(|known| *known == kind).or(ORDER.iter().position(|known| known.is_empty())),
        };
        let owners = |step: &Step| -> Vec<String> {
            let all = step.manifest["metadata"]["ownerReferences"].as_array().into_iter().flatten();
            all.filter_map(|owner| owner["uid"].as_str().map(str::to_owned)).collect()
        };
        let owners: BTreeMap<String, Vec<String>> =
            self.steps.iter().map(|step| (step.uid.clone(), owners(step))).collect();
        let depth = |uid: &String| {
            let owner = |uid: &&String| owners.get(*uid)?.iter().find(|owner| owners.contains_key(*owner));
            // Owner references can form a cycle.
            std::iter::successors(Some(uid), owner).take(ORDER.len()).count()
        };
        self.steps.compact_sort_by_key(|step| match rank(&step.object.kind) {
            early if early < rank("") => (0, early),
            last if last == Some(ORDER.len()) => (usize::MAX, last),
            late => (depth(&step.uid), late),
        });
    }
}

fn remove(object: &mut Value, path: &str, fields: &[&str]) {
    if let Some(map) = object.pointer_mut(path).and_then(Value::as_object_mut) {
        map.retain(|key, _| !fields.contains(&key.as_str()));
    }
}

/// Removes what the cluster had filled in.
fn renew(object: &mut Value, resource: &str) {
    remove(object, "", &["status"]);
    remove(object, "/metadata", &["uid", "resourceVersion", "creationTimestamp", "generation", "deletionTimestamp"]);
    if let Some(entries) = object["metadata"].get_mut("managedFields").and_then(Value::as_array_mut) {
        entries.retain(|entry| entry["subresource"].is_null());
    }
    match resource {
        "services" if object["spec"]["clusterIP"] != "None" => remove(object, "/spec", &["clusterIP", "clusterIPs"]),
        "persistentvolumes" => remove(object, "/spec/claimRef", &["uid", "resourceVersion"]),
        "persistentvolumeclaims" => {
            let bound = ["pv.kubernetes.io/bind-completed", "pv.kubernetes.io/bound-by-controller"];
            remove(object, "/metadata/annotations", &[bound[0], bound[1], "volume.kubernetes.io/selected-node"]);
        }
        "secrets" if object["type"] == "kubernetes.io/service-account-token" => {
            remove(object, "", &["data"]);
            remove(object, "/metadata/annotations", &["kubernetes.io/service-account.uid"]);
        }
        "pods" => {
            let mut entries = object["metadata"]["managedFields"].as_array().into_iter().flatten();
            let is_pinned = entries.any(|entry| !entry["fieldsV1"]["f:spec"]["f:nodeName"].is_null());
            remove(
                object,
                "/spec",
                if is_pinned { &["ephemeralContainers"] } else { &["ephemeralContainers", "nodeName"] },
            );
        }
        "jobs.batch" if object["spec"]["manualSelector"] != true => {
            remove(object, "/spec", &["selector"]);
            for path in ["/metadata/labels", "/spec/template/metadata/labels"] {
                remove(object, path, &["controller-uid", "batch.kubernetes.io/controller-uid"]);
            }
        }
        _ => {}
    }
}
