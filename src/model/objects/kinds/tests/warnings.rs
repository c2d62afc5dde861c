//! Warnings about accepted objects.

use serde_json::{Value, json};

use super::{created, of, updated};
use crate::validation;

fn told(kind: &str, patch: Value) -> Vec<String> {
    validation::warnings(of(kind), None, &created(kind, patch))
}

#[test]
fn sample_objects_produce_no_warnings() {
    for sample in super::samples::samples() {
        let name = sample["kind"].as_str().unwrap();
        assert_eq!(told(name, json!({})), Vec::<String>::new(), "{name}");
    }
}

#[test]
fn ignored_deprecated_and_questionable_values_produce_warnings() {
    let headless = json!({"type": "ClusterIP", "clusterIP": "None", "sessionAffinity": "ClientIP", "loadBalancerIP": "1.2.3.4",
        "externalIPs": ["1.2.3.4"]});
    for (kind, patch, expected) in [
        (
            "Service",
            json!({"spec": {"type": "ClusterIP", "externalIPs": ["1.2.3.4"]}}),
            &["spec.externalIPs is deprecated and may no longer be implemented in some clusters"][..],
        ),
        (
            "Service",
            json!({"spec": headless}),
            &[
                "spec.loadBalancerIP is ignored for headless services",
                "spec.externalIPs is ignored for headless services",
                "spec.SessionAffinity is ignored for headless services",
            ],
        ),
        (
            "Ingress",
            json!({"metadata": {"annotations": {"kubernetes.io/ingress.class": "a"}}, "spec": {"ingressClassName": null}}),
            &["annotation \"kubernetes.io/ingress.class\" is deprecated, please use 'spec.ingressClassName' instead"],
        ),
        (
            "PersistentVolumeClaim",
            json!({"metadata": {"annotations": {"volume.beta.kubernetes.io/storage-class": "a"}},
                "spec": {"resources": {"requests": {"storage": "1500m"}}}}),
            &[
                "metadata.annotations[volume.beta.kubernetes.io/storage-class]: deprecated since v1.8; use \"storageClassName\" attribute instead",
                "spec.resources.requests[storage]: fractional byte value \"1500m\" is invalid, must be an integer",
            ],
        ),
        (
            "CronJob",
            json!({"metadata": {"name": "a.b"}, "spec": {"jobTemplate": {"spec": {"template": {"spec": {"terminationGracePeriodSeconds": -1}}}}}}),
            &[
                "metadata.name: this is used in Pod names and hostnames, which can result in surprising behavior; a DNS label is recommended: [must not contain dots]",
                "spec.jobTemplate.spec.template.spec.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1",
            ],
        ),
    ] {
        let found = told(kind, patch.clone());
        let alike =
            found.len() == expected.len() && found.iter().zip(expected).all(|(one, start)| one.starts_with(start));
        assert!(alike, "{kind} {patch}\n{found:#?}");
    }
}

#[test]
fn shadowed_and_deprecated_pod_fields_produce_warnings() {
    let port = |name: &str, host: i64| json!({"name": name, "containerPort": 80, "hostPort": host, "protocol": "TCP"});
    let spec = json!({
        "nodeSelector": {"beta.kubernetes.io/os": "linux"},
        "volumes": [{"name": "g", "gitRepo": {"repository": "r"}}],
        "imagePullSecrets": [{"name": "s"}, {"name": "s"}],
        "initContainers": null,
        "affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": "a"}]}},
        "containers": [
            {"name": "a", "image": "i", "ports": [port("web", 0)], "resources": {"requests": {"memory": "128m"}},
                "env": [{"name": "P", "value": "1"}, {"name": "P", "value": "$(P)2"}, {"name": "P", "value": "3"}]},
            {"name": "b", "image": "i", "ports": [port("web", 0)]},
        ],
    });
    let expected = [
        "spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use \"kubernetes.io/os\" instead",
        "spec.affinity.podAntiAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].labelSelector: a null labelSelector results in matching no pod",
        "spec.volumes[0].gitRepo: deprecated in v1.11, and disabled by default in v1.33+",
        "spec.imagePullSecrets[1].name: duplicate name \"s\"",
        "spec.containers[0].resources.requests[memory]: fractional byte value \"128m\" is invalid, must be an integer",
        "spec.containers[0].env[2]: hides previous definition of \"P\", which may be dropped when using apply",
        "spec.containers[1].ports[0]: duplicate port definition with spec.containers[0].ports[0]",
        "spec.containers[1].ports[0]: duplicate port name \"web\" with spec.containers[0].ports[0], services and probes that select ports by name will use spec.containers[0].ports[0]",
    ];
    assert_eq!(told("Pod", json!({"spec": spec})), expected);
    // A template is talked about when something has changed, a pod only when it is new.
    let old = created("Deployment", json!({"spec": {"template": {"spec": {"terminationGracePeriodSeconds": -1}}}}));
    for (patch, number) in [(json!({"metadata": {"labels": {"a": "b"}}}), 0), (json!({"spec": {"replicas": 7}}), 1)] {
        let new = updated("Deployment", &old, patch, None);
        assert_eq!(validation::warnings(of("Deployment"), Some(&old), &new).len(), number);
    }
    let old = created("Pod", json!({"spec": spec}));
    assert_eq!(validation::warnings(of("Pod"), Some(&old), &old), Vec::<String>::new());
}
