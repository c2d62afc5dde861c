"""What is recorded of a response. Only values that differ between two runs on one cluster are masked."""

import json
import re
import zlib
from collections.abc import Iterator
from typing import Any

from api import Json, Response

from .generate import OTHER_UID, merged
from .kinds import NAME, TIME

# Values that each cluster chooses for itself; only their presence is compared.
GENERATED = {
    "uid",
    "resourceVersion",
    "clusterIP",
    "clusterIPs",
    "nodePort",
    "controller-uid",
    "batch.kubernetes.io/controller-uid",
}
TIMES = {"creationTimestamp", "deletionTimestamp", "time", "lastTransitionTime", "lastUpdateTime"}
MASKED = GENERATED | TIMES
# The hash of a template, in the name of a ReplicaSet or ControllerRevision.
HASH = re.compile(r"(?<=@name@)-[a-z0-9]+")


def comparable(value: Any, key: str = "") -> Any:
    """A tree of dicts without nulls, so that merge patches can express its changes."""
    if key in MASKED and value not in (None, TIME, OTHER_UID):
        return "*"
    match value:
        case None:
            return "(null)"
        case dict() if key == "fieldsV1":
            return value
        case dict():
            return {name: comparable(inner, name) for name, inner in value.items()}
        case [_, *_] if key == "managedFields":
            # The order of the entries depends on the second in which each was written.
            entries: Json = {}
            for entry in map(dict, value):
                name = "/".join(entry.pop(part, "") for part in ("manager", "operation", "subresource"))
                entries[f"{name} (repeated)" if name in entries else name] = comparable(entry)
            return entries
        case [_, *_]:
            return {str(index): comparable(item) for index, item in enumerate(value)}
        case str() if len(value) > 1000:
            return f"({len(value)} bytes, CRC {zlib.crc32(value.encode())})"
        case str() if NAME in value:
            return HASH.sub("-*", value)
    return value


def outcome(response: Response, owner_uid: str) -> Json:
    """The status code, and of a Status the reason and the conflicts of an apply. Of messages only how a 500 begins."""
    result: Json = {"code": response.code}
    if response.body.get("kind") == "Status":
        result["reason"] = response.body.get("reason", "")
        if response.code == 500:
            result["error"] = response.body["message"].split(" (")[0].split(":")[0]
        causes = response.body.get("details", {}).get("causes", [])
        if conflicts := {cause["field"] for cause in causes if cause.get("reason") == "FieldManagerConflict"}:
            result["conflicts"] = sorted(field.replace(owner_uid, "@owner@") for field in conflicts)
    return result


def renewed(before: Json, after: Json) -> Json:
    """The masked values that a write has replaced. The resource version counts only if nothing else has changed."""

    def allocated(value: Json) -> Json:
        spec = value.get("spec", {})
        ports = {f"nodePort {port.get('name')}": port.get("nodePort") for port in spec.get("ports", [])}
        return {"uid": value["metadata"]["uid"], "clusterIP": spec.get("clusterIP"), **ports}

    if not before or not after or before == after:
        return {}
    old = allocated(before)
    names = [name for name, value in allocated(after).items() if value and old.get(name) not in (None, value)]
    versionless = [merged(value, {"metadata": {"resourceVersion": None}}) for value in (before, after)]
    if versionless[0] == versionless[1]:
        names.append("resourceVersion")
    return {"renewed": names} if names else {}


def differences(expected: Any, actual: Any, path: str = "") -> Iterator[str]:
    if isinstance(expected, dict) and isinstance(actual, dict):
        for key in sorted(expected.keys() | actual.keys()):
            yield from differences(expected.get(key), actual.get(key), f"{path}.{key}")
    elif expected != actual:
        shown = ["nothing" if value is None else json.dumps(value, sort_keys=True) for value in (expected, actual)]
        yield f"{path}: Kubernetes has {shown[0]}, Barque has {shown[1]}"
