//! Validation of every kind: invalid manifests, and the start of the message for each.

use serde_json::{Value, json};

use super::{refusals, update_refusals};

/// What differs from what was expected, in words; nothing when nothing does.
fn differs(found: &[String], expected: &[&str], row: &str) -> Option<String> {
    let alike = found.len() == expected.len() && found.iter().zip(expected).all(|(one, start)| one.starts_with(start));
    (!alike).then(|| format!("{row}\n  found {found:#?}\n  instead of {expected:#?}"))
}

#[test]
fn sample_objects_of_every_kind_pass_validation() {
    for sample in super::samples::samples() {
        let name = sample["kind"].as_str().unwrap();
        assert_eq!(refusals(name, json!({})), Vec::<String>::new(), "{name}");
    }
}

#[test]
fn invalid_objects_are_rejected_with_the_field_path_and_reason() {
    let rows: Vec<(&str, Value, &[&str])> = vec![
        ("Service", json!({"metadata": {"name": "a.b"}}), &["metadata.name: Invalid value: \"a.b\": must not contain"]),
        ("Service", json!({"spec": {"ports": null}}), &["spec.ports: Required value"]),
        ("Service", json!({"spec": {"type": "Other"}}), &["spec.type: Unsupported value: \"Other\""]),
        (
            "Service",
            json!({"spec": {"ports": [{"port": 80}, {"name": "a", "port": 80}]}}),
            &["spec.ports[0].name: Required value", "spec.ports[1]: Duplicate value"],
        ),
        (
            "Service",
            json!({"spec": {"ports": [{"port": 0}]}}),
            &["spec.ports[0].port: Invalid value: 0: must be between 1 and 65535", "spec.ports[0].targetPort"],
        ),
        (
            "Service",
            json!({"spec": {"type": "ClusterIP"}}),
            &["spec.ports[1].nodePort: Forbidden: may not be used when `type` is 'ClusterIP'"],
        ),
        ("Service", json!({"spec": {"type": "ExternalName", "ports": null}}), &["spec.externalName: Required value"]),
        (
            "Service",
            json!({"spec": {"clusterIP": "None"}}),
            &["spec.clusterIPs[0]: Invalid value: \"None\": may not be set to 'None' for NodePort services"],
        ),
        (
            "Service",
            json!({"spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "healthCheckNodePort": 99999}}),
            &["spec.healthCheckNodePort: Invalid value: 99999: must be between 1 and 65535, inclusive"],
        ),
        ("Service", json!({"spec": {"externalIPs": ["127.0.0.1"]}}), &["spec.externalIPs[0]: Invalid value"]),
        (
            "Service",
            json!({"spec": {"loadBalancerSourceRanges": ["10.0.0.0/8"]}}),
            &["spec.loadBalancerSourceRanges: Forbidden: may only be used"],
        ),
        ("Endpoints", json!({"subsets": [{}]}), &["subsets[0]: Required value: must specify `addresses`"]),
        (
            "Endpoints",
            json!({"subsets": [{"addresses": [{"ip": "x"}]}]}),
            &["subsets[0].addresses[0].ip: Invalid value: \"x\": must be a valid IP address"],
        ),
        (
            "EndpointSlice",
            json!({"addressType": "IPv6"}),
            &["endpoints[0].addresses[0]: Invalid value: \"10.0.0.1\": must be an IPv6 address"],
        ),
        (
            "EndpointSlice",
            json!({"endpoints": [{"addresses": []}]}),
            &["endpoints[0].addresses: Required value: must contain at least 1 address"],
        ),
        (
            "PersistentVolume",
            json!({"spec": {"hostPath": null}}),
            &["spec: Required value: must specify a volume type"],
        ),
        (
            "PersistentVolume",
            json!({"spec": {"nfs": {"server": "s", "path": "/"}}}),
            &["spec.nfs: Forbidden: may not specify more than 1 volume type"],
        ),
        ("PersistentVolume", json!({"spec": {"accessModes": null}}), &["spec.accessModes: Required value"]),
        (
            "PersistentVolume",
            json!({"spec": {"capacity": {"storage": "0"}}}),
            &["spec.capacity[storage]: Invalid value: \"0\": must be greater than zero"],
        ),
        (
            "PersistentVolumeClaim",
            json!({"spec": {"accessModes": ["ReadWriteOncePod", "ReadWriteOnce"]}}),
            &["spec.accessModes: Forbidden: may not use ReadWriteOncePod"],
        ),
        ("PersistentVolumeClaim", json!({"spec": {"resources": null}}), &["spec.resources[storage]: Required value"]),
        (
            "ResourceQuota",
            json!({"spec": {"scopes": ["Terminating", "NotTerminating"]}}),
            &["spec.scopes: Invalid value"],
        ),
        (
            "LimitRange",
            json!({"spec": {"limits": [{"type": "Container", "max": {"cpu": "1"}, "min": {"cpu": "2"}}]}}),
            &[
                "spec.limits[0].min[cpu]: Invalid value: \"2\": min value 2 is greater than max value 1",
                "spec.limits[0].defaultRequest[cpu]: Invalid value: \"1\": min value 2 is greater than default request value 1",
                "spec.limits[0].default[cpu]: Invalid value: \"1\": min value 2 is greater than default value 1",
            ],
        ),
        (
            "ReplicationController",
            json!({"spec": {"selector": {"app": "b"}}}),
            &["spec.template.metadata.labels: Invalid value"],
        ),
        ("StatefulSet", json!({"spec": {"updateStrategy": {"type": "Fast"}}}), &["spec.updateStrategy: Invalid value"]),
        (
            "StatefulSet",
            json!({"spec": {"podManagementPolicy": "Any"}}),
            &["spec.podManagementPolicy: Unsupported value"],
        ),
        (
            "StatefulSet",
            json!({"spec": {"selector": {"matchLabels": null}}}),
            &["spec.selector: Invalid value: {}: empty selector is invalid for statefulset"],
        ),
        (
            "DaemonSet",
            json!({"spec": {"updateStrategy": {"rollingUpdate": {"maxSurge": 1}}}}),
            &[
                "spec.updateStrategy.rollingUpdate.maxSurge: Invalid value: 1: may not be set when maxUnavailable is non-zero",
            ],
        ),
        (
            "Job",
            json!({"spec": {"template": {"spec": {"restartPolicy": null}}}}),
            &[
                "spec.template.spec.restartPolicy: Unsupported value: \"Always\": supported values: \"OnFailure\", \"Never\"",
            ],
        ),
        (
            "Job",
            json!({"spec": {"completionMode": "Indexed", "parallelism": 2}}),
            &["spec.completions: Required value: when completion mode is Indexed"],
        ),
        ("Job", json!({"spec": {"manualSelector": true}}), &["spec.selector: Required value"]),
        (
            "Job",
            json!({"spec": {"completionMode": "Indexed", "completions": 5, "successPolicy": {"rules": [
                {}, {"succeededIndexes": "0,2-9"}, {"succeededIndexes": "3-1"}, {"succeededIndexes": "2,1"}, {"succeededIndexes": "x"},
                {"succeededIndexes": "0,2-4", "succeededCount": 5}, {"succeededCount": 6}]}}}),
            &[
                "spec.successPolicy.rules[0]: Required value: at least one of succeededCount or succeededIndexes must be",
                "spec.successPolicy.rules[1].succeededIndexes: Invalid value: \"0,2-9\": error parsing succeededIndexes: too large index: \"9\"",
                "spec.successPolicy.rules[2].succeededIndexes: Invalid value: \"3-1\": error parsing succeededIndexes: non-increasing order, previous: 3, current: 1",
                "spec.successPolicy.rules[3].succeededIndexes: Invalid value: \"2,1\": error parsing succeededIndexes: non-increasing order",
                "spec.successPolicy.rules[4].succeededIndexes: Invalid value: \"x\": error parsing succeededIndexes: cannot convert",
                "spec.successPolicy.rules[5].succeededCount: Invalid value: 5: must be less than or equal to 4 (the number of indexes",
                "spec.successPolicy.rules[6].succeededCount: Invalid value: 6: must be less than or equal to 5 (the number of specified",
            ],
        ),
        (
            "Job",
            json!({"spec": {"completionMode": "Indexed", "completions": 5, "successPolicy": {"rules": []}}}),
            &["spec.successPolicy.rules: Required value: at least one rules must be specified"],
        ),
        (
            "Job",
            json!({"spec": {"parallelism": -1}}),
            &["spec.parallelism: Invalid value: -1: must be greater than or equal to 0"],
        ),
        (
            "CronJob",
            json!({"spec": {"schedule": "* * *"}}),
            &["spec.schedule: Invalid value: \"* * *\": expected exactly 5 fields, found 3: [* * *]"],
        ),
        (
            "CronJob",
            json!({"spec": {"timeZone": "Mars/Olympus"}}),
            &["spec.timeZone: Invalid value: \"Mars/Olympus\": unknown time zone Mars/Olympus"],
        ),
        (
            "CronJob",
            json!({"spec": {"timeZone": "local"}}),
            &["spec.timeZone: Invalid value: \"local\": timeZone must be an explicit time zone"],
        ),
        ("CronJob", json!({"spec": {"schedule": "TZ=UTC * * * * *"}}), &["spec.schedule: Invalid value"]),
        ("CronJob", json!({"metadata": {"name": "a".repeat(53)}}), &["metadata.name: Invalid value"]),
        (
            "HorizontalPodAutoscaler",
            json!({"spec": {"minReplicas": 4}}),
            &["spec.maxReplicas: Invalid value: 3: must be greater than or equal to `minReplicas`"],
        ),
        (
            "HorizontalPodAutoscaler",
            json!({"spec": {"scaleTargetRef": {"name": ""}}}),
            &["spec.scaleTargetRef.name: Required value"],
        ),
        ("PodDisruptionBudget", json!({"spec": {"maxUnavailable": 1}}), &["spec: Invalid value"]),
        (
            "Role",
            json!({"rules": [{"verbs": []}]}),
            &["rules[0].verbs: Required value", "rules[0].apiGroups: Required", "rules[0].resources: Required"],
        ),
        ("RoleBinding", json!({"roleRef": {"kind": "Pod"}}), &["roleRef.kind: Unsupported value: \"Pod\""]),
        (
            "ClusterRoleBinding",
            json!({"subjects": [{"kind": "ServiceAccount", "name": "s"}]}),
            &["subjects[0].namespace: Required value"],
        ),
        (
            "Ingress",
            json!({"spec": {"rules": null}}),
            &["spec: Invalid value: []: either `defaultBackend` or `rules` must be specified"],
        ),
        (
            "Ingress",
            json!({"spec": {"rules": [{"host": "1.2.3.4"}]}}),
            &["spec.rules[0].host: Invalid value: \"1.2.3.4\": must be a DNS name, not an IP address"],
        ),
        (
            "Ingress",
            json!({"spec": {"rules": [{"http": {"paths": [{"path": "x", "pathType": "Exact", "backend": {}}]}}]}}),
            &[
                "spec.rules[0].http.paths[0].path: Invalid value: \"x\": must be an absolute path",
                "spec.rules[0].http.paths[0].backend: Invalid value",
            ],
        ),
        ("IngressClass", json!({"spec": {"controller": "x"}}), &["spec.controller: Invalid value"]),
        (
            "NetworkPolicy",
            json!({"spec": {"egress": [{"to": [{}]}]}}),
            &["spec.egress[0].to[0]: Required value: must specify a peer"],
        ),
        (
            "NetworkPolicy",
            json!({"spec": {"ingress": [{"ports": [{"port": 80, "endPort": 70}]}]}}),
            &["spec.ingress[0].ports[0].endPort: Invalid value: 70: must be greater than or equal to `port`"],
        ),
        (
            "ServiceCIDR",
            json!({"spec": {"cidrs": ["10.0.0.0"]}}),
            &["spec.cidrs[0]: Invalid value: \"10.0.0.0\": must be a valid CIDR value"],
        ),
        (
            "IPAddress",
            json!({"metadata": {"name": "::0"}}),
            &["metadata.name: Invalid value: \"::0\": must be in canonical form"],
        ),
        ("StorageClass", json!({"provisioner": ""}), &["provisioner: Required value"]),
        ("VolumeAttributesClass", json!({"parameters": null}), &["parameters: Required value"]),
        (
            "VolumeAttachment",
            json!({"spec": {"source": {"persistentVolumeName": null}}}),
            &["spec.source: Required value"],
        ),
        (
            "CSIDriver",
            json!({"spec": {"tokenRequests": [{"audience": "a", "expirationSeconds": 1}]}}),
            &[
                "spec.tokenRequests[0].expirationSeconds: Invalid value: 1: may not specify a duration less than 10 minutes",
            ],
        ),
        (
            "CSINode",
            json!({"spec": {"drivers": [{"name": "a", "nodeID": ""}]}}),
            &["spec.drivers[0].nodeID: Required value"],
        ),
        (
            "PriorityClass",
            json!({"value": 2_000_000_000}),
            &["value: Forbidden: maximum allowed value of a user defined priority is 1000000000"],
        ),
        (
            "PriorityClass",
            json!({"metadata": {"name": "system-x"}}),
            &["metadata.name: Forbidden: priority class names with 'system-' prefix"],
        ),
        ("RuntimeClass", json!({"handler": ""}), &["handler: Required value"]),
        (
            "CertificateSigningRequest",
            json!({"spec": {"signerName": "x", "usages": ["fly"]}}),
            &["spec.usages[0]: Unsupported value: \"fly\"", "spec.signerName: Invalid value: \"x\""],
        ),
        (
            "ClusterTrustBundle",
            json!({"spec": {"signerName": "example.com/s"}}),
            &["metadata.name: Invalid value: \"a\": ClusterTrustBundle for signerName"],
        ),
        (
            "MutatingWebhookConfiguration",
            json!({"webhooks": [{"name": "a", "sideEffects": "Some", "admissionReviewVersions": ["v1"], "clientConfig": {"url": "http://a"}}]}),
            &[
                "webhooks[0].name: Invalid value: \"a\": should be a domain",
                "webhooks[0].sideEffects: Unsupported value",
                "webhooks[0].clientConfig.url: Invalid value",
            ],
        ),
        (
            "ValidatingAdmissionPolicy",
            json!({"spec": {"validations": null}}),
            &["spec.validations: Required value: validations or auditAnnotations"],
        ),
        (
            "ValidatingAdmissionPolicy",
            json!({"spec": {"validations": [{"expression": "true", "message": "a\nb"}],
                "auditAnnotations": [{"key": "a b", "valueExpression": "''"}, {"key": "a b", "valueExpression": " "}]}}),
            &[
                "spec.validations[0].message: Invalid value: \"a\\nb\": message must not contain line breaks",
                "spec.auditAnnotations[0].key: Invalid value: \"a/a b\"",
                "spec.auditAnnotations[1].key: Invalid value: \"a/a b\"",
                "spec.auditAnnotations[1].key: Duplicate value: \"a b\"",
                "spec.auditAnnotations[1].valueExpression: Required value: valueExpression is not specified",
            ],
        ),
        (
            "ValidatingAdmissionPolicyBinding",
            json!({"spec": {"validationActions": ["Deny", "Warn"]}}),
            &["spec.validationActions: Invalid value"],
        ),
        (
            "MutatingAdmissionPolicy",
            json!({"spec": {"reinvocationPolicy": null, "mutations": [{"patchType": "ApplyConfiguration", "jsonPatch": {"expression": "[]"}}],
                "matchConstraints": {"resourceRules": [{"apiGroups": ["a"], "apiVersions": ["*"], "operations": ["DELETE"], "resources": ["*"]}]}}}),
            &[
                "spec.mutations[0].applyConfiguration: Required value: must be specified when patchType is ApplyConfiguration",
                "spec.mutations[0].jsonPatch: Invalid value: \"{jsonPatch}\": must not be specified when patchType is ApplyConfiguration",
                "spec.matchConstraints.resourceRules.operations: Unsupported value: \"DELETE\": supported values: \"*\", \"CONNECT\"",
                "spec.reinvocationPolicy: Required value",
            ],
        ),
        (
            "FlowSchema",
            json!({"spec": {"matchingPrecedence": 1}}),
            &["spec.matchingPrecedence: Invalid value: 1: only the schema named 'exempt'"],
        ),
        ("PriorityLevelConfiguration", json!({"spec": {"limited": null}}), &["spec.limited: Required value"]),
        (
            "ResourceClaim",
            json!({"spec": {"devices": {"requests": [{"name": "r"}]}}}),
            &["spec.devices.requests[0]: Required value: exactly one of"],
        ),
        ("ResourceSlice", json!({"spec": {"nodeName": null}}), &["spec: Required value: exactly one of `nodeName`"]),
        ("APIService", json!({"metadata": {"name": "x"}}), &["metadata.name: Invalid value: \"x\": must be"]),
    ];
    let wrong: Vec<String> = rows
        .into_iter()
        .filter_map(|(kind, patch, expected)| {
            differs(&refusals(kind, patch.clone()), expected, &format!("{kind} {patch}"))
        })
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn loopback_and_link_local_endpoint_addresses_are_rejected() {
    let loopback = "may not be in the loopback range (127.0.0.0/8, ::1/128)";
    let near = "may not be in the link-local range (169.254.0.0/16, fe80::/10)";
    let group = "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)";
    for (address, why) in [
        ("10.0.0.1", ""),
        ("224.0.1.1", ""),
        ("fd00::1", ""),
        ("0.0.0.0", "may not be unspecified (0.0.0.0)"),
        ("::", "may not be unspecified (::)"),
        ("127.0.0.1", loopback),
        ("127.8.9.1", loopback),
        ("::1", loopback),
        ("::ffff:127.0.0.1", loopback),
        ("169.254.169.254", near),
        ("fe80::1", near),
        ("224.0.0.5", group),
        ("ff02::1", group),
    ] {
        let family = if address.contains(':') { "IPv6" } else { "IPv4" };
        for (kind, patch, field) in [
            ("Endpoints", json!({"subsets": [{"addresses": [{"ip": address}]}]}), "subsets[0].addresses[0].ip"),
            (
                "Endpoints",
                json!({"subsets": [{"notReadyAddresses": [{"ip": address}]}]}),
                "subsets[0].notReadyAddresses[0].ip",
            ),
            (
                "EndpointSlice",
                json!({"addressType": family, "endpoints": [{"addresses": [address]}]}),
                "endpoints[0].addresses[0]",
            ),
            ("Service", json!({"spec": {"externalIPs": [address]}}), "spec.externalIPs[0]"),
        ] {
            let expected: Vec<String> = [why]
                .iter()
                .filter(|why| !why.is_empty())
                .map(|why| format!("{field}: Invalid value: {address:?}: {why}"))
                .collect();
            assert_eq!(refusals(kind, patch.clone()), expected, "{kind} {address}");
            // The type of a slice's addresses is settled.
            if family == "IPv4" {
                assert_eq!(update_refusals(kind, json!({}), patch.clone()), expected, "{kind} {address}");
            }
            // Labels of endpoints that the leader wrote can be changed.
            if kind != "Service" {
                let label = json!({"metadata": {"labels": {"a": "b"}}});
                assert_eq!(update_refusals(kind, patch, label), Vec::<String>::new(), "{kind} {address}");
            }
        }
    }
}

#[test]
fn immutable_fields_cannot_change() {
    let ip = json!({"spec": {"clusterIP": "10.0.0.5"}});
    let bound = json!({"spec": {"volumeName": "v"}});
    let rows: Vec<(&str, Value, Value, &[&str])> = vec![
        (
            "Service",
            ip,
            json!({"spec": {"clusterIP": "10.0.0.6", "clusterIPs": ["10.0.0.6"]}}),
            &["spec.clusterIPs[0]: Invalid value"],
        ),
        (
            "Service",
            json!({"spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "healthCheckNodePort": 30001}}),
            json!({"spec": {"healthCheckNodePort": 30002}}),
            &["spec.healthCheckNodePort: Invalid value: 30002: field is immutable"],
        ),
        (
            "Service",
            json!({"spec": {"clusterIP": "10.0.0.5", "clusterIPs": ["10.0.0.5", "fd00::5"]}}),
            json!({"spec": {"clusterIPs": ["10.0.0.5", "fd00::6"]}}),
            &["spec.clusterIPs[1]: Invalid value: [\"10.0.0.5\",\"fd00::6\"]: may not change once set"],
        ),
        (
            "EndpointSlice",
            json!({}),
            json!({"addressType": "FQDN"}),
            &["addressType: Invalid value: \"FQDN\": field is immutable"],
        ),
        (
            "PersistentVolume",
            json!({}),
            json!({"spec": {"hostPath": {"path": "/other"}}}),
            &["spec.persistentvolumesource: Forbidden"],
        ),
        (
            "PersistentVolumeClaim",
            bound.clone(),
            json!({"spec": {"storageClassName": "slow"}}),
            &["spec: Forbidden: spec is immutable after creation"],
        ),
        ("PersistentVolumeClaim", json!({}), bound, &[]),
        ("StatefulSet", json!({}), json!({"spec": {"replicas": 3}}), &[]),
        (
            "StatefulSet",
            json!({}),
            json!({"spec": {"serviceName": "b"}}),
            &["spec: Forbidden: updates to statefulset spec"],
        ),
        (
            "DaemonSet",
            json!({}),
            json!({"spec": {"selector": {"matchLabels": {"x": "y"}}}}),
            &["spec.template.metadata.labels", "spec.selector: Invalid value"],
        ),
        ("ControllerRevision", json!({}), json!({"data": {"x": 1}}), &["data: Invalid value"]),
        ("Job", json!({}), json!({"spec": {"parallelism": 3}}), &[]),
        (
            "Job",
            json!({}),
            json!({"spec": {"completions": 3}}),
            &["spec.completions: Invalid value: 3: field is immutable"],
        ),
        (
            "Job",
            json!({}),
            json!({"spec": {"template": {"spec": {"nodeSelector": {"z": "1"}}}}}),
            &["spec.template: Invalid value"],
        ),
        (
            "Job",
            json!({"spec": {"suspend": true}}),
            json!({"spec": {"template": {"spec": {"nodeSelector": {"z": "1"}}}}}),
            &[],
        ),
        ("RoleBinding", json!({}), json!({"roleRef": {"name": "b"}}), &["roleRef: Invalid value"]),
        (
            "IngressClass",
            json!({}),
            json!({"spec": {"controller": "example.com/d"}}),
            &["spec.controller: Invalid value"],
        ),
        ("StorageClass", json!({}), json!({"provisioner": "example.com/q"}), &["provisioner: Forbidden"]),
        ("CSIDriver", json!({}), json!({"spec": {"attachRequired": false}}), &["spec.attachRequired: Invalid value"]),
        ("VolumeAttachment", json!({}), json!({"spec": {"nodeName": "n2"}}), &["spec: Invalid value"]),
        ("PriorityClass", json!({}), json!({"value": 11}), &["Value: Forbidden: may not be changed in an update."]),
        ("RuntimeClass", json!({}), json!({"handler": "other"}), &["handler: Invalid value"]),
        // It stays what it was, so that nothing is left to refuse.
        ("CertificateSigningRequest", json!({}), json!({"spec": {"usages": ["any"]}}), &[]),
        ("ResourceClaim", json!({}), json!({"spec": {"devices": {"constraints": null}}}), &["spec: Invalid value"]),
    ];
    let wrong: Vec<String> = rows
        .into_iter()
        .filter_map(|(kind, before, patch, expected)| {
            differs(&update_refusals(kind, before, patch.clone()), expected, &format!("{kind} {patch}"))
        })
        .collect();
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
