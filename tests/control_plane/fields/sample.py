"""The valid objects from which all cases start."""

import dataclasses
import json
import pathlib
from typing import Any

from api import Api, Json

NAMESPACE = "fields"
DIRECTORY = pathlib.Path(__file__).parent


@dataclasses.dataclass(frozen=True)
class Sample:
    """An entry of a file in `samples/`. Paths are written as `spec.ports[0].name`."""

    object: Json
    # A valid status, for the cases of `/status`.
    status: Json | None = None
    # Whether that status is stored before the updates.
    stores_status: bool = False
    # The paths at and below which fields are changed. By default all, except in metadata and in pod specs.
    only: list[str] | None = None
    # Further values for some paths.
    also: dict[str, list[Any]] = dataclasses.field(default_factory=dict)
    # Paths that also get values of other types, in every format of a request.
    decoded: list[str] = dataclasses.field(default_factory=list)
    # The version in which Kubernetes 1.34 serves the kind, if that is another one.
    older_version: str | None = None

    @property
    def name(self) -> str:
        return f"{self.object['kind']}/{self.object.get('metadata', {}).get('name', '')}"


@dataclasses.dataclass(frozen=True)
class Resource:
    """Where and how a server serves the kind of an object."""

    collection: str
    verbs: list[str]
    subresources: list[str]


def load_samples() -> list[Sample]:
    files = sorted((DIRECTORY / "samples").glob("*.json"))
    samples = [Sample(**entry) for file in files for entry in json.loads(file.read_text())]
    assert len({sample.name for sample in samples}) == len(samples), "two samples have the same kind and name"
    return samples


def prefix_of(api_version: str) -> str:
    return f"/apis/{api_version}" if "/" in api_version else f"/api/{api_version}"


def resource_of(api: Api, value: Json) -> Resource:
    prefix = prefix_of(value["apiVersion"])
    served = api.call("GET", prefix)["resources"]
    own = next(entry for entry in served if entry["kind"] == value["kind"] and "/" not in entry["name"])
    if own["namespaced"]:
        prefix += f"/namespaces/{value.get('metadata', {}).get('namespace', NAMESPACE)}"
    subresources = [entry["name"].split("/")[1] for entry in served if entry["name"].startswith(f"{own['name']}/")]
    return Resource(f"{prefix}/{own['name']}", own["verbs"], subresources)


def uncovered(api: Api, samples: list[Sample]) -> list[str]:
    """The built-in kinds that can be created and lack a sample, or have `/status` and lack a sample of that."""
    definitions = api.call("GET", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions")["items"]
    custom = {definition["spec"]["group"] for definition in definitions}
    groups = [group for group in api.call("GET", "/apis")["groups"] if group["name"] not in custom]
    missing = []
    for version in ["v1", *(entry["groupVersion"] for group in groups for entry in group["versions"])]:
        for entry in api.call("GET", prefix_of(version))["resources"]:
            own = [one for one in samples if (one.object["apiVersion"], one.object["kind"]) == (version, entry["kind"])]
            if "/" not in entry["name"] and "create" in entry["verbs"] and not own:
                missing.append(f"{version} {entry['name']}")
            if entry["name"].endswith("/status") and all(sample.status is None for sample in own):
                missing.append(f"{version} {entry['name']}")
    return missing
