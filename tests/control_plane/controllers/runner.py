"""Runs cases side by side, each in its own namespace, and records the settled state after each step."""

import collections

from api import Json, Response

from .autoscaling import Autoscaled, settle
from .cluster import HANGS, Cluster, is_active, manifest, pod_path
from .metrics import MetricsServer
from .model import AUTOSCALER, COMPARED, KINDS, Action, Case, Create, Delete, Load, OnPod, Patch, path
from .summary import Snapshot, Summarizer, status_summary

EXIT_CODES = {"succeed": 0, "fail": 1, "fail-42": 42}


class CaseRun:
    def __init__(self, cluster: Cluster, namespace: str, case: Case) -> None:
        self.namespace, self.case = namespace, case
        self.snapshots: list[Snapshot] = []
        self.active_pods: list[Json] = []
        self.autoscaled: Autoscaled | None = None
        self._cluster, self._api = cluster, cluster.api
        self._summarizer = Summarizer()
        self._uids: dict[tuple[str, str], str] = {}
        self._responses: list[str] = []

    def take_step(self) -> None:
        responses = filter(None, map(self._act, self.case.steps[len(self.snapshots)]))
        self._responses = [one.body["message"] if one.code == 403 else str(one.code) for one in responses]

    def record(self, objects: list[tuple[str, Json]]) -> None:
        snapshot, pods = self._summarizer.snapshot(objects)
        self.snapshots.append(snapshot | {"Step": {"responses": self._responses}})
        self.active_pods = [pod for pod in pods if is_active(pod)]

    def _act(self, action: Action) -> Response | None:
        match action:
            case Create():
                return self._create(action)
            case Patch(kind, name, body):
                return self._api.send("PATCH", path(kind, self.namespace, name), body)
            case Delete(kind, name, propagation):
                return self._api.send("DELETE", path(kind, self.namespace, name), {"propagationPolicy": propagation})
            case OnPod():
                return self._on_pod(action) if self.active_pods else None
            case Load(total):
                self.autoscaled = self.autoscaled or Autoscaled(self._cluster, self.namespace)
                self.autoscaled.load = total
                return None

    def _create(self, action: Create) -> Response:
        body = manifest(action)
        body["metadata"]["ownerReferences"] = [
            {
                "apiVersion": KINDS[owner.kind][0],
                "kind": owner.kind,
                "name": owner.name,
                "uid": self._uids.get((owner.kind, owner.name), f"{self.namespace}-{action.name}"),
                "controller": owner.controller,
                "blockOwnerDeletion": owner.blocks,
            }
            for owner in action.owners
        ]
        response = self._api.send("POST", path(action.kind, self.namespace), body)
        if response.code == 201:
            self._uids[action.kind, action.name] = response.body["metadata"]["uid"]
        return response

    def _on_pod(self, action: OnPod) -> Response | None:
        pod, event = self.active_pods[action.position % len(self.active_pods)], action.event
        if event == "relabel":
            labels = {"app": "debug", "batch.kubernetes.io/controller-uid": None}
            return self._api.send("PATCH", pod_path(pod), {"metadata": {"labels": labels}})
        if event not in ("delete", "hang", "evict"):
            self._cluster.report(pod, exit_code=EXIT_CODES.get(event), restarted=event == "restart")
            return None
        if "job-name" in pod["metadata"].get("labels", {}):
            # The back-off for a deleted pod begins when it became unready.
            self._cluster.report(pod)
        if event == "evict":
            eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod["metadata"]["name"]}}
            return self._api.send("POST", f"{pod_path(pod)}/eviction", eviction)
        if event == "hang":
            self._api.call("PATCH", pod_path(pod), {"metadata": {"annotations": {HANGS: "true"}}})
        return self._api.send("DELETE", pod_path(pod))


def run_cases(cluster: Cluster, cases: dict[str, Case]) -> list[list[Snapshot]]:
    """Takes the cases by their namespaces, and returns their snapshots in that order."""
    metrics = MetricsServer(cluster)
    list(cluster.pool.map(cluster.create, [Create("Namespace", name, {}) for name in cases]))
    cluster.prepare()
    metrics.wait_until_available()
    runs = [CaseRun(cluster, namespace, case) for namespace, case in cases.items()]
    while unfinished := [run for run in runs if len(run.snapshots) < len(run.case.steps)]:
        metrics.withdraw()
        list(cluster.pool.map(CaseRun.take_step, unfinished))
        settle(cluster, metrics, [run.autoscaled for run in unfinished if run.autoscaled])
        objects = collections.defaultdict(list)
        for kind in COMPARED:
            for one in cluster.pods() if kind == "Pod" else cluster.items(kind):
                objects[one["metadata"].get("namespace") or one["metadata"]["name"].partition(".")[0]].append(
                    (kind, one)
                )
        for run in unfinished:
            run.record(objects[run.namespace])
    record_first_decisions(cluster, metrics, runs)
    return [run.snapshots for run in runs]


def record_first_decisions(cluster: Cluster, metrics: MetricsServer, runs: list[CaseRun]) -> None:
    events = cluster.api.watch(path(AUTOSCALER))
    waiting = {}
    for run in runs:
        if autoscaler := run.case.autoscaler:
            waiting[run.namespace] = run
            metrics.publish(run.namespace, run.active_pods, autoscaler.usage, autoscaler.total)
            cluster.api.call(
                "POST", path(AUTOSCALER, run.namespace), manifest(Create(AUTOSCALER, "web", {"spec": autoscaler.spec}))
            )
    while waiting:
        changed = next(events)["object"]
        namespace, status = changed["metadata"]["namespace"], changed.get("status", {})
        if status.get("conditions") and namespace in waiting:
            waiting.pop(namespace).snapshots.append({f"{AUTOSCALER}/web": status_summary(status)})
            cluster.api.call("DELETE", path(AUTOSCALER, namespace, "web"))
