"""Reads, changes and compares JSON values by path."""

from collections.abc import Iterator
from typing import Any

Path = list[str | int]

# Stands for a field that is not there.
ABSENT = "(absent)"


def dotted(path: Path) -> str:
    return "".join(f"[{step}]" if isinstance(step, int) else f".{step}" for step in path).lstrip(".")


def value_at(value: Any, path: Path) -> Any:
    for step in path:
        try:
            value = value[step]
        except (LookupError, TypeError):
            return ABSENT
    return value


def replaced(value: Any, path: Path, new: Any) -> Any:
    """A copy with `new` at the path. Missing parents are added."""
    if not path:
        return new
    step = path[0]
    child = replaced(value_at(value, [step]), path[1:], new)
    if isinstance(step, int):
        items = list(value) if isinstance(value, list) else []
        items[step : step + 1] = [] if child == ABSENT else [child]
        return items
    fields = dict(value) if isinstance(value, dict) else {}
    fields[step] = child
    if child == ABSENT:
        del fields[step]
    return fields


def changes(old: Any, new: Any, path: Path) -> Iterator[tuple[Path, Any]]:
    """The replacements that turn `old` into `new`."""
    if old == new:
        return
    if isinstance(old, dict) and isinstance(new, dict):
        for key in sorted(old | new):
            yield from changes(old.get(key, ABSENT), new.get(key, ABSENT), [*path, key])
    elif isinstance(old, list) and isinstance(new, list) and len(old) == len(new):
        for index, item in enumerate(old):
            yield from changes(item, new[index], [*path, index])
    else:
        yield path, new
