"""Generates cases of disruption budgets, quotas and garbage collection."""

import dataclasses
from random import Random

from api import Json

from .model import (
    DAY_SECONDS,
    FINALIZER,
    GROUP,
    PENDING_IMAGE,
    Action,
    Case,
    Create,
    Delete,
    Owner,
    Patch,
    claim_spec,
    template,
    workload,
)
from .workload_cases import PROPAGATIONS, WEB, complete, edit, on_pod

SCALABLE = ["Deployment", "ReplicaSet", "StatefulSet", "ReplicationController", "Broker"]


def pods_of(random: Random, kind: str, name: str, labels: Json, size: int) -> list[Action]:
    """An owner and its pods. A custom owner controls them itself, or through a built-in workload."""
    if kind == "Pod":
        return [Create("Pod", f"{name}-{number}", template(labels)) for number in range(size)]
    if kind not in ("Broker", "Note", "Undefined"):
        return [workload(kind, name, labels, size)]
    selector = ",".join(f"{key}={value}" for key, value in labels.items())
    owner = [] if kind == "Undefined" else [Create(kind, name, {"spec": {"size": size, "selector": selector}})]
    dependents = pods_of(random, random.choice(["Pod", "Pod", "Pod", "ReplicaSet", "StatefulSet"]), name, labels, size)
    return [
        *owner,
        *(dataclasses.replace(one, owners=(Owner(kind, name),)) for one in dependents if isinstance(one, Create)),
    ]


def budget(random: Random, _: str) -> Case:
    kinds = [*SCALABLE, "Deployment", "Broker", "Broker", "Broker", "Note", "Undefined", "Job", "DaemonSet", "Pod"]
    owners = {name: random.choice(kinds) for name in "ab"[: random.randint(1, 2)]}
    first = [
        one
        for name, kind in owners.items()
        for one in pods_of(random, kind, name, WEB | {"part": name}, random.randint(1, 3))
    ]

    def spec() -> Json:
        amount = random.choice([0, 1, 1, 2, "0%", "34%", "50%", "100%"])
        bounds: list[Json] = [{"minAvailable": amount}, {"maxUnavailable": amount}]
        other = {"matchExpressions": [{"key": "part", "operator": "NotIn", "values": ["b"]}]}
        return {
            "minAvailable": None,
            "maxUnavailable": None,
            **random.choice(bounds * 5 + [{}]),
            "selector": random.choice([*[{"matchLabels": WEB}] * 6, {}, other, None]),
            "unhealthyPodEvictionPolicy": random.choice([None, "IfHealthyBudget", "AlwaysAllow"]),
        }

    def choices() -> list[Action]:
        name, kind = random.choice(list(owners.items()))
        return [
            *[on_pod(random, "evict")] * 4,
            *[on_pod(random, "unready", "unready", "hang")] * 2,
            Patch("PodDisruptionBudget", "first", {"spec": spec()}),
            *[Patch(kind, f"{name}/scale", {"spec": {"replicas": random.randint(1, 4)}})] * (2 * (kind in SCALABLE)),
            *[Patch(kind, name, {"spec": {"template": template(WEB, PENDING_IMAGE)}})] * (kind == "Deployment"),
        ]

    budgets: list[Action] = [Create("PodDisruptionBudget", name, {"spec": spec()}) for name in ("first", "second")]
    deletion: list[Action] = [Delete(owners["a"], "a", random.choice(PROPAGATIONS))]
    return complete(random, [first, budgets[: random.choice([1, 1, 1, 1, 2])]], choices, random.choice([[], deletion]))


POD_LIMITS = {"pods": "2", "count/pods": "3", "cpu": "350m", "requests.memory": "1G", "limits.cpu": "1"}
EXTENDED_LIMITS = {"requests.ephemeral-storage": "3Gi", f"requests.{GROUP}/gpu": "1", f"limits.{GROUP}/gpu": "1"}
OBJECT_LIMITS = {
    "Service": {"services": "3", "services.nodeports": "3", "services.loadbalancers": "1"},
    "PersistentVolumeClaim": {
        "persistentvolumeclaims": "3",
        "requests.storage": "4Gi",
        "fast.storageclass.storage.k8s.io/requests.storage": "2Gi",
    },
    "Note": {f"count/notes.{GROUP}": "2", f"count/brokers.{GROUP}": "0"},
    "ConfigMap": {"configmaps": "3", "count/configmaps": "2", "resourcequotas": "1", f"count/undefineds.{GROUP}": "1"},
    "Pod": POD_LIMITS | EXTENDED_LIMITS,
}


