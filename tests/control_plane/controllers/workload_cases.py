"""Generates cases of workloads. Choices that Kubernetes itself makes at random are avoided."""

from collections.abc import Callable
from random import Random

from api import Json

from .model import (
    DAY_SECONDS,
    IMAGES,
    UNREADY_IMAGE,
    Action,
    Case,
    Create,
    Delete,
    OnPod,
    Owner,
    Patch,
    PodEvent,
    claim_spec,
    node,
    template,
    workload,
)

STEPS = 7
WEB = {"app": "web"}
PROPAGATIONS = [None, "Background", "Foreground", "Orphan"]


def on_pod(random: Random, *events: PodEvent) -> OnPod:
    return OnPod(random.choice(events), random.randrange(60))


def edit(created: Create, **spec: object) -> Patch:
    return Patch(created.kind, created.name, {"spec": spec})


def complete(random: Random, steps: list[list[Action]], choices: Callable[[], list[Action]], end: list[Action]) -> Case:
    """Fills the steps between the first ones and those of `end` with one of the choices each."""
    middle = [random.choice(choices()) for _ in range(STEPS - len(steps) - len(end))]
    return Case(steps + [[action] for action in middle + end])


def ending(random: Random, created: Create) -> list[Action]:
    """Nothing, a deletion, or a deletion and a successor that may adopt what is left."""
    actions: list[Action] = [Delete(created.kind, created.name, random.choice(PROPAGATIONS)), created]
    return actions[: random.choice([0, 0, 1, 2])]


def deployment(random: Random, _: str) -> Case:
    surge, unavailable = random.choice([("25%", "25%"), (1, 0), (0, 1), (2, 1), ("50%", 0), (0, "50%"), ("100%", 2)])
    rolling = {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}
    created = workload(
        "Deployment",
        random.choice(["web"] * 30 + ["w" * 250]),
        WEB,
        random.randint(0, 4),
        strategy=random.choice([rolling, rolling, rolling, {"type": "Recreate"}]),
        revisionHistoryLimit=random.choice([0, 1, 10]),
        minReadySeconds=random.choice([0, 0, 0, 60, DAY_SECONDS]),
    )
    neighbors = [Create("Pod", "bare", template(WEB)), workload("Job", "mail", WEB, 1)]

    def choices() -> list[Action]:
        return [
            *[edit(created, template=template(WEB, random.choice(IMAGES)))] * 4,
            *[edit(created, replicas=random.randint(0, 5))] * 2,
            edit(created, paused=random.random() < 0.6),
            Patch(created.kind, created.name, {"metadata": {"annotations": {"cause": random.choice("ab")}}}),
            *[on_pod(random, "unready", "fail", "delete", "hang", "relabel")] * 2,
        ]

    return complete(
        random, [[created, *random.sample(neighbors, random.choice([0, 0, 1]))]], choices, ending(random, created)
    )


def replica_set(random: Random, _: str) -> Case:
    kind, labels = random.choice(["ReplicaSet", "ReplicaSet", "ReplicationController"]), WEB | {"tier": "front"}
    created = workload(
        kind,
        "web",
        WEB,
        random.randint(0, 3),
        template=template(labels),
        minReadySeconds=random.choice([0, 60, DAY_SECONDS]),
    )
    numbers = iter(range(1, 100))

    def stray() -> Create:
        number = next(numbers)
        body = template(random.choice([WEB, labels]), random.choice(IMAGES), random.choice([number, -number]))
        owners = random.choice([(), (), (Owner("Note", "note"),), (Owner("Note", "note", controller=False),)])
        return Create("Pod", f"stray-{number}", body, owners)

    def choices() -> list[Action]:
        return [
            stray(),
            *[edit(created, replicas=random.randint(0, 4))] * 2,
            edit(created, template=template(labels, random.choice(IMAGES))),
            Delete("Note", "note", "Background"),
            *[on_pod(random, "unready", "succeed", "fail", "delete", "hang", "relabel")] * 3,
        ]

    return complete(
        random, [[Create("Note", "note", {}), stray(), stray()], [created]], choices, ending(random, created)
    )


def stateful_set(random: Random, _: str) -> Case:
    is_ordered, is_rolling = random.random() < 0.6, random.random() < 0.8
    # Parallel updates of unavailable pods follow maxUnavailable, which Kubernetes 1.34 lacks.
    may_be_unavailable = is_ordered or not is_rolling

    def strategy() -> Json:
        return {"rollingUpdate": {"partition": random.choice([0, 0, 1, 2, 5])}} if is_rolling else {"type": "OnDelete"}

    created = workload(
        "StatefulSet",
        "db",
        WEB,
        random.randint(1, 3),
        serviceName=random.choice(["", "peers"]),
        podManagementPolicy="OrderedReady" if is_ordered else "Parallel",
        updateStrategy=strategy(),
        revisionHistoryLimit=random.choice([0, 1, 10] if is_rolling else [10] * 3),
        ordinals={"start": random.choice([0, 0, 0, 2])},
        volumeClaimTemplates=random.choice([[], [{"metadata": {"name": "data"}, "spec": claim_spec()}]]),
        persistentVolumeClaimRetentionPolicy={
            when: random.choice(["Retain", "Delete"]) for when in ("whenDeleted", "whenScaled")
        },
    )

    def choices() -> list[Action]:
        return [
            *[edit(created, template=template(WEB, random.choice(IMAGES if may_be_unavailable else IMAGES[:3])))] * 3,
            *[edit(created, replicas=random.randint(0, 3))] * 2,
            edit(created, updateStrategy=strategy()),
            edit(created, ordinals={"start": random.randint(0, 2)}),
            on_pod(random, "succeed", "fail", "delete"),
            *[on_pod(random, "unready", "hang", "relabel")] * may_be_unavailable,
        ]

    return complete(random, [[created]], choices, ending(random, created))


