//! The Kubernetes types that have a view. Each one's deserializer is compiled here, once.

use k8s_openapi::api::{
    apps, autoscaling, batch, certificates, core, discovery, networking, node, policy, rbac, storage,
};
use k8s_openapi::apimachinery::pkg::apis::meta;
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration;
use serde::Deserialize;

use crate::{Parser, View};

macro_rules! views {
    ($($kind:ty,)*) => {$(
        impl View for $kind {
            // The trait's default body would be compiled by each caller.
            #[inline(never)]
            fn read(parser: &mut Parser<'_>) -> serde_json::Result<Self> {
                Self::deserialize(parser)
            }
        }
    )*};
}

views! {
    serde_json::Value,
    crate::SlimPod,
    apiregistration::v1::APIService,
    meta::v1::APIResourceList,
    meta::v1::ObjectMeta,
    apps::v1::DaemonSet,
    apps::v1::Deployment,
    apps::v1::ReplicaSet,
    apps::v1::StatefulSet,
    autoscaling::v2::HorizontalPodAutoscaler,
    batch::v1::Job,
    certificates::v1::CertificateSigningRequest,
    core::v1::ConfigMap,
    Option<Vec<core::v1::ContainerPort>>,
    core::v1::Endpoints,
    core::v1::Event,
    core::v1::Namespace,
    core::v1::Node,
    core::v1::PersistentVolume,
    core::v1::PersistentVolumeClaim,
    core::v1::Pod,
    core::v1::PodSpec,
    core::v1::PodStatus,
    core::v1::PodTemplateSpec,
    core::v1::ReplicationController,
    core::v1::Secret,
    core::v1::Service,
    Option<Vec<core::v1::Taint>>,
    discovery::v1::EndpointSlice,
    networking::v1::Ingress,
    networking::v1::IngressClass,
    networking::v1::NetworkPolicy,
    networking::v1::ServiceCIDR,
    node::v1::RuntimeClass,
    policy::v1::PodDisruptionBudget,
    rbac::v1::RoleRef,
    Option<Vec<rbac::v1::Subject>>,
    storage::v1::CSIDriver,
    storage::v1::CSINode,
    storage::v1::CSIStorageCapacity,
    storage::v1::StorageClass,
    storage::v1::VolumeAttachment,
}
