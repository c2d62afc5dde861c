"""Random requests. Like a real client's, a request may depend on the object as it was last read."""

import copy
import dataclasses
import random
from collections.abc import Iterator
from typing import Any

from api import APPLY_PATCH, JSON, JSON_PATCH, MERGE_PATCH, STRATEGIC_PATCH, Json

from .kinds import DAEMON_SET, FINALIZERS, METADATA, NAME, TIME, WIDGET, Kind
from .shapes import Sampler

MANAGERS = ["alice", "bob", "carol"]
OTHER_UID = "00000000-0000-4000-8000-000000000000"
ODD_GENERATION = 7
KIB = 1024
OBJECT_BYTES_MAX = 1536 * KIB
# Method, content type, and weight while the object exists and while it does not.
VERBS = {
    "create": ("POST", JSON, 1, 12),
    "replace": ("PUT", JSON, 2, 2),
    "edit": ("PUT", JSON, 4, 0),
    "json": ("PATCH", JSON_PATCH, 4, 0),
    "merge": ("PATCH", MERGE_PATCH, 4, 1),
    "strategic": ("PATCH", STRATEGIC_PATCH, 5, 0),
    "apply": ("PATCH", APPLY_PATCH, 14, 14),
    "delete": ("DELETE", JSON, 2, 1),
}


@dataclasses.dataclass(frozen=True)
class Request:
    method: str
    content_type: str
    subresource: str | None
    query: dict[str, str]
    body: Any


def merged(target: Any, patch: Any) -> Any:
    """RFC 7386."""
    if not isinstance(patch, dict):
        return patch
    result = dict(target) if isinstance(target, dict) else {}
    for key, value in patch.items():
        if value is None:
            result.pop(key, None)
        else:
            result[key] = merged(result.get(key), value)
    return result


