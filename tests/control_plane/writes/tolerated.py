"""All differences from Kubernetes 1.34 that the suite accepts, each with its reason."""

import fnmatch
import json
import re
from collections.abc import Iterator
from typing import Any

from api import APPLY_PATCH, STRATEGIC_PATCH, Json

from .generate import ODD_GENERATION, OTHER_UID, Request
from .kinds import (
    CLUSTER_ROLE,
    DAEMON_SET,
    DEPLOYMENT,
    NETWORK_POLICY,
    PAUSED_DEPLOYMENT,
    POD,
    REPLICA_SET,
    SERVICE,
    STATEFUL_SET,
    WIDGET,
    Kind,
)

MERGE_KEYS = ("containerPort", "port", "name", "type")
USER_METADATA = (
    "labels",
    "annotations",
    "finalizers",
    "ownerReferences",
    "generateName",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
)
WITHOUT_GENERATION = {
    "ClusterRole",
    "ConfigMap",
    "Lease",
    "PersistentVolumeClaim",
    "RoleBinding",
    "Secret",
    "Service",
    "ServiceAccount",
    "StorageClass",
}
OWNED = "metadata/managedFields/*/fieldsV1"
# These fields exist by default only from a later release than 1.34 on.
TERMINATING_REPLICAS = ["status/terminatingReplicas", f"{OWNED}/f:status/f:terminatingReplicas"]
MAX_UNAVAILABLE = [
    "spec/updateStrategy/rollingUpdate/maxUnavailable",
    f"{OWNED}/f:spec/f:updateStrategy/f:rollingUpdate/f:maxUnavailable",
]
IGNORED_FIELDS = [
    (DEPLOYMENT, TERMINATING_REPLICAS),
    (PAUSED_DEPLOYMENT, TERMINATING_REPLICAS),
    (REPLICA_SET, TERMINATING_REPLICAS),
    (STATEFUL_SET, MAX_UNAVAILABLE),
    # Barque replaces the pods of a failed node sooner (docs/kubernetes.md, "Node failures").
    (POD, ["spec/tolerations/*/tolerationSeconds"]),
    # Barque lacks `deprecated.daemonset.template.generation`. The suite writes no other annotation of a DaemonSet.
    (DAEMON_SET, ["metadata/annotations", f"{OWNED}/f:metadata/f:annotations"]),
]


def is_avoided(kind: Kind, request: Request, current: Json) -> bool:
    """Requests that are not sent, because the two clusters would store different objects from then on."""
    # Go tells an empty list of rules from none, and shows it as [] or null; Barque leaves out both.
    if kind is CLUSTER_ROLE and (
        written(request, "rules") == [] or '"remove", "path": "/rules/0"' in json.dumps(request.body)
    ):
        return True
    if request.method in ("POST", "DELETE"):
        return False
    if request.subresource == "scale":
        return is_avoided_scale(kind, request, current)
    rules = avoided_applies if request.content_type == APPLY_PATCH else avoided_updates
    return any(rules(kind, request, current)) or any(avoided_writes(kind, request, current))


def is_avoided_scale(kind: Kind, request: Request, current: Json) -> bool:
    # In Kubernetes an apply to the Scale of a custom resource gets 500, other writes damage the managed fields, and a
    # patch ignores the uid and needs a version. Barque treats it like the Scale of a built-in kind.
    if kind is WIDGET:
        is_odd = written(request, "metadata/uid") == OTHER_UID or written(request, "metadata/resourceVersion") in (
            "",
            "0",
        )
        return (
            request.content_type == APPLY_PATCH
            or "dryRun" not in request.query
            or (request.method == "PATCH" and is_odd)
        )
    # If an updater keeps the replicas through a write of the Scale, Kubernetes duplicates its entry and then loses it.
    is_owned = any(one["operation"] == "Update" and "f:replicas" in owned_in(one, "spec") for one in entries(current))
    return is_owned and written(request, "spec")["replicas"] == current["spec"]["replicas"]


