//! Asks a master in one request which cached ConfigMaps and Secrets are unchanged.

use client::{Call, Client};
use http::Method;
use objects::config_check;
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

impl CachedObject {
    fn to_request(&self) -> config_check::CachedObject {
        let (resource, name) = self.reference.resource_and_name();
        config_check::CachedObject {
            resource,
            namespace: self.namespace.clone(),
            name: name.to_owned(),
            uid: self.version.uid.clone(),
            resource_version: self.version.resource_version.clone(),
        }
    }
}

/// Returns the objects that a master has in the same version. A malformed response confirms none.
pub(super) async fn unchanged(client: &Client, objects: Vec<CachedObject>) -> Result<Vec<CachedObject>, client::Error> {
    let request = config_check::Request { objects: objects.iter().map(CachedObject::to_request).collect() };
    let call = Call::new(Method::POST, config_check::PATH).json(&json!(request)).deadline(CONFIG_DEADLINE).repeatable();
    let Ok(config_check::Response { unchanged }) = serde_json::from_value(client.json(call).await?) else {
        return Ok(Vec::new());
    };
    let mut confirmed = Vec::new();
    for (object, is_unchanged) in objects.into_iter().zip(unchanged) {
        if is_unchanged {
            confirmed.push(object);
        }
    }
    Ok(confirmed)
}
