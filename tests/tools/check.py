#!/usr/bin/env python3
"""Runs the tests whose names contain a text, and builds only the test programs whose sources define such a name."""

import argparse
import dataclasses
import json
import pathlib
import re
import shlex
import subprocess
import sys

# With the root package, libraries get the features that they have in a build of the whole workspace, and share that build.
SHARED = ["--package", "barque"]


@dataclasses.dataclass(frozen=True)
class Program:
    package: str
    kind: str
    name: str
    root: pathlib.Path


def programs() -> list[Program]:
    command = ["cargo", "metadata", "--no-deps", "--format-version", "1"]
    packages = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)["packages"]
    return [
        Program(package["name"], target["kind"][0], target["name"], pathlib.Path(target["src_path"]).parent)
        for package in packages
        for target in package["targets"]
        if target["test"]
    ]


def defines(program: Program, text: str) -> bool:
    """Whether each part of a test's path occurs in the code of the program, or in the name of one of its plans."""
    sources = "".join(path.read_text() for path in program.root.rglob("*.rs"))
    # Not only after `fn`: macros define tests too.
    code = re.sub(r"//.*", "", sources)
    # The simulator generates a test for each plan.
    code += "".join(f"\n{path.stem.replace('-', '_')}" for path in program.root.glob("plans/*.plan"))
    *modules, last = text.split("::")
    return all(re.search(rf"\bmod \w*{re.escape(module)}\b", code) for module in modules) and last in code


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--crate", default="", help="only this package, or this integration test program")
    parser.add_argument("--filter", default="", help="a part of the names of tests, such as `drain` or `job::decide`")
    parser.add_argument("nextest", nargs="+", help="the command that runs tests")
    arguments = parser.parse_args()
    crate, text = arguments.crate, arguments.filter
    if not crate and not text:
        sys.exit("check: name tests or a crate: make check FILTER=name, or make check CRATE=objects")
    chosen = [one for one in programs() if crate in ("", one.package, one.name) and defines(one, text)]
    if not chosen:
        sys.exit(f"check: found no test with {text!r} in its name in {crate or 'the workspace'}")
    if integration := [f"--test={one.name}" for one in chosen if one.package == "barque"]:
        # Integration tests start clients and the workspace's programs.
        subprocess.run(["tests/tools/install.sh", "test-full"], check=True)
        subprocess.run(["cargo", "build", "--locked", "--workspace", "--bins", *integration], check=True)
    selection = [*SHARED]
    for one in chosen:
        selection += ["--package", one.package] + ([] if one.kind == "lib" else [f"--{one.kind}", one.name])
    if any(one.kind == "lib" for one in chosen):
        selection.append("--lib")
    command = [*arguments.nextest, *selection, *([text] if text else [])]
    print(shlex.join(command), flush=True)
    return subprocess.run(command, check=False).returncode


if __name__ == "__main__":
    try:
        sys.exit(main())
    except subprocess.CalledProcessError as error:
        sys.exit(f"check: `{shlex.join(error.cmd)}` failed with exit code {error.returncode}")
