"""Cases and their actions, and the manifests that they have in common."""

import dataclasses
from typing import Literal

from api import Json

GROUP = "differential.example"
AUTOSCALER = "HorizontalPodAutoscaler"
# The apiVersion and the plural of each kind whose objects are compared.
COMPARED = {
    "Pod": ("v1", "pods"),
    "ConfigMap": ("v1", "configmaps"),
    "Service": ("v1", "services"),
    "PersistentVolumeClaim": ("v1", "persistentvolumeclaims"),
    "ResourceQuota": ("v1", "resourcequotas"),
    "ReplicationController": ("v1", "replicationcontrollers"),
    "Deployment": ("apps/v1", "deployments"),
    "ReplicaSet": ("apps/v1", "replicasets"),
    "StatefulSet": ("apps/v1", "statefulsets"),
    "DaemonSet": ("apps/v1", "daemonsets"),
    "ControllerRevision": ("apps/v1", "controllerrevisions"),
    "Job": ("batch/v1", "jobs"),
    "CronJob": ("batch/v1", "cronjobs"),
    AUTOSCALER: ("autoscaling/v2", "horizontalpodautoscalers"),
    "PodDisruptionBudget": ("policy/v1", "poddisruptionbudgets"),
    # Custom kinds: with a scale subresource, without one, and cluster-scoped.
    "Broker": (f"{GROUP}/v1", "brokers"),
    "Note": (f"{GROUP}/v1", "notes"),
    "Tenant": (f"{GROUP}/v1", "tenants"),
}
KINDS = COMPARED | {
    "Namespace": ("v1", "namespaces"),
    "Node": ("v1", "nodes"),
    "EndpointSlice": ("discovery.k8s.io/v1", "endpointslices"),
    "PriorityClass": ("scheduling.k8s.io/v1", "priorityclasses"),
    "APIService": ("apiregistration.k8s.io/v1", "apiservices"),
    "CustomResourceDefinition": ("apiextensions.k8s.io/v1", "customresourcedefinitions"),
    "Undefined": (f"{GROUP}/v1", "undefineds"),
}
# A case names its objects of these kinds NAMESPACE.NAME.
CLUSTER_SCOPED = {"Tenant", "Namespace", "Node", "PriorityClass", "APIService", "CustomResourceDefinition"}
SHARED_NODE = "shared"
FINALIZER = f"{GROUP}/hold"
DELETION_COST = "controller.kubernetes.io/pod-deletion-cost"
# Pods of these images never become ready, or never start. All others become ready.
UNREADY_IMAGE, PENDING_IMAGE = "unready", "pending"
IMAGES = ["v1", "v2", "v3", UNREADY_IMAGE, PENDING_IMAGE]
# Longer than any run.
DAY_SECONDS = 86400
# The longest period of a scaling policy.
PERIOD_SECONDS = 1800


@dataclasses.dataclass(frozen=True)
class Owner:
    kind: str
    name: str
    controller: bool = True
    blocks: bool = True


@dataclasses.dataclass(frozen=True)
class Create:
    kind: str
    name: str
    body: Json
    owners: tuple[Owner, ...] = ()


@dataclasses.dataclass(frozen=True)
class Patch:
    kind: str
    # May end with a subresource.
    name: str
    body: Json


@dataclasses.dataclass(frozen=True)
class Delete:
    kind: str
    name: str
    propagation: str | None = None


# `hang` deletes a pod that then never stops.
PodEvent = Literal["unready", "succeed", "fail", "fail-42", "restart", "delete", "hang", "evict", "relabel"]


@dataclasses.dataclass(frozen=True)
class OnPod:
    """An event of one of the active pods, which are in the order of their summaries."""

    event: PodEvent
    position: int


@dataclasses.dataclass(frozen=True)
class Load:
    """What the active pods share from now on, in thousandths; None for an outage of the metrics."""

    total: int | None


Action = Create | Patch | Delete | OnPod | Load


@dataclasses.dataclass(frozen=True)
class Autoscaler:
    spec: Json
    # The value of every metric for each running pod in turn, in thousandths; None for a pod without a sample.
    usage: list[int | None]
    # The value of Object and External metrics.
    total: int


@dataclasses.dataclass(frozen=True)
class Case:
    """The cluster settles after each step. `autoscaler` is created after the last one, for its first decision."""

    steps: list[list[Action]]
    autoscaler: Autoscaler | None = None


def path(kind: str, namespace: str = "", name: str = "") -> str:
    version, plural = KINDS[kind]
    scope = f"namespaces/{namespace}" if namespace and kind not in CLUSTER_SCOPED else ""
    return "/".join(filter(None, ["/api" if version == "v1" else "/apis", version, scope, plural, name]))


def template(labels: Json, image: str = "v1", cost: int = 0, **spec: object) -> Json:
    """Pods that differ have different deletion costs, so that their age does not decide which one is deleted."""
    container = {"name": "main", "image": image, "resources": {"requests": {"cpu": "100m", "memory": "100M"}}}
    defaults = {
        "containers": [container],
        "nodeName": SHARED_NODE,
        "automountServiceAccountToken": False,
        "terminationGracePeriodSeconds": DAY_SECONDS,
    }
    annotations = {DELETION_COST: str(10 * cost + IMAGES.index(image))}
    return {"metadata": {"labels": labels, "annotations": annotations}, "spec": defaults | spec}


def workload(kind: str, name: str, labels: Json, size: int, **spec: object) -> Create:
    """A workload of `size` pods. A DaemonSet has one, on the shared node."""
    defaults: Json = {"template": template(labels), "selector": {"matchLabels": labels}, "replicas": size}
    if kind == "Job":
        defaults = {"template": template(labels, restartPolicy="Never"), "parallelism": size}
    elif kind == "DaemonSet":
        del defaults["replicas"]
    elif kind == "ReplicationController":
        defaults["selector"] = labels
    elif kind == "Deployment":
        defaults["progressDeadlineSeconds"] = 2 * DAY_SECONDS
    return Create(kind, name, {"spec": defaults | spec})


def claim_spec(size: str = "1Gi", storage_class: str = "slow") -> Json:
    resources = {"requests": {"storage": size}}
    return {"accessModes": ["ReadWriteOnce"], "storageClassName": storage_class, "resources": resources}


def node(name: str, labels: Json) -> Create:
    status = {"conditions": [{"type": "Ready", "status": "True"}]}
    return Create("Node", name, {"metadata": {"labels": labels}, "status": status})
