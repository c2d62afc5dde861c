#!/usr/bin/env -S python3 -B
"""Tests of the program that writes the table of fields, with type definitions of their own."""

import contextlib
import io
import pathlib
import tempfile
import unittest
import unittest.mock

import main

META_PROTO = """
package k8s.io.apimachinery.pkg.apis.meta.v1;

message ObjectMeta {
  optional string name = 1;
}

// Text in JSON.
message Time {
  optional int64 seconds = 1;
}
"""
META_GO = """
type ObjectMeta struct {
	// +optional
	Name string `json:"name,omitempty" protobuf:"bytes,1,opt,name=name"`
}

type Time struct {
	time.Time
}

func (t *Time) UnmarshalJSON(b []byte) error {
}
"""
SHIP_PROTO = """
package k8s.io.api.harbor.v1;

message Hull {
  optional int32 decks = 1;
}

message Mast {
  optional string name = 1;
}

// No kind refers to it.
message Mermaid {
  optional string name = 1;
}

message Ship {
  optional .k8s.io.apimachinery.pkg.apis.meta.v1.ObjectMeta metadata = 1;

  // Comments may hold anything = 7;
  repeated Mast masts = 3;

  optional Hull hull = 2;

  map<string, string> flags = 4;

  optional .k8s.io.apimachinery.pkg.apis.meta.v1.Time built = 5;

  optional int64 crew = 6;
}
"""
SHIP_GO = """
// +genclient
// +k8s:deepcopy-gen:interfaces=k8s.io/apimachinery/pkg/runtime.Object

// Ship is a kind.
type Ship struct {
	metav1.TypeMeta `json:",inline"`
	// +optional
	metav1.ObjectMeta `json:"metadata,omitempty" protobuf:"bytes,1,opt,name=metadata"`

	Hull `json:",inline" protobuf:"bytes,2,opt,name=hull"`
	// +listType=map
	// +listMapKey=name
	// +listMapKey=side
	Masts []Mast `json:"masts" patchStrategy:"merge" patchMergeKey:"name" protobuf:"bytes,3,rep,name=masts"`
	// +optional
	// +mapType=atomic
	Flags map[string]string `json:"flags,omitempty" protobuf:"bytes,4,rep,name=flags"`
	// +optional
	Built *metav1.Time `json:"built,omitempty" protobuf:"bytes,5,opt,name=built"`
	// Priority int64 `json:"priority" protobuf:"varint,7,opt,name=priority"`

	// +optional
	// +default=1
	Crew int64 `json:"crew" protobuf:"varint,6,opt,name=crew"` // at sea
}

type Hull struct {
	Decks int32 `json:"decks,omitempty" protobuf:"varint,1,opt,name=decks"`
}

type Mast struct {
	// +required
	Name string `json:"name" protobuf:"bytes,1,opt,name=name"`
}
"""
SHIP, MAST, HULL, META = (
    "k8s.io.api.harbor.v1.Ship",
    "k8s.io.api.harbor.v1.Mast",
    "k8s.io.api.harbor.v1.Hull",
    "k8s.io.apimachinery.pkg.apis.meta.v1",
)
TABLE = f"""\
{"|".join(main.Row._fields)}
{HULL}|1|decks|||int32||||||||
{MAST}|1|name|||string|||||||required|
{SHIP}|1|metadata|||{META}.ObjectMeta||||||||
{SHIP}|2||inline||{HULL}||||||||
{SHIP}|3|masts||repeated|{MAST}|map|name,side||merge|name||required|
{SHIP}|4|flags||map|map<string,string>|||atomic|||||
{SHIP}|5|built|||{META}.Time||||||||pointer
{SHIP}|6|crew|||int64||||||1|required|
{META}.ObjectMeta|1|name|||string||||||||
""".replace("|", "\t")


