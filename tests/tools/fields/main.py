#!/usr/bin/env -S python3 -B
"""Writes the table of fields, src/model/objects/fields.tsv, from Kubernetes' type definitions, and prints what changed.

usage: main.py FOLDER [TABLE]

FOLDER holds the repositories k8s.io/api, apimachinery, apiextensions-apiserver and kube-aggregator at one API level, at
any depth: a checkout of kubernetes has them in staging/src/k8s.io. src/model/objects/fields.rs says what the columns mean.
"""

import pathlib
import re
import sys
import typing

import definitions

OBJECTS = pathlib.Path(__file__).parents[3] / "src/model/objects"
TABLE = OBJECTS / "fields.tsv"
# Names the messages that are atomic wherever they stand, for which the table has no column.
SHAPES = OBJECTS / "patch/schema.rs"
REPOSITORIES = ("k8s.io.api.", "k8s.io.apimachinery.", "k8s.io.apiextensions_apiserver.", "k8s.io.kube_aggregator.")
# Packages and kinds of stable versions that Barque does not serve.
UNSERVED = {
    "k8s.io.api.admission.v1",
    "k8s.io.api.apidiscovery.v2",
    "k8s.io.api.core.v1.ComponentStatus",
    "k8s.io.api.core.v1.ComponentStatusList",
    "k8s.io.api.core.v1.List",
    "k8s.io.api.core.v1.NodeProxyOptions",
    "k8s.io.api.core.v1.PodProxyOptions",
    "k8s.io.api.core.v1.PodStatusResult",
    "k8s.io.api.core.v1.RangeAllocation",
    "k8s.io.api.core.v1.SerializedReference",
    "k8s.io.api.core.v1.ServiceProxyOptions",
    "k8s.io.api.storagemigration.v1",
    "k8s.io.apiextensions_apiserver.pkg.apis.apiextensions.v1.ConversionReview",
    "k8s.io.apimachinery.pkg.apis.testapigroup.v1",
}


class Row(typing.NamedTuple):
    """A field; the names are the columns'."""

    message: str
    number: str
    json: str
    inline: str
    label: str
    type: str
    listType: str
    listMapKeys: str
    mapOrStructType: str
    patchStrategy: str
    patchMergeKey: str
    default: str
    required: str
    pointer: str


# The rows of each message, by field number.
Table = dict[str, dict[str, Row]]


def served(folder: pathlib.Path) -> list[definitions.Message]:
    """The kinds of stable versions below a folder with all messages that their fields refer to, by name."""
    messages = definitions.read(folder)
    for repository in REPOSITORIES:
        if not any(name.startswith(repository) for name in messages):
            raise definitions.Malformed(f"{folder} has no definitions of {repository}*")
    names = [
        name
        for name, message in messages.items()
        if message.is_kind and re.search(r"\.v\d+\.\w+$", name) and not {name, name.rpartition(".")[0]} & UNSERVED
    ]
    found: dict[str, definitions.Message] = {}
    while names:
        name = names.pop()
        if name not in messages:
            raise definitions.Malformed(f"a field is of the type {name}, which is not below {folder}")
        if name not in found and not messages[name].is_value:
            found[name] = messages[name]
            names += [field.type for field in messages[name].wire if "." in field.type]
    return [found[name] for name in sorted(found)]


def row(message: definitions.Message, wire: definitions.WireField) -> Row:
    """The row of one field."""
    field = message.field(wire)
    json, *options = field.tags.get("json", "").split(",")
    is_pointer = field.type.startswith("*")
    is_written = json != "" and not {"omitempty", "omitzero"} & set(options)
    # Clients rely on numbers and strings that are written even when empty, also where upstream calls them optional.
    is_scalar = wire.label == "optional" and wire.type in ("int32", "int64", "string") and not is_pointer

    def marked(*names: str) -> str:
        return ",".join(value for name in names for value in field.markers.get(name, []))

    return Row(
        message=message.name,
        number=str(wire.number),
        json=json,
        inline="" if json else "inline",
        label="" if wire.label == "optional" else wire.label,
        type=f"map<string,{wire.type}>" if wire.label == "map" else wire.type,
        listType=marked("listType"),
        listMapKeys=marked("listMapKey"),
        mapOrStructType=marked("mapType", "structType"),
        patchStrategy=field.tags.get("patchStrategy", ""),
        patchMergeKey=field.tags.get("patchMergeKey", ""),
        default=marked("default"),
        required="required" if is_written and ("optional" not in field.markers or is_scalar) else "",
        pointer="pointer" if is_pointer else "",
    )


