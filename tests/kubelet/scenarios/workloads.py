"""The statuses that workload controllers write."""

from collections.abc import Callable
from typing import Any

from harness import IMAGE, Case, Json, Observations, conditions, container, note, scenario

SELECTOR = {"matchLabels": {"app": "w"}}
VARYING = ("conditions", "currentRevision", "updateRevision", "startTime", "completionTime")


def template(case: Case, *containers: Json, **fields: Any) -> Json:
    return {"metadata": {"labels": {"app": "w"}}, "spec": case.spec(*containers, **fields)}


def status(case: Case, kind: str, holds: Callable[[Json], Any]) -> Json:
    """The status of the workload `w`, once it is of the current generation and `holds` is true of it."""

    def is_current(it: Json) -> bool:
        generation = it["metadata"].get("generation")
        return bool(it["status"].get("observedGeneration", generation) == generation and holds(it["status"]))

    found = case.when("its status", is_current, kind, "w")
    # Kubernetes 1.34 has terminatingReplicas behind a feature gate.
    stable = {key: value for key, value in found["status"].items() if key not in (*VARYING, "terminatingReplicas")}
    return stable | {"conditions": conditions(found)}


def has(kind: str, reason: str | None = None) -> Callable[[Json], bool]:
    def holds(it: Json) -> bool:
        return any(each["type"] == kind and reason in (None, each.get("reason")) for each in it["conditions"])

    return holds


def change(case: Case, kind: str, **fields: Any) -> None:
    case.patch(kind, "w", spec={"template": {"spec": {"containers": [{"name": "c", **fields}]}}})


@scenario
def deployment(case: Case) -> Observations:
    def rolled_out(it: Json) -> bool:
        counts = {it[key] for key in ("replicas", "updatedReplicas", "availableReplicas")}
        return counts == {1} and has("Progressing", "NewReplicaSetAvailable")(it)

    case.create("Deployment", "w", spec={"selector": SELECTOR, "template": template(case)})
    yield "created", status(case, "Deployment", rolled_out)
    case.create("PodDisruptionBudget", "w", spec={"selector": SELECTOR, "minAvailable": 1})
    yield "budget", status(case, "PodDisruptionBudget", lambda it: it["currentHealthy"] == 1)
    case.patch("Deployment", "w", spec={"paused": True})
    change(case, "Deployment", image="barque-test/absent:1", imagePullPolicy="Never")
    yield "paused", status(case, "Deployment", has("Progressing", "DeploymentPaused"))
    case.patch("Deployment", "w", spec={"paused": False, "progressDeadlineSeconds": 2})
    stuck = has("Progressing", "ProgressDeadlineExceeded")
    yield "stuck", status(case, "Deployment", lambda it: it["replicas"] == 2 and stuck(it))
    case.patch("Deployment", "w", spec={"progressDeadlineSeconds": 600})
    change(case, "Deployment", image=IMAGE, imagePullPolicy="IfNotPresent")
    yield "rolled back", status(case, "Deployment", rolled_out)
    sets = [(it["metadata"]["annotations"], it["spec"]["replicas"]) for it in case.items("ReplicaSet")]
    yield "revisions", sorted((it["deployment.kubernetes.io/revision"], replicas) for it, replicas in sets)
    yield "event", case.event("ScalingReplicaSet", "w")


@scenario
def replica_set_under_a_quota(case: Case) -> Observations:
    case.create("ResourceQuota", "w", spec={"hard": {"pods": "1"}})
    case.when("its usage", lambda it: it["status"]["used"], "ResourceQuota", "w")
    case.create("ReplicaSet", "w", spec={"replicas": 2, "selector": SELECTOR, "template": template(case)})
    yield "refused", status(case, "ReplicaSet", lambda it: it["availableReplicas"] and has("ReplicaFailure")(it))
    yield "events", [case.event("SuccessfulCreate", "w"), case.event("FailedCreate", "w")]
    case.patch("ReplicaSet", "w", spec={"replicas": 0})
    yield "scaled to zero", status(case, "ReplicaSet", lambda it: not it["replicas"] and not it.get("conditions"))


@scenario
def stateful_set(case: Case) -> Observations:
    pods = template(case, container(script=f"{note('$HOSTNAME $V')}; {container()['command'][2]}"))
    pods["spec"]["containers"][0]["readinessProbe"] = {
        "exec": {"command": ["sh", "-c", 'grep -q "$HOSTNAME" /t/journal']},
        "periodSeconds": 1,
        "timeoutSeconds": 60,
    }
    strategy = {"rollingUpdate": {"partition": 1}}
    spec = {"replicas": 2, "serviceName": "w", "selector": SELECTOR, "template": pods, "updateStrategy": strategy}
    case.create("StatefulSet", "w", spec=spec)
    yield "created", status(case, "StatefulSet", lambda it: it["availableReplicas"] == 2)
    change(case, "StatefulSet", env=[{"name": "V", "value": "new"}])
    yield "starts", case.journal(3)
    yield (
        "partition",
        status(case, "StatefulSet", lambda it: (it["updatedReplicas"], it["availableReplicas"]) == (1, 2)),
    )
    labels = case.get("Pod", "w-1")["metadata"]["labels"]
    yield "labels", labels | {"controller-revision-hash": ""}


@scenario
def daemon_set(case: Case) -> Observations:
    case.create("DaemonSet", "w", spec={"selector": SELECTOR, "template": template(case)})
    yield "created", status(case, "DaemonSet", lambda it: it["numberAvailable"] == 1)
    yield "tolerations", sorted(each["key"] for each in case.items("Pod")[0]["spec"]["tolerations"])
    case.patch("DaemonSet", "w", spec={"template": {"spec": {"nodeSelector": {"none": "x"}}}})
    yield "no node", status(case, "DaemonSet", lambda it: not it["numberMisscheduled"] and not it["numberReady"])


def job(case: Case, script: str, **spec: Any) -> None:
    case.create("Job", "w", spec={"template": template(case, container(script=script), restartPolicy="Never"), **spec})


@scenario
def job_is_resumed_and_completes(case: Case) -> Observations:
    job(case, "true", suspend=True, completions=2, parallelism=2)
    yield "suspended", status(case, "Job", has("Suspended"))
    case.patch("Job", "w", spec={"suspend": False})
    yield "complete", status(case, "Job", has("Complete"))
    yield "events", [case.event(reason, "w") for reason in ("Suspended", "Resumed", "Completed")]


@scenario
def job_reaches_its_backoff_limit(case: Case) -> Observations:
    job(case, "exit 1", backoffLimit=0)
    yield "failed", status(case, "Job", has("Failed"))
    yield "event", case.event("BackoffLimitExceeded", "w")


@scenario
def job_fails_by_policy(case: Case) -> Observations:
    rules = [{"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}}]
    job(case, "exit 42", podFailurePolicy={"rules": rules})
    yield "failed", status(case, "Job", has("Failed"))


@scenario
def indexed_job_has_failed_indexes(case: Case) -> Observations:
    script = f"{note('$JOB_COMPLETION_INDEX $HOSTNAME')}; exit $JOB_COMPLETION_INDEX"
    job(case, script, completionMode="Indexed", completions=2, parallelism=2, backoffLimitPerIndex=0)
    yield "failed", status(case, "Job", has("Failed"))
    yield "indexes", sorted(case.journal())
