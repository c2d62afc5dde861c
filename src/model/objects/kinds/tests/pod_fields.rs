//! No field of a pod is silently ignored: each is implemented, refused, or answered with a warning.
//!
//! A new row of `fields.tsv` below `PodSpec` fails these tests until it is in one of the three lists.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use super::{created, of};
use crate::fields::{self, Label, Type};
use crate::validation;

/// Implemented fields: the folder in `src/` whose code acts on them, a message, and its fields.
const IMPLEMENTED: &[(&str, &str, &str)] = &[
    ("agent", "PodSpec", "volumes containers initContainers ephemeralContainers restartPolicy activeDeadlineSeconds"),
    ("agent", "PodSpec", "terminationGracePeriodSeconds dnsPolicy dnsConfig hostAliases enableServiceLinks os"),
    ("agent", "PodSpec", "hostname hostnameOverride subdomain setHostnameAsFQDN serviceAccountName imagePullSecrets"),
    ("agent", "PodSpec", "hostNetwork hostPID hostIPC shareProcessNamespace securityContext readinessGates"),
    ("agent", "PodSpec", "runtimeClassName"),
    ("scheduler", "PodSpec", "nodeName schedulerName schedulingGates priority affinity topologySpreadConstraints"),
    ("scheduler", "PodSpec", "preemptionPolicy"),
    ("placement", "PodSpec", "nodeSelector tolerations overhead"),
    ("admission", "PodSpec", "priorityClassName"),
    ("objects/kinds/pod", "PodSpec", "serviceAccount automountServiceAccountToken"),
    ("agent", "Container", "name image imagePullPolicy command args workingDir ports env envFrom resources"),
    ("agent", "Container", "volumeMounts volumeDevices livenessProbe readinessProbe startupProbe lifecycle"),
    ("agent", "Container", "terminationMessagePath terminationMessagePolicy securityContext resizePolicy"),
    ("agent", "Container", "stdin stdinOnce tty"),
    ("agent", "EphemeralContainer", "name image imagePullPolicy command args workingDir env envFrom volumeMounts"),
    ("agent", "EphemeralContainer", "volumeDevices terminationMessagePath terminationMessagePolicy securityContext"),
    ("agent", "EphemeralContainer", "stdin stdinOnce tty targetContainerName"),
    ("agent", "ContainerPort", "name containerPort hostPort hostIP protocol"),
    ("agent", "ContainerResizePolicy", "resourceName restartPolicy"),
    ("agent", "ResourceRequirements", "limits requests"),
    ("agent", "EnvVar", "name value valueFrom"),
    ("agent", "EnvVarSource", "fieldRef resourceFieldRef configMapKeyRef secretKeyRef fileKeyRef"),
    ("agent", "EnvFromSource", "prefix configMapRef secretRef"),
    ("agent", "ConfigMapEnvSource", "name optional"),
    ("agent", "SecretEnvSource", "name optional"),
    ("agent", "ConfigMapKeySelector", "name key optional"),
    ("agent", "SecretKeySelector", "name key optional"),
    ("agent", "FileKeySelector", "volumeName path key optional"),
    ("agent", "ObjectFieldSelector", "fieldPath"),
    // Validation allows `v1` only.
    ("objects/kinds/pod", "ObjectFieldSelector", "apiVersion"),
    ("agent", "ResourceFieldSelector", "containerName resource divisor"),
    ("agent", "LocalObjectReference", "name"),
    ("agent", "Probe", "exec httpGet tcpSocket grpc initialDelaySeconds timeoutSeconds periodSeconds"),
    ("agent", "Probe", "successThreshold failureThreshold terminationGracePeriodSeconds"),
    ("agent", "Lifecycle", "postStart preStop stopSignal"),
    ("agent", "LifecycleHandler", "exec httpGet sleep"),
    ("agent", "ExecAction", "command"),
    ("agent", "HTTPGetAction", "path port host scheme httpHeaders"),
    ("agent", "HTTPHeader", "name value"),
    ("agent", "TCPSocketAction", "port host"),
    ("agent", "GRPCAction", "port service"),
    ("agent", "SleepAction", "seconds"),
    ("agent", "PodSecurityContext", "runAsUser runAsGroup runAsNonRoot supplementalGroups fsGroup fsGroupChangePolicy"),
    ("agent", "PodSecurityContext", "sysctls seccompProfile appArmorProfile"),
    ("agent", "SecurityContext", "runAsUser runAsGroup runAsNonRoot privileged capabilities allowPrivilegeEscalation"),
    ("agent", "SecurityContext", "readOnlyRootFilesystem seccompProfile appArmorProfile"),
    ("agent", "Capabilities", "add drop"),
    ("agent", "SeccompProfile", "type localhostProfile"),
    ("agent", "AppArmorProfile", "type localhostProfile"),
    ("agent", "Sysctl", "name value"),
    ("agent", "HostAlias", "ip hostnames"),
    ("agent", "PodDNSConfig", "nameservers searches options"),
    ("agent", "PodDNSConfigOption", "name value"),
    ("agent", "PodReadinessGate", "conditionType"),
    ("agent", "PodOS", "name"),
    ("agent", "VolumeMount", "name mountPath readOnly subPath subPathExpr mountPropagation"),
    ("agent", "VolumeDevice", "name devicePath"),
    ("agent", "Volume", "name hostPath emptyDir secret configMap downwardAPI projected nfs csi persistentVolumeClaim"),
    ("controllers", "Volume", "ephemeral"),
    ("agent", "HostPathVolumeSource", "path type"),
    ("agent", "EmptyDirVolumeSource", "mode sizeLimit"),
    ("agent", "SecretVolumeSource", "secretName items defaultMode defaultUser optional"),
    ("agent", "ConfigMapVolumeSource", "name items defaultMode defaultUser optional"),
    ("agent", "KeyToPath", "key path mode user"),
    ("agent", "DownwardAPIVolumeSource", "items defaultMode defaultUser"),
    ("agent", "DownwardAPIVolumeFile", "path fieldRef resourceFieldRef mode user"),
    ("agent", "ProjectedVolumeSource", "sources defaultMode defaultUser"),
    ("agent", "VolumeProjection", "secret configMap downwardAPI serviceAccountToken"),
    ("agent", "SecretProjection", "name items optional"),
    ("agent", "ConfigMapProjection", "name items optional"),
    ("agent", "DownwardAPIProjection", "items"),
    ("agent", "ServiceAccountTokenProjection", "audience expirationSeconds path user"),
    ("agent", "NFSVolumeSource", "server path readOnly"),
    ("agent", "CSIVolumeSource", "driver readOnly fsType volumeAttributes nodePublishSecretRef"),
    ("agent", "PersistentVolumeClaimVolumeSource", "readOnly"),
    ("placement/claims", "PersistentVolumeClaimVolumeSource", "claimName"),
    ("controllers", "EphemeralVolumeSource", "volumeClaimTemplate"),
    ("controllers", "PersistentVolumeClaimTemplate", "metadata spec"),
    (
        "placement/claims",
        "PersistentVolumeClaimSpec",
        "accessModes resources selector storageClassName volumeMode volumeName",
    ),
    ("placement/claims", "PersistentVolumeClaimSpec", "dataSource dataSourceRef"),
    ("placement", "Affinity", "nodeAffinity"),
    ("scheduler", "Affinity", "podAffinity podAntiAffinity"),
    ("placement", "NodeAffinity", "requiredDuringSchedulingIgnoredDuringExecution"),
    ("scheduler", "NodeAffinity", "preferredDuringSchedulingIgnoredDuringExecution"),
    ("placement", "NodeSelector", "nodeSelectorTerms"),
    ("placement", "NodeSelectorTerm", "matchExpressions matchFields"),
    ("placement", "NodeSelectorRequirement", "key operator values"),
    ("scheduler", "PreferredSchedulingTerm", "weight preference"),
    ("scheduler", "PodAffinity", "requiredDuringSchedulingIgnoredDuringExecution"),
    ("scheduler", "PodAffinity", "preferredDuringSchedulingIgnoredDuringExecution"),
    ("scheduler", "PodAntiAffinity", "requiredDuringSchedulingIgnoredDuringExecution"),
    ("scheduler", "PodAntiAffinity", "preferredDuringSchedulingIgnoredDuringExecution"),
    ("scheduler", "WeightedPodAffinityTerm", "weight podAffinityTerm"),
    ("scheduler", "PodAffinityTerm", "labelSelector namespaces namespaceSelector topologyKey"),
    ("objects/kinds/pod", "PodAffinityTerm", "matchLabelKeys mismatchLabelKeys"),
    ("scheduler", "TopologySpreadConstraint", "maxSkew topologyKey whenUnsatisfiable labelSelector minDomains"),
    ("scheduler", "TopologySpreadConstraint", "nodeAffinityPolicy nodeTaintsPolicy"),
    ("objects/kinds/pod", "TopologySpreadConstraint", "matchLabelKeys"),
    ("objects/selector", "LabelSelector", "matchLabels matchExpressions"),
    ("objects/selector", "LabelSelectorRequirement", "key operator values"),
    ("placement", "Toleration", "key operator value effect"),
    ("controllers", "Toleration", "tolerationSeconds"),
    ("objects/kinds/pod", "PodSchedulingGate", "name"),
];

