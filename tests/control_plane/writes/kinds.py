"""The kinds that are written, and the shapes of their objects. No pod is ever scheduled."""

import dataclasses
from collections.abc import Callable

from api import Json

from .shapes import Exactly, Items, OneOf

# Stands for the name of the case's object.
NAME = "@name@"
GROUP = "writes.example.com"
TIME = "2020-01-01T00:00:00Z"


@dataclasses.dataclass(frozen=True)
class Kind:
    api_version: str
    kind: str
    plural: str
    shape: Json
    # What clients write through each subresource.
    subresources: dict[str, Json] = dataclasses.field(default_factory=dict)
    # For kinds that a controller writes: whether it has finished.
    is_settled: Callable[[Json], bool] | None = None
    namespaced: bool = True
    # Whether clients set finalizers. Controllers treat terminating objects by timers, or not at all.
    finalizers: bool = True
    # Whether every apply has the required parts of the shape, for example because they keep controllers away.
    pinned: bool = False
    # The top-level map that takes a large string.
    bulk: str | None = None


WORD = OneOf("x", "y", "z")
WORDS = {"a": WORD, "b": WORD, "c": OneOf("x", "", invalid=7)}
BOOL = OneOf(True, False)
COUNT = OneOf(0, 1, 2, invalid=-1)
METADATA: Json = {
    "labels": {"a": WORD, "example.com/b": OneOf("x", "", invalid="not valid")},
    "annotations": {"a": WORD, "example.com/b": WORD},
}
FINALIZERS = Items("example.com/a", "example.com/b", "example.com/c")
SCALE = {"spec!": {"replicas!": OneOf(0, 1, 2, 3, invalid=-1)}}
OWN_LABELS = Exactly({"app": NAME})
SELECTOR = {"matchLabels": {"a": WORD, "b": WORD}, "matchExpressions": [{"key": "c", "operator": "Exists"}]}


def named(names: str, shape: Json, least: int = 0) -> Items:
    return Items(*({"name!": name, **shape} for name in names), key="name", least=least)


def conditions(*types: str) -> Items:
    rest = {"status!": OneOf("True", "False"), "reason!": "Test", "message!": WORD, "lastTransitionTime!": TIME}
    return Items(*({"type!": name, **rest} for name in types), key="type")


IMAGE = OneOf("app:1", "app:2", "app")
CONTAINER = {
    "image!": IMAGE,
    "args": Items("x", "y"),
    "env": named("ABC", {"value": WORD}),
    "ports": Items({"containerPort!": 80, "protocol": "TCP"}, {"containerPort!": 81, "name": "b"}, key="containerPort"),
    "resources": {"requests": {"cpu": OneOf("100m", "0.5", invalid="2")}, "limits": {"cpu": "1", "memory": "1024Mi"}},
}
POD_SPEC = {
    "containers!": named("ab", CONTAINER, least=1),
    "nodeSelector!": {"absent!": "x", "a": WORD},
    "tolerations": Items(Exactly({"key": "a", "operator": "Exists"}), Exactly({"key": "b", "value": "x"})),
    "volumes": Items({"name!": "v", "emptyDir": {}}, {"name!": "w", "configMap!": {"name!": WORD}}, key="name"),
    "serviceAccountName": WORD,
}
TEMPLATE = {"metadata!": {"labels!": OWN_LABELS, "annotations": {"a": WORD}}, "spec!": POD_SPEC}
WORKLOAD = {"selector!": {"matchLabels!": OWN_LABELS}, "template!": TEMPLATE, "minReadySeconds": COUNT}
STRATEGY = OneOf({"type!": "Recreate"}, {"type!": "RollingUpdate", "rollingUpdate": {"maxSurge": OneOf(1, "50%")}})
JOB_TEMPLATE = Exactly({"spec": {"restartPolicy": "Never", "containers": [{"name": "a", "image": "app:1"}]}})
ADDRESSES = Items(Exactly({"ip": "192.0.2.1"}), Exactly({"hostname": "a.example.com"}))
RULES = Items(*({"apiGroups!": [""], "resources!": [name], "verbs!": Items("get", "list")} for name in "ab"))


