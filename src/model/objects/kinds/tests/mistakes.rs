//! Mistakes in manifests that would have no effect or fail much later, and valid manifests that resemble them.

use serde_json::{Value, json};

use super::{of, refusals, shown, update_refusals};
use crate::{canonical, defaulting, validation};

fn check(kind: &str, patch: Value, expected: &[&str]) {
    let found = refusals(kind, patch.clone());
    let alike = found.len() == expected.len() && found.iter().zip(expected).all(|(one, start)| one.starts_with(start));
    assert!(alike, "{kind} {patch}\n{found:#?}\ninstead of {expected:#?}");
}

/// The faults of a pod whose spec has these fields beside one container.
fn pod(spec: Value, expected: &[&str]) {
    check("Pod", json!({"spec": spec}), expected);
}

/// The faults of a pod whose container has these fields and no others.
fn container(part: Value, volumes: Value, expected: &[&str]) {
    let mut container = json!({"name": "c", "image": "i:1"});
    json_patch::merge(&mut container, &part);
    let expected: Vec<String> = expected.iter().map(|text| format!("spec.containers[0].{text}")).collect();
    let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
    pod(json!({"containers": [container], "initContainers": null, "volumes": volumes}), &expected);
}

#[test]
fn stateful_set_volume_mounts_may_refer_to_its_volume_claim_templates() {
    let claim = |name: &str| {
        json!({"metadata": {"name": name},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}})
    };
    let mounting = |names: &[&str]| {
        let mounts: Vec<Value> =
            names.iter().map(|name| json!({"name": name, "mountPath": format!("/{name}")})).collect();
        json!({"containers": [{"name": "c", "image": "i", "volumeMounts": mounts}], "volumes": [{"name": "own", "emptyDir": {}},
            {"name": "replaced", "secret": {}}]})
    };
    let set = |names: &[&str], claims: Value| json!({"spec": {"template": {"spec": mounting(names)}, "volumeClaimTemplates": claims}});
    let claims = json!([claim("data"), claim("replaced")]);
    check("StatefulSet", set(&["own", "data", "replaced"], claims.clone()), &[]);
    let at = "spec.template.spec";
    check(
        "StatefulSet",
        set(&["own", "log"], claims.clone()),
        &[&format!("{at}.containers[0].volumeMounts[1].name: Not found: \"log\"")],
    );
    // A block device is a claim, too.
    let mut block = set(&[], claims);
    block["spec"]["template"]["spec"]["containers"][0]["volumeDevices"] =
        json!([{"name": "data", "devicePath": "/dev/x"}]);
    check("StatefulSet", block, &[]);
    let mut bare = claim("data");
    bare["spec"]["resources"] = json!({});
    check(
        "StatefulSet",
        set(&["data"], json!([bare])),
        &[
            "spec.volumeClaimTemplates[0].spec.resources[storage]: Required value",
            &format!("{at}.volumes[1].secret.secretName: Required value"),
        ],
    );
    // Their names are the set's to give, so the template's say nothing.
    let named = json!({"spec": {"template": {"spec": {"hostname": "A.b", "subdomain": "A.b"}}}});
    check("StatefulSet", named, &[]);
    check("StatefulSet", json!({"spec": {"serviceName": "A"}}), &["spec.serviceName: Invalid value: \"A\""]);
}