/// Parts of a claim template that are copied to the claim as a whole. They are fields of another kind.
const COPIED: [&str; 4] =
    ["ObjectMeta", "VolumeResourceRequirements", "TypedLocalObjectReference", "TypedObjectReference"];

/// Fields of an ephemeral container that are refused, with a value for each.
fn refused() -> Vec<(&'static str, Value)> {
    let probe = || json!({"exec": {"command": ["true"]}});
    vec![
        ("ports", json!([{"containerPort": 80, "protocol": "TCP"}])),
        ("resources", json!({"limits": {"cpu": "1"}})),
        ("resizePolicy", json!([{"resourceName": "cpu", "restartPolicy": "NotRequired"}])),
        ("restartPolicy", json!("Always")),
        ("restartPolicyRules", json!([{"action": "Restart"}])),
        ("livenessProbe", probe()),
        ("readinessProbe", probe()),
        ("startupProbe", probe()),
        ("lifecycle", json!({"preStop": probe()})),
    ]
}

/// Fields without any implementation: a message, and its fields. Every value gets a warning.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("PodSpec", "resourceClaims schedulingGroup evictionResponders"),
    ("PodSecurityContext", "seLinuxOptions seLinuxChangePolicy windowsOptions"),
    ("SecurityContext", "seLinuxOptions windowsOptions"),
    ("Container", "restartPolicyRules"),
    ("ResourceRequirements", "claims"),
    ("LifecycleHandler", "tcpSocket"),
    ("VolumeMount", "bindMountOptions"),
    ("VolumeProjection", "clusterTrustBundle podCertificate"),
    ("PersistentVolumeClaimSpec", "volumeAttributesClassName"),
    ("Volume", "awsElasticBlockStore azureDisk azureFile cephfs cinder fc flexVolume flocker gcePersistentDisk"),
    ("Volume", "gitRepo glusterfs image iscsi photonPersistentDisk portworxVolume quobyte rbd scaleIO storageos"),
    ("Volume", "vsphereVolume"),
];

