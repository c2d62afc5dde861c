"""Generates cases of autoscalers."""

import dataclasses
from random import Random

from api import Json

from .cron_cases import advance, cron_job_of, rewind
from .model import (
    AUTOSCALER,
    KINDS,
    PERIOD_SECONDS,
    Action,
    Autoscaler,
    Case,
    Create,
    Delete,
    Load,
    OnPod,
    Owner,
    Patch,
    workload,
)
from .policy_cases import SCALABLE, pods_of
from .workload_cases import STEPS, WEB, edit, on_pod

# The target of each pod, in thousandths.
TARGET = 50
AVERAGE = {"type": "AverageValue", "averageValue": f"{TARGET}m"}
ABSENT = {"type": "External", "external": {"metric": {"name": "absent"}, "target": AVERAGE}}


def pod_metrics(random: Random) -> list[Json]:
    relative = {"type": "Utilization", "averageUtilization": TARGET}
    return [
        {"type": "Resource", "resource": {"name": "cpu", "target": random.choice([relative, AVERAGE])}},
        {"type": "Resource", "resource": {"name": "memory", "target": relative}},
        {"type": "ContainerResource", "containerResource": {"name": "cpu", "container": "main", "target": relative}},
        {"type": "Pods", "pods": {"metric": {"name": "load"}, "target": AVERAGE}},
    ]


def total_metrics(target: Json, name: str = "load") -> list[Json]:
    source = {"metric": {"name": name}, "target": target}
    described = {"describedObject": {"apiVersion": "v1", "kind": "Service", "name": "web"}}
    return [{"type": "Object", "object": source | described}, {"type": "External", "external": source}]


def first_decision(random: Random, _: str) -> Case:
    """Includes what has no settled state, or takes long to reach it: missing samples and the default rate limits."""
    kind, size = random.choice(SCALABLE), random.choice([0, 1, 2, 2, 3, 3, 4, 4, 5])
    steps = [pods_of(random, kind, "web", WEB, size)]
    usage: list[int | None] = [random.choice([1, 10, 30, 47, 52, 70, 130, 400]) for _ in range(random.randint(1, 2))]
    per_pod, others = pod_metrics(random), total_metrics(random.choice([AVERAGE, {"type": "Value", "value": "100m"}]))
    metrics, situation = (
        [random.choice(per_pod)],
        random.choice(["plain", "plain", "shared", "shared", "unready", "unmeasured"]),
    )
    if situation == "shared":
        neighbor = random.choice(["Job", "Job", "Deployment", "StatefulSet", "DaemonSet", "Note"])
        steps.append(pods_of(random, neighbor, "other", WEB | {"part": "other"}, random.randint(1, 2)))
    elif situation == "unready" and size > 1:
        steps.append([on_pod(random, "unready")])
    elif situation == "unmeasured":
        # Above the target, because a new leader of Barque does not scale down while samples are missing.
        usage = [random.choice([60, 130, 400]), None]
    else:
        metrics = random.sample([*per_pod, *others, ABSENT], random.randint(1, 3))
    if kind == "Broker":
        steps.append([Patch(kind, "web", {"status": {"size": size}})])

    def rules() -> Json:
        policies = [
            {"type": "Pods", "value": random.randint(1, 3), "periodSeconds": 60},
            {"type": "Percent", "value": random.choice([10, 50, 100]), "periodSeconds": 60},
        ]
        return {
            "stabilizationWindowSeconds": random.choice([0, 0, 0, 0, 0, 600]),
            "selectPolicy": random.choice(["Max", "Max", "Max", "Min", "Min", "Disabled"]),
            "policies": random.sample(policies, random.randint(0, 2)) or None,
        }

    spec = {
        "scaleTargetRef": {"apiVersion": KINDS[kind][0], "kind": kind, "name": random.choice(["web"] * 20 + ["gone"])},
        "minReplicas": random.choice([1, 1, 2]),
        "maxReplicas": random.choice([4, 8, 8]),
        "metrics": metrics,
        "behavior": {"scaleUp": rules(), "scaleDown": rules()} if random.random() < 0.8 else None,
    }
    return Case(steps, Autoscaler(spec, usage, random.choice([0, 40, 105, 160, 330])))