def pod_spec(container: Json) -> Json:
    requests = Exactly({"requests": {"cpu": "100m"}})
    return {
        "containers!": named("ab", {"image!": OneOf("app:1", "app:2"), "resources!": requests, **container}, least=2),
        "schedulerName!": "none",
        "automountServiceAccountToken!": False,
        "activeDeadlineSeconds": OneOf(1000, 2000),
    }


def is_observed(value: Json) -> bool:
    return bool(value.get("status", {}).get("observedGeneration") == value["metadata"]["generation"])


def has_reason(value: Json, reason: str) -> bool:
    return any(condition.get("reason") == reason for condition in value["status"].get("conditions", []))


def is_rolled_out(value: Json) -> bool:
    has_revision = "deployment.kubernetes.io/revision" in value["metadata"].get("annotations", {})
    return is_observed(value) and has_revision and has_reason(value, "NewReplicaSetAvailable")


def is_bound(value: Json) -> bool:
    is_complete = "pv.kubernetes.io/bind-completed" in value["metadata"].get("annotations", {})
    return is_complete and value["status"].get("phase") == "Bound" and "finalizers" in value["metadata"]


def controlled(kind: str, spec: Json, is_settled: Callable[[Json], bool] = is_observed, **subresources: Json) -> Kind:
    version = "v1" if kind == "PersistentVolumeClaim" else "apps/v1"
    plural = f"{kind.lower()}s"
    return Kind(version, kind, plural, {"spec!": spec}, subresources, is_settled, finalizers=False, pinned=True)