/// Fields that are implemented in part: a value that gets a warning, and one that is implemented and gets none.
fn partial() -> Vec<(&'static str, Value, Value)> {
    vec![
        ("PodSpec.hostUsers", json!(false), json!(true)),
        ("PodSpec.resources", json!({"limits": {"cpu": "1"}}), json!({"requests": {"cpu": "1"}})),
        ("PodSecurityContext.supplementalGroupsPolicy", json!("Strict"), json!("Merge")),
        ("SecurityContext.procMount", json!("Unmasked"), json!("Default")),
        ("Container.restartPolicy", json!("Never"), json!("Always")),
        ("HTTPGetAction.protocol", json!("HTTP2"), json!("HTTP1")),
        ("GRPCAction.mode", json!("TLS"), json!("Plaintext")),
        ("VolumeMount.recursiveReadOnly", json!("Enabled"), json!("IfPossible")),
        ("EmptyDirVolumeSource.medium", json!("HugePages"), json!("Memory")),
    ]
}

/// The fields from a pod's spec down to one of them.
type FieldPath = Vec<&'static fields::Field>;

fn names(message: &str, fields: &str) -> Vec<String> {
    fields.split(' ').map(|field| format!("{message}.{field}")).collect()
}

fn unsupported() -> BTreeSet<String> {
    UNSUPPORTED.iter().flat_map(|(message, fields)| names(message, fields)).collect()
}