def make(messages: list[definitions.Message]) -> Table:
    """The table of these messages."""
    return {
        message.name: {
            str(wire.number): row(message, wire) for wire in sorted(message.wire, key=lambda one: one.number)
        }
        for message in messages
    }


def written(table: Table) -> str:
    """The table's text; a message without fields is alone on its line."""
    lines = ["\t".join(Row._fields)]
    for name, rows in table.items():
        lines += ["\t".join(one) for one in rows.values()] or [name]
    return "\n".join(lines) + "\n"


def read(text: str) -> Table:
    """The table of a text."""
    table: Table = {}
    for line in text.splitlines()[1:]:
        name, *rest = line.split("\t")
        rows = table.setdefault(name, {})
        if rest:
            rows[rest[0]] = Row(name, *rest)
    return table


def short(name: str) -> str:
    """`core.v1.Pod` of `k8s.io.api.core.v1.Pod`, also within a text."""
    return re.sub(r"k8s\.io\.[\w.]*?(\w+\.\w+\.\w+)(?![\w.])", r"\1", name)


def difference(column: str, was: str, now: str) -> str:
    """What became of one column of a field."""
    if column in (was, now):
        return f"now {now}" if now else f"no longer {was}"
    return f"{column} {short(now) or 'none'} instead of {short(was) or 'none'}"


def changes(old: Table, new: Table) -> list[str]:
    """What differs between two tables, a line each."""
    lines = []
    for name in sorted(old.keys() | new.keys()):
        before, after = old.get(name), new.get(name)
        if before is None or after is None:
            rows = list((after or before or {}).values())
            what = (
                "kind" if any(one.json == "metadata" and one.type.endswith(".ObjectMeta") for one in rows) else "type"
            )
            fields = ", ".join(one.json or f"those of {short(one.type)}" for one in rows) or "no fields"
            lines.append(f"{'removed' if after is None else 'added'} {what} {short(name)}: {fields}")
            continue
        for number in sorted(before.keys() | after.keys(), key=int):
            was, now = before.get(number), after.get(number)
            if was == now:
                continue
            one = now or was or Row(*[""] * len(Row._fields))
            place = f"{short(name)}.{one.json or short(one.type)}"
            if was is None or now is None:
                kind = f"list of {short(one.type)}" if one.label == "repeated" else short(one.type)
                lines.append(f"{'removed' if now is None else 'added'} field {place}: {kind}")
            else:
                columns = [
                    difference(column, left, right)
                    for column, left, right in zip(Row._fields, was, now, strict=True)
                    if left != right
                ]
                lines.append(f"changed field {place}: {', '.join(columns)}")
    return lines


def main() -> int:
    """Runs the program."""
    if len(sys.argv) not in (2, 3):
        print("usage: main.py FOLDER [TABLE]", file=sys.stderr)
        return 2
    path = pathlib.Path(sys.argv[2]) if len(sys.argv) == 3 else TABLE
    try:
        messages = served(pathlib.Path(sys.argv[1]))
        table = make(messages)
    except definitions.Malformed as error:
        print(f"fields: {error}", file=sys.stderr)
        return 1
    old = read(path.read_text(encoding="utf-8")) if path.exists() else {}
    path.write_text(written(table), encoding="utf-8")
    for line in changes(old, table):
        print(line)
    shapes = SHAPES.read_text(encoding="utf-8")
    if missing := [short(one.name) for one in messages if one.is_atomic and f'"{one.name}"' not in shapes]:
        print(f"atomic upstream, but not in {SHAPES.relative_to(OBJECTS.parents[2])}: {', '.join(missing)}")
    print(f"{path}: {len(table)} types with {sum(map(len, table.values()))} fields")
    return 0


if __name__ == "__main__":
    sys.exit(main())
