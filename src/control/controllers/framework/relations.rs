//! The relations by which [`Indexes`](crate::framework::indexes::Indexes) finds objects. Pure.

use std::sync::LazyLock;

use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod, Service};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use network_model::floating;
use network_model::floating::{RECORDS, Record};
use objects::allocation::{POD_RANGES, POD_RANGES_IPV6, PodRanges};
use objects::{Key, Resource};
use placement::claims::{COPY_OF, MADE, SNAPSHOTS, UsedClaim};
use serde::Deserialize;
use serde_json::Value;
use state::Stored;

use crate::pods::is_terminal;

pub(crate) const CLAIMS: &str = "persistentvolumeclaims";
pub(crate) const VOLUMES: &str = "persistentvolumes";
pub(crate) const ATTACHMENTS: &str = "volumeattachments.storage.k8s.io";

/// The resources whose objects have relations.
pub(crate) static RESOURCES: LazyLock<[Resource; 10]> = LazyLock::new(|| {
    ["pods", "nodes", "services", CLAIMS, VOLUMES, ATTACHMENTS, SNAPSHOTS, POD_RANGES, POD_RANGES_IPV6, RECORDS]
        .map(Resource::from)
});

/// A property of an object, mostly a reference to another one.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Relation {
    /// A pod that has terminated and is not being deleted.
    Terminated,
    /// A pod that uses any claim.
    UsesClaims,
    /// A pod that uses this claim.
    UsesClaim(Key),
    /// A claim that is not bound yet.
    Unbound,
    /// A claim that is bound to this volume, or has lost it.
    BoundTo(String),
    /// A volume that names no claim.
    Free,
    /// A volume that names this claim.
    ReservedFor(Key),
    /// A volume that is being moved.
    Moving,
    /// A volume that is being made from the snapshot with this handle.
    CopyOf(String),
    /// A claim or volume that names this VolumeAttributesClass.
    UsesAttributesClass(String),
    /// An attachment to this node.
    AttachedTo(String),
    /// An attachment of this volume.
    Attaches(String),
    /// A snapshot of this claim.
    SnapshotOf(Key),
    /// A Service of type LoadBalancer without a class.
    Balanced,
    /// Such a Service that may be waiting for a floating address.
    AwaitsAddress,
    /// Such a Service of this namespace that shares its floating address by this key.
    SharesAddress(String, String),
    /// The record of a floating address of this Service.
    AddressOf(Key),
    /// The record of a floating address that this node holds.
    HeldBy(String),
    /// The record of a floating address that no node can serve.
    Unserved,
    /// A Service whose load balancer is the nodes.
    LoadBalancer,
    /// Such a Service with this protocol and port.
    BalancesPort(String, i32),
    /// A Node with so many ranges of pod addresses.
    RangeCount(usize),
    /// The record of a range of pod addresses of this Node.
    RangeOf(String),
}

/// The relations of an object; none if it cannot be decoded.
pub(crate) fn of(stored: &Stored) -> Vec<Relation> {
    let relations = match stored.key.resource.as_str() {
        "pods" => Some(of_pod(stored)),
        "nodes" => Some(vec![Relation::RangeCount(range_count(stored))]),
        "services" => stored.typed::<Service>().ok().filter(|one| is_balanced(one)).map(|one| of_load_balancer(&one)),
        RECORDS => stored.decode::<Record>().ok().map(of_floating_address),
        CLAIMS => stored.typed::<PersistentVolumeClaim>().ok().map(|claim| {
            vec![
                placement::claims::bound_or_lost_volume(&claim)
                    .map_or(Relation::Unbound, |name| Relation::BoundTo(name.to_owned())),
            ]
        }),
        VOLUMES => stored.typed::<PersistentVolume>().ok().map(|volume| {
            let moving = placement::claims::move_of(&volume).map(|_| Relation::Moving);
            let claim = reserved_for(&volume).map_or(Relation::Free, Relation::ReservedFor);
            [claim].into_iter().chain(moving).chain(copy_of(&volume).map(Relation::CopyOf)).collect()
        }),
        ATTACHMENTS => stored.typed::<VolumeAttachment>().ok().map(|attachment| {
            let volume = attachment.spec.source.persistent_volume_name.clone().map(Relation::Attaches);
            volume.into_iter().chain([Relation::AttachedTo(attachment.spec.node_name.clone())]).collect()
        }),
        SNAPSHOTS => {
            let claim = stored.decode::<Value>().ok().and_then(|snapshot| snapshot_source(&snapshot));
            claim.map(|claim| vec![Relation::SnapshotOf(claim)])
        }
        POD_RANGES | POD_RANGES_IPV6 => {
            let record = stored.decode::<Value>().ok();
            record.as_ref().and_then(PodRanges::named_by).map(|node| vec![Relation::RangeOf(node.to_owned())])
        }
        _ => None,
    };
    let mut relations = relations.unwrap_or_default();
    relations.extend(attributes_classes(stored).into_iter().map(Relation::UsesAttributesClass));
    relations
}