fn refused_names() -> BTreeSet<String> {
    refused().iter().map(|(field, _)| format!("EphemeralContainer.{field}")).collect()
}

/// Every field of a pod's spec as `Message.field`, with all its paths. A refusal or a warning for every value covers the
/// fields below it.
fn all_fields() -> BTreeMap<String, Vec<FieldPath>> {
    let short = |name: &'static str| name.rsplit('.').next().unwrap();
    let covering: BTreeSet<String> = unsupported().into_iter().chain(refused_names()).collect();
    let mut found: BTreeMap<String, Vec<FieldPath>> = BTreeMap::new();
    let mut pending = vec![("k8s.io.api.core.v1.PodSpec", "PodSpec", FieldPath::new())];
    while let Some((message, owner, above)) = pending.pop() {
        for field in fields::message(message).unwrap().fields() {
            let inner = if let Type::Message(inner) = field.ty { Some(inner) } else { None };
            if field.inline {
                pending.push((inner.unwrap(), owner, above.clone()));
                continue;
            }
            let (name, path) = (format!("{owner}.{}", field.json), [above.as_slice(), &[field]].concat());
            if let Some(inner) = inner.filter(|inner| !covering.contains(&name) && !COPIED.contains(&short(inner))) {
                pending.push((inner, short(inner), path.clone()));
            }
            found.entry(name).or_default().push(path);
        }
    }
    found
}

#[test]
fn every_pod_field_is_classified_once_as_implemented_partial_unsupported_or_rejected() {
    let mut listed: Vec<String> = IMPLEMENTED.iter().flat_map(|(_, message, fields)| names(message, fields)).collect();
    listed.extend(unsupported().into_iter().chain(refused_names()));
    listed.extend(partial().into_iter().map(|(name, ..)| name.to_owned()));
    let all = all_fields();
    let count = |name: &String| listed.iter().filter(|other| *other == name).count();
    let wrong: Vec<&String> = all.keys().filter(|name| count(name) != 1).collect();
    assert!(wrong.is_empty(), "implement, refuse or warn about each of these, and list it once: {wrong:#?}");
    let unknown: Vec<&String> = listed.iter().filter(|name| !all.contains_key(*name)).collect();
    assert!(unknown.is_empty(), "these are no fields of a pod: {unknown:#?}");
}

/// The identifiers and strings in the code of a folder, without tests and comments, in lower case and without `_`.
fn words(folder: &Path) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for path in fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        let name = path.file_name().unwrap().to_str().unwrap();
        if ["test", "scenarios", "fixtures"].iter().any(|word| name.contains(word)) {
            continue;
        }
        if path.is_dir() {
            found.extend(words(&path));
        } else if name.ends_with(".rs") {
            let source = fs::read_to_string(&path).unwrap();
            let lines = source.lines().take_while(|line| *line != "mod tests {");
            let code = lines.filter(|line| !line.trim_start().starts_with("//"));
            let split = code.flat_map(|line| line.split(|c: char| !c.is_alphanumeric() && c != '_'));
            found.extend(split.map(|word| word.replace('_', "").to_lowercase()));
        }
    }
    found
}

