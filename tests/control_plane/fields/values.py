"""The values that a field gets: what templates render for unset, empty, quoted and mistyped variables."""

import json
from typing import Any

from .paths import ABSENT, dotted
from .sample import Sample
from .schema import Field

# Go's templates print this for a missing key.
NO_VALUE = "<no value>"
# Sent as `1e+06`, which is how Helm prints a large number.
MILLION = 1e6
TIME = "2026-02-03T04:05:06Z"
MICRO_TIME = "2026-02-03T04:05:06.000007Z"

# For creations and statuses.
RENDERED: dict[str, list[Any]] = {
    "string": ["", "word", "Mixed-Case", NO_VALUE],
    "integer": [0, -1, 100_000],
    "number": [0, -1],
    "boolean": [False, True],
    "array": [[], [None]],
    "strings": [[], [None], ["word"]],
    "object": [{}],
    "map": [{}, {"word": None}, {NO_VALUE: "1"}],
    "bytes": ["", "d29yZA=="],
    "any": ["", 0, False, [], {}],
    "IntOrString": ["", 0, -1, "1", "10%", "word"],
    "Quantity": [0, -1, 0.5, "100u"],
    "Time": [TIME],
    "MicroTime": [MICRO_TIME],
}
# For updates: mostly valid values, which show whether a field may change.
CHANGED: dict[str, list[Any]] = RENDERED | {
    "string": ["", "word"],
    "integer": [0, 7],
    "array": [],
    "strings": [["word"]],
    "map": [{"word": "1"}],
    "any": [],
    "IntOrString": [7],
    "Quantity": ["7Gi", "1073741824"],
}
# For the paths in `Sample.decoded`. These depend only on the type of a field.
MISTYPED: list[Any] = [None, "", " ", "1", "true", NO_VALUE, 1, 1.0, 1.5, MILLION, 2**31, True, [], [None], {}]
SPELLINGS: dict[str, list[Any]] = {
    "bytes": ["d29y\nZA==\n", "d29yZA", "d29y ZA==", "d29yZB==", [119, 111]],
    "Quantity": [
        " 1Gi ",
        "1Gi\n",
        "1 Gi",
        "1gi",
        "1GB",
        "Gi",
        "1.5Gi",
        "+1",
        ".5",
        "1.",
        "01",
        "1e+06",
        "1E3",
        "1000m",
    ],
    "Time": [MICRO_TIME, "2026-02-03T04:05:06+01:00", "2026-02-03 04:05:06Z", "2026-02-03", "0001-01-01T00:00:00Z"],
    "MicroTime": [TIME, "2026-02-03T04:05:06.000007+00:00", "0001-01-01T00:00:00.000000Z"],
}


def for_creation(field: Field, current: Any) -> list[Any]:
    values: list[Any] = ["", NO_VALUE, *field.type] if isinstance(field.type, list) else list(RENDERED[field.type])
    if current == ABSENT:
        return values
    # A null field of a message is an absent one, so one of the two is enough.
    values.append(None)
    if field.type == "string":
        values.append(f" {current} ")
    if isinstance(current, list):
        values.append(current + current[:1])
    return values


def for_update(field: Field, current: Any) -> list[Any]:
    values = [ABSENT, *(field.type if isinstance(field.type, list) else CHANGED[field.type])]
    if isinstance(current, list):
        values.append(current[::-1])
    return values


def values_of(sample: Sample, operation: str, field: Field, current: Any) -> list[Any]:
    """Each value once, without the one that the sample has."""
    path = dotted(field.path)
    values = []
    if operation in ("create", "status", "scale"):
        values = for_creation(field, current) + sample.also.get(path, [])
    elif operation == "update" and path != "metadata.name":
        values = for_update(field, current) + sample.also.get(path, [])
    if path in sample.decoded and operation != "update":
        values += MISTYPED + SPELLINGS.get(str(field.type), [])
    distinct = {json.dumps(value): value for value in values}
    distinct.pop(json.dumps(current), None)
    return list(distinct.values())


def encode(value: Any) -> str:
    return json.dumps(value).replace(str(MILLION), "1e+06")
