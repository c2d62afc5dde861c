#!/usr/bin/env python3
"""Runs the tests that a change added or touched many times, while every core is loaded.

A test is touched when one of its lines changed, or a line of a test helper that it calls, directly or not. Calls are followed
by name within a file, and between the files of one test program in tests/. A change of the code under test, of a
constant or of chaos/ selects nothing. On `main`, the change is what is uncommitted, or else the last commit.
"""

import argparse
import dataclasses
import os
import pathlib
import re
import subprocess
import sys

FUNCTION = re.compile(r"( *)(?:pub(?:\(\w+\))? )?(?:async )?fn (\w+)")
HUNK = re.compile(r"^@@ \S+ \+(\d+)(?:,(\d+))? @@", re.MULTILINE)
NEW_FILE = re.compile(r"^\+\+\+ (.+\.rs)$", re.MULTILINE)
TEST_PATH = re.compile(r"tests(/|\.rs$)|/(scenarios|contract)/")
# Ends with this script, however that ends.
LOAD = "import os, sys\nwhile os.getppid() == int(sys.argv[1]): pass"


@dataclasses.dataclass(frozen=True)
class Function:
    path: pathlib.Path
    name: str
    lines: range
    text: str


def git(*arguments: str) -> str:
    return subprocess.run(["git", *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout


def default_base() -> str:
    """Where this branch left main. On main itself: HEAD if there are uncommitted changes, else its parent."""
    head = git("rev-parse", "HEAD").strip()
    for main in git("for-each-ref", "--format=%(refname)", "refs/heads/main", "refs/remotes/origin/main").split():
        if (base := git("merge-base", "HEAD", main).strip()) != head:
            return base
    return "HEAD" if git("status", "--porcelain") else "HEAD~1"


def changed_lines(base: str) -> dict[pathlib.Path, set[int]]:
    """The numbers of added and changed lines in each Rust file, and of the lines before deleted ones."""
    changed = {}
    for diff in git("diff", "--unified=0", "--find-renames", "--no-prefix", base, "--", "*.rs").split("\ndiff --git "):
        if not (header := NEW_FILE.search(diff)):
            continue
        name, hunks = header[1], HUNK.findall(diff)
        changed[pathlib.Path(name)] = {int(at) + line for at, count in hunks for line in range(int(count or 1) or 1)}
    for name in git("ls-files", "--others", "--exclude-standard", "--", "*.rs").splitlines():
        path = pathlib.Path(name)
        changed[path] = set(range(1, len(path.read_text().splitlines()) + 1))
    return changed


def test_functions(path: pathlib.Path) -> list[Function]:
    """The functions in the test code of a file that rustfmt has formatted, each with its attributes."""
    lines = path.read_text().splitlines()
    in_tests, found = bool(TEST_PATH.search(path.as_posix())), []
    for at, line in enumerate(lines):
        in_tests = in_tests or (lines[at - 1] == "#[cfg(test)]" and line.endswith("{"))
        if in_tests and (match := FUNCTION.match(line)):
            indent, name = match.groups()
            first = at
            while first > 0 and lines[first - 1].startswith(f"{indent}#["):
                first -= 1
            ends = (end for end in range(at, len(lines)) if lines[end] == f"{indent}}}")
            last = at if line.endswith(("}", ";")) else next(ends, at)
            found.append(Function(path, name, range(first + 1, last + 2), "\n".join(lines[at : last + 1])))
    return found


def callers(function: Function) -> list[Function]:
    path = function.path
    program = pathlib.Path(*path.parts[:2])
    files = sorted(program.rglob("*.rs")) if path.parts[0] == "tests" and program.is_dir() else [path]
    call = re.compile(rf"\b{function.name}\(")
    return [other for file in files for other in test_functions(file) if call.search(other.text)]


def package(path: pathlib.Path) -> str:
    manifest = next(folder / "Cargo.toml" for folder in path.parents if (folder / "Cargo.toml").exists())
    return str(re.findall(r'^name = "(.+)"', manifest.read_text(), re.MULTILINE)[0])


def touched(base: str) -> str:
    """A filter of nextest for the touched tests, or nothing. It names helpers too, which match no test."""
    changed = changed_lines(base).items()
    pending = [one for path, lines in changed for one in test_functions(path) if lines.intersection(one.lines)]
    found = set()
    while pending:
        if (function := pending.pop()) not in found:
            found.add(function)
            pending.extend(callers(function))
    names: dict[str, set[str]] = {}
    for function in found:
        names.setdefault(package(function.path), set()).add(function.name)
    return " | ".join(f"(package({key}) & test(/(^|::)({'|'.join(sorted(names[key]))})$/))" for key in sorted(names))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--base", help=f"the revision to compare with. Default: {default_base.__doc__}")
    parser.add_argument("--checkout", default=".", help="the repository with the change")
    parser.add_argument("--among", default="all()", help="a filter of nextest for the tests that may run")
    parser.add_argument("--print", action="store_true", help="print the filter of nextest and run nothing")
    parser.add_argument("nextest", nargs="*", help="the command that repeats tests; the filter is appended")
    arguments = parser.parse_args()
    here = pathlib.Path.cwd()
    os.chdir(git("-C", arguments.checkout, "rev-parse", "--show-toplevel").strip())
    base = arguments.base or default_base()
    tests = touched(base)
    if not tests:
        print(f"stress: no test was added or touched since {base}", file=sys.stderr)
        return 0
    if arguments.print:
        print(tests)
        return 0
    nextest = [*arguments.nextest, "-E", f"({tests}) & ({arguments.among})"]
    load = [subprocess.Popen([sys.executable, "-c", LOAD, str(os.getpid())]) for _ in os.sched_getaffinity(0)]
    try:
        return subprocess.run(nextest, cwd=here, check=False).returncode
    finally:
        for process in load:
            process.kill()
            process.wait()


if __name__ == "__main__":
    try:
        sys.exit(main())
    except subprocess.CalledProcessError as error:
        sys.exit(f"stress: `{' '.join(error.cmd)}` failed with exit code {error.returncode}")
