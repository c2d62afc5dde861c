//! Creation, update and deletion of kinds with rules of their own, and conversion between API versions.

use serde_json::{Value, json};

use super::{NOW, created, of, updated};
use crate::lifecycle::{DeleteOptions, Deletion, prepare_delete};
use crate::selector::Fields;
use crate::{IndexedMeta, Key, canonical, kind, validation};

#[test]
fn service_update_keeps_allocated_ips_and_ports() {
    let mut old = created("Service", json!({}));
    old["spec"]["clusterIP"] = json!("10.0.0.5");
    old["spec"]["clusterIPs"] = json!(["10.0.0.5"]);
    old["spec"]["ipFamilies"] = json!(["IPv4"]);
    old["spec"]["ports"][0]["nodePort"] = json!(30080);
    // A client that knows nothing of what was allotted writes its manifest again.
    let bare = json!({"spec": {"clusterIP": null, "clusterIPs": null, "ipFamilies": null, "ports": [{"name": "http", "port": 80}]}});
    let again = updated("Service", &old, bare.clone(), None);
    assert_eq!(again["spec"]["clusterIP"], "10.0.0.5");
    assert_eq!(again["spec"]["clusterIPs"], json!(["10.0.0.5"]));
    assert_eq!(again["spec"]["ipFamilies"], json!(["IPv4"]));
    assert_eq!(again["spec"]["ports"][0]["nodePort"], 30080);
    // Without ports on nodes there is nothing to keep.
    let inside = updated("Service", &old, json!({"spec": {"type": "ClusterIP", "externalTrafficPolicy": null}}), None);
    assert_eq!(inside["spec"]["ports"][0].get("nodePort"), None);
    assert_eq!(inside["spec"]["clusterIP"], "10.0.0.5");
    let named =
        updated("Service", &old, json!({"spec": {"type": "ExternalName", "externalName": "a.example.com"}}), None);
    assert_eq!((named["spec"].get("clusterIP"), named["spec"].get("ipFamilies")), (None, None));
}

#[test]
fn service_that_stops_being_a_load_balancer_loses_its_addresses_in_the_same_write() {
    let mut old = created("Service", json!({"spec": {"type": "LoadBalancer"}}));
    let conditions = json!([{"type": "Ready", "status": "True"}]);
    let balancer = json!({"ingress": [{"ip": "192.0.2.1", "ipMode": "VIP"}]});
    old["status"] = json!({"conditions": conditions, "loadBalancer": balancer});
    let labeled = updated("Service", &old, json!({"metadata": {"labels": {"a": "b"}}}), None);
    assert_eq!(labeled["status"], old["status"]);
    for ty in ["ClusterIP", "NodePort", "ExternalName"] {
        let changed = updated("Service", &old, json!({"spec": {"type": ty}}), None);
        assert_eq!(changed["status"], json!({"conditions": conditions, "loadBalancer": {}}), "{ty}");
    }
}

#[test]
fn status_write_cannot_approve_a_csr() {
    let old = created("CertificateSigningRequest", json!({"spec": {"username": "somebody else"}}));
    assert_eq!((old["spec"].get("username"), old["spec"].get("extra")), (None, None));
    let approval = json!({"type": "Approved", "status": "True"});
    let failure = json!({"type": "Failed", "status": "True"});
    let patch = json!({"status": {"conditions": [approval, failure], "certificate": "AA=="}});
    let approved = updated("CertificateSigningRequest", &old, patch.clone(), Some("approval"));
    assert_eq!(approved["status"], json!({"conditions": [approval, failure]}));
    // What was decided stays as it was; more of it than there was the API server refuses.
    let other = json!({"type": "Approved", "status": "True", "reason": "Other"});
    let later = json!({"status": {"conditions": [failure, other], "certificate": "AA=="}});
    let status = updated("CertificateSigningRequest", &approved, later, Some("status"));
    assert_eq!(status["status"], json!({"conditions": [approval, failure], "certificate": "AA=="}));
    assert_eq!(updated("CertificateSigningRequest", &old, patch, None), old);
}

#[test]
fn csr_spec_is_preserved_on_update() {
    let mut old = created("CertificateSigningRequest", json!({}));
    old["spec"]["username"] = json!("somebody");
    old["spec"]["groups"] = json!(["system:authenticated"]);
    // A manifest that is applied again has no requestor; and the request itself cannot be replaced.
    let again = json!({"spec": {"username": null, "groups": null, "usages": ["server auth"]}});
    assert_eq!(updated("CertificateSigningRequest", &old, again, None), old);
}

