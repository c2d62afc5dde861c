//! The request with which an agent asks a master which of its cached ConfigMaps and Secrets are unchanged.

use serde::{Deserialize, Serialize};

/// The path that agents post a [`Request`] to.
pub const PATH: &str = "/barque/v1/config-check";

/// The field of a heartbeat's response that is `true` if the master serves the check.
pub const HEARTBEAT_FIELD: &str = "checksConfigs";

/// The body of the request.
#[derive(Debug, Serialize, Deserialize)]
pub struct Request {
    /// The objects in the agent's cache.
    pub objects: Vec<CachedObject>,
}

/// The body of the response.
#[derive(Debug, Serialize, Deserialize)]
pub struct Response {
    /// For each object of the request, in order, whether the master has the same version.
    pub unchanged: Vec<bool>,
}

/// The version of an object that an agent has.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CachedObject {
    /// Whether the object is a ConfigMap or a Secret.
    pub resource: ConfigResource,
    /// The object's namespace.
    pub namespace: String,
    /// The object's name.
    pub name: String,
    /// The uid of the cached copy.
    pub uid: String,
    /// The resource version of the cached copy.
    pub resource_version: String,
}

/// The resources that can be checked.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConfigResource {
    /// ConfigMaps.
    ConfigMaps,
    /// Secrets.
    Secrets,
}

impl ConfigResource {
    /// The resource's name in paths of the API.
    pub fn plural(self) -> &'static str {
        match self {
            Self::ConfigMaps => "configmaps",
            Self::Secrets => "secrets",
        }
    }
}
