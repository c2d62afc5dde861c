"""Writes that reach a size limit or just exceed it, and change nothing else."""

import base64
import json
import random

from api import APPLY_PATCH, JSON, JSON_PATCH, MERGE_PATCH, Json

from .generate import KIB, OBJECT_BYTES_MAX, Request, merged
from .kinds import NAME, SECRET, WIDGET, Kind

ANNOTATION_BYTES_MAX = 256 * KIB
DATA_BYTES_MAX = 1024 * KIB
BODY_BYTES_MAX = 3072 * KIB
LABEL_BYTES_MAX = 63
MANAGER_BYTES_MAX = 128
OPERATIONS_MAX = 10_000
# Room for the rest of an object and for etcd's request around it.
OBJECT_MARGIN = 8 * KIB


def request_at_limit(rng: random.Random, kind: Kind, current: Json) -> Request:
    weights = {"label": 6, "manager": 6, "operations": 1, "body": 1}
    # Controllers add annotations of their own.
    weights |= {"annotations": 0 if kind.is_settled else 6, "bulk": 40 if kind.bulk else 0}
    excess, query = rng.choice([0, 1, 1]), {"fieldManager": "erin"}
    patch: Json = {"metadata": {"labels": {"large": "x"}}}
    match rng.choices(list(weights), list(weights.values()))[0]:
        case "label":
            patch["metadata"]["labels"]["large"] = "x" * (LABEL_BYTES_MAX + excess)
        case "manager":
            query["fieldManager"] = "x" * (MANAGER_BYTES_MAX + excess)
        case "operations":
            operation = {"op": "test", "path": "/kind", "value": kind.kind}
            return Request("PATCH", JSON_PATCH, None, query, [operation] * (OPERATIONS_MAX + 1))
        case "body":
            padding = BODY_BYTES_MAX + excess - len(json.dumps({"unknown": ""}))
            return Request("PATCH", MERGE_PATCH, None, query, {"unknown": "x" * padding})
        case "annotations":
            others = {**current["metadata"].get("annotations", {}), "large": ""}
            used = sum(len(key) + len(value) for key, value in others.items())
            patch = {"metadata": {"annotations": {"large": "x" * (ANNOTATION_BYTES_MAX - used + excess)}}}
        case "bulk" if kind is WIDGET:
            patch = {"spec": {"large": "x" * (OBJECT_BYTES_MAX - (0 if excess else OBJECT_MARGIN))}}
        case "bulk" if kind.bulk:
            patch = {kind.bulk: {"large": "x" * (DATA_BYTES_MAX - other_data_bytes(kind, current) + excess)}}
    identity = {"apiVersion": kind.api_version, "kind": kind.kind, "metadata": {"name": NAME}}
    return rng.choice(
        [
            Request("PUT", JSON, None, query, merged(current, patch)),
            Request("PATCH", MERGE_PATCH, None, query, patch),
            Request("PATCH", APPLY_PATCH, None, query | {"force": "true"}, merged(identity, patch)),
        ]
    )


def other_data_bytes(kind: Kind, current: Json) -> int:
    """The decoded size of a ConfigMap's or Secret's values, except the large one."""
    return sum(
        len(base64.b64decode(value) if kind is SECRET or part == "binaryData" else value)
        for part in ("data", "binaryData")
        for key, value in current.get(part, {}).items()
        if key != "large"
    )
