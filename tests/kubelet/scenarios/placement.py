"""Fields for the scheduler, and the node's own admission of pods."""

import json

from harness import Case, Json, Observations, conditions, container, scenario

HOST = "kubernetes.io/hostname"


def label(key: str, operator: str, *values: str) -> Json:
    return {"key": key, "operator": operator, "values": values}


def node_affinity(**term: list[Json]) -> Json:
    return {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}}


def pod_affinity(kind: str, app: str, **fields: object) -> Json:
    term = {"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": HOST, **fields}
    preferred = [{"weight": 1, "podAffinityTerm": term}]
    rules = {"requiredDuringSchedulingIgnoredDuringExecution": [term]}
    return {kind: rules | {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}


def scheduled(case: Case, name: str) -> str:
    return str(
        conditions(case.when("a decision", lambda it: conditions(it)["PodScheduled"], name=name))["PodScheduled"]
    )


@scenario
def constraints(case: Case) -> Observations:
    case.pod(name="anchor")
    node = case.ready("anchor")["spec"]["nodeName"]
    preferred = [{"weight": 1, "preference": {"matchExpressions": [label("none", "Exists")]}}]
    satisfied = node_affinity(matchFields=[label("metadata.name", "In", node)])
    satisfied["nodeAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] = preferred
    satisfied |= pod_affinity("podAffinity", "anchor", namespaces=[case.namespace])
    satisfied |= pod_affinity("podAntiAffinity", "anchor", matchLabelKeys=["role"], mismatchLabelKeys=["none"])
    spread = {"maxSkew": 1, "topologyKey": HOST, "whenUnsatisfiable": "DoNotSchedule"}
    spread |= {"labelSelector": {"matchExpressions": [label("app", "Exists")]}, "matchLabelKeys": ["none"]}
    spread |= {"nodeAffinityPolicy": "Honor", "nodeTaintsPolicy": "Ignore"}
    toleration = {"key": "a", "operator": "Equal", "value": "b", "effect": "NoExecute", "tolerationSeconds": 1}
    pods: Json = {
        "satisfied": {
            "metadata": {"labels": {"role": "own"}},
            "affinity": satisfied,
            "nodeSelector": {"kubernetes.io/os": "linux"},
            "os": {"name": "linux"},
            "tolerations": [toleration],
            "topologySpreadConstraints": [spread],
            "schedulerName": "default-scheduler",
        },
        "selector": {"nodeSelector": {"none": "x"}},
        "node-affinity": {"affinity": node_affinity(matchExpressions=[label(HOST, "NotIn", node)])},
        "affinity": {"affinity": pod_affinity("podAffinity", "none")},
        "anti-affinity": {"affinity": pod_affinity("podAntiAffinity", "anchor", namespaceSelector={})},
        "spread": {"topologySpreadConstraints": [spread | {"minDomains": 2}]},
        "gated": {"schedulingGates": [{"name": "barque.test/wait"}]},
    }
    for name, fields in pods.items():
        case.pod(container(script="true"), name=name, **fields)
        yield name, scheduled(case, name)
    yield "event", case.event("FailedScheduling", "selector")
    case.patch("Pod", "gated", spec={"schedulingGates": None})
    yield "without its gate", case.finished("gated")["status"]["phase"]


@scenario
def node_refuses_what_does_not_fit(case: Case) -> Observations:
    node = json.loads(case.request("GET", "/api/v1/nodes"))["items"][0]["metadata"]["name"]
    case.pod(container(resources={"requests": {"cpu": "9999"}}), name="cpu", nodeName=node)
    case.pod(name="selector", nodeName=node, nodeSelector={"none": "x"})
    for name in ("cpu", "selector"):
        status = case.finished(name)["status"]
        yield name, [status["phase"], status["reason"], status["message"].partition(":")[0]]
        yield f"event of {name}", case.event(status["reason"], name)


@scenario
def priority(case: Case) -> Observations:
    fields: Json = {"priorityClassName": "system-cluster-critical", "priority": 2_000_000_000}
    pod = case.pod(preemptionPolicy="PreemptLowerPriority", schedulerName="none", **fields)
    yield "spec", {key: pod["spec"][key] for key in (*fields, "preemptionPolicy")}
    yield "status", pod["status"]


@scenario
def runtime_class(case: Case) -> Observations:
    overhead = {"cpu": "10m"}
    name = case.create_global("/apis/node.k8s.io/v1/runtimeclasses", handler="runc", overhead={"podFixed": overhead})

    def create() -> Json:
        return case.pod(container(script="true"), runtimeClassName=name, overhead=overhead)

    # The admission of Kubernetes reads classes from a cache.
    yield "overhead", case.until("the class to be known", create)["spec"]["overhead"]
    yield "phase", case.finished()["status"]["phase"]
