//! Objects that are accepted although they look wrong. The differential suite `fields` compares many more with upstream.

use serde_json::json;

use super::{created, of, refusals, sample, updated};
use crate::{allocation, kind, validation};

#[test]
fn objects_that_real_clients_send_are_accepted_without_warnings() {
    for (name, patch) in [
        ("Lease", json!({"spec": {"holderIdentity": ""}})),
        ("Event", json!({"metadata": {"name": "system:operator.17a2"}, "type": "Error"})),
        ("PersistentVolumeClaim", json!({"spec": {"dataSource": {}}})),
        ("CertificateSigningRequest", json!({"metadata": {"name": "node-csr-Ab_c"}})),
    ] {
        let findings = validation::check_create(of(name), &created(name, patch));
        assert!(findings.errors.is_empty() && findings.warnings.is_empty(), "{name}: {findings:?}");
    }
}

#[test]
fn only_the_newer_event_api_restricts_the_type() {
    let event = created("Event", json!({"type": "Error"}));
    for (version, errors) in [("v1", 0), ("events.k8s.io/v1", 1)] {
        let mut findings = validation::check_create(of("Event"), &event);
        validation::check_version(&mut findings, kind::by_kind(version, "Event").unwrap(), None, &event);
        assert_eq!(findings.errors.len(), errors, "{version}");
    }
}

#[test]
fn data_source_with_a_name_is_never_dropped() {
    let patch = json!({"spec": {"dataSource": {"kind": "VolumeSnapshot", "name": "nightly"}}});
    assert!(refusals("PersistentVolumeClaim", patch)[0].starts_with("spec.dataSource: Invalid value"));
}

#[test]
fn services_are_stored_in_a_form_that_older_agents_understand() {
    let padded = json!({"spec": {"type": "LoadBalancer", "loadBalancerSourceRanges": [" 192.0.2.0/24 "]}});
    assert_eq!(created("Service", padded)["spec"]["loadBalancerSourceRanges"], json!(["192.0.2.0/24"]));
    let alias = created("Service", json!({"spec": {"type": "ExternalName", "externalName": "shop.example"}}));
    assert!(allocation::held(&alias).is_empty(), "{alias}");
}

#[test]
fn tolerated_error_is_reported_only_by_the_write_that_adds_it() {
    let kind = of("StorageClass");
    let valid = created("StorageClass", json!({}));
    let odd = updated("StorageClass", &valid, json!({"allowedTopologies": [{}]}), None);
    let findings = validation::check_update(kind, &valid, &odd);
    assert!(findings.errors.is_empty());
    let warning = "allowedTopologies[0].matchLabelExpressions: Required value (Kubernetes would refuse this)";
    assert_eq!(findings.warnings, [warning]);
    assert!(validation::check_update(kind, &odd, &odd).warnings.is_empty());
}

#[test]
fn empty_string_gets_a_warning_only_in_a_pointer_field() {
    let kind = of("Service");
    let port = json!({"port": 80, "protocol": "", "appProtocol": ""});
    let service = sample("Service", json!({"spec": {"selector": {"scope": ""}, "ports": [port]}}));
    let warnings = validation::sent_warnings(kind, None, &service);
    assert!(matches!(&warnings[..], [only] if only.starts_with("spec.ports[0].appProtocol: ")), "{warnings:?}");
    assert!(validation::sent_warnings(kind, Some(&service), &service).is_empty());
}

#[test]
fn projected_trust_bundle_may_name_a_signer_with_a_long_path() {
    for (signer, is_accepted) in [(format!("example.com/team.{}", "a".repeat(63)), true), ("signer".into(), false)] {
        let source = json!({"clusterTrustBundle": {"signerName": signer, "path": "ca.pem"}});
        let errors = refusals("Pod", json!({"spec": {"volumes": [{"name": "v", "projected": {"sources": [source]}}]}}));
        assert_eq!(errors.iter().all(|error| !error.contains("signerName")), is_accepted, "{errors:?}");
    }
}

#[test]
fn fields_that_contradict_each_other_get_a_warning() {
    const RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
    let service = |ty: &str, ranges: &str| json!({"metadata": {"annotations": {RANGES: ranges}}, "spec": {"type": ty}});
    let pod = |annotation: &str| {
        json!({
            "metadata": {"annotations": {"seccomp.security.alpha.kubernetes.io/pod": annotation}},
            "spec": {"securityContext": {"seccompProfile": {"type": "RuntimeDefault"}}},
        })
    };
    let quota = |scopes: [&str; 2]| {
        let terms = scopes.map(|scope| json!({"scopeName": scope, "operator": "Exists"}));
        json!({"spec": {"scopeSelector": {"matchExpressions": terms}}})
    };
    for (name, patch, words, is_warned) in [
        ("Service", service("LoadBalancer", "192.0.2.0/24, 198.51.100.0/24"), RANGES, false),
        ("Service", service("LoadBalancer", "192.0.2.1"), "valid CIDR", true),
        ("Service", service("NodePort", "192.0.2.0/24"), "may only be used", true),
        ("Pod", pod("docker/default"), "seccomp annotation", false),
        ("Pod", pod("unconfined"), "seccomp annotation", true),
        ("ResourceQuota", quota(["NotBestEffort", "NotTerminating"]), "spec.scopeSelector", false),
        ("ResourceQuota", quota(["Terminating", "NotTerminating"]), "spec.scopeSelector", true),
    ] {
        let findings = validation::check_create(of(name), &created(name, patch));
        assert!(findings.errors.is_empty(), "{name}: {findings:?}");
        assert_eq!(findings.warnings.iter().any(|warning| warning.contains(words)), is_warned, "{name}: {findings:?}");
    }
}

#[test]
fn decreasing_a_counter_of_a_job_gets_a_warning() {
    for (mode, parallelism, counter, count, is_warned) in [
        ("NonIndexed", 3, "failed", 3, false),
        ("NonIndexed", 3, "failed", 1, true),
        ("NonIndexed", 3, "succeeded", 0, true),
        ("Indexed", 2, "succeeded", 1, true),
        ("Indexed", 3, "succeeded", 1, false),
        ("Indexed", 3, "failed", 1, true),
    ] {
        let mut old = created("Job", json!({}));
        old["spec"]["completionMode"] = json!(mode);
        old["spec"]["completions"] = json!(3);
        old["spec"]["parallelism"] = json!(parallelism);
        old["status"] = json!({"failed": 2, "succeeded": 2});
        let new = updated("Job", &old, json!({"status": {counter: count}}), Some("status"));
        let findings = validation::check_update(of("Job"), &old, &new);
        assert!(findings.errors.is_empty(), "{findings:?}");
        let words = format!("cannot decrease the {counter} counter (Kubernetes would refuse this)");
        let has_warning = findings.warnings.iter().any(|warning| warning.ends_with(&words));
        assert_eq!(has_warning, is_warned, "{mode} {parallelism} {counter} {count}: {findings:?}");
    }
}
