"""Finds the fields of a sample in the OpenAPI schemas of Kubernetes: all that it has, and all that are allowed beside them."""

import functools
from collections.abc import Iterator
from typing import Any, NamedTuple

from api import Api, Json

from .paths import Path, dotted, value_at
from .sample import Sample, prefix_of

# Messages that are a string or a number in JSON.
SCALARS = {"IntOrString", "MicroTime", "Quantity", "Time"}
# Messages that many kinds contain. A sample covers their fields only if its `only` asks for that.
SHARED = {"ObjectMeta", "PodSpec"}
# The metadata whose rules depend on the kind.
OWN_METADATA = {"metadata.name", "metadata.finalizers", "metadata.generation"}
# Kubernetes drops these without validation, because their feature gates are off.
GATED = {"LeaseSpec.preferredHolder", "LeaseSpec.strategy", "Lifecycle.stopSignal", "ContainerStatus.stopSignal"}


class Field(NamedTuple):
    path: Path
    # The name of the type, or the values of an enumeration.
    type: str | list[str]


@functools.cache
def schemas_of(api: Api, api_version: str) -> Json:
    schemas: Json = api.call("GET", f"/openapi/v3{prefix_of(api_version)}")["components"]["schemas"]
    return schemas


def walk(schemas: Json, schema: Json, value: Any, path: Path, is_shared: bool) -> Iterator[tuple[Field, bool]]:
    """The field at the path and those below it, each with whether it is in a shared message."""
    reference = schema.get("allOf", [schema])[0].get("$ref", "").rpartition("/")[2]
    message = reference.rpartition(".")[2]
    schema = schemas.get(reference, schema)
    if message in SCALARS:
        yield Field(path, message), is_shared
    elif schema.get("format") == "byte":
        yield Field(path, "bytes"), is_shared
    elif schema.get("items", {}).get("type") == "string":
        yield Field(path, "strings"), is_shared
    elif "additionalProperties" in schema:
        yield Field(path, "map"), is_shared
    elif path:
        yield Field(path, schema.get("enum") or schema.get("type", "any")), is_shared

    children: dict[Any, Any] = {}
    if isinstance(value, list) and "items" in schema:
        children = dict.fromkeys(range(len(value)), schema["items"])
    elif isinstance(value, dict) and "additionalProperties" in schema:
        children = dict.fromkeys(value, schema["additionalProperties"])
    elif isinstance(value, dict):
        children = schema.get("properties", {})
    for step, child in children.items():
        if f"{message}.{step}" not in GATED:
            yield from walk(schemas, child, value_at(value, [step]), [*path, step], is_shared or message in SHARED)


def fields_of(api: Api, sample: Sample, value: Json) -> list[Field]:
    """`value` is the sample's object in the version that Kubernetes serves."""
    schemas = schemas_of(api, value["apiVersion"])
    group, _, version = value["apiVersion"].rpartition("/")
    kind = {"group": group, "version": version, "kind": value["kind"]}
    root = next(schema for schema in schemas.values() if kind in schema.get("x-kubernetes-group-version-kind", []))
    if sample.status is not None:
        value = value | {"status": sample.status}
    named = {*sample.also, *sample.decoded}

    def is_wanted(path: str, is_shared: bool) -> bool:
        if path in named:
            return True
        if path.startswith("status"):
            return sample.status is not None
        if sample.only is not None:
            return path.startswith(tuple(sample.only))
        return path in OWN_METADATA or not (is_shared or path in ("apiVersion", "kind", "metadata"))

    found = walk(schemas, root, value, [], False)
    fields = [field for field, is_shared in found if is_wanted(dotted(field.path), is_shared)]
    unknown = named - {dotted(field.path) for field in fields}
    assert not unknown, f"{sample.name} has no field {unknown}"
    return fields
