"""Kubernetes' type definitions: reads the messages of each `generated.proto` and the Go types beside it."""

import dataclasses
import pathlib
import re

RUNTIME_OBJECT = "+k8s:deepcopy-gen:interfaces=k8s.io/apimachinery/pkg/runtime.Object"


class Malformed(Exception):
    """Definitions that cannot be read, or of which a part is missing."""


@dataclasses.dataclass(frozen=True)
class WireField:
    """A field of a protobuf message."""

    name: str
    number: int
    label: str  # optional, repeated or map
    type: str  # of one value: a scalar or the full name of a message


@dataclasses.dataclass(frozen=True)
class GoField:
    """A field of a Go struct."""

    name: str  # empty for an embedded struct
    type: str
    tags: dict[str, str]  # as json of `json:"spec,omitempty"`
    markers: dict[str, list[str]]  # as listType of `+listType=atomic`; one marker may stand several times


@dataclasses.dataclass
class Message:
    """A protobuf message and the Go type from which upstream generates it."""

    name: str  # as k8s.io.api.core.v1.Pod
    wire: list[WireField]
    is_kind: bool = False
    is_atomic: bool = False  # whether server-side apply owns it as a whole, wherever it stands
    is_value: bool = False  # whether its JSON is another than an object with its fields
    struct: list[GoField] | None = None

    def field(self, wire: WireField) -> GoField:
        """The Go field of a protobuf field."""
        for field in self.struct or []:
            # The number comes second, as in `protobuf:"bytes,2,opt,name=spec"`.
            if field.tags.get("protobuf", "").split(",")[1:2] == [str(wire.number)]:
                return field
        raise Malformed(f"{self.name}: no Go field has the number {wire.number} ({wire.name})")


def read(folder: pathlib.Path) -> dict[str, Message]:
    """All messages below a folder, by full name."""
    messages: dict[str, Message] = {}
    for proto in sorted(folder.rglob("generated.proto")):
        package, found = read_proto(proto)
        if any(message.name in messages for message in found.values()):
            raise Malformed(f"{proto}: the package {package} is below {folder} more than once")
        for source in sorted(proto.parent.glob("*.go")):
            if not source.name.endswith("_test.go") and not source.name.startswith(("generated.", "zz_generated.")):
                read_go(source.read_text(encoding="utf-8"), found)
        messages.update((message.name, message) for message in found.values())
    return messages


WIRE_FIELD = re.compile(r"(?:(optional|repeated) ([\w.]+)|map<string, ([\w.]+)>) (\w+) = (\d+);")


def read_proto(path: pathlib.Path) -> tuple[str, dict[str, Message]]:
    """The package of a `generated.proto` and its messages, by the names that they have in Go."""
    text = path.read_text(encoding="utf-8")
    declared = re.search(r"^package ([\w.]+);", text, re.MULTILINE)
    if declared is None:
        raise Malformed(f"{path}: no package")
    package = declared[1]
    messages: dict[str, Message] = {}
    current: Message | None = None
    for line in map(str.strip, text.splitlines()):
        if opened := re.fullmatch(r"message (\w+) \{", line):
            current = messages[opened[1]] = Message(f"{package}.{opened[1]}", [])
        elif line == "}":
            current = None
        elif current is not None and line and not line.startswith("//"):
            field = WIRE_FIELD.fullmatch(line)
            if field is None:
                raise Malformed(f"{path}: {line}")
            # Messages of the same package are named without it.
            kind = (field[2] or field[3]).removeprefix(".")
            kind = f"{package}.{kind}" if kind[0].isupper() else kind
            current.wire.append(WireField(field[4], int(field[5]), field[1] or "map", kind))
    return package, messages


GO_FIELD = re.compile(r"(?:(\w+)\s+)?([\w.*\[\]]+)\s+`([^`]*)`(?:\s*//.*)?")


def read_go(text: str, messages: dict[str, Message]) -> None:
    """Adds to the messages what a Go file says of their types."""
    for name in re.findall(r"^func \(\w+ \*(\w+)\) UnmarshalJSON\(", text, re.MULTILINE):
        if name in messages:
            messages[name].is_value = True
    struct: list[GoField] | None = None
    markers: dict[str, list[str]] = {}
    above: list[str] = []  # the comments above a type, which blank lines may part
    for line in map(str.strip, text.splitlines()):
        if opened := re.match(r"type (\w+) (\S+)", line):
            struct = [] if opened[2] == "struct" else None
            if message := messages.get(opened[1]):
                message.struct = struct
                message.is_kind = f"// {RUNTIME_OBJECT}" in above
                message.is_atomic = "// +structType=atomic" in above
                message.is_value = message.is_value or opened[2].startswith("[]")
            above, markers = [], {}
        elif line.startswith("//"):
            above.append(line)
            if marker := re.fullmatch(r"// ?\+(\w+)(?:=(.*))?", line):
                markers.setdefault(marker[1], []).append(marker[2] or "")
        elif line:
            if struct is not None and (field := GO_FIELD.fullmatch(line)):
                tags = dict(re.findall(r'(\w+):"([^"]*)"', field[3]))
                struct.append(GoField(field[1] or "", field[2], tags, markers))
            elif line == "}":
                struct = None
            above, markers = [], {}
        else:
            markers = {}
