"""Random pod specs."""

from api import Json
from scheduler.dice import HOST, NODE_LABELS, ZONE, Dice

REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
POD_LABELS = {"app": ["web", "db", "cache"], "tier": ["front", "back"]}
TAINTS = ["dedicated", "spot", "old"]
DEVICE = "example.com/device"
IMAGES = ["app", "app:2", "images.invalid:5000/tool", "base@sha256:" + "0" * 64]


def spec(dice: Dice, labels: Json) -> Json:
    result = containers(dice) | {"affinity": affinity(dice, labels)}
    if dice.uses("taints", 0.6) or dice.uses("soft taints", 0.4):
        result["tolerations"] = dice.several(lambda: toleration(dice))
    if dice.requires("node affinity") and dice.chance(0.3):
        result["nodeSelector"] = dice.some(0.3, NODE_LABELS)
    actions = {"DoNotSchedule": dice.requires("spread"), "ScheduleAnyway": dice.uses("soft spread")}
    result["topologySpreadConstraints"] = [
        constraint(dice, labels, key, action)
        for action, is_used in actions.items()
        if is_used
        for key in dice.subset([HOST, ZONE, "rack"])
    ]
    return result


def containers(dice: Dice) -> Json:
    result: Json = {"containers": [container(dice, f"c{number}") for number in range(dice.pick(1, 1, 2))]}
    result["initContainers"] = [
        container(dice, f"i{number}") | dice.some(0.5, {"restartPolicy": ["Always"]})
        for number in range(dice.pick(0, 0, 0, 1, 2))
    ]
    if dice.requires("ports"):
        options = {"protocol": ["TCP", "UDP"], "hostIP": ["0.0.0.0", "127.0.0.1", "127.0.0.2"]}
        port = {"containerPort": dice.pick(80, 80, 443)} | dice.some(0.5, options)
        if dice.chance(0.2):
            result["hostNetwork"] = True
        elif dice.chance(0.9):
            port["hostPort"] = port["containerPort"]
        dice.choice(result["containers"] + result["initContainers"])["ports"] = [port]
    if dice.uses("resources", 0.15):
        result["overhead"] = dice.some(0.7, {"cpu": ["250m"], "memory": ["120Mi"]})
    if dice.uses("resources", 0.15):
        # At least the sum of four containers.
        result["resources"] = {"requests": dice.some(0.6, {"cpu": ["2800m"], "memory": ["4Gi"]})}
    return result


def container(dice: Dice, name: str) -> Json:
    resources: Json = {}
    if dice.uses("resources"):
        amounts = {"cpu": ["0", "50m", "333m", "700m"], "memory": ["0", "64Mi", "500M", "1Gi"]}
        resources[dice.pick("requests", "requests", "limits")] = dice.some(0.8, amounts)
        resources.setdefault("limits", {}).update(dice.some(0.08, {DEVICE: ["1"], "ephemeral-storage": ["4Gi"]}))
    return {"name": name, "image": dice.choice(IMAGES), "resources": resources}


def toleration(dice: Dice) -> Json:
    effect = dice.some(0.4, {"effect": ["NoSchedule", "PreferNoSchedule", "NoExecute"]})
    if dice.chance(0.4):
        return {"key": dice.choice(TAINTS), "value": dice.pick("", "x")} | effect
    return {"operator": "Exists"} | dice.some(0.85, {"key": [*TAINTS, "node.kubernetes.io/unschedulable"]}) | effect


def affinity(dice: Dice, labels: Json) -> Json:
    def weight() -> int:
        return dice.pick(1, 100, dice.randint(1, 100))

    result: Json = {"nodeAffinity": {}, "podAffinity": {}, "podAntiAffinity": {}}
    if dice.requires("node affinity"):
        result["nodeAffinity"][REQUIRED] = {"nodeSelectorTerms": dice.several(lambda: node_term(dice))}
    if dice.uses("soft node affinity"):
        result["nodeAffinity"][PREFERRED] = dice.several(lambda: {"weight": weight(), "preference": node_term(dice)})
    for side in ("podAffinity", "podAntiAffinity"):
        if dice.requires("pod affinity") and dice.chance(0.6):
            result[side][REQUIRED] = [pod_term(dice, labels) for _ in range(dice.pick(1, 1, 2))]
        if dice.uses("soft pod affinity", 0.5):
            terms = dice.several(lambda: pod_term(dice, labels))
            result[side][PREFERRED] = [{"weight": weight(), "podAffinityTerm": term} for term in terms]
    return {side: terms for side, terms in result.items() if terms}


def expression(dice: Dice, labels: dict[str, list[str]]) -> Json:
    key, operator = dice.choice(list(labels)), dice.pick("In", "In", "NotIn", "NotIn", "Exists", "DoesNotExist")
    return {"key": key, "operator": operator, "values": dice.subset(labels[key]) if "In" in operator else []}


def node_term(dice: Dice) -> Json:
    term: Json = {"matchExpressions": [expression(dice, NODE_LABELS) for _ in range(dice.pick(0, 1, 1, 1, 1, 2))]}
    if dice.chance(0.15):
        term["matchExpressions"].append({"key": "rack", "operator": dice.pick("Gt", "Lt"), "values": ["2"]})
    if dice.chance(0.15):
        names = [dice.choice(dice.nodes)]
        term["matchFields"] = [{"key": "metadata.name", "operator": dice.pick("In", "NotIn"), "values": names}]
    return term


def selection(dice: Dice, labels: Json, *key_fields: str) -> Json:
    """A label selector that may be absent or empty, and the keys that extend it."""
    if dice.chance(0.05):
        return {}
    own: Json = {"matchLabels": {"app": labels["app"]}}
    other: Json = {"matchLabels": {"app": dice.choice(POD_LABELS["app"])}}
    selectors: list[Json] = [own, own, own, other, {"matchExpressions": [expression(dice, POD_LABELS)]}, {}]
    keys = dice.some(0.2, {dice.choice(key_fields): [["revision"], ["absent"]]})
    return {"labelSelector": dice.choice(selectors)} | keys


def pod_term(dice: Dice, labels: Json) -> Json:
    teams = {"matchExpressions": [expression(dice, {"team": ["red", "blue"]})]}
    term = selection(dice, labels, "matchLabelKeys", "mismatchLabelKeys")
    term |= dice.some(0.2, {"namespaces": [dice.subset(dice.namespaces)], "namespaceSelector": [{}, teams]})
    return term | {"topologyKey": dice.pick(HOST, HOST, ZONE, ZONE, "rack")}


def constraint(dice: Dice, labels: Json, key: str, action: str) -> Json:
    options: Json = {"nodeAffinityPolicy": ["Honor", "Ignore"], "nodeTaintsPolicy": ["Honor", "Ignore"]}
    if action == "DoNotSchedule":
        options["minDomains"] = [1, 2, 4]
    result = selection(dice, labels, "matchLabelKeys") | dice.some(0.4, options)
    return result | {"maxSkew": dice.pick(1, 1, 2, 4), "topologyKey": key, "whenUnsatisfiable": action}
