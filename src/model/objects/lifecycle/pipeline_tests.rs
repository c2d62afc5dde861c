//! The whole write path with randomly damaged objects: nothing panics, and accepted objects are stable.

use serde_json::{Value, json};

use super::*;
use crate::kinds::tests::samples::samples;
use crate::{Object, canonical, defaulting, kind, validation};

const NOW: &str = "2026-07-24T08:00:00Z";
const ROUNDS: u64 = 60_000;

/// A small generator of its own, so that a failure is reproduced by its seed alone.
struct Dice(u64);

impl Dice {
    fn below(&mut self, sides: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % sides
    }
}

/// Replaces one value somewhere inside by junk, or adds a field.
fn damage(value: &mut Value, dice: &mut Dice) {
    let junk = [
        json!(null),
        json!(true),
        json!(0),
        json!(-1),
        json!(1.5),
        json!(""),
        json!("x"),
        json!("A b"),
        json!("9".repeat(70)),
        json!([]),
        json!([null]),
        json!({}),
        json!({"": null}),
        json!(["x", "x"]),
        json!(i64::MAX),
        json!("100%"),
        json!(["orphan"]),
        json!("b"),
        json!(7),
        json!({"a": "b"}),
    ];
    let width = match value {
        Value::Object(map) => map.len(),
        Value::Array(list) => list.len(),
        _ => 0,
    };
    if width == 0 || dice.below(8) == 0 {
        // Mostly junk of the right type: the wrong one seldom gets past decoding.
        let alike: Vec<&Value> =
            junk.iter().filter(|junk| std::mem::discriminant(*junk) == std::mem::discriminant(value)).collect();
        let junk = if alike.is_empty() || dice.below(4) == 0 {
            &junk[dice.below(junk.len())]
        } else {
            alike[dice.below(alike.len())]
        };
        let junk = junk.clone();
        match value {
            Value::Object(map) if dice.below(2) == 0 => drop(map.insert("status".into(), junk)),
            other => *other = junk,
        }
        return;
    }
    let at = dice.below(width);
    match value {
        Value::Object(map) => damage(map.values_mut().nth(at).unwrap(), dice),
        Value::Array(list) => damage(&mut list[at], dice),
        _ => unreachable!("a scalar has no width"),
    }
}

/// Takes a value the way of a create, an update and a delete.
fn travel(kind: &Kind, value: Value, seed: u64) -> bool {
    let Ok((mut value, _)) = canonical::decode_value(kind, value) else { return false };
    canonical::canonicalize(kind, &mut value).unwrap_or_else(|status| panic!("seed {seed}: decoded, yet {status}"));
    defaulting::apply(kind, &mut value);
    defaulting::admission_defaults(kind, &mut value);
    if prepare_create(kind, &mut value, "u", NOW, "abcde").is_err() {
        return false;
    }
    canonical::canonicalize(kind, &mut value).unwrap_or_else(|status| panic!("seed {seed}: decoded, yet {status}"));
    let mut again = value.clone();
    canonical::canonicalize(kind, &mut again).unwrap();
    assert_eq!(again, value, "seed {seed}: canonical form is stable");
    if !validation::create(kind, &value).is_empty() {
        return false;
    }
    let object = Object::new(kind, &value).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
    let stored = object.to_value(7).unwrap();
    let (decoded, warnings) =
        canonical::decode(kind, &object.to_json(7)).unwrap_or_else(|status| panic!("seed {seed}: {status}"));
    assert_eq!(warnings, [], "seed {seed}");
    // A client that writes back what it read changes nothing.
    let mut same = decoded;
    defaulting::apply(kind, &mut same);
    canonical::canonicalize(kind, &mut same).unwrap();
    for door in [None, Some("status")] {
        let mut same = same.clone();
        let changed =
            prepare_update(kind, &stored, &mut same, door).unwrap_or_else(|status| panic!("seed {seed}: {status}"));
        assert!(!changed, "seed {seed} {door:?}:\n{stored}\n{same}");
        assert_eq!(validation::update(kind, &stored, &same), [], "seed {seed} {door:?}: {stored}");
    }
    match prepare_delete(kind, &stored, &DeleteOptions::default(), NOW)
        .unwrap_or_else(|status| panic!("seed {seed}: {status}"))
    {
        Deletion::Update(marked) => {
            assert!(marked["metadata"]["deletionTimestamp"].is_string(), "seed {seed}");
            let again = prepare_delete(kind, &marked, &DeleteOptions::default(), NOW).unwrap();
            assert_eq!(again, Deletion::Unchanged, "seed {seed}: a second delete changes nothing");
        }
        Deletion::Remove => {}
        Deletion::Unchanged => panic!("seed {seed}: the first delete does nothing"),
    }
    view(&object, kind, seed);
    true
}