class Fields(unittest.TestCase):
    def setUp(self) -> None:
        scratch = tempfile.TemporaryDirectory()
        self.addCleanup(scratch.cleanup)
        self.folder = pathlib.Path(scratch.name)
        self.table = self.folder / "fields.tsv"
        self.define("api/harbor/v1", SHIP_PROTO, SHIP_GO)
        self.define("apimachinery/pkg/apis/meta/v1", META_PROTO, META_GO)
        self.define("apiextensions-apiserver/v1", "package k8s.io.apiextensions_apiserver.v1;\nmessage Any {\n}", "")
        self.define("kube-aggregator/v1", "package k8s.io.kube_aggregator.v1;\nmessage Any {\n}", "")

    def define(self, path: str, proto: str, go: str) -> None:
        package = self.folder / path
        package.mkdir(parents=True, exist_ok=True)
        (package / "generated.proto").write_text(proto)
        (package / "types.go").write_text(go)

    def run_main(self) -> tuple[int, str]:
        printed = io.StringIO()
        arguments = ["main.py", str(self.folder), str(self.table)]
        redirected = contextlib.redirect_stdout(printed), contextlib.redirect_stderr(printed)
        with unittest.mock.patch("sys.argv", arguments), redirected[0], redirected[1]:
            return main.main(), printed.getvalue()

    def test_a_table_has_the_kinds_and_what_they_refer_to(self) -> None:
        code, _ = self.run_main()
        self.assertEqual((code, self.table.read_text()), (0, TABLE))

    def test_changes_are_named(self) -> None:
        self.run_main()
        proto = SHIP_PROTO.replace("  map<string, string> flags = 4;\n", "").replace(
            "message Mermaid", "message Anchor"
        )
        proto = proto.replace("int32 decks = 1;", "int32 decks = 1;\n  repeated Anchor anchors = 2;")
        go = SHIP_GO.replace("+listType=map", "+listType=set").replace('json:"name"', 'json:"name,omitempty"')
        go = go.replace(
            "type Hull struct {", 'type Hull struct {\n\tAnchors []Anchor `protobuf:"bytes,2" json:"anchors"`'
        )
        go += 'type Anchor struct {\n\tName string `json:"name" protobuf:"bytes,1"`\n}\n'
        self.define("api/harbor/v1", proto, go)
        code, printed = self.run_main()
        self.assertEqual(code, 0)
        self.assertEqual(
            printed.splitlines()[:-1],
            [
                "added type harbor.v1.Anchor: name",
                "added field harbor.v1.Hull.anchors: list of harbor.v1.Anchor",
                "changed field harbor.v1.Mast.name: no longer required",
                "changed field harbor.v1.Ship.masts: listType set instead of map",
                "removed field harbor.v1.Ship.flags: map<string,string>",
            ],
        )
        self.assertEqual(self.run_main()[1].splitlines()[:-1], [])

    def test_incomplete_definitions_leave_the_table_alone(self) -> None:
        self.table.write_text(TABLE)
        without_masts = SHIP_PROTO.replace("message Mast {", "message Boom {")
        for path, proto, go, fault in [
            ("api/harbor/v1", without_masts, SHIP_GO, f"of the type {MAST}"),
            ("api/harbor/v1", SHIP_PROTO, SHIP_GO.replace("varint,6", "varint,8"), "no Go field has the number 6"),
            ("api/harbor/v1", SHIP_PROTO.replace("= 6;", "= six;"), SHIP_GO, "optional int64 crew = six;"),
            ("api/harbor/v1", "package k8s.io.other.v1;", "", "no definitions of k8s.io.api."),
            ("vendor/harbor/v1", SHIP_PROTO, SHIP_GO, "more than once"),
        ]:
            with self.subTest(fault):
                self.define("api/harbor/v1", SHIP_PROTO, SHIP_GO)
                self.define(path, proto, go)
                code, printed = self.run_main()
                self.assertEqual(code, 1)
                self.assertIn(fault, printed)
                self.assertEqual(self.table.read_text(), TABLE)


if __name__ == "__main__":
    unittest.main()
