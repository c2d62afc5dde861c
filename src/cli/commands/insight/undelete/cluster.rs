//! Fits the plan of an undelete or a restore to the cluster as it is now.
//!
//! The plan, a [`Restoration`], is made from deleted or backed-up objects. Since then, CRDs may have changed their versions, and
//! somebody may have created the Namespace again. The plan also does not know which cluster-wide owners still exist.

use std::collections::{BTreeMap, BTreeSet};

use backup_model::template::FORMER_UID;
use base::percent::encode;
use client::{Client, Error};
use explain::text::printable;
use explain::undelete::{Restoration, Step};
use serde_json::Value;

use super::restorer::{is_default_account, lacks_former_settings, owners_of, path_of};

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// Changes the plan's steps, and adds notes to it. The cluster is only read.
pub async fn adapt(client: &Client, restoration: &mut Restoration) -> Result<(), Error> {
    for name in restoration.definitions() {
        if let Some(definition) = try_get(client, &format!("{DEFINITIONS}/{}", encode(&name))).await? {
            restoration.adapt_to_definition(&definition);
        }
    }

    for (uid, owner) in unknown_owners(restoration) {
        if exists_cluster_wide(client, &owner).await? {
            restoration.owners.insert(uid);
        }
    }

    if let Some(step) = restoration.steps.iter().find(|step| step.object.resource == "namespaces")
        && let Some(present) = try_get(client, &path_of(step)).await?
    {
        restoration.notes.extend(other_namespace_note(step, &present));
        restoration.notes.extend(missing_labels_note(step, &present));
    }

    if let Some(step) = restoration.steps.iter().find(|step| is_default_account(step))
        && let Some(present) = try_get(client, &path_of(step)).await?
        && lacks_former_settings(step, &present)
    {
        let note = "ServiceAccount default exists without settings, and gets its former ones, such as pull secrets.";
        restoration.notes.push(note.to_owned());
    }
    Ok(())
}

/// Gets an object, or returns `None` if the API server answers with any error. Neither missing rights nor a broken extension
/// may stop a restore here.
async fn try_get(client: &Client, path: &str) -> Result<Option<Value>, Error> {
    match client.get(path).await {
        Ok(object) => Ok(Some(object)),
        Err(Error::Api { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the references to owners that neither come back nor are known to exist, by uid.
fn unknown_owners(restoration: &Restoration) -> BTreeMap<String, Value> {
    let restored: BTreeSet<&str> = restoration.steps.iter().map(|step| step.uid.as_str()).collect();
    let mut unknown = BTreeMap::new();
    for owner in restoration.steps.iter().flat_map(|step| owners_of(&step.manifest)) {
        let uid = owner["uid"].as_str().unwrap_or_default();
        if !restored.contains(uid) && !restoration.owners.contains(uid) {
            unknown.insert(uid.to_owned(), owner.clone());
        }
    }
    unknown
}

/// Whether an owner reference names a cluster-wide object that exists, and is not being deleted.
async fn exists_cluster_wide(client: &Client, owner: &Value) -> Result<bool, Error> {
    let api_version = owner["apiVersion"].as_str().unwrap_or_default();
    let api_path = match api_version.split_once('/') {
        Some((group, version)) => format!("/apis/{}/{}", encode(group), encode(version)),
        None => format!("/api/{}", encode(api_version)),
    };
    let discovery = try_get(client, &api_path).await?.unwrap_or_default();
    let Some(plural) = cluster_wide_resource(&discovery, &owner["kind"]) else { return Ok(false) };

    let name = encode(owner["name"].as_str().unwrap_or_default());
    let present = try_get(client, &format!("{api_path}/{plural}/{name}")).await?.unwrap_or_default();
    Ok(present["metadata"]["uid"] == owner["uid"] && present["metadata"]["deletionTimestamp"].is_null())
}

/// Returns the plural of a kind from the discovery document of its API version, unless the kind is namespaced.
fn cluster_wide_resource<'a>(discovery: &'a Value, kind: &Value) -> Option<&'a str> {
    for resource in discovery["resources"].as_array()? {
        let Some(name) = resource["name"].as_str() else { continue };
        let is_subresource = name.contains('/');
        if resource["kind"] == *kind && resource["namespaced"] == false && !is_subresource {
            return Some(name);
        }
    }
    None
}

/// Returns a warning if the `present` Namespace only shares its name with the one that comes back.
fn other_namespace_note(step: &Step, present: &Value) -> Option<String> {
    // The copy of a namespace has no former uid, and needs no warning.
    let former_uid = step.manifest["metadata"]["annotations"][FORMER_UID].as_str()?;
    let metadata = &present["metadata"];
    if metadata["uid"] == former_uid || metadata["annotations"][FORMER_UID] == former_uid {
        return None;
    }
    Some(printable(&format!(
        "Namespace {} was created again, and may belong to another team. Its present users can read what is restored.",
        step.object.name
    )))
}

/// Returns a warning if somebody has created the Namespace again without its former labels.
fn missing_labels_note(step: &Step, present: &Value) -> Option<String> {
    let mut missing = Vec::new();
    for (key, value) in step.manifest["metadata"]["labels"].as_object()? {
        if present["metadata"]["labels"][key].is_null() {
            missing.push(format!("{key}={}", value.as_str()?));
        }
    }
    let was_never_deleted = present["metadata"]["uid"] == *step.uid;
    if missing.is_empty() || was_never_deleted {
        return None;
    }
    let name = &step.object.name;
    Some(printable(&format!(
        "Namespace {name} exists, and lacks labels that Pod Security, NetworkPolicies or webhooks may need. To add them, \
         run `kubectl label namespace {name} {}`.",
        missing.join(" ")
    )))
}
