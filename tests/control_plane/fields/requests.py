"""Sends the cases of a sample, all as dry runs. Only the sample itself is stored, for the updates."""

import dataclasses
import re
from collections.abc import Iterator
from typing import Any

from api import APPLY_PATCH, JSON, MERGE_PATCH, STRATEGIC_PATCH, Api, Json, Response, until

from .paths import Path, replaced, value_at
from .sample import Sample, resource_of
from .schema import Field
from .values import encode, values_of

# Method, content type and subresource.
OPERATIONS = {
    "create": ("POST", JSON, ""),
    "yaml": ("POST", "application/yaml", ""),
    "apply": ("PATCH", APPLY_PATCH, ""),
    "update": ("PUT", JSON, ""),
    "merge": ("PATCH", MERGE_PATCH, ""),
    "strategic": ("PATCH", STRATEGIC_PATCH, ""),
    "status": ("PUT", JSON, "/status"),
    "scale": ("PUT", JSON, "/scale"),
}
SCALE_FIELDS = [Field(["spec"], "object"), Field(["spec", "replicas"], "integer")]
SERVER_METADATA = {"uid", "creationTimestamp", "resourceVersion", "managedFields"}
# UIDs, cluster IPs, the name of the token volume, and times other than those of the samples.
GENERATED = re.compile(
    r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}|10\.96\.\d+\.\d+|kube-api-access-\w+|(?!2026-0[12])2\d{3}-[\d-]+T[\d:]+Z"
)


@dataclasses.dataclass(frozen=True)
class Result:
    """One case. The first of each operation has an empty path, and sends the unchanged sample."""

    operation: str
    path: Path
    value: Any
    response: Response

    @property
    def returned(self) -> Json | None:
        """The part of the object that the operation writes; `None` if it was refused."""
        if self.response.code >= 300:
            return None
        body = self.response.body
        if self.operation in ("status", "scale"):
            part = "status" if self.operation == "status" else "spec"
            return {part: comparable(body.get(part, {}))}
        result = {key: value for key, value in body.items() if key not in ("apiVersion", "status")}
        result["metadata"] = {key: item for key, item in body.get("metadata", {}).items() if key not in SERVER_METADATA}
        return dict(comparable(result))


def comparable(value: Any, key: str = "") -> Any:
    """Masks generated values. Removes null fields and empty lists, which Go does not tell from absent ones."""
    if isinstance(value, dict):
        return {name: comparable(item, name) for name, item in value.items() if item not in (None, [])}
    if isinstance(value, list):
        return [comparable(item) for item in value]
    if key in ("nodePort", "healthCheckNodePort") or (isinstance(value, str) and GENERATED.fullmatch(value)):
        return "(generated)"
    return value


class Sender:
    def __init__(self, api: Api, sample: Sample, value: Json) -> None:
        self.api = api
        self.sample = sample
        self.value = value
        self.resource = resource_of(api, value)
        self.url = f"{self.resource.collection}/{value.get('metadata', {}).get('name')}"
        self.resource_version = ""

    def results(self, fields: list[Field]) -> Iterator[Result]:
        of_status = [field for field in fields if field.path[0] == "status"]
        of_object = [field for field in fields if field.path[0] != "status"]
        for operation in ["create", "yaml", "apply"] if self.sample.decoded else ["create"]:
            yield from self.vary(operation, self.value, self.value, of_object)
        if "update" not in self.resource.verbs:
            return
        created = self.api.call("POST", self.resource.collection, self.value)
        self.resource_version = created["metadata"].pop("resourceVersion")
        created["metadata"].pop("managedFields", None)
        status = {"status": self.sample.status}
        if self.sample.stores_status:
            self.api.call("PATCH", f"{self.url}/status", status)
        yield from self.vary("update", created, self.value, of_object)
        for operation in ["merge", "strategic"] if self.sample.decoded else []:
            yield from self.vary(operation, self.value, self.value, of_object)
        if of_status:
            yield from self.vary("status", created | status, status, of_status)
        if "scale" in self.resource.subresources:
            scale = {"metadata": {"name": created["metadata"]["name"]}, "spec": {"replicas": 1}}
            yield from self.vary("scale", scale, scale, SCALE_FIELDS)

    def vary(self, operation: str, body: Json, original: Json, fields: list[Field]) -> Iterator[Result]:
        """`body` may have what the server added, so the values follow from `original`, which is the same everywhere."""
        yield Result(operation, [], None, self.send(operation, body))
        for field in fields:
            for value in values_of(self.sample, operation, field, value_at(original, field.path)):
                yield Result(operation, field.path, value, self.send(operation, replaced(body, field.path, value)))

    def send(self, operation: str, body: Json) -> Response:
        method, content_type, subresource = OPERATIONS[operation]
        url = self.resource.collection if method == "POST" else self.url + subresource

        def attempt() -> Response | None:
            sent = replaced(body, ["metadata", "resourceVersion"], self.resource_version) if method == "PUT" else body
            # Without the marker, a server may take the document for JSON.
            text = ("---\n" if "yaml" in content_type else "") + encode(sent)
            try:
                response = self.api.send(method, f"{url}?dryRun=All&fieldManager=suite", text.encode(), content_type)
            except ConnectionResetError:
                # Some invalid Jobs make the handler of kube-apiserver panic.
                return Response(500, {"message": "the server closed the connection"})
            if response.code == 409 and method == "PUT":
                # A controller may have written the object.
                latest = self.api.call("GET", self.url)["metadata"]["resourceVersion"]
                if latest != self.resource_version:
                    self.resource_version = latest
                    return None
            return None if response.code in (429, 503, 504) else response

        return until(f"an answer to {method} {url}", attempt)
