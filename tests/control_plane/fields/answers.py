"""The compact form of Kubernetes' answers: a letter for each case, and the changes that no letter describes."""

import hashlib
from collections.abc import Iterable, Iterator

from api import Json

from .paths import ABSENT, changes, replaced
from .requests import Result
from .values import encode

REFUSED = "-"
# The object is that of the unchanged sample, with the field ...
AS_BEFORE = "="
AS_SENT = "s"
DROPPED = "d"
# ... or it differs from AS_SENT by the next entry of `changes`.
OTHER = "o"


def predicted(letter: str, base: Json, result: Result) -> Json:
    if letter == AS_BEFORE or not result.path:
        return base
    return dict(replaced(base, result.path, ABSENT if letter == DROPPED else result.value))


def digest(value: Json, results: Iterable[Result]) -> str:
    """Identifies the requests, so that answers to other ones are noticed."""
    cases = [(result.operation, result.path, result.value) for result in results]
    return hashlib.sha256(encode([value, cases]).encode()).hexdigest()[:12]


def pack(results: Iterable[Result]) -> Json:
    letters = ""
    others = []
    base: Json = {}
    for result in results:
        returned = result.returned
        if returned is None:
            letters += REFUSED
            continue
        fitting = (letter for letter in (AS_BEFORE, AS_SENT, DROPPED) if predicted(letter, base, result) == returned)
        letters += next(fitting, OTHER)
        if letters[-1] == OTHER:
            others.append(list(changes(predicted(OTHER, base, result), returned, [])))
        if not result.path:
            base = returned
    return {"letters": letters, "changes": others}


def unpack(answer: Json, results: Iterable[Result]) -> Iterator[tuple[Result, Json | None]]:
    """Each of Barque's results, with the object that Kubernetes returned, or `None` if it refused the request."""
    others = iter(answer["changes"])
    base: Json = {}
    for letter, result in zip(answer["letters"], results, strict=True):
        expected = predicted(letter, base, result)
        if letter == OTHER:
            for path, value in next(others):
                expected = replaced(expected, path, value)
        if not result.path:
            base = expected
        yield result, None if letter == REFUSED else expected