#[test]
fn host_network_host_port_may_be_omitted_but_must_otherwise_equal_container_port() {
    let ports =
        |port: Value| json!({"hostNetwork": true, "containers": [{"name": "c", "image": "i", "ports": [port]}]});
    let unnamed = json!({"containerPort": 7472, "name": "metrics"});
    let other = json!({"containerPort": 7472, "hostPort": 80});
    for (kind, template) in
        [("DaemonSet", "/spec/template"), ("CronJob", "/spec/jobTemplate/spec/template"), ("PodTemplate", "/template")]
    {
        let patch = |spec: Value| {
            template
                .rsplit('/')
                .filter(|step| !step.is_empty())
                .fold(json!({"spec": spec}), |value, step| json!({step: value}))
        };
        check(kind, patch(ports(unnamed.clone())), &[]);
        let path =
            format!("{}.spec.containers[0].ports[0].hostPort", template.replace('/', ".").trim_start_matches('.'));
        let fault = format!("{path}: Invalid value: 80: must match `containerPort` when `hostNetwork` is true");
        check(kind, patch(ports(other.clone())), &[&fault]);
    }
    pod(ports(unnamed), &[]);
    pod(ports(other), &["spec.containers[0].ports[0].hostPort: Invalid value: 80"]);
}

#[test]
fn invalid_pod_settings_are_rejected() {
    let at = "spec.dnsConfig";
    for (config, expected) in [
        (
            json!({"nameservers": ["10.0.0.1", "fd00::1"], "searches": ["a_b.example", "."], "options": [{"name": "x"}]}),
            vec![],
        ),
        (
            json!({"nameservers": ["dns.example.org"]}),
            vec![format!("{at}.nameservers[0]: Invalid value: \"dns.example.org\": must be a valid IP")],
        ),
        (
            json!({"nameservers": ["1.1.1.1", "1.1.1.2", "1.1.1.3", "1.1.1.4"]}),
            vec![format!(
                "{at}.nameservers: Invalid value: [\"1.1.1.1\",\"1.1.1.2\",\"1.1.1.3\",\"1.1.1.4\"]: must not have more than 3"
            )],
        ),
        (
            json!({"searches": ["A"], "options": [{}]}),
            vec![format!("{at}.searches[0]: Invalid value: \"A\""), format!("{at}.options[0]: Required value")],
        ),
    ] {
        let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
        pod(json!({"dnsConfig": config}), &expected);
    }
    pod(json!({"hostUsers": false, "hostPID": true}), &["spec.hostPID: Forbidden"]);
    pod(
        json!({"readinessGates": [{"conditionType": "a b"}]}),
        &["spec.readinessGates[0].conditionType: Invalid value"],
    );
    pod(json!({"preemptionPolicy": "Sometimes"}), &["spec.preemptionPolicy: Unsupported value"]);
    pod(json!({"resourceClaims": [{"name": "gpu"}]}), &["spec.resourceClaims[0]: Invalid value"]);
    let cost = |cost: &str| json!({"metadata": {"annotations": {"controller.kubernetes.io/pod-deletion-cost": cost}}});
    check("Pod", cost("-10"), &[]);
    check(
        "Pod",
        cost("+10"),
        &["metadata.annotations[controller.kubernetes.io/pod-deletion-cost]: Invalid value: \"+10\""],
    );
    check(
        "Pod",
        json!({"metadata": {"finalizers": ["cleanup"]}}),
        &[
            "metadata.finalizers[0]: Invalid value: \"cleanup\": name is neither a standard finalizer name nor is it fully",
        ],
    );
    check("Pod", json!({"metadata": {"finalizers": ["example.com/cleanup", "orphan"]}}), &[]);
    check("Lease", json!({"metadata": {"finalizers": ["cleanup"]}}), &[]);
    let custom = crate::Kind::undeclared("argoproj.io", "v1alpha1", "Application", "applications", true);
    let application =
        json!({"metadata": {"name": "a", "namespace": "d", "finalizers": ["resources-finalizer.argocd.argoproj.io"]}});
    assert_eq!(crate::validation::create(&custom, &application), Vec::new());
    let indexed =
        |name: &str| json!({"metadata": {"name": name}, "spec": {"completionMode": "Indexed", "completions": 2}});
    check("Job", indexed("a-b"), &[]);
    check(
        "Job",
        indexed("a.b"),
        &["metadata.name: Invalid value: \"a.b\": will not able to create pod with invalid DNS label: a.b-1"],
    );
}

