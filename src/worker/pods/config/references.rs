//! Which ConfigMaps, Secrets and tokens a pod refers to. Pure.

use crate::view;
use k8s_openapi::api::core::v1::{Container, Pod, ServiceAccountTokenProjection};
use objects::config_check::ConfigResource;
use std::collections::BTreeSet;

/// How long a token is valid where its source does not say, as upstream's defaulting has it.
const TOKEN_SECONDS_DEFAULT: i64 = 3600;

/// A ConfigMap or Secret of the pod's namespace, by name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConfigRef {
    /// A ConfigMap, by its name.
    ConfigMap(String),
    /// A Secret, by its name.
    Secret(String),
}

impl ConfigRef {
    /// The object's resource and name.
    pub(super) fn resource_and_name(&self) -> (ConfigResource, &str) {
        match self {
            Self::ConfigMap(name) => (ConfigResource::ConfigMaps, name),
            Self::Secret(name) => (ConfigResource::Secrets, name),
        }
    }
}

/// The properties of a service account token that is bound to its pod.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TokenSpec {
    /// The audience; empty for the API server.
    pub audience: String,
    /// How long it is to be valid.
    pub seconds: i64,
}

impl TokenSpec {
    /// The token that a source of a projected volume asks for.
    pub fn of(source: &ServiceAccountTokenProjection) -> Self {
        let seconds = source.expiration_seconds.unwrap_or(TOKEN_SECONDS_DEFAULT);
        Self { audience: source.audience.clone().unwrap_or_default(), seconds }
    }
}

/// The ConfigMaps and Secrets that a pod's volumes refer to.
pub fn volume_references(pod: &Pod) -> BTreeSet<ConfigRef> {
    let mut references = BTreeSet::new();
    for volume in view::spec(pod).volumes.iter().flatten() {
        if let Some(name) = volume.config_map.as_ref().map(|source| source.name.clone()) {
            references.insert(ConfigRef::ConfigMap(name));
        }
        if let Some(name) = volume.secret.as_ref().and_then(|source| source.secret_name.clone()) {
            references.insert(ConfigRef::Secret(name));
        }
        for source in volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten()) {
            references.extend(source.config_map.iter().map(|source| ConfigRef::ConfigMap(source.name.clone())));
            references.extend(source.secret.iter().map(|source| ConfigRef::Secret(source.name.clone())));
        }
    }
    references
}

/// The Secrets with which a pod's images are pulled.
pub fn pull_references(pod: &Pod) -> BTreeSet<ConfigRef> {
    let secrets = view::spec(pod).image_pull_secrets.iter().flatten();
    secrets.filter(|secret| !secret.name.is_empty()).map(|secret| ConfigRef::Secret(secret.name.clone())).collect()
}

/// The tokens that a pod's volumes hold.
pub fn volume_tokens(pod: &Pod) -> BTreeSet<TokenSpec> {
    let projected = view::spec(pod).volumes.iter().flatten().filter_map(|volume| volume.projected.as_ref());
    let sources = projected.flat_map(|projected| projected.sources.iter().flatten());
    sources.filter_map(|source| source.service_account_token.as_ref()).map(TokenSpec::of).collect()
}

/// The ConfigMaps and Secrets that a container's environment refers to.
pub fn env_references(container: &Container) -> BTreeSet<ConfigRef> {
    let mut references = BTreeSet::new();
    for source in container.env_from.iter().flatten() {
        references.extend(source.config_map_ref.iter().map(|it| ConfigRef::ConfigMap(it.name.clone())));
        references.extend(source.secret_ref.iter().map(|it| ConfigRef::Secret(it.name.clone())));
    }
    for source in container.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref()) {
        references.extend(source.config_map_key_ref.iter().map(|it| ConfigRef::ConfigMap(it.name.clone())));
        references.extend(source.secret_key_ref.iter().map(|it| ConfigRef::Secret(it.name.clone())));
    }
    references
}