#[test]
fn pod_update_keeps_default_node_failure_tolerations() {
    let kind = of("Pod");
    let mut old = created("Pod", json!({"spec": {"tolerations": null}}));
    crate::defaulting::admission_defaults(kind, &mut old);
    let taints = |pod: &Value| -> Vec<String> {
        let all = pod["spec"]["tolerations"].as_array().into_iter().flatten();
        all.map(|one| one["key"].as_str().unwrap_or("").rsplit('/').next().unwrap_or("").to_owned()).collect()
    };
    assert_eq!(taints(&old), ["not-ready", "unreachable"]);
    let gpu = json!([{"key": "gpu", "operator": "Exists"}]);
    let new = updated("Pod", &old, json!({"spec": {"tolerations": gpu}}), None);
    assert_eq!(taints(&new), ["gpu", "not-ready", "unreachable"]);
    assert_eq!(validation::update(kind, &old, &new), []);
    // In its own way is in its own way.
    let own = json!([{"operator": "Exists"}]);
    assert_eq!(taints(&updated("Pod", &new, json!({"spec": {"tolerations": own}}), None)), [""]);
    // The other doors leave them alone.
    assert_eq!(updated("Pod", &old, json!({"spec": {"tolerations": null}}), Some("status")), old);
}

#[test]
fn jobs_and_replication_controllers_orphan_dependents_by_default() {
    for (name, held) in [("Job", true), ("ReplicationController", true), ("CronJob", false), ("StatefulSet", false)] {
        let mut object = created(name, json!({}));
        object["metadata"].as_object_mut().unwrap().remove("finalizers");
        let found = prepare_delete(of(name), &object, &DeleteOptions::default(), NOW).unwrap();
        let orphaned =
            matches!(&found, Deletion::Update(value) if value["metadata"]["finalizers"] == json!(["orphan"]));
        assert_eq!(orphaned, held, "{name}: {found:?}");
    }
}

/// Kinds whose changes upstream counts.
const COUNTED: &str = "Pod PodTemplate ReplicationController Deployment ReplicaSet StatefulSet DaemonSet Job CronJob \
                       HorizontalPodAutoscaler PodDisruptionBudget Ingress IngressClass NetworkPolicy EndpointSlice \
                       CSIDriver PriorityClass MutatingWebhookConfiguration ValidatingWebhookConfiguration \
                       ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding MutatingAdmissionPolicy \
                       MutatingAdmissionPolicyBinding FlowSchema PriorityLevelConfiguration DeviceClass ResourceSlice \
                       DeviceTaintRule CustomResourceDefinition";

#[test]
fn generation_increments_for_the_same_kinds_as_upstream() {
    let mut counted: Vec<String> = Vec::new();
    for sample in super::samples::samples() {
        let name = sample["kind"].as_str().unwrap();
        if created(name, json!({}))["metadata"]["generation"] == 1 {
            counted.push(name.to_owned());
        }
    }
    let mut wanted: Vec<&str> = COUNTED.split_whitespace().collect();
    wanted.sort_unstable();
    counted.sort_unstable();
    assert_eq!(counted, wanted);
}

#[test]
fn pod_update_keeps_pod_level_resources() {
    let old = created("Pod", json!({"spec": {"resources": {"limits": {"cpu": "2"}}}}));
    assert_eq!(updated("Pod", &old, json!({"spec": {"resources": null}}), None), old);
}

#[test]
fn device_taint_rule_update_keeps_time_added() {
    let old = created("DeviceTaintRule", json!({"spec": {"taint": {"timeAdded": null}}}));
    let again = json!({"spec": {"taint": {"value": "v", "timeAdded": null}}});
    assert_eq!(updated("DeviceTaintRule", &old, again, None)["spec"]["taint"]["timeAdded"], NOW);
}