def counted_body(random: Random, kind: str) -> Json:
    """An object that quotas count."""

    def container(name: str) -> Json:
        amounts = {"cpu": random.choice(["50m", "100m", "0.3"]), "memory": random.choice(["100M", "400M"])}
        extended = amounts | {"ephemeral-storage": "1Gi", f"{GROUP}/gpu": "1"}
        resources = random.choice([{}, {"requests": amounts}, *[{"limits": amounts}] * 3, {"limits": extended}])
        return {"name": name, "image": "v1", "resources": resources}

    if kind == "Pod":
        init = [container("init"), container("sidecar") | {"restartPolicy": "Always"}]
        return template(
            WEB,
            containers=[container("main")],
            initContainers=random.sample(init, random.choice([0, 0, 1, 2])),
            activeDeadlineSeconds=random.choice([None, DAY_SECONDS]),
            priorityClassName=random.choice([None, "high"]),
        )
    if kind == "Service":
        exposure = random.choice(["ClusterIP", "NodePort", "LoadBalancer", "LoadBalancer"])
        ports = [{"name": f"p{port}", "port": port} for port in range(80, random.randint(81, 82))]
        allocates = random.random() < 0.5 if exposure == "LoadBalancer" else None
        return {"spec": {"type": exposure, "ports": ports, "allocateLoadBalancerNodePorts": allocates}}
    if kind == "PersistentVolumeClaim":
        return {"spec": claim_spec(random.choice(["512Mi", "1Gi", "2Gi"]), random.choice(["slow", "fast"]))}
    return {"metadata": {"finalizers": random.choice([[], [], [], [FINALIZER]])}}


def quota(random: Random, _: str) -> Case:
    kind = random.choice([*OBJECT_LIMITS, "Pod", "Pod", "Note", "Service"])
    is_scoped = kind == "Pod" and random.random() < 0.6
    limits = list((POD_LIMITS if is_scoped else OBJECT_LIMITS[kind]).items())
    spec: Json = {"hard": dict(random.sample(limits, random.randint(2, len(limits))))}
    if is_scoped:
        term = {"scopeName": "PriorityClass", "operator": random.choice(["In", "NotIn"]), "values": ["high"]}
        scopes: list[Json] = [{"scopes": [scope]} for scope in ("Terminating", "NotTerminating", "NotBestEffort")]
        scopes += [{"scopes": ["BestEffort"], "hard": {"pods": "1"}}, {"scopeSelector": {"matchExpressions": [term]}}]
        spec |= random.choice(scopes)
    created = Create("ResourceQuota", "quota", {"spec": spec})
    # Kubernetes keeps the charge for a name that is taken until its next recount, so each name is new.
    names = (f"o{number}" for number in range(100))

    def another() -> Create:
        return Create(kind, next(names), counted_body(random, kind))

    def choices() -> list[Action]:
        name = f"o{random.randrange(3)}"
        return [
            *[another()] * 4,
            *[Delete(kind, name)] * 2,
            edit(created, hard={random.choice(list(spec["hard"])): random.choice([None, "0", "5"])}),
            *[on_pod(random, "succeed", "fail", "hang")] * (2 * (kind == "Pod")),
            *[Patch(kind, name, counted_body(random, kind))] * (2 * (kind == "Service")),
        ]

    return complete(random, [[another()], [created], [another()]], choices, [])


def workload_under_quota(random: Random, _: str) -> Case:
    kind, (name, unit) = (
        random.choice(["Deployment", "ReplicaSet", "StatefulSet", "Job"]),
        random.choice([("pods", ""), ("cpu", "00m")]),
    )
    limit = Create("ResourceQuota", "quota", {"spec": {"hard": {name: f"{random.randint(0, 2)}{unit}"}}})
    created = workload(kind, "web", WEB, random.randint(1, 3))

    def choices() -> list[Action]:
        return [
            edit(limit, hard={name: f"{random.randint(0, 4)}{unit}"}),
            edit(created, **{"parallelism" if kind == "Job" else "replicas": random.randint(0, 4)}),
            on_pod(random, "fail", "hang", "unready"),
        ]

    return complete(random, [[limit], [created]], choices, [Delete(limit.kind, limit.name)])


def garbage(random: Random, namespace: str) -> Case:
    # A finalizer stops a cascade midway. Where it stops is defined only in a tree of blocking references.
    is_tree = random.random() < 0.5
    objects: list[Create] = []
    for number in range(random.randint(4, 7)):
        kind = random.choice(["ConfigMap", "Note", "Broker", "Tenant", "Pod"])
        eligible = [one for one in objects if kind != "Tenant" or one.kind == "Tenant"]
        chosen = random.sample(eligible, min(len(eligible), 1 if is_tree else random.randint(1, 2)))
        owners = [Owner(one.kind, one.name, False, is_tree or random.random() < 0.5) for one in chosen]
        if random.random() < 0.1:
            owners = [Owner(random.choice(["Note", "ConfigMap", "Undefined"]), "absent", False)]
        elif random.random() < 0.1:
            owners.append(Owner("Tenant", "absent", False))
        body = template(WEB) if kind == "Pod" else {"metadata": {}}
        body["metadata"]["finalizers"] = [FINALIZER] if is_tree and random.random() < 0.3 else []
        objects.append(
            Create(kind, f"{namespace}.o{number}" if kind == "Tenant" else f"o{number}", body, tuple(owners))
        )

    def choices() -> list[Action]:
        one = random.choice(objects + objects[:2])
        propagation = random.choice([*PROPAGATIONS, "Foreground"])
        has_grandparent = any(other.owners for other in objects for owner in one.owners if owner.name == other.name)
        if propagation == "Foreground" and one.body["metadata"]["finalizers"] and has_grandparent:
            # Kubernetes would still take it as waiting for dependents after they are gone, and suspect a cycle.
            propagation = "Background"
        return [
            *[Delete(one.kind, one.name, propagation)] * 4,
            Patch(one.kind, one.name, {"metadata": {random.choice(["finalizers", "ownerReferences"]): None}}),
            one,
        ]

    return complete(random, [[*objects]], choices, [])