CONFIG_MAP = Kind(
    "v1",
    "ConfigMap",
    "configmaps",
    {
        "data!": WORDS,
        "binaryData": {"d": OneOf("eA==", "eQ==", invalid="?")},
        "immutable": OneOf(False, False, False, True),
    },
    bulk="data",
)
SECRET = Kind(
    "v1",
    "Secret",
    "secrets",
    {"data": {"a": OneOf("eA==", "eQ=="), "d": "eg=="}, "stringData": WORDS, "type": OneOf("Opaque", invalid="a/b")},
    bulk="stringData",
)
SERVICE_ACCOUNT = Kind(
    "v1",
    "ServiceAccount",
    "serviceaccounts",
    {
        "secrets": named("abc", {}),
        "imagePullSecrets": Items({"name!": "a"}, {"name!": "b"}),
        "automountServiceAccountToken": BOOL,
    },
)
SERVICE = Kind(
    "v1",
    "Service",
    "services",
    {
        "spec!": {
            "ports!": Items(
                {"port!": 80, "name!": "a", "targetPort": OneOf(8080, "web"), "protocol": "TCP"},
                {"port!": 53, "name!": "b", "protocol!": "UDP"},
                {"port!": 443, "name!": "c", "appProtocol": WORD},
                key="port",
                least=1,
            ),
            "type": OneOf("ClusterIP", "NodePort"),
            "selector": {"a": WORD, "b": WORD},
            "sessionAffinity": OneOf("None", "ClientIP"),
            "internalTrafficPolicy": OneOf("Cluster", "Local"),
            "publishNotReadyAddresses": BOOL,
        }
    },
    {"status": {"status!": {"conditions!": conditions("A", "B")}}},
)
POD = Kind(
    "v1",
    "Pod",
    "pods",
    {"spec!": pod_spec({})},
    {
        "status": {
            "status!": {"conditions": conditions("A", "B"), "message": WORD, "podIP": OneOf("192.0.2.1", "192.0.2.2")}
        },
        "resize": {"spec!": pod_spec({"resources!": {"requests!": {"cpu!": OneOf("100m", "200m"), "memory": "1Mi"}}})},
        "ephemeralcontainers": {"spec!": {"ephemeralContainers!": named("de", {"image!": "app:1"})}},
    },
    finalizers=False,
    pinned=True,
)
POD_TEMPLATE = Kind("v1", "PodTemplate", "podtemplates", {"template!": TEMPLATE})
LEASE = Kind(
    "coordination.k8s.io/v1",
    "Lease",
    "leases",
    {"spec!": {"holderIdentity": WORD, "leaseDurationSeconds": OneOf(1, 2, invalid=0), "leaseTransitions": COUNT}},
)
CLUSTER_ROLE = Kind("rbac.authorization.k8s.io/v1", "ClusterRole", "clusterroles", {"rules": RULES}, namespaced=False)
INGRESS = Kind(
    "networking.k8s.io/v1",
    "Ingress",
    "ingresses",
    {
        "spec!": {
            "ingressClassName!": "none",
            "defaultBackend!": {"service!": {"name!": WORD, "port!": OneOf({"number!": 80}, {"name!": "web"})}},
            "tls": Items({"secretName!": WORD}),
        }
    },
    {"status": {"status!": {"loadBalancer!": {"ingress": ADDRESSES}}}},
)
NETWORK_POLICY = Kind(
    "networking.k8s.io/v1",
    "NetworkPolicy",
    "networkpolicies",
    {
        "spec!": {
            "podSelector!": SELECTOR,
            "ingress": Items({"ports": [{"port": 80}]}),
            "egress": Items({"to": Items({"podSelector!": SELECTOR})}),
            "policyTypes": Items("Ingress", "Egress"),
        }
    },
)
CRON_JOB = Kind(
    "batch/v1",
    "CronJob",
    "cronjobs",
    {
        "spec!": {
            "suspend!": True,
            "schedule!": OneOf("0 0 1 1 *", "@yearly", invalid="never"),
            "jobTemplate!": {"spec!": {"template!": JOB_TEMPLATE, "backoffLimit": COUNT}},
            "concurrencyPolicy": OneOf("Allow", "Forbid"),
            "failedJobsHistoryLimit": COUNT,
        }
    },
    {"status": {"status!": {"lastScheduleTime": TIME}}},
    pinned=True,
)
JOB = Kind(
    "batch/v1",
    "Job",
    "jobs",
    {
        "spec!": {
            "managedBy!": "example.com/none",
            "template!": JOB_TEMPLATE,
            "completions!": OneOf(3, invalid=4),
            "parallelism": COUNT,
            "backoffLimit": COUNT,
            "suspend": BOOL,
        }
    },
    {"status": {"status!": {"active": COUNT, "failed": COUNT, "startTime": TIME}}},
    pinned=True,
)
ROLE_BINDING = Kind(
    "rbac.authorization.k8s.io/v1",
    "RoleBinding",
    "rolebindings",
    {
        "roleRef!": {"kind!": "Role", "name!": OneOf("x", invalid="y")},
        "subjects": Items({"kind!": "User", "name!": WORD}, {"kind!": "ServiceAccount", "name!": WORD}),
    },
)
ENDPOINT_SLICE = Kind(
    "discovery.k8s.io/v1",
    "EndpointSlice",
    "endpointslices",
    {
        "addressType!": OneOf("IPv4", invalid="FQDN"),
        "endpoints!": Items({"addresses!": ["192.0.2.1"], "conditions": {"ready": BOOL}}, least=1),
        "ports!": Items({"port!": 80, "name": WORD}, least=1),
    },
    pinned=True,
)
STORAGE_CLASS = Kind(
    "storage.k8s.io/v1",
    "StorageClass",
    "storageclasses",
    {
        "provisioner!": "example.com/none",
        "reclaimPolicy": OneOf("Delete", invalid="Retain"),
        "allowVolumeExpansion": BOOL,
        "mountOptions": Items("x", "y"),
    },
    namespaced=False,
)
WIDGET = Kind(
    f"{GROUP}/v1",
    "Widget",
    "widgets",
    {
        "spec!": {
            "replicas!": COUNT,
            "mode": OneOf("x", "y", invalid="z"),
            "keyed": named("abc", {"value": WORD, "weight": COUNT}),
            "set": Items("x", "y", "z"),
            "list": Items("x", "y", "z"),
            "map": WORDS,
            "atomic": WORDS,
            "free": {"a": WORD, "b": WORDS, "c": Items(1, 2)},
        }
    },
    {"status": {"status!": {"replicas": COUNT, "keyed": named("ab", {"value": WORD})}}, "scale": SCALE},
    bulk="spec",
)
DEPLOYMENT = controlled("Deployment", {**WORKLOAD, "replicas!": 0, "strategy": STRATEGY}, is_rolled_out)
PAUSED_DEPLOYMENT = controlled(
    "Deployment",
    {**WORKLOAD, "paused!": True, "replicas": COUNT},
    lambda value: is_observed(value) and has_reason(value, "DeploymentPaused"),
    scale=SCALE,
)
REPLICA_SET = controlled("ReplicaSet", {**WORKLOAD, "replicas!": 0})
STATEFUL_SET = controlled("StatefulSet", {**WORKLOAD, "replicas!": 0, "serviceName!": OneOf("x", invalid="y")})
DAEMON_SET = controlled("DaemonSet", {**WORKLOAD, "updateStrategy": {"type": OneOf("OnDelete", "RollingUpdate")}})
CLAIM = controlled(
    "PersistentVolumeClaim",
    {
        "storageClassName!": NAME,
        "accessModes!": ["ReadWriteOnce"],
        "resources!": {"requests!": {"storage!": OneOf("1Gi", "1024Mi")}},
        "volumeMode": "Filesystem",
    },
    is_bound,
)
# The seed selects one in turn.
KINDS = [
    CONFIG_MAP,
    SECRET,
    SERVICE_ACCOUNT,
    SERVICE,
    POD,
    POD_TEMPLATE,
    LEASE,
    CLUSTER_ROLE,
    INGRESS,
    NETWORK_POLICY,
    CRON_JOB,
    WIDGET,
    WIDGET,
    WIDGET,
    DEPLOYMENT,
    PAUSED_DEPLOYMENT,
    REPLICA_SET,
    STATEFUL_SET,
    DAEMON_SET,
    CLAIM,
    JOB,
    ROLE_BINDING,
    ENDPOINT_SLICE,
    STORAGE_CLASS,
    POD,
]