class Generator:
    """Makes one request."""

    def __init__(self, rng: random.Random, kind: Kind, current: Json | None, owner: Json) -> None:
        self.rng, self.kind, self.current, self.owner = rng, kind, current, owner
        self.metadata: Json = current["metadata"] if current else {"uid": OTHER_UID, "resourceVersion": "2"}
        self.verb = rng.choices(list(VERBS), [verb[2] if current else verb[3] for verb in VERBS.values()])[0]
        if self.verb == "strategic" and kind is WIDGET and self.chance(0.9):
            self.verb = "merge"
        self.subresource = None
        if kind.subresources and self.verb not in ("create", "delete") and self.chance(0.4 if current else 0.05):
            self.subresource = rng.choice(list(kind.subresources))

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def request(self) -> Request:
        method, content_type, _, _ = VERBS[self.verb]
        query = {"dryRun": "All"} if self.chance(0.08) else {}
        if self.verb == "delete":
            options: Json = {"preconditions": self._preconditions(0.3), "dryRun": list(query.values())}
            # By default a Job waits for the garbage collector.
            options["propagationPolicy"] = "Background"
            if self.chance(0.3):
                options["gracePeriodSeconds"] = self.rng.choice([0, 30])
            return Request(method, content_type, None, {}, options)
        if self.chance(0.98):
            query["fieldManager"] = self.rng.choice(MANAGERS)
        if self.chance(0.55 if self.verb == "apply" else 0.01):
            query["force"] = "true"
        if self.chance(0.2):
            query["fieldValidation"] = self.rng.choice(["Strict", "Ignore"])
        return Request(method, content_type, self.subresource, query, self._body())

    def _body(self) -> Any:
        is_whole = self.verb in ("create", "replace", "apply")
        document = Sampler(self.rng, nulls=not is_whole, directives=self.verb == "strategic").draw(self._shape())
        may_be_partial = not is_whole or (self.verb == "apply" and not self.kind.pinned)
        if may_be_partial and self.subresource != "scale" and self.chance(0.2):
            document = {"metadata": document["metadata"]}
        document["metadata"] |= self._preconditions(0.25 if self.verb == "replace" else 0.08)
        if self.chance(0.2):
            self._add_oddity(document)
        base: Json = {"apiVersion": self.kind.api_version, "kind": self.kind.kind, "metadata": {"name": NAME}}
        if self.subresource == "scale":
            base |= {"apiVersion": "autoscaling/v1", "kind": "Scale"}
        elif self.current and not is_whole:
            base = self.current
        if self.verb == "json":
            return list(self._operations("", base, document))
        return document if self.verb in ("merge", "strategic") else merged(base, document)

    def _shape(self) -> Json:
        if self.subresource == "scale":
            return {"metadata!": {}, **self.kind.subresources["scale"]}
        metadata = {**METADATA, "finalizers": FINALIZERS} if self.kind.finalizers else METADATA
        if self.kind is DAEMON_SET:  # Its annotations are not compared; see tolerated.py.
            metadata = {"labels": METADATA["labels"]}
        # Some writes include parts that only another endpoint may change.
        if self.subresource is None:
            status = self.kind.subresources.get("status", {}) if self.chance(0.15) else {}
            return {"metadata!": metadata, **self.kind.shape, **status}
        rest = {"metadata!": metadata, **self.kind.shape} if self.chance(0.3) else {"metadata!": {}}
        return rest | self.kind.subresources[self.subresource]

    def _preconditions(self, probability: float) -> Json:
        uid, version = self.metadata["uid"], self.metadata["resourceVersion"]
        choices = {"uid": [uid, uid, OTHER_UID, ""], "resourceVersion": [version, version, version, "1", "", "0"]}
        return {key: self.rng.choice(values) for key, values in choices.items() if self.chance(probability)}

    def _add_oddity(self, document: Json) -> None:
        metadata = document["metadata"]
        match self.rng.randrange(8):
            case 0 | 1 if self.subresource != "scale":
                metadata["managedFields"] = self._managed_fields()
            case 2:
                document["unknown"] = "x"
            case 3 | 4:
                fields = {
                    "name": "other",
                    "namespace": "other",
                    "generation": ODD_GENERATION,
                    "generateName": "x",
                    "creationTimestamp": TIME,
                    "deletionTimestamp": TIME,
                    "deletionGracePeriodSeconds": 5,
                }
                if self.verb == "create":
                    del fields["name"]
                metadata.update([self.rng.choice(list(fields.items()))])
            case 5:
                metadata["ownerReferences"] = [self.owner] * self.rng.choice([1, 1, 2])
            case 6 | 7 if self.kind.bulk and not self.subresource and self.chance(0.4):
                size = self.rng.choice([1023 * KIB, 1024 * KIB, 1024 * KIB + 1, 1400 * KIB, OBJECT_BYTES_MAX])
                document[self.kind.bulk] = {**(document.get(self.kind.bulk) or {}), "large": "x" * size}
            case 7 if not self.kind.is_settled and self.chance(0.3):
                metadata["annotations"] = {"large": "x" * self.rng.choice([255 * KIB, 256 * KIB])}

    def _managed_fields(self) -> list[Json]:
        entry = {
            "manager": self.rng.choice([*MANAGERS, "dave"]),
            "operation": self.rng.choice(["Apply", "Update"]),
            "apiVersion": self.kind.api_version,
            "fieldsType": "FieldsV1",
            "fieldsV1": {"f:metadata": {"f:labels": {"f:a": {}}}},
        }
        incomplete = dict(entry)
        del incomplete[self.rng.choice(list(entry))]
        others = [one for one in self.metadata.get("managedFields", []) if one.get("manager") != entry["manager"]]
        return copy.deepcopy(self.rng.choice([[], [{}], [entry], [incomplete], others, [*others, entry]]))

    def _operations(self, path: str, base: Json, patch: Json) -> Iterator[Json]:
        """A JSON patch with about the effect of a merge patch."""
        for key, value in patch.items():
            here, old, draw = f"{path}/{key.replace('/', '~1')}", base.get(key), self.rng.random()
            if isinstance(value, dict) and isinstance(old, dict):
                yield from self._operations(here, old, value)
            elif value is None:
                if old is not None or draw < 0.1:
                    yield {"op": "remove", "path": here}
            elif isinstance(value, list) and value and old and key != "managedFields" and draw < 0.4:
                yield self.rng.choice(
                    [
                        {"op": "add", "path": f"{here}/-", "value": value[0]},
                        {"op": "remove", "path": f"{here}/0"},
                        {"op": "move", "from": f"{here}/0", "path": f"{here}/-"},
                    ]
                )
            elif isinstance(value, str) and draw < 0.05:
                yield {"op": "test", "path": here, "value": value}
            else:
                operation = "replace" if draw > (0.97 if old is None else 0.5) else "add"
                yield {"op": operation, "path": here, "value": merged(None, value)}