def avoided_writes(kind: Kind, request: Request, current: Json) -> Iterator[object]:
    if not current:
        # Kubernetes creates a missing Service through its status; Barque answers 404, as both do for other kinds.
        yield kind is SERVICE and request.subresource
        # 1.34 keeps these in an object that an apply or a PUT creates. Later releases drop them, as Barque does.
        yield written(request, "metadata/deletionTimestamp") or written(request, "metadata/deletionGracePeriodSeconds")
        # A dry run of such a creation echoes the request's version in Kubernetes.
        yield "dryRun" in request.query and written(request, "metadata/resourceVersion")
    elif kind is SERVICE and "deletionTimestamp" in current["metadata"]:
        # Barque allocates no node port in the write that removes the last finalizer.
        yield (written(request, "spec/type") or current["spec"]["type"]) == "NodePort"
    elif kind is WIDGET and request.subresource == "status":
        # 1.34 changes the owners of the metadata that this write ignores. Later releases do not, nor does Barque.
        for key in USER_METADATA:
            if request.method == "PUT":
                yield written(request, f"metadata/{key}") != current["metadata"].get(key)
            else:
                yield re.search(f'["/]{key}', json.dumps(request.body))
    elif current.get("immutable"):
        # Go tells an empty map from none, also where JSON omits both, and takes that for a change.
        yield any(key not in current and is_empty_map(written(request, key)) for key in ("data", "binaryData"))


def avoided_applies(kind: Kind, request: Request, current: Json) -> Iterator[object]:
    # Kubernetes answers 500 to a wrong scalar type in a custom resource; Barque leaves it to validation.
    yield kind is WIDGET and '"c": 7' in json.dumps(request.body)
    # Kubernetes prunes a list or map to null if the applier gives up its content; Barque leaves it empty.
    identity = (request.query.get("fieldManager"), "Apply", request.subresource)
    for own in entries(current):
        if identity == (own.get("manager"), own["operation"], own.get("subresource")):
            yield empties_owned(request.body, own.get("fieldsV1", {}))
            part = request.subresource or "spec"
            for field, content in owned_in(own, part).items():
                if kind is WIDGET and content and written(request, f"{part}/{field[2:]}") is None:
                    others = [owned_in(one, part).get(field) for one in entries(current) if one is not own]
                    # Another manager keeps the field, but none of its elements.
                    yield any(
                        all(inner and "." not in inner for inner in other.values())
                        for other in others
                        if other is not None
                    )


def avoided_updates(kind: Kind, request: Request, current: Json) -> Iterator[object]:
    # Go also takes an empty list or map inside an atomic value for a change.
    empty = r'"to": \[]|atchLabels"(, "value")?: {("\w": null(, )?)*}'
    yield kind is NETWORK_POLICY and re.search(empty, json.dumps(request.body))
    # Where there is nothing to merge with, Kubernetes drops a map with a directive, and takes the directives and nulls
    # in a new list element for data. Barque carries them out (docs/kubernetes.md, "Patches and managed fields").
    yield request.content_type == STRATEGIC_PATCH and has_unmatched_directive(request.body, current)
    # In Kubernetes a patch that repeats an owner reference takes it over, although the duplicate is dropped.
    if request.method == "PATCH" and "ownerReferences" in current.get("metadata", {}):
        yield (
            written(request, "metadata/ownerReferences/-")
            or len(written(request, "metadata/ownerReferences") or []) > 1
        )
    # Once its entry is erased, what the controller owns again depends on intermediate states and on the clock.
    if kind.kind == "Deployment" and current and (given := written(request, "metadata/managedFields")) is not None:
        yield all(one.get("manager") != "kube-controller-manager" for one in given)


def written(request: Request, path: str) -> Any:
    if isinstance(request.body, list):
        return next((one.get("value") for one in request.body if one["path"] == f"/{path}"), None)
    value = request.body
    for key in path.split("/"):
        value = value.get(key) if isinstance(value, dict) else None
    return value


def entries(current: Json) -> list[Json]:
    return list(current.get("metadata", {}).get("managedFields", []))


def owned_in(entry: Json, part: str) -> Json:
    return dict(entry.get("fieldsV1", {}).get(f"f:{part}", {}))


