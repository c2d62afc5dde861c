"""The cluster under test: its shared objects, the work of its kubelets, and the wait until it has settled."""

import datetime
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from api import STRATEGIC_PATCH, Api, ApiError, Json, until

from .model import CLUSTER_SCOPED, GROUP, KINDS, PENDING_IMAGE, SHARED_NODE, UNREADY_IMAGE, Create, node, path, template

# Kubernetes does not tell whether its controllers have work. The Job controller delays its own by a second.
QUIET_SECONDS = 1.5
ROUNDS_MAX = 100
HANGS = f"{GROUP}/hangs"


def timestamp(seconds_ago: int = 0) -> str:
    return datetime.datetime.fromtimestamp(time.time() - seconds_ago, datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


# The time of everything that happens to a pod, so that no back-off and no initialization period is running.
PAST = timestamp(3600)


def pod_path(pod: Json) -> str:
    return path("Pod", pod["metadata"]["namespace"], pod["metadata"]["name"])


def is_terminal(pod: Json) -> bool:
    return pod["status"]["phase"] in ("Succeeded", "Failed")


def is_active(pod: Json) -> bool:
    return not is_terminal(pod) and "deletionTimestamp" not in pod["metadata"]


def restarts(pod: Json) -> int:
    return sum(one["restartCount"] for one in pod["status"].get("containerStatuses", []))


class Cluster:
    def __init__(self, api: Api, is_kubernetes: bool) -> None:
        self.api, self.is_kubernetes = api, is_kubernetes
        self.pool = ThreadPoolExecutor(8)
        self._pods: dict[str, Json] = {}
        self._pods_version = 0
        self._had_quota: set[str] = set()

    def create(self, action: Create) -> Json:
        """Creates an object that belongs to no case."""
        return self.api.call("POST", path(action.kind, "default"), manifest(action))

    def items(self, kind: str) -> list[Json]:
        return list(self.api.call("GET", path(kind))["items"])

    def prepare(self) -> None:
        """Creates the shared objects, and waits until the controllers know the custom kinds."""
        for kind in ("Broker", "Tenant", "Note"):
            self.create(definition(kind))
        self.create(node(SHARED_NODE, {}))
        self.create(Create("PriorityClass", "high", {"value": 1}))
        absent = {"apiVersion": "v1", "kind": "ConfigMap", "name": "absent", "uid": "absent"}
        garbage = manifest(Create("Note", "garbage", {"metadata": {"ownerReferences": [absent]}}))
        until("the custom kinds", lambda: self.api.send("POST", path("Note", "default"), garbage).code == 201)
        until("the garbage collector", lambda: not self.items("Note"))
        self.create(Create("ResourceQuota", "probe", {"spec": {"hard": {f"count/notes.{GROUP}": "1"}}}))
        until("the quota controller", self._counts_custom_objects)
        self._wait_until_idle()
        self.create(Create("Pod", "marker", template({}, PENDING_IMAGE)))
        threading.Thread(target=self._watch_pods, daemon=True).start()

    def _counts_custom_objects(self) -> bool:
        change = {"spec": {"hard": {f"count/notes.{GROUP}": str(time.monotonic_ns())}}}
        return "used" in self.api.call("PATCH", path("ResourceQuota", "default", "probe"), change).get("status", {})

    def _watch_pods(self) -> None:
        for event in self.api.watch(path("Pod")):
            metadata = event["object"]["metadata"]
            self._pods[metadata["uid"]] = event["object"]
            if event["type"] == "DELETED":
                del self._pods[metadata["uid"]]
            self._pods_version = int(metadata["resourceVersion"])

    def pods(self) -> list[Json]:
        """All pods as of now. A write to the marker shows when the watch has caught up."""
        version = int(self.touch(path("Pod", "default", "marker"))["metadata"]["resourceVersion"])
        until("the watch of pods", lambda: self._pods_version >= version)
        return list(self._pods.copy().values())

    def touch(self, object_path: str) -> Json:
        return self.api.call(
            "PATCH", object_path, {"metadata": {"annotations": {f"{GROUP}/touched": str(time.monotonic_ns())}}}
        )

    def settle(self) -> None:
        """Waits for all consequences of a step."""
        self.take_turns()
        if self.is_kubernetes:
            # Kubernetes retries refused pods with a long back-off, and updates budgets and DaemonSets only for some
            # events. Barque gets no such help.
            for quota in self.items("ResourceQuota"):
                self._had_quota.add(quota["metadata"]["namespace"])
                if "services.nodeports" in quota["spec"].get("hard", {}):
                    self._recount(quota["metadata"])
            stale = [
                path(kind, one["metadata"]["namespace"], one["metadata"]["name"])
                for kind in ("ReplicaSet", "StatefulSet", "Job", "DaemonSet", "PodDisruptionBudget")
                for one in self.items(kind)
                if kind in ("DaemonSet", "PodDisruptionBudget") or one["metadata"]["namespace"] in self._had_quota
            ]
            list(self.pool.map(self.touch, stale))
            self.take_turns()

    def _recount(self, quota: Json) -> None:
        """Kubernetes releases the removed node ports of a Service only after minutes, or when the limits change."""
        for limit in ("1", None):
            change = {"spec": {"hard": {"secrets": limit}}}
            self.api.call("PATCH", path("ResourceQuota", quota["namespace"], quota["name"]), change)

    def take_turns(self) -> None:
        """Lets controllers and kubelets take turns, so that the result does not depend on their speed."""
        for _ in range(ROUNDS_MAX):
            self._wait_until_idle()
            waiting = [pod for pod in self.pods() if needs_kubelet(pod)]
            if not waiting:
                return
            list(self.pool.map(self._act_as_kubelet, waiting))
        raise TimeoutError(f"pods still change after {ROUNDS_MAX} rounds, such as {pod_path(waiting[0])}")

    def _wait_until_idle(self) -> None:
        first_seen: dict[str, float] = {}

        def is_idle() -> bool:
            if not self.is_kubernetes:
                backlog = self.api.call("GET", "/barque/v1/status")["controllers"]
                return backlog is not None and not backlog["busy"]
            asked = time.monotonic()
            version = self.api.call("GET", path("PriorityClass"))["metadata"]["resourceVersion"]
            return asked - first_seen.setdefault(version, time.monotonic()) >= QUIET_SECONDS

        until("the controllers to be idle", is_idle)

    def _act_as_kubelet(self, pod: Json) -> None:
        if "deletionTimestamp" in pod["metadata"]:
            if not is_terminal(pod) and "job-name" in pod["metadata"].get("labels", {}):
                self.report(pod, exit_code=143)
            self.api.send(
                "DELETE", pod_path(pod), {"gracePeriodSeconds": 0, "preconditions": {"uid": pod["metadata"]["uid"]}}
            )
            return
        if "nodeName" not in pod["spec"]:
            required = pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
            target = {"name": required["nodeSelectorTerms"][0]["matchFields"][0]["values"][0]}
            binding = {
                "apiVersion": "v1",
                "kind": "Binding",
                "metadata": {"name": pod["metadata"]["name"]},
                "target": target,
            }
            self.api.send("POST", f"{pod_path(pod)}/binding", binding)
        self.report(pod, is_ready=pod["spec"]["containers"][0]["image"] != UNREADY_IMAGE)

    def report(self, pod: Json, is_ready: bool = False, exit_code: int | None = None, restarted: bool = False) -> None:
        """Writes the status of a pod that runs, or has exited."""
        state: Json = {"running": {"startedAt": PAST}}
        if exit_code is not None:
            state = {"terminated": {"exitCode": exit_code, "finishedAt": PAST}}
        status = {
            "phase": {None: "Running", 0: "Succeeded"}.get(exit_code, "Failed"),
            "startTime": PAST,
            "conditions": [{"type": "Ready", "status": str(is_ready), "lastTransitionTime": PAST}],
            "containerStatuses": [
                {"name": "main", "ready": is_ready, "restartCount": restarts(pod) + restarted, "state": state}
            ],
        }
        response = self.api.send("PATCH", f"{pod_path(pod)}/status", {"status": status}, STRATEGIC_PATCH)
        if response.code not in (200, 404):
            raise ApiError(f"failed to update the status of {pod_path(pod)}: {response.body.get('message')}")


def needs_kubelet(pod: Json) -> bool:
    metadata = pod["metadata"]
    if "deletionTimestamp" in metadata:
        return bool(metadata.get("deletionGracePeriodSeconds")) and HANGS not in metadata["annotations"]
    return bool(pod["status"]["phase"] == "Pending" and pod["spec"]["containers"][0]["image"] != PENDING_IMAGE)


def manifest(action: Create) -> Json:
    metadata = action.body.get("metadata", {}) | {"name": action.name}
    return action.body | {"apiVersion": KINDS[action.kind][0], "kind": action.kind, "metadata": metadata}


def definition(kind: str) -> Create:
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version: Json = {"name": "v1", "served": True, "storage": True, "schema": schema}
    if kind == "Broker":
        scale = {
            "specReplicasPath": ".spec.size",
            "statusReplicasPath": ".status.size",
            "labelSelectorPath": ".spec.selector",
        }
        version["subresources"] = {"scale": scale}
    plural, scope = KINDS[kind][1], "Cluster" if kind in CLUSTER_SCOPED else "Namespaced"
    spec = {"group": GROUP, "scope": scope, "names": {"kind": kind, "plural": plural}, "versions": [version]}
    return Create("CustomResourceDefinition", f"{plural}.{GROUP}", {"spec": spec})