/// What passed validation decodes into its typed view.
fn view(object: &Object, kind: &Kind, seed: u64) {
    use k8s_openapi::api::{
        admissionregistration, apps, autoscaling, batch, certificates, coordination, core, discovery, flowcontrol,
        networking, node, policy, rbac, resource, scheduling, storage,
    };
    use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1 as extensions;
    use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1 as registration;
    let bytes = &object.bytes();
    let fits = match kind.kind.as_str() {
        "Pod" => serde_json::from_slice::<core::v1::Pod>(bytes).map(drop),
        "ConfigMap" => serde_json::from_slice::<core::v1::ConfigMap>(bytes).map(drop),
        "Secret" => serde_json::from_slice::<core::v1::Secret>(bytes).map(drop),
        "ServiceAccount" => serde_json::from_slice::<core::v1::ServiceAccount>(bytes).map(drop),
        "Namespace" => serde_json::from_slice::<core::v1::Namespace>(bytes).map(drop),
        "Node" => serde_json::from_slice::<core::v1::Node>(bytes).map(drop),
        "Event" => serde_json::from_slice::<core::v1::Event>(bytes).map(drop),
        "Service" => serde_json::from_slice::<core::v1::Service>(bytes).map(drop),
        "Endpoints" => serde_json::from_slice::<core::v1::Endpoints>(bytes).map(drop),
        "PersistentVolume" => serde_json::from_slice::<core::v1::PersistentVolume>(bytes).map(drop),
        "PersistentVolumeClaim" => serde_json::from_slice::<core::v1::PersistentVolumeClaim>(bytes).map(drop),
        "ResourceQuota" => serde_json::from_slice::<core::v1::ResourceQuota>(bytes).map(drop),
        "LimitRange" => serde_json::from_slice::<core::v1::LimitRange>(bytes).map(drop),
        "ReplicationController" => serde_json::from_slice::<core::v1::ReplicationController>(bytes).map(drop),
        "PodTemplate" => serde_json::from_slice::<core::v1::PodTemplate>(bytes).map(drop),
        "Deployment" => serde_json::from_slice::<apps::v1::Deployment>(bytes).map(drop),
        "ReplicaSet" => serde_json::from_slice::<apps::v1::ReplicaSet>(bytes).map(drop),
        "StatefulSet" => serde_json::from_slice::<apps::v1::StatefulSet>(bytes).map(drop),
        "DaemonSet" => serde_json::from_slice::<apps::v1::DaemonSet>(bytes).map(drop),
        "ControllerRevision" => serde_json::from_slice::<apps::v1::ControllerRevision>(bytes).map(drop),
        "Job" => serde_json::from_slice::<batch::v1::Job>(bytes).map(drop),
        "CronJob" => serde_json::from_slice::<batch::v1::CronJob>(bytes).map(drop),
        "HorizontalPodAutoscaler" => {
            serde_json::from_slice::<autoscaling::v2::HorizontalPodAutoscaler>(bytes).map(drop)
        }
        "PodDisruptionBudget" => serde_json::from_slice::<policy::v1::PodDisruptionBudget>(bytes).map(drop),
        "Role" => serde_json::from_slice::<rbac::v1::Role>(bytes).map(drop),
        "ClusterRole" => serde_json::from_slice::<rbac::v1::ClusterRole>(bytes).map(drop),
        "RoleBinding" => serde_json::from_slice::<rbac::v1::RoleBinding>(bytes).map(drop),
        "ClusterRoleBinding" => serde_json::from_slice::<rbac::v1::ClusterRoleBinding>(bytes).map(drop),
        "Ingress" => serde_json::from_slice::<networking::v1::Ingress>(bytes).map(drop),
        "IngressClass" => serde_json::from_slice::<networking::v1::IngressClass>(bytes).map(drop),
        "NetworkPolicy" => serde_json::from_slice::<networking::v1::NetworkPolicy>(bytes).map(drop),
        "ServiceCIDR" => serde_json::from_slice::<networking::v1::ServiceCIDR>(bytes).map(drop),
        "IPAddress" => serde_json::from_slice::<networking::v1::IPAddress>(bytes).map(drop),
        "EndpointSlice" => serde_json::from_slice::<discovery::v1::EndpointSlice>(bytes).map(drop),
        "Lease" => serde_json::from_slice::<coordination::v1::Lease>(bytes).map(drop),
        "StorageClass" => serde_json::from_slice::<storage::v1::StorageClass>(bytes).map(drop),
        "VolumeAttributesClass" => serde_json::from_slice::<storage::v1::VolumeAttributesClass>(bytes).map(drop),
        "VolumeAttachment" => serde_json::from_slice::<storage::v1::VolumeAttachment>(bytes).map(drop),
        "CSIDriver" => serde_json::from_slice::<storage::v1::CSIDriver>(bytes).map(drop),
        "CSINode" => serde_json::from_slice::<storage::v1::CSINode>(bytes).map(drop),
        "CSIStorageCapacity" => serde_json::from_slice::<storage::v1::CSIStorageCapacity>(bytes).map(drop),
        "PriorityClass" => serde_json::from_slice::<scheduling::v1::PriorityClass>(bytes).map(drop),
        "RuntimeClass" => serde_json::from_slice::<node::v1::RuntimeClass>(bytes).map(drop),
        "CertificateSigningRequest" => {
            serde_json::from_slice::<certificates::v1::CertificateSigningRequest>(bytes).map(drop)
        }
        "ClusterTrustBundle" => serde_json::from_slice::<certificates::v1::ClusterTrustBundle>(bytes).map(drop),
        "PodCertificateRequest" => serde_json::from_slice::<certificates::v1::PodCertificateRequest>(bytes).map(drop),
        "MutatingWebhookConfiguration" => {
            serde_json::from_slice::<admissionregistration::v1::MutatingWebhookConfiguration>(bytes).map(drop)
        }
        "ValidatingWebhookConfiguration" => {
            serde_json::from_slice::<admissionregistration::v1::ValidatingWebhookConfiguration>(bytes).map(drop)
        }
        "ValidatingAdmissionPolicy" => {
            serde_json::from_slice::<admissionregistration::v1::ValidatingAdmissionPolicy>(bytes).map(drop)
        }
        "ValidatingAdmissionPolicyBinding" => {
            serde_json::from_slice::<admissionregistration::v1::ValidatingAdmissionPolicyBinding>(bytes).map(drop)
        }
        "MutatingAdmissionPolicy" => {
            serde_json::from_slice::<admissionregistration::v1::MutatingAdmissionPolicy>(bytes).map(drop)
        }
        "MutatingAdmissionPolicyBinding" => {
            serde_json::from_slice::<admissionregistration::v1::MutatingAdmissionPolicyBinding>(bytes).map(drop)
        }
        "FlowSchema" => serde_json::from_slice::<flowcontrol::v1::FlowSchema>(bytes).map(drop),
        "PriorityLevelConfiguration" => {
            serde_json::from_slice::<flowcontrol::v1::PriorityLevelConfiguration>(bytes).map(drop)
        }
        "ResourceClaim" => serde_json::from_slice::<resource::v1::ResourceClaim>(bytes).map(drop),
        "ResourceClaimTemplate" => serde_json::from_slice::<resource::v1::ResourceClaimTemplate>(bytes).map(drop),
        "DeviceClass" => serde_json::from_slice::<resource::v1::DeviceClass>(bytes).map(drop),
        "ResourceSlice" => serde_json::from_slice::<resource::v1::ResourceSlice>(bytes).map(drop),
        "DeviceTaintRule" => serde_json::from_slice::<resource::v1::DeviceTaintRule>(bytes).map(drop),
        "CustomResourceDefinition" => serde_json::from_slice::<extensions::CustomResourceDefinition>(bytes).map(drop),
        "APIService" => serde_json::from_slice::<registration::APIService>(bytes).map(drop),
        other => panic!("no view of {other} is tested"),
    };
    fits.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
}