#[test]
fn non_storage_versions_round_trip() {
    let others: Vec<_> = kind::all().iter().filter(|kind| !kind.is_stored()).collect();
    assert_eq!(others.len(), 2);
    for other in others {
        let stored = created(&other.stored().kind, json!({}));
        let mut shown = stored.clone();
        other.from_stored(&mut shown);
        assert_eq!(shown["apiVersion"], other.api_version().as_str());
        let (_, warnings) = canonical::decode_value(other, shown.clone()).unwrap();
        assert_eq!(warnings, [], "{other:?} has all fields of {shown}");
        let mut back = shown;
        other.to_stored(&mut back);
        back["metadata"].as_object_mut().unwrap().remove("annotations");
        assert_eq!(back, stored, "{other:?}");
    }
}

#[test]
fn field_selectors_agree_across_both_event_api_groups() {
    let event = created("Event", json!({"involvedObject": {"name": "p"}}));
    let meta = IndexedMeta::of(of("Event"), &event);
    let key = Key::new("events", "n", "a");
    let newer = kind::by_kind("events.k8s.io/v1", "Event").unwrap();
    for (kind, text, matches) in [
        (of("Event"), "involvedObject.name=p", true),
        (newer, "regarding.name=p", true),
        (newer, "regarding.name=q,reason=r", false),
    ] {
        assert_eq!(Fields::parse(kind, text).unwrap().matches(&key, &meta), matches, "{text}");
    }
    assert!(Fields::parse(newer, "involvedObject.name=p").is_err());
    let job = created("Job", json!({}));
    let meta = IndexedMeta::of(of("Job"), &job);
    let fields = Fields::parse(of("Job"), "status.successful=0").unwrap();
    assert!(fields.matches(&Key::new("jobs.batch", "n", "a"), &meta));
}

#[test]
fn kinds_have_the_expected_subresources() {
    let names = |name: &str| of(name).subresources.iter().map(|one| one.name).collect::<Vec<_>>();
    assert_eq!(
        names("Pod"),
        ["attach", "binding", "ephemeralcontainers", "eviction", "exec", "log", "portforward", "proxy", "resize"]
    );
    assert_eq!(names("CertificateSigningRequest"), ["approval"]);
    assert_eq!(names("Namespace"), ["finalize"]);
    assert_eq!((names("Service"), names("Node")), (vec!["proxy"], vec!["proxy"]));
    for (name, scale) in [("StatefulSet", true), ("ReplicationController", true), ("DaemonSet", false), ("Job", false)]
    {
        assert_eq!((of(name).has_status, of(name).has_scale), (true, scale), "{name}");
    }
}

#[test]
fn crd_schema_fields_accept_booleans_and_lists() {
    let schema = |part: Value| {
        let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": part}});
        canonical::decode_value(
            of("CustomResourceDefinition"),
            super::sample("CustomResourceDefinition", json!({"spec": {"versions": [version]}})),
        )
    };
    let good = json!({"type": "object", "additionalProperties": false, "items": [{"type": "string"}], "dependencies": {"a": ["b"]}});
    assert_eq!(schema(good).unwrap().1, []);
    let (_, odd) = schema(json!({"additionalProperties": {"type": "string", "tpye": "x"}})).unwrap();
    let place = "spec.versions[0].schema.openAPIV3Schema.additionalProperties.tpye";
    assert_eq!(odd.iter().map(ToString::to_string).collect::<Vec<_>>(), [format!("unknown field \"{place}\"")]);
    for bad in [json!({"additionalProperties": 7}), json!({"items": [7]}), json!({"dependencies": {"a": [1]}})] {
        assert_eq!(schema(bad.clone()).unwrap_err().code, 400, "{bad}");
    }
}

#[test]
fn an_update_that_keeps_the_spec_is_still_validated() {
    let profile = json!({"container.apparmor.security.beta.kubernetes.io/c": "unconfined"});
    for (name, patch, field) in [
        ("ReplicaSet", json!({"status": {"replicas": 1, "readyReplicas": 2}}), "status.readyReplicas"),
        ("Deployment", json!({"status": {"updatedReplicas": -1}}), "status.updatedReplicas"),
        ("Pod", json!({"metadata": {"annotations": profile}}), "metadata.annotations[container.apparmor"),
        ("Pod", json!({"metadata": {"labels": {"a": "-"}}}), "metadata.labels"),
    ] {
        let old = created(name, json!({}));
        let new = updated(name, &old, patch, Some("status"));
        assert_eq!(old["spec"], new["spec"]);
        let causes = validation::update(of(name), &old, &new);
        assert!(matches!(&causes[..], [cause] if cause.field.starts_with(field)), "{name}: {causes:?}");
    }
}