def is_empty_map(patch: Any) -> bool:
    return isinstance(patch, dict) and all(value is None for value in patch.values())


def empties_owned(value: Any, owned: Json) -> bool:
    if value in ({}, []):
        return bool(owned)
    if isinstance(value, dict):
        return any(empties_owned(inner, owned.get(f"f:{key}", {})) for key, inner in value.items())
    items = [item for item in value if isinstance(item, dict)] if isinstance(value, list) else []
    return any(empties_owned(item, owned.get(f'k:{{"name":"{item.get("name")}"}}', {})) for item in items)


def has_unmatched_directive(patch: Any, target: Any) -> bool:
    def has_directive_or_null(value: Any) -> bool:
        return any(mark in json.dumps(value) for mark in ('"$', "null"))

    if isinstance(patch, dict):
        if not isinstance(target, dict):
            return '"$' in json.dumps(patch)
        if "$patch" in patch:
            return None in patch.values()
        return any(has_unmatched_directive(value, target.get(key)) for key, value in patch.items())
    if isinstance(patch, list):
        existing = [] if {"$patch": "replace"} in patch else target or []
        for item in patch:
            if isinstance(item, dict) and "$patch" not in item:
                key = next((key for key in MERGE_KEYS if key in item), None)
                match = next((old for old in existing if key and old.get(key) == item[key]), None)
                if has_unmatched_directive(item, match) if match else has_directive_or_null(item):
                    return True
    return False


def is_tolerated_outcome(request: Request, kubernetes: Json, barque: Json) -> bool:
    """Mistakes of the client that get 400 or 413, where Kubernetes answers 500. Neither stores anything."""
    # Only etcd refuses an object that is too large, so a dry run passes in Kubernetes.
    if barque["code"] == 413 and len(json.dumps(request.body)) > 1536 * 1024:
        return kubernetes.get("error") == "etcdserver" or "dryRun" in request.query
    if barque["code"] != 400:
        return False
    # Kubernetes finds this one only when it stores the object: after validation, and not in a dry run.
    if request.method == "POST" and request.body["metadata"].get("resourceVersion", "") not in ("", "0"):
        return kubernetes["code"] in (422, 500) or "dryRun" in request.query
    # An applied configuration with an unknown field, a wrong type or a duplicate key.
    return kubernetes.get("error") == "failed to create typed patch object"


def expected_outcome(kind: Kind, kubernetes: Json) -> Json:
    """Kubernetes makes a new version without a visible change when it stores a default that it added on read."""
    if kind.kind in ("Widget", "Job") and kubernetes.get("renewed") == ["resourceVersion"]:
        return {key: value for key, value in kubernetes.items() if key != "renewed"}
    return kubernetes


def without_tolerated(kind: Kind, value: Json) -> Json:
    # Go writes some absent fields of built-in kinds as null; Barque leaves them out. Clients decode both alike.
    result: Json = json.loads(
        json.dumps(value), object_hook=lambda one: {k: v for k, v in one.items() if v != "(null)" or kind is WIDGET}
    )
    # Whether Kubernetes sets the time of an apply without effect depends on the entries' order, and so on the clock.
    remove(result, ["metadata", "managedFields", "*/Apply/*", "time"])
    # Kubernetes stores the generation that a client sends for a kind that counts none; Barque drops it.
    if kind.kind in WITHOUT_GENERATION and result.get("metadata", {}).get("generation") == ODD_GENERATION:
        del result["metadata"]["generation"]
    for path in (path for one, paths in IGNORED_FIELDS if one is kind for path in paths):
        remove(result, path.split("/"))
    return result


def remove(value: Json, path: list[str]) -> bool:
    """Removes a path, and the maps and entries of managed fields that this empties. Returns whether it existed."""
    found = False
    for key in [key for key in value if fnmatch.fnmatchcase(key, path[0])]:
        if len(path) == 1 or remove(value[key], path[1:]):
            found = True
            if len(path) == 1 or not value[key] or (path[1] == "fieldsV1" and "fieldsV1" not in value[key]):
                del value[key]
    return found