/// The VolumeAttributesClasses that a claim or volume has, or is changing to.
pub(crate) fn attributes_classes(stored: &Stored) -> Vec<String> {
    let names = match stored.key.resource.as_str() {
        CLAIMS => stored.typed::<PersistentVolumeClaim>().ok().map(|claim| {
            let status = claim.status.as_ref();
            vec![
                claim.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.clone()),
                status.and_then(|status| status.current_volume_attributes_class_name.clone()),
                status.and_then(|it| it.modify_volume_status.as_ref()?.target_volume_attributes_class_name.clone()),
            ]
        }),
        VOLUMES => stored
            .typed::<PersistentVolume>()
            .ok()
            .map(|volume| vec![volume.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.clone())]),
        _ => None,
    };
    names.into_iter().flatten().flatten().filter(|name| !name.is_empty()).collect()
}

fn of_pod(pod: &Stored) -> Vec<Relation> {
    let claims = claims_of(pod);
    let any = (!claims.is_empty()).then_some(Relation::UsesClaims);
    let terminated = (is_terminal(pod) && !pod.meta().deleting).then_some(Relation::Terminated);
    let each = claims.iter().map(|claim| Relation::UsesClaim(Key::new(CLAIMS, &pod.key.namespace, &claim.name)));
    each.chain(any).chain(terminated).collect()
}

fn of_load_balancer(service: &Service) -> Vec<Relation> {
    let reason = floating_condition(service).map(|condition| condition.reason.as_str());
    let mut relations = vec![Relation::Balanced];
    relations.extend(reason.filter(|reason| *reason != floating::ASSIGNED).map(|_| Relation::AwaitsAddress));
    relations.extend(sharing(service));
    if reason.is_none_or(|reason| reason == floating::NODE_ADDRESSES) {
        relations.push(Relation::LoadBalancer);
        relations.extend(ports(service).map(|(protocol, port)| Relation::BalancesPort(protocol, port)));
    }
    relations
}

fn of_floating_address(Record { spec, status }: Record) -> Vec<Relation> {
    let services = spec.services.iter().map(|one| Relation::AddressOf(Key::new("services", &one.namespace, &one.name)));
    let unserved = (status.reason == floating::NO_ELIGIBLE_NODE).then_some(Relation::Unserved);
    services.chain(status.holder.map(Relation::HeldBy)).chain(unserved).collect()
}

/// The claims that a pod uses.
pub(crate) fn claims_of(pod: &Stored) -> Vec<UsedClaim> {
    // Most pods have none, and a search of the JSON is much faster than decoding it.
    let may_have = |json: &str| json.contains("\"persistentVolumeClaim\"") || json.contains("\"ephemeral\"");
    if !std::str::from_utf8(&pod.object.bytes()).is_ok_and(may_have) {
        return Vec::new();
    }
    pod.typed::<Pod>().map(|pod| placement::claims::of_pod(&pod).collect()).unwrap_or_default()
}

/// The number of a Node's ranges of pod addresses.
fn range_count(node: &Stored) -> usize {
    #[derive(Deserialize)]
    struct Node {
        spec: Value,
    }

    impl views::View for Node {}

    let count = |node: Node| objects::allocation::pod_ranges(&serde_json::json!({"spec": node.spec})).len();
    node.decode().map_or(0, count)
}

/// The claim that a volume names.
pub(crate) fn reserved_for(volume: &PersistentVolume) -> Option<Key> {
    let claim = volume.spec.as_ref()?.claim_ref.as_ref()?;
    Some(Key::new(CLAIMS, claim.namespace.as_deref()?, claim.name.as_deref()?))
}

/// The handle of the snapshot that a volume is being made from.
pub(crate) fn copy_of(volume: &PersistentVolume) -> Option<String> {
    let is_made = volume.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(MADE));
    let attributes = volume.spec.as_ref()?.csi.as_ref()?.volume_attributes.as_ref()?;
    // Without a claim no pod will ever need it.
    let is_released = volume.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Released"));
    attributes.get(COPY_OF).filter(|_| !is_made && !is_released).cloned()
}

/// The claim that a VolumeSnapshot is taken of.
pub(crate) fn snapshot_source(snapshot: &Value) -> Option<Key> {
    let name = snapshot["spec"]["source"]["persistentVolumeClaimName"].as_str()?;
    Some(Key::new(CLAIMS, snapshot["metadata"]["namespace"].as_str()?, name))
}

/// Whether a Service is of type LoadBalancer and has no class, so that the nodes take its traffic.
pub(crate) fn is_balanced(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| {
        spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.as_deref().is_none_or(str::is_empty)
    })
}

/// Whether only nodes with ready endpoints take the traffic of a Service.
pub(crate) fn is_local(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.external_traffic_policy.as_deref() == Some("Local"))
}

/// The condition that says whether a Service has a floating address.
pub(crate) fn floating_condition(service: &Service) -> Option<&Condition> {
    service.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == floating::CONDITION)
}

/// The relation of the Services with which a Service may share a floating address.
pub(crate) fn sharing(service: &Service) -> Option<Relation> {
    let key = floating::sharing_key(service)?;
    Some(Relation::SharesAddress(service.metadata.namespace.clone()?, key.to_owned()))
}

/// The protocols and ports of a Service.
pub(crate) fn ports(service: &Service) -> impl Iterator<Item = (String, i32)> {
    let ports = service.spec.as_ref().and_then(|spec| spec.ports.as_deref()).unwrap_or_default();
    ports.iter().map(|port| (port.protocol.clone().unwrap_or_else(|| "TCP".into()), port.port))
}
