"""Random cases: nodes, other objects, and steps.

A step is an action with a pod: `schedule` it, `run` it on the node that it names, `terminate` it, or `remove` it.
"""

from api import Json
from scheduler import pods
from scheduler.dice import HOST, NODE_LABELS, ZONE, Dice, manifest
from scheduler.storage import Storage

CONTROLLERS = {"ReplicaSet": "apps/v1", "StatefulSet": "apps/v1", "ReplicationController": "v1", "Job": "batch/v1"}


def generate(seed: int) -> Json:
    dice = Dice(seed)
    objects = [
        manifest("v1", "Namespace", name, {"labels": dice.some(0.8, {"team": ["red", "blue"]})})
        for name in dice.namespaces
    ]
    templates = [workload(dice, f"w{number}", objects) for number in range(dice.randint(2, 3))]
    storage = Storage(dice)
    case = {"seed": seed, "features": dice.features, "nodes": nodes(dice), "steps": steps(dice, templates, storage)}
    return case | {"objects": objects + storage.objects}


def nodes(dice: Dice) -> list[Json]:
    labelled, has_zones = dice.pick(1.0, 0.9, 0.7), dice.chance(0.9)
    tagged = [image if ":" in image.rpartition("/")[2] else f"{image}:latest" for image in pods.IMAGES]
    images = [{"names": [name], "sizeBytes": dice.randint(1, dice.pick(200, 2500)) * 1_000_003} for name in tagged]
    result = []
    for name in dice.nodes:
        labels = dice.some(labelled, NODE_LABELS) | dice.some(0.98, {HOST: [name] * 40 + [dice.nodes[0]]})
        if not has_zones:
            labels.pop(ZONE, None)
        amounts = {"cpu": "4", "memory": "8Gi", "pods": "110"}
        if dice.uses("resources"):
            sizes = {"cpu": ["1", "1930m", "4", "16"], "memory": ["2Gi", "7901234Ki", "32Gi"]}
            amounts = dice.some(0.97, sizes) | dice.some(0.7, {pods.DEVICE: ["1", "4"], "ephemeral-storage": ["10Gi"]})
            amounts["pods"] = dice.pick("2", "110", "110")
        taints = [
            {"key": key, "value": dice.pick("", "x"), "effect": effect}
            for key in pods.TAINTS
            for effect in ("NoSchedule", "NoExecute", "PreferNoSchedule")
            if (dice.uses("soft taints", 0.3) if effect == "PreferNoSchedule" else dice.uses("taints", 0.06))
        ]
        is_ready = not dice.uses("taints", 0.05)
        if not is_ready:
            taints.append({"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"})
        status = {
            "capacity": amounts,
            "allocatable": amounts,
            "conditions": [{"type": "Ready", "status": str(is_ready)}],
            "images": [image for image in images if dice.uses("images", 0.5)],
        }
        spec = {"taints": taints, "unschedulable": dice.uses("taints", 0.1)}
        result.append(manifest("v1", "Node", name, {"labels": labels}, spec=spec, status=status))
    return result


def workload(dice: Dice, name: str, objects: list[Json]) -> Json:
    """Returns a pod template, and adds its controller and Service to the objects."""
    namespace = {"namespace": dice.choice(dice.namespaces)}
    labels = {"app": "web", "revision": name} | dice.some(0.7, pods.POD_LABELS)
    metadata: Json = {**namespace, "labels": labels}
    if dice.uses("services"):
        selector = {key: labels[key] for key in dice.subset(list(labels)) if dice.chance(0.9)}
        objects.append(manifest("v1", "Service", name, namespace, spec={"clusterIP": "None", "selector": selector}))
    if kind := dice.pick("", "", "", "ReplicaSet", "ReplicaSet", *CONTROLLERS):
        owner = {"apiVersion": CONTROLLERS[kind], "kind": kind, "name": name, "uid": name, "controller": True}
        metadata["ownerReferences"] = [owner]
        if kind != "Job" and dice.chance(0.95):
            objects.append(manifest(CONTROLLERS[kind], kind, name, namespace, spec=controller_spec(dice, kind, labels)))
    # Pods with a label of their own and no controller are not replicas.
    is_numbered = kind == "StatefulSet" or (not kind and dice.chance(0.7))
    return {"metadata": metadata, "spec": pods.spec(dice, labels), "is_numbered": is_numbered}


def controller_spec(dice: Dice, kind: str, labels: Json) -> Json:
    selector: Json = dice.pick(labels, labels, {"app": labels["app"]})
    if kind != "ReplicationController":
        expressions = [{"key": "app", "operator": "In", "values": [labels["app"], "db"]}]
        selector = {"matchExpressions": expressions} if dice.chance(0.2) else {"matchLabels": selector}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "c", "image": "app"}]}}
    return {"selector": selector, "template": template}


def steps(dice: Dice, templates: list[Json], storage: Storage) -> list[tuple[str, Json]]:
    result: list[tuple[str, Json]] = []
    created: list[Json] = []
    template = templates[0]
    for number, action in enumerate(["run"] * dice.randint(0, 4) + ["schedule"] * dice.randint(5, 9)):
        if action == "run" or dice.chance(0.4):
            template = dice.choice(templates)
        metadata = template["metadata"]
        spec = template["spec"] | {"volumes": storage.volumes_of_pod(metadata["namespace"])}
        if template["is_numbered"]:
            metadata = metadata | {"labels": metadata["labels"] | {"index": str(number)}}
        if action == "run":
            spec["nodeName"] = dice.choice(dice.nodes)
        if created and dice.chance(0.08):
            result.append((dice.pick("terminate", "remove"), created.pop(dice.randrange(len(created)))))
        created.append(manifest("v1", "Pod", f"p{number}", metadata, spec=spec))
        result.append((action, created[-1]))
    return result