/// A necessary condition only. The behaviour is tested where it is implemented, and against a kubelet.
#[test]
fn every_implemented_pod_field_is_named_in_its_components_source() {
    let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let (mut known, mut unread) = (BTreeMap::new(), Vec::new());
    for (folder, message, fields) in IMPLEMENTED {
        let words = known.entry(folder).or_insert_with(|| {
            // The agent's code for pods is spread over several crates.
            let libraries: &[&str] = if *folder == "agent" { &["pods", "pod_network", "volumes"] } else { &[] };
            let crates = std::iter::once(*folder).chain(libraries.iter().copied());
            let in_any_group = |name| sources.read_dir().unwrap().map(move |group| group.unwrap().path().join(name));
            let folders = crates.flat_map(in_any_group).filter(|folder| folder.is_dir());
            folders.flat_map(|folder| words(&folder)).collect::<BTreeSet<_>>()
        });
        let missing = fields.split(' ').filter(|field| !words.contains(&field.to_lowercase()));
        unread.extend(missing.map(|field| format!("{message}.{field} in {folder}")));
    }
    assert!(unread.is_empty(), "listed as implemented, but never read: {unread:#?}");
}

#[test]
fn disallowed_ephemeral_container_fields_are_rejected_as_forbidden() {
    let old = created("Pod", json!({}));
    for (field, value) in refused() {
        let mut new = old.clone();
        new["spec"]["ephemeralContainers"] = json!([{"name": "debug", "image": "i", field: value}]);
        let causes = validation::ephemeral_containers(&old, &new);
        let at = format!("spec.ephemeralContainers[0].{field}");
        assert!(causes.iter().any(|cause| cause.field == at && cause.message.starts_with("Forbidden")), "{causes:?}");
    }
}

/// For a pod and each kind with a template: whether `value` at `path` gets a warning.
fn is_warned(path: &FieldPath, value: &Value) -> Vec<bool> {
    let (mut patch, mut shown) = (value.clone(), String::new());
    for (depth, field) in path.iter().rev().enumerate() {
        let is_item = depth > 0 && field.label == Label::Repeated;
        patch = if is_item { json!({field.json: [patch]}) } else { json!({field.json: patch}) };
        shown = format!(".{}{}{shown}", field.json, if is_item { "[0]" } else { "" });
    }
    let mut spec = json!({"restartPolicy": "Always", "containers": [{"name": "a"}, {"name": "b"}]});
    json_patch::merge(&mut spec, &patch);
    let workloads = ["Deployment", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job"];
    let others =
        [("Pod", "spec"), ("PodTemplate", "template.spec"), ("CronJob", "spec.jobTemplate.spec.template.spec")];
    let kinds = workloads.map(|kind| (kind, "spec.template.spec")).into_iter().chain(others);
    let warned = kinds.map(|(kind, at)| {
        let object = at.rsplit('.').fold(spec.clone(), |inner, key| json!({key: inner}));
        let start = format!("{at}{shown}: ");
        validation::warnings(of(kind), None, &object).iter().any(|warning| warning.starts_with(&start))
    });
    warned.collect()
}

#[test]
fn unsupported_fields_get_a_warning_at_every_path_in_every_kind() {
    let all = all_fields();
    for name in unsupported() {
        for path in &all[&name] {
            let field = path.last().unwrap();
            let one = if field.ty == Type::String { json!("x") } else { json!({"name": "x"}) };
            let value = if field.label == Label::Repeated { json!([one]) } else { one };
            assert!(!is_warned(path, &value).contains(&false), "{name} below {}", path[0].json);
        }
    }
    for (name, unsupported, implemented) in partial() {
        for path in &all[name] {
            // The limits of a pod with several containers have a warning of their own.
            if path.len() == 1 || path[0].json != "resources" {
                assert!(!is_warned(path, &unsupported).contains(&false), "{name} below {}", path[0].json);
            }
            assert!(!is_warned(path, &implemented).contains(&true), "{name} below {}", path[0].json);
        }
    }
}

#[test]
fn only_new_ephemeral_containers_get_warnings() {
    let debug = json!({"name": "debug", "securityContext": {"seLinuxOptions": {"type": "spc_t"}}});
    let with = |containers: Value| json!({"spec": {"hostUsers": false, "ephemeralContainers": containers}});
    let found = validation::warnings(of("Pod"), Some(&with(json!([debug]))), &with(json!([debug, debug])));
    let expected =
        "spec.ephemeralContainers[1].securityContext.seLinuxOptions: not supported by Barque, and has no effect";
    assert_eq!(found, [expected]);
}