def daemon_set(random: Random, namespace: str) -> Case:
    names = [f"{namespace}.{letter}" for letter in "abc"]
    tolerations = random.choice([[], [], [{"key": "special", "operator": "Exists", "effect": "NoSchedule"}]])

    def pods(image: str) -> Json:
        return template(
            WEB, image, nodeName=None, schedulerName="suite", nodeSelector={"pool": namespace}, tolerations=tolerations
        )

    surge, unavailable = random.choice([(0, 1), (0, 2), (0, "50%"), (1, 0), ("50%", 0)])
    rolling = {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}}
    created = workload(
        "DaemonSet",
        "agent",
        WEB,
        0,
        template=pods("v1"),
        revisionHistoryLimit=random.choice([0, 1, 10]),
        updateStrategy=random.choice([rolling, rolling, rolling, {"type": "OnDelete"}]),
    )
    # Kubernetes updates nodes in random order, so an update gets stuck only at the end, and among equal nodes.
    gets_stuck = random.random() < 0.3

    def choices() -> list[Action]:
        taint = {"key": "special", "effect": random.choice(["NoSchedule", "NoExecute", "PreferNoSchedule"])}
        return [
            *[edit(created, template=pods(random.choice(IMAGES[:3])))] * 2,
            Patch("Node", random.choice(names), {"metadata": {"labels": {"pool": random.choice([namespace, None])}}}),
            Patch("Node", random.choice(names), {"spec": {"unschedulable": True}}),
            on_pod(random, "unready", "delete", "relabel"),
            *[Patch("Node", random.choice(names), {"spec": {"taints": [taint]}})] * (0 if gets_stuck else 2),
        ]

    # Only the first pod that terminates on a node is replaced without a delay.
    last: list[Action] = [
        edit(created, template=pods(UNREADY_IMAGE)) if gets_stuck else on_pod(random, "fail", "succeed", "hang")
    ]
    end = last if gets_stuck else ending(random, created) or last
    return complete(random, [[node(name, {"pool": namespace}) for name in names], [created]], choices, end)


def job(random: Random, _: str) -> Case:
    is_indexed, restart_policy = random.random() < 0.5, random.choice(["Never", "Never", "Never", "OnFailure"])
    spec: Json = {
        "template": template(WEB, restartPolicy=restart_policy, hostname=random.choice([None, None, "worker"])),
        "completions": random.choice([2, 3, 4]) if is_indexed else random.choice([None, None, 0, 1, 3, 4]),
        "backoffLimit": random.choice([0, 1, 2, 6, 6]),
        "suspend": random.random() < 0.1,
        "podReplacementPolicy": random.choice([None, "Failed"]),
        "ttlSecondsAfterFinished": random.choice([None, None, None, None, 0, DAY_SECONDS]),
    }
    actions = ["Ignore", "Count", "FailJob"]
    if is_indexed:
        spec["completionMode"] = "Indexed"
        if random.random() < 0.4:
            rules = [{"succeededCount": 1}, {"succeededIndexes": "0"}, {"succeededIndexes": "0-1", "succeededCount": 1}]
            spec["successPolicy"] = {"rules": [random.choice(rules)]}
        if restart_policy == "Never" and random.random() < 0.5:
            spec |= {"backoffLimitPerIndex": random.randint(0, 1), "maxFailedIndexes": random.choice([None, 0, 1])}
            actions.append("FailIndex")
    if restart_policy == "Never" and random.random() < 0.5:
        by_code = {
            "action": random.choice(actions),
            "onExitCodes": {"operator": random.choice(["In", "NotIn"]), "values": [42]},
        }
        by_condition = {"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget", "status": "True"}]}
        spec["podFailurePolicy"] = {"rules": random.sample([by_code, by_condition], random.randint(1, 2))}
    created = workload("Job", random.choice(["work"] * 5 + ["w" * 60]), WEB, random.randint(1, 3), **spec)

    def choices() -> list[Action]:
        return [
            *[on_pod(random, "succeed")] * 3,
            *[on_pod(random, "fail", "fail-42")] * 3,
            *[on_pod(random, "delete", "hang", "evict", "relabel", "unready")] * 2,
            *[on_pod(random, "restart")] * (3 if restart_policy == "OnFailure" else 0),
            edit(created, suspend=random.random() < 0.5),
            # Which of several equal indexes is stopped is not defined.
            edit(created, parallelism=random.choice([0, 4] if is_indexed else [0, 1, 2, 4])),
        ]

    return complete(random, [[created]], choices, ending(random, created)[:1])
