"""Classifies the differences between Barque's results and the answers of Kubernetes."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from api import Json

from .paths import changes, dotted, value_at
from .requests import Result
from .values import encode

WARNING = "(Kubernetes would refuse this)"


class Difference(NamedTuple):
    # stricter: only Barque refuses. laxer: only Kubernetes refuses, and Barque does not warn. error: a 5xx.
    # different: the returned objects differ. alarm: Barque warns of a refusal, but Kubernetes accepts.
    verdict: str
    sample: str
    operation: str
    path: str
    value: str
    detail: str


def verdicts(result: Result, expected: Json | None) -> Iterator[tuple[str, str]]:
    response = result.response
    actual = result.returned
    if response.code >= 500:
        yield "error", str(response.body.get("message"))
    elif expected is None:
        if actual is not None and WARNING not in response.warnings:
            yield "laxer", "accepted without a warning"
    elif actual is None:
        yield "stricter", " ".join(f"{response.code} {response.body.get('message')}".split())
    else:
        if WARNING in response.warnings:
            yield "alarm", response.warnings
        for path, value in changes(expected, actual, []):
            yield "different", f"{dotted(path)}: Kubernetes {encode(value_at(expected, path))}, Barque {encode(value)}"


def differences(sample: str, pairs: Iterable[tuple[Result, Json | None]]) -> Iterator[Difference]:
    """A difference that the unchanged sample has too is reported only for that."""
    of_unchanged: list[tuple[str, str]] = []
    for result, expected in pairs:
        found = [verdict for verdict in verdicts(result, expected) if verdict not in of_unchanged]
        if not result.path:
            of_unchanged += found
        for verdict, detail in found:
            yield Difference(verdict, sample, result.operation, dotted(result.path), encode(result.value), detail)