#[test]
fn invalid_container_settings_are_rejected() {
    for (part, expected) in [
        (
            json!({"readinessProbe": {"httpGet": {"path": "/healthz"}}}),
            &["readinessProbe.httpGet.port: Invalid value: 0: must be between 1"][..],
        ),
        (json!({"livenessProbe": {"tcpSocket": {}}}), &["livenessProbe.tcpSocket.port: Invalid value: 0"]),
        (json!({"livenessProbe": {"grpc": {"port": 70000}}}), &["livenessProbe.grpc.port: Invalid value: 70000"]),
        (
            json!({"livenessProbe": {"httpGet": {"port": 1, "httpHeaders": [{"name": "X Y", "value": ""}]}}}),
            &["livenessProbe.httpGet.httpHeaders: Invalid value: \"X Y\": a valid HTTP header"],
        ),
        (json!({"lifecycle": {"preStop": {"sleep": {"seconds": 0}}}}), &[]),
        (
            json!({"lifecycle": {"preStop": {"sleep": {"seconds": 6}}}}),
            &[
                "lifecycle.preStop.sleep: Invalid value: 6: must be non-negative and less than terminationGracePeriodSeconds (5)",
            ],
        ),
        (json!({"env": [{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}]}), &[]),
        (
            json!({"env": [{"name": "A", "valueFrom": {"fieldRef": {"fieldPath": "metadata.labels"}}}]}),
            &[
                "env[0].valueFrom.fieldRef.fieldPath: Unsupported value: \"metadata.labels\": supported values: \"metadata.name\"",
            ],
        ),
        (
            json!({"env": [{"name": "A", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpus"}}}]}),
            &["env[0].valueFrom.resourceFieldRef.resource: Unsupported value: \"limits.cpus\""],
        ),
        (
            json!({"env": [{"name": "A", "valueFrom": {"resourceFieldRef": {"resource": "limits.cpu", "divisor": "10m"}}}]}),
            &[
                "env[0].valueFrom.resourceFieldRef.divisor: Invalid value: \"limits.cpu\": only divisor's values 1m and 1 are",
            ],
        ),
        (
            json!({"env": [{"name": "A", "valueFrom": {"resourceFieldRef": {"resource": "limits.memory", "divisor": "1Mi"}}}]}),
            &[],
        ),
        (json!({"envFrom": [{"secretRef": {"name": "A"}}]}), &["envFrom[0].secretRef.name: Invalid value: \"A\""]),
        (
            json!({"resources": {"limits": {"hugepages-2Mi": "2Mi"}}}),
            &["resources: Forbidden: HugePages require cpu or memory"],
        ),
        (json!({"resources": {"claims": [{"name": "gpu"}]}}), &["resources.claims[0]: Not found: \"gpu\""]),
        (
            json!({"volumeMounts": [{"name": "v", "mountPath": "/v", "mountPropagation": "Bidirectional"}]}),
            &[
                "volumeMounts[0].mountPropagation: Forbidden: Bidirectional mount propagation is available only to privileged",
            ],
        ),
        (
            json!({"securityContext": {"privileged": true}, "volumeMounts": [{"name": "v", "mountPath": "/v", "mountPropagation": "Bidirectional"}]}),
            &[],
        ),
        (
            json!({"volumeMounts": [{"name": "v", "mountPath": "/v", "recursiveReadOnly": "Enabled"}]}),
            &["volumeMounts[0].recursiveReadOnly: Forbidden: may only be specified when readOnly is true"],
        ),
        (
            json!({"volumeDevices": [{"name": "v", "devicePath": "/dev/../x"}, {"name": "w", "devicePath": "/dev/x"}]}),
            &[
                "volumeDevices[0].name: Invalid value: \"v\": can only use volume source type of PersistentVolumeClaim",
                "volumeDevices[0].devicePath: Invalid value: \"/dev/../x\": can not contain backsteps",
                "volumeDevices[1].name: Not found: \"w\"",
            ],
        ),
    ] {
        container(part, json!([{"name": "v", "emptyDir": {}}]), expected);
    }
}

#[test]
fn invalid_volume_sources_are_rejected() {
    let items = |reference: Value| json!({"downwardAPI": {"items": [{"path": "p", "fieldRef": reference}]}});
    let both = json!([{"configMap": {"name": "a", "items": [{"key": "k", "path": "p"}]}},
        {"secret": {"name": "b", "items": [{"key": "k", "path": "p"}]}}]);
    for (volume, expected) in [
        (items(json!({"fieldPath": "metadata.labels"})), &[][..]),
        (items(json!({"fieldPath": "metadata.annotations['A/b']"})), &[]),
        (
            items(json!({"fieldPath": "status.podIP"})),
            &[
                "downwardAPI.items[0].fieldRef.fieldPath: Unsupported value: \"status.podIP\": supported values: \"metadata.annotations\"",
            ],
        ),
        (
            items(json!({"fieldPath": "spec.nodeName['a']"})),
            &[
                "downwardAPI.items[0].fieldRef.fieldPath: Invalid value: \"spec.nodeName['a']\": error converting fieldPath: field label does not support subscript",
            ],
        ),
        (
            json!({"downwardAPI": {"items": [{"path": "p", "resourceFieldRef": {"resource": "limits.cpu"}}]}}),
            &["downwardAPI.items[0].resourceFieldRef.containerName: Required value"],
        ),
        (json!({"projected": {"sources": both}}), &["projected: Invalid value: \"p\": conflicting duplicate paths"]),
        (json!({"ephemeral": {}}), &["ephemeral.volumeClaimTemplate: Required value"]),
        (
            json!({"ephemeral": {"volumeClaimTemplate": {"spec": {"resources": {"requests": {"storage": "1Gi"}}}}}}),
            &["ephemeral.volumeClaimTemplate.spec.accessModes: Required value"],
        ),
        (json!({"csi": {"driver": ""}}), &["csi.driver: Required value"]),
        (json!({"azureFile": {"secretName": "s", "shareName": ""}}), &["azureFile.shareName: Required value"]),
    ] {
        let expected: Vec<String> = expected.iter().map(|text| format!("spec.volumes[0].{text}")).collect();
        let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
        let mut volume = volume;
        volume["name"] = json!("w");
        let found = refusals(
            "Pod",
            json!({"spec": {"containers": [{"name": "c", "image": "i"}], "initContainers": null, "volumes": [volume]}}),
        );
        let alike =
            found.len() == expected.len() && found.iter().zip(&expected).all(|(one, start)| one.starts_with(start));
        assert!(alike, "{volume}\n{found:#?}\ninstead of {expected:#?}");
    }
}

#[test]
fn quotas_and_limits_on_unknown_resources_are_rejected() {
    let quota = |hard: Value, scopes: Value| json!({"spec": {"hard": hard, "scopes": scopes}});
    for (patch, expected) in [
        (
            quota(json!({"pods": null, "limits.cpu": null, "memmory": "4Gi"}), json!(null)),
            &[
                "spec.hard[memmory]: Invalid value: \"memmory\": must be a standard resource type or fully qualified",
                "spec.hard[memmory]: Invalid value: \"memmory\": must be a standard resource for quota",
            ][..],
        ),
        (
            quota(
                json!({"count/jobs.batch": "4", "requests.example.com/gpu": "1", "requests.hugepages-2Mi": "4Mi",
                    "gold.storageclass.storage.k8s.io/requests.storage": "1Gi", "services.nodeports": null}),
                json!(null),
            ),
            &[],
        ),
        (
            quota(json!({"pods": "1500m"}), json!(null)),
            &["spec.hard[pods]: Invalid value: \"1500m\": must be an integer"],
        ),
        (
            quota(json!({"limits.cpu": "1", "pods": "1"}), json!(["BestEffort"])),
            &["spec.scopes: Invalid value: [\"BestEffort\"]: unsupported scope applied to resource"],
        ),
    ] {
        check("ResourceQuota", patch, expected);
    }
    let range = |item: Value| json!({"spec": {"limits": [item]}});
    for (patch, expected) in [
        (
            range(json!({"type": "container", "default": {"memory": "512Mi"}})),
            &["spec.limits[0].type: Invalid value: \"container\": must be a standard limit type or fully qualified"][..],
        ),
        (
            range(json!({"type": "Container", "max": {"mem": "1Gi"}})),
            &[
                "spec.limits[0].max[mem]",
                "spec.limits[0].max[mem]",
                "spec.limits[0].default[mem]",
                "spec.limits[0].default[mem]",
                "spec.limits[0].defaultRequest[mem]",
                "spec.limits[0].defaultRequest[mem]",
            ],
        ),
        (
            range(
                json!({"type": "Pod", "min": {"cpu": "1"}, "max": {"cpu": "2"}, "maxLimitRequestRatio": {"cpu": "3"}}),
            ),
            &[
                "spec.limits[0].maxLimitRequestRatio[cpu]: Invalid value: \"3\": ratio 3 is greater than max/min = 2.000000",
            ],
        ),
    ] {
        check("LimitRange", patch, expected);
    }
}

#[test]
fn secrets_without_the_keys_their_type_requires_are_rejected() {
    let registry = |key: &str, kind: &str, text: &str| json!({"type": format!("kubernetes.io/{kind}"), "data": null, "stringData": {key: text}});
    let (key, kind) = (".dockerconfigjson", "dockerconfigjson");
    check("Secret", registry(key, kind, "{\"auths\": {}}"), &[]);
    for (text, why) in [
        ("user:password", "invalid character"),
        ("", "unexpected end of JSON input"),
        ("[]", "json: cannot unmarshal array"),
    ] {
        let found = refusals("Secret", registry(key, kind, text));
        let start = format!("data[.dockerconfigjson]: Invalid value: \"<secret contents redacted>\": {why}");
        assert!(found.len() == 1 && found[0].starts_with(&start) && !found[0].contains("password"), "{found:?}");
    }
    check("Secret", registry("ssh-privatekey", "ssh-auth", ""), &["data[ssh-privatekey]: Required value"]);
}

#[test]
fn ingress_class_name_must_be_valid_and_match_the_class_annotation() {
    check(
        "Ingress",
        json!({"spec": {"ingressClassName": ""}}),
        &["spec.ingressClassName: Invalid value: \"\": a lowercase RFC 1123"],
    );
    let two =
        json!({"metadata": {"annotations": {"kubernetes.io/ingress.class": "a"}}, "spec": {"ingressClassName": "b"}});
    check(
        "Ingress",
        two,
        &["annotations.kubernetes.io/ingress.class: Invalid value: \"a\": must match `ingressClassName`"],
    );
}

#[test]
fn autoscaler_scaling_policies_may_be_omitted_but_not_empty() {
    let scaling = |policies: Value| json!({"spec": {"behavior": {"scaleDown": {"policies": policies}}}});
    check(
        "HorizontalPodAutoscaler",
        scaling(json!([])),
        &["spec.behavior.scaleDown.policies: Required value: must specify at least one Policy"],
    );
    check("HorizontalPodAutoscaler", scaling(json!(null)), &[]);
}

#[test]
fn autoscalers_with_invalid_min_replicas_targets_or_tolerance_are_rejected() {
    let external =
        |target: Value| json!([{"type": "External", "external": {"metric": {"name": "m"}, "target": target}}]);
    let pods = json!([{"type": "Pods", "pods": {"metric": {"name": "m"}, "target": {"type": "Value", "value": "1"}}}]);
    for (spec, expected) in [
        (json!({"minReplicas": 0, "metrics": external(json!({"type": "Value", "value": "1"}))}), &[][..]),
        (json!({"minReplicas": 0}), &["spec.metrics: Forbidden: must specify at least one Object or External metric"]),
        (json!({"minReplicas": -1}), &["spec.minReplicas: Invalid value: -1"]),
        (
            json!({"metrics": external(json!({"type": "Value", "value": "0"}))}),
            &["spec.metrics[0].external.target.value: Invalid value: \"0\": must be positive"],
        ),
        (
            json!({"metrics": external(json!({"type": "Value", "value": "1", "averageValue": "1"}))}),
            &["spec.metrics[0].external.target.value: Forbidden"],
        ),
        (json!({"metrics": pods}), &["spec.metrics[0].pods.target.averageValue: Required value"]),
        (json!({"behavior": {"scaleUp": {"tolerance": "-1"}}}), &["spec.behavior.scaleUp.tolerance: Invalid value"]),
    ] {
        check("HorizontalPodAutoscaler", json!({"spec": spec}), expected);
    }
}

#[test]
fn a_stateful_set_whose_pods_could_have_no_host_name_is_refused() {
    check(
        "StatefulSet",
        json!({"metadata": {"name": "a.b"}}),
        &["metadata.name: Invalid value: \"a.b\": must not contain dots"],
    );
}

#[test]
fn invalid_webhook_service_paths_are_rejected() {
    for (path, expected) in [
        ("", &[][..]),
        ("/", &[]),
        ("/a/b/", &[]),
        ("a", &["must start with a '/'"]),
        ("//", &["segment[0] may not be empty"]),
        ("/a//b", &["segment[1] may not be empty"]),
        ("/a/B", &["segment[1]: a lowercase RFC 1123 subdomain"]),
    ] {
        let hook = json!({"name": "a.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"service": {"namespace": "n", "name": "s", "path": path}}});
        let at = format!("webhooks[0].clientConfig.service.path: Invalid value: {path:?}: ");
        let expected: Vec<String> = expected.iter().map(|why| format!("{at}{why}")).collect();
        let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
        check("ValidatingWebhookConfiguration", json!({"webhooks": [hook]}), &expected);
    }
}

#[test]
fn empty_scaling_policy_list_fails_validation() {
    // As the API server has it: in canonical form first, then with its defaults.
    let kind = of("HorizontalPodAutoscaler");
    let patch = json!({"spec": {"behavior": {"scaleUp": {"policies": []}}}});
    let mut value = super::sample("HorizontalPodAutoscaler", patch);
    for _ in 0..2 {
        canonical::canonicalize(kind, &mut value).unwrap();
        defaulting::apply(kind, &mut value);
    }
    let found = shown(&validation::create(kind, &value));
    assert!(found.iter().any(|one| one.starts_with("spec.behavior.scaleUp.policies: Required value")), "{found:?}");
}

#[test]
fn existing_invalid_values_do_not_block_updates() {
    let old = json!({"metadata": {"finalizers": ["cleanup"]}, "spec": {"limits": [{"type": "container", "max": {"cpu": "1"}}]}});
    for (patch, expected) in [
        (json!({"metadata": {"labels": {"a": "b"}}}), &[][..]),
        (json!({"metadata": {"finalizers": null}}), &[]),
        (
            json!({"metadata": {"finalizers": ["cleanup", "other"]}}),
            &["metadata.finalizers[1]: Invalid value: \"other\""],
        ),
        (
            json!({"spec": {"limits": [{"type": "pod", "max": {"cpu": "1"}}]}}),
            &["spec.limits[0].type: Invalid value: \"pod\": must be a standard limit type"],
        ),
    ] {
        let found = update_refusals("LimitRange", old.clone(), patch.clone());
        let alike =
            found.len() == expected.len() && found.iter().zip(expected).all(|(one, start)| one.starts_with(start));
        assert!(alike, "{patch}\n{found:#?}");
    }
    let dotted = json!({"metadata": {"name": "a.b"}, "spec": {"serviceName": "A"}});
    assert_eq!(update_refusals("StatefulSet", dotted, json!({"spec": {"replicas": 2}})), Vec::<String>::new());
}