def volume_for_claim(name: str) -> Json:
    spec = {
        "storageClassName": name,
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "hostPath": {"path": "/nonexistent"},
    }
    return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}


def widget_definition() -> Json:
    def struct(**properties: Json) -> Json:
        return {"type": "object", "properties": properties}

    string, count = {"type": "string"}, {"type": "integer", "minimum": 0}
    strings, mapping = {"type": "array", "items": string}, {"type": "object", "additionalProperties": string}
    item = {**struct(name=string, value=string, weight={**count, "default": 1}), "required": ["name"]}
    keyed = {"type": "array", "items": item, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["name"]}
    spec = struct(
        replicas=count,
        mode={**string, "enum": ["x", "y"], "default": "x"},
        keyed=keyed,
        set={**strings, "x-kubernetes-list-type": "set"},
        list=strings,
        map=mapping,
        atomic={**mapping, "x-kubernetes-map-type": "atomic"},
        free={"type": "object", "x-kubernetes-preserve-unknown-fields": True},
        large=string,
    )
    scale = {"specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas"}
    version = {
        "name": "v1",
        "served": True,
        "storage": True,
        "subresources": {"status": {}, "scale": scale},
        "schema": {"openAPIV3Schema": struct(spec=spec, status=struct(replicas=count, keyed=keyed))},
    }
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"widgets.{GROUP}"},
        "spec": {
            "group": GROUP,
            "scope": "Namespaced",
            "names": {"kind": "Widget", "plural": "widgets"},
            "versions": [version],
        },
    }
