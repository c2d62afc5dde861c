//! Asks a master in one request which cached ConfigMaps and Secrets are unchanged.

use client::{Call, Client};
use http::Method;
use serde_json::{Value, json};

use super::references::ConfigRef;
use crate::limits::CONFIG_DEADLINE;

/// Identifies the content of one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Version {
    uid: String,
    resource_version: String,
    /// Changes with each restore or rollback of the cluster, after which a resource version can name other content.
    pub history: String,
}

/// An object in the cache.
pub(super) struct CachedObject {
    pub namespace: String,
    pub reference: ConfigRef,
    pub version: Version,
}

impl Version {
    /// The version of an object that was read in `history`.
    pub fn of(object: &Value, history: String) -> Option<Self> {
        let uid = object["metadata"]["uid"].as_str()?.to_owned();
        let resource_version = object["metadata"]["resourceVersion"].as_str()?.to_owned();
        Some(Self { uid, resource_version, history })
    }
}

/// Those of `objects` that a master has in the same version.
pub(super) async fn unchanged(client: &Client, objects: Vec<CachedObject>) -> Result<Vec<CachedObject>, client::Error> {
    let describe = |object: &CachedObject| {
        let (resource, name) = object.reference.resource_and_name();
        json!({
            "resource": resource,
            "namespace": object.namespace,
            "name": name,
            "uid": object.version.uid,
            "resourceVersion": object.version.resource_version,
        })
    };
    let request = json!({"objects": Vec::from_iter(objects.iter().map(describe))});
    let call = Call::new(Method::POST, "/barque/v1/config-check").json(&request).deadline(CONFIG_DEADLINE).repeatable();
    let answer = client.json(call).await?;
    let verdicts = answer["unchanged"].as_array().into_iter().flatten();
    Ok(objects.into_iter().zip(verdicts).filter(|(_, verdict)| **verdict == true).map(|(object, _)| object).collect())
}
