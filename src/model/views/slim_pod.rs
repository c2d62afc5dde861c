//! A pod without its annotations and managed fields, which decodes faster than a whole one.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, PodSpec, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference, Time};
use serde::Deserialize;

/// A pod without the large parts of its metadata.
#[derive(Debug, Deserialize)]
pub struct SlimPod {
    metadata: SlimMetadata,
    spec: Option<PodSpec>,
    status: Option<PodStatus>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SlimMetadata {
    name: Option<String>,
    namespace: Option<String>,
    uid: Option<String>,
    labels: Option<BTreeMap<String, String>>,
    owner_references: Option<Vec<OwnerReference>>,
    deletion_timestamp: Option<Time>,
}

impl From<SlimPod> for Pod {
    fn from(SlimPod { metadata, spec, status }: SlimPod) -> Self {
        let SlimMetadata { name, namespace, uid, labels, owner_references, deletion_timestamp } = metadata;
        let metadata =
            ObjectMeta { name, namespace, uid, labels, owner_references, deletion_timestamp, ..ObjectMeta::default() };
        Self { metadata, spec, status }
    }
}