def scaled_workload(random: Random, kind: str) -> list[Action]:
    """A Broker has its pods through a ReplicaSet, which the suite scales as an operator would."""
    size = random.randint(1, 3)
    if kind == "Broker":
        dependent = dataclasses.replace(workload("ReplicaSet", "web", WEB, size), owners=(Owner(kind, "web"),))
        return [Create(kind, "web", {"spec": {"size": size, "selector": "app=web"}}), dependent]
    spec = {"podManagementPolicy": "Parallel"} if kind == "StatefulSet" else {}
    return [workload(kind, "web", WEB, size, **spec)]


def timeless_behavior(random: Random, is_limited: bool) -> Json:
    """Windows and periods are zero or longer than the run, so that the speed of a cluster does not matter."""

    def policy(unit: str, value: int) -> Json:
        return {"type": unit, "value": value, "periodSeconds": PERIOD_SECONDS}

    free = {"stabilizationWindowSeconds": 0, "policies": [policy("Pods", 100)]}
    policies = [policy("Pods", 1), policy("Percent", random.choice([10, 50, 100]))]
    limits: list[Json] = [
        {"stabilizationWindowSeconds": PERIOD_SECONDS},
        *({"policies": policies, "selectPolicy": select} for select in ("Max", "Min", "Disabled")),
    ]
    behavior = {"scaleUp": free, "scaleDown": free}
    if is_limited:
        behavior[random.choice(list(behavior))] = free | random.choice(limits)
    return behavior


def neighbor_steps(random: Random, kind: str) -> list[list[Action]]:
    """Pods with the target's labels come and go."""
    labels = WEB | {"part": "other"}
    if kind != "CronJob":
        return [pods_of(random, kind, "other", labels, 1), [Delete(kind, "other", "Background")]]
    # No completed pod remains, because only Kubernetes counts those. The CronJob's pod is the first by name.
    created = cron_job_of(labels, 1, successfulJobsHistoryLimit=0)
    return [[created, rewind()], [OnPod("succeed" if random.random() < 0.5 else "fail", 0)], advance(2)]


def changing_load(random: Random, _: str) -> Case:
    kind, is_limited = random.choice([*SCALABLE, "Deployment", "Broker"]), random.random() < 0.4
    neighbor = random.choice([None, None, None, "CronJob", "CronJob", "CronJob", "Deployment", "Note"])
    totals = random.choice([total_metrics(AVERAGE), total_metrics({"type": "Value", "value": f"{TARGET}m"}, "share")])
    # All metrics propose the same unless labels are shared, so it does not matter which one is available first.
    metrics = random.sample(pod_metrics(random) + totals, 1 if neighbor else random.randint(1, 2))
    spec = {
        "scaleTargetRef": {"apiVersion": KINDS[kind][0], "kind": kind, "name": "web"},
        "maxReplicas": random.choice([3, 5]),
        "metrics": metrics + [ABSENT] * (random.random() < 0.1),
        "behavior": timeless_behavior(random, is_limited),
    }
    created = Create(AUTOSCALER, "web", {"spec": spec})

    def load() -> Load:
        # The higher ones are within the tolerance from three pods on. No rounding changes the pods that a load needs.
        return Load(TARGET * random.randint(1, 4) + random.choice([-15, -15, 12]))

    steps: list[list[Action]] = [[*scaled_workload(random, kind), created, load()]]
    visits = neighbor_steps(random, neighbor) if neighbor else []
    while len(steps) < STEPS:
        resizes: list[Action] = [
            edit(created, minReplicas=random.randint(1, 2), maxReplicas=random.randint(2, 5)),
            Patch(kind, "web/scale", {"spec": {"replicas": random.randint(0, 4)}}),
        ]
        choices: list[Action] = [
            *[load()] * 6,
            Load(None),
            *[on_pod(random, "fail", "delete")] * (neighbor is None),
            # Barque's windows also hold the sizes that a target had while it had no metrics.
            *resizes * (not is_limited),
        ]
        if steps[-1] == [Load(None)]:
            steps.append([load()])
        elif visits and len(steps) % 2:
            steps.append(visits.pop(0))
        else:
            steps.append([random.choice(choices)])
    return Case(steps)
