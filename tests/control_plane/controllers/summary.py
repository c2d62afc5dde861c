"""What is compared of an object: everything that controllers decide, without uids, times and generated names."""

import json
import re

from api import Json

from .cluster import restarts
from .days import PLACEHOLDERS
from .model import AUTOSCALER, DELETION_COST, GROUP, SHARED_NODE, UNREADY_IMAGE

# The summaries of a case's objects, by kind and name.
Snapshot = dict[str, Json]
UID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
# The fields by which pods with the same prefix differ.
POD_ORDER = [
    "node",
    "image",
    "state",
    "deleting",
    "app",
    "owners",
    "restarts",
    "hostname",
    "batch.kubernetes.io/job-index-failure-count",
    "batch.kubernetes.io/job-index-ignored-failure-count",
    "finalizers",
]
WITH_STATUS = {
    "Deployment",
    "ReplicaSet",
    "ReplicationController",
    "StatefulSet",
    "DaemonSet",
    "Job",
    "PodDisruptionBudget",
    "ResourceQuota",
}


def status_summary(status: Json) -> Json:
    """Conditions are compared by status and reason, and times by their presence."""
    summary = {key: key.endswith("Time") or value for key, value in status.items() if key != "conditions" and value}
    return summary | {one["type"]: f"{one['status']} {one.get('reason')}" for one in status.get("conditions") or []}


def pod_summary(pod: Json) -> Json:
    spec = pod["spec"]
    is_ready = any(one["type"] == "Ready" and one["status"] == "True" for one in pod["status"].get("conditions", []))
    return {
        "state": "Ready" if is_ready else pod["status"]["phase"],
        "image": spec["containers"][0]["image"],
        "restarts": restarts(pod),
        "node": spec.get("nodeName", "").removeprefix(SHARED_NODE),
        "hostname": spec.get("hostname"),
        "subdomain": spec.get("subdomain"),
        "claims": [one["persistentVolumeClaim"]["claimName"] for one in spec.get("volumes", [])],
        "env": [one["name"] for one in spec["containers"][0].get("env", [])],
    }


def object_summary(kind: str, value: Json) -> Json:
    metadata = value["metadata"]
    summary = {
        "owners": sorted(
            f"{one['kind']}/{one['name']}{' controls' * one.get('controller', 0)}{' blocks' * one.get('blockOwnerDeletion', 0)}"
            for one in metadata.get("ownerReferences", [])
        ),
        "finalizers": sorted(metadata.get("finalizers", [])),
        "deleting": "deletionTimestamp" in metadata,
        "size": value.get("spec", {}).get("replicas"),
        "revision": value.get("revision"),
    }
    for key, text in (metadata.get("labels", {}) | metadata.get("annotations", {})).items():
        if key != DELETION_COST and not key.startswith(GROUP):
            summary[key] = text
    if kind == "Pod":
        summary |= pod_summary(value)
    elif kind == "CronJob":
        status = value.get("status", {})
        active = [f"{one['kind']}/{one['name']}" for one in status.get("active", [])]
        summary |= status_summary(status) | {"active": active, "lastScheduleTime": status.get("lastScheduleTime")}
    elif kind == AUTOSCALER:
        # Asking for an evaluation changes Barque's generation, and may cost Kubernetes the status with that time.
        summary |= status_summary(value["status"]) | {"observedGeneration": None, "lastScaleTime": None}
    elif kind in WITH_STATUS:
        summary |= status_summary(value.get("status", {}))
        if kind not in ("Job", "ResourceQuota"):
            summary["unobserved"] = summary.pop("observedGeneration", 0) != metadata["generation"]
    return {key: part for key, part in summary.items() if part}


class Summarizer:
    """Summarizes the objects of one case. The hash of a template is replaced by its image."""

    def __init__(self) -> None:
        self._images: dict[str, str] = {}

    def snapshot(self, objects: list[tuple[str, Json]]) -> tuple[Snapshot, list[Json]]:
        """Also returns the pods, in an order that is the same on both clusters."""
        for kind, value in objects:
            if kind == "ControllerRevision" or (
                kind == "ReplicaSet" and "pod-template-hash" in value["metadata"].get("labels", {})
            ):
                container = value.get("data", value)["spec"]["template"]["spec"]["containers"][0]
                self._images[value["metadata"]["name"].rpartition("-")[2]] = container["image"]
        entries = [
            (*self._entry(kind, value), value)
            for kind, value in objects
            if value["metadata"]["name"] != "kube-root-ca.crt"
        ]
        if any(summary.get("image") == UNREADY_IMAGE for _, summary, _ in entries):
            # The update of a DaemonSet has stopped at random nodes.
            for _, summary, _ in entries:
                summary.pop("node", None)
        entries.sort(key=lambda entry: (entry[0], [str(entry[1].get(key)) for key in POD_ORDER]))
        snapshot: Snapshot = {}
        for key, summary, _ in entries:
            while key in snapshot:
                key += "*"
            snapshot[key] = summary
        return snapshot, [value for key, _, value in entries if key.startswith("Pod/")]

    def _entry(self, kind: str, value: Json) -> tuple[str, Json]:
        name, prefix = value["metadata"]["name"], value["metadata"].get("generateName")
        if prefix and "statefulset.kubernetes.io/pod-name" not in value["metadata"].get("labels", {}):
            name = f"{name[:-5]}*"
        text = UID.sub("UID", json.dumps([f"{kind}/{name}", object_summary(kind, value)]))
        for varying, placeholder in (self._images | PLACEHOLDERS).items():
            text = text.replace(varying, placeholder)
        # How much of a long name is cut off depends on the length of the hash.
        key, summary = json.loads(re.sub("w{200,}", "LONG", text))
        return key, summary