#[test]
fn samples_of_every_kind_pass_the_write_pipeline() {
    let samples = samples();
    assert_eq!(samples.len(), kind::stored().count());
    for value in samples {
        let kind = kind::by_kind(value["apiVersion"].as_str().unwrap(), value["kind"].as_str().unwrap()).unwrap();
        assert!(travel(kind, value.clone(), 0), "{value}");
    }
}

#[test]
fn corrupted_samples_are_rejected_or_handled_safely() {
    let samples = samples();
    let mut arrived = 0;
    for seed in 1..=ROUNDS {
        let mut dice = Dice(seed);
        let sample = &samples[dice.below(samples.len())];
        let kind = kind::by_kind(sample["apiVersion"].as_str().unwrap(), sample["kind"].as_str().unwrap()).unwrap();
        let mut value = sample.clone();
        for _ in 0..=dice.below(3) {
            damage(&mut value, &mut dice);
        }
        arrived += u64::from(travel(kind, value, seed));
    }
    assert!(arrived > ROUNDS / 10 && arrived < ROUNDS * 9 / 10, "{arrived} of {ROUNDS} arrived");
}

#[test]
fn body_at_the_depth_limit_is_decoded_on_a_1_mib_stack() {
    let levels = canonical::DEPTH_MAX - 2;
    let body = format!("{{\"a\":{}{}}}", "{\"b\":".repeat(levels) + "1", "}".repeat(levels));
    let run = move || {
        let pod = kind::by_kind("v1", "Pod").unwrap();
        let (mut value, warnings) = canonical::decode(pod, body.as_bytes()).unwrap();
        assert_eq!(warnings.len(), 1);
        canonical::canonicalize(pod, &mut value).unwrap();
        value.get("a").is_none()
    };
    // Half of what a thread of the server has.
    let thread = std::thread::Builder::new().stack_size(1024 * 1024).spawn(run).unwrap();
    assert!(thread.join().unwrap());
}
