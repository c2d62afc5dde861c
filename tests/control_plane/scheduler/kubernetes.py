"""Runs cases on kube-scheduler, and reads its decisions from its log.

The log tells when the scheduler has seen a node or a pod, but not other objects. So those are created for all cases
before it starts. Then each case in turn adds its nodes, runs its steps and deletes its nodes.
"""

import json
import os
import pathlib
import queue
import re
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from api import TIMEOUT_SECONDS, Api, Json
from scheduler.dice import manifest

# A decision is the index of the chosen node and, by index of each feasible node, its total and these weighted scores.
# There are no scores unless two nodes are feasible.
PLUGINS = [
    "TaintToleration",
    "NodeAffinity",
    "InterPodAffinity",
    "PodTopologySpread",
    "NodeResourcesBalancedAllocation",
]
PLURALS = {"StorageClass": "storageclasses", "CSIStorageCapacity": "csistoragecapacities"}
FLAGS = [
    "--secure-port=0",
    "--vmodule=schedule_one=10,eventhandlers=3,node_tree=2",
    # The default from 1.37 on.
    "--feature-gates=StorageCapacityScoring=true",
]


class Scheduler:
    """A kube-scheduler process and its log."""

    def __init__(self) -> None:
        # No controller binds claims here, so the scheduler must not wait for that.
        without_binding = {"disabled": [{"name": "VolumeBinding"}]}
        configuration = {
            "apiVersion": "kubescheduler.config.k8s.io/v1",
            "kind": "KubeSchedulerConfiguration",
            "clientConnection": {"kubeconfig": os.environ["KUBECONFIG"], "qps": 5000, "burst": 5000},
            "leaderElection": {"leaderElect": False},
            "parallelism": 1,
            "profiles": [{"plugins": {"reserve": without_binding, "preBind": without_binding}}],
        }
        file = pathlib.Path(os.environ["KUBERNETES_LOGS"], "scheduler.json")
        file.write_text(json.dumps(configuration))
        command = [os.environ["KUBERNETES_PROGRAMS"] + "/kube-scheduler", f"--config={file}", *FLAGS]
        self.process = subprocess.Popen(command, stderr=subprocess.PIPE, text=True)
        self._lines: queue.SimpleQueue[str] = queue.SimpleQueue()
        threading.Thread(target=self._read, daemon=True).start()

    def _read(self) -> None:
        for line in self.process.stderr or []:
            self._lines.put(line)

    def log_until(self, subject: str, *messages: str) -> list[dict[str, str]]:
        """The fields of the next lines about a node or pod, up to a line with one of the messages."""
        entries, line = [], ""
        while True:
            try:
                line = self._lines.get(timeout=TIMEOUT_SECONDS)
            except queue.Empty:
                raise TimeoutError(f"kube-scheduler did not log {messages} for {subject}; last line: {line}") from None
            if f'="{subject}"' in line:
                entries.append(dict(re.findall(r' (\w+)="?([^"\s]*)', line)))
                if any(message in line for message in messages):
                    return entries


def record(api: Api, cases: list[Json]) -> Iterator[list[object]]:
    """The decisions of each case."""
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda case: create_all(api, case["objects"]), cases))
    scheduler = Scheduler()
    try:
        for case in cases:
            yield run_case(api, scheduler, case)
    finally:
        scheduler.process.kill()
        scheduler.process.wait()


def run_case(api: Api, scheduler: Scheduler, case: Json) -> list[object]:
    nodes = [node["metadata"]["name"] for node in case["nodes"]]
    create_all(api, case["nodes"])
    scheduler.log_until(nodes[-1], "Added node")
    decisions: list[object] = []
    unschedulable, is_synced = [], True
    for action, pod in case["steps"]:
        if action == "schedule":
            if not is_synced:
                await_assigned_pods(api, scheduler, action, pod)
            node, scores = schedule(api, scheduler, pod, nodes)
            decisions.append((node, scores))
            if node is None:
                unschedulable.append(pod)
                api.call("DELETE", path(pod))
        elif action == "run":
            api.call("POST", collection(pod), pod)
        elif pod not in unschedulable:
            # A deletion that closely follows the binding can free the pod's resources despite its grace period.
            await_assigned_pods(api, scheduler, action, pod)
            api.call("DELETE", path(pod), {"gracePeriodSeconds": 0 if action == "remove" else 3600})
        is_synced = action == "schedule"
    # The scheduler ignores pods whose nodes are gone.
    api.call("DELETE", "/api/v1/nodes")
    return decisions


def schedule(api: Api, scheduler: Scheduler, pod: Json, nodes: list[str]) -> tuple[int | None, dict[int, list[int]]]:
    api.call("POST", collection(pod), pod)
    entries = scheduler.log_until(reference(pod), "Successfully bound pod", "Updating pod condition")
    if "node" not in entries[-1] and entries[-1].get("conditionReason") != "Unschedulable":
        raise RuntimeError(f"kube-scheduler failed on {reference(pod)}: {entries}")
    logged: dict[int, dict[str, int]] = {}
    for entry in entries:
        if "score" in entry:
            logged.setdefault(nodes.index(entry["node"]), {})[entry.get("plugin", "total")] = int(entry["score"])
    scores = {node: [of["total"], *(of.get(plugin, 0) for plugin in PLUGINS)] for node, of in logged.items()}
    return nodes.index(entries[-1]["node"]) if "node" in entries[-1] else None, scores


def await_assigned_pods(api: Api, scheduler: Scheduler, action: str, next_pod: Json) -> None:
    """Events of pods with a node are handled in order, so all are done when one more is logged."""
    metadata, spec = next_pod["metadata"], {"nodeName": "absent", "containers": [{"name": "c", "image": "app"}]}
    marker = manifest("v1", "Pod", f"{action}-{metadata['name']}", {"namespace": metadata["namespace"]}, spec=spec)
    api.call("POST", collection(marker), marker)
    scheduler.log_until(reference(marker), "Add event for scheduled pod")


def create_all(api: Api, objects: list[Json]) -> None:
    for value in objects:
        api.call("POST", collection(value), value)
        if value.get("status") == {"phase": "Available"}:
            api.call("PATCH", path(value) + "/status", {"status": value["status"]})


def collection(value: Json) -> str:
    group = "/api/v1" if value["apiVersion"] == "v1" else f"/apis/{value['apiVersion']}"
    scope = f"/namespaces/{namespace}" if (namespace := value["metadata"].get("namespace")) else ""
    return f"{group}{scope}/{PLURALS.get(value['kind'], value['kind'].lower() + 's')}"


def path(value: Json) -> str:
    return f"{collection(value)}/{value['metadata']['name']}"


def reference(pod: Json) -> str:
    return f"{pod['metadata']['namespace']}/{pod['metadata']['name']}"
