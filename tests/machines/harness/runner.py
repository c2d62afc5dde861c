"""Finds, selects and runs the cases of a suite, and prints their results."""

import argparse
import importlib
import inspect
import os
import signal
import sys
import textwrap
import time
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal, Protocol

from .process import Failure, Skipped, cancel_workers

STOP_SIGNALS = signal.SIGINT, signal.SIGTERM, signal.SIGHUP


@dataclass(frozen=True)
class Measurement:
    what: str
    value: float
    target: float | None
    unit: str


class Lab(Protocol):
    """The argument of every case of a suite."""

    measurements: list[Measurement]

    def begin_case(self) -> None: ...

    def end_case(self, passed: bool) -> None: ...

    def save_logs(self, directory: Path) -> list[str]:
        """Saves the logs after a failure, and returns the lines that are worth printing."""

    def close(self) -> None:
        """Removes everything that the run has started."""


@dataclass(frozen=True)
class Case:
    name: str
    run: Callable[[Any], None]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--cases", default="", help="run the cases whose names contain one of these words")
    parser.add_argument("--list", action="store_true", help="only print the names of the cases")


def check_process(parser: argparse.ArgumentParser) -> None:
    """Exits unless this process can run cases."""
    if not __debug__:
        parser.error("the cases need `assert`: unset PYTHONOPTIMIZE")
    if os.geteuid() != 0:
        parser.error("the cases need root: repeat with sudo")


def find(directory: Path, groups: list[str]) -> list[Case]:
    """A case is a function `test_*` of a group's file. They run in the order of the groups, then of the file."""
    if unlisted := {path.stem for path in directory.glob("*.py")} - {"__init__", *groups}:
        sys.exit(f"add {', '.join(sorted(unlisted))} to GROUPS in {directory}/__init__.py")
    return [
        Case(f"{group}::{name.removeprefix('test_')}", function)
        for group in groups
        for name, function in vars(importlib.import_module(f"{directory.name}.{group}")).items()
        if name.startswith("test_") and inspect.isfunction(function)
    ]


def select(cases: list[Case], selection: str) -> list[Case]:
    """Returns the cases whose names contain a word of the selection, or all if it has none."""
    words = selection.replace(",", " ").split()
    for word in words:
        if not any(word in case.name for case in cases):
            sys.exit(f"no case has {word!r} in its name; --list shows all")
    if not words:
        return cases
    return [case for case in cases if any(word in case.name for word in words)]


@contextmanager
def closing(lab: Lab) -> Iterator[None]:
    """Closes the lab after the block. A signal interrupts the block, but not the clean-up."""
    for number in STOP_SIGNALS:
        signal.signal(number, signal.default_int_handler)
    try:
        yield
    finally:
        for number in STOP_SIGNALS:
            signal.signal(number, signal.SIG_IGN)
        cancel_workers()
        lab.close()


def run(cases: list[Case], lab: Lab, logs: Path) -> int:
    """Runs the cases, closes the lab, and returns the exit status."""
    start = time.monotonic()
    passed = 0
    skipped = 0
    failed = []
    with closing(lab):
        try:
            for index, case in enumerate(cases, 1):
                print(f"[{index:2}/{len(cases)}] {case.name} ... ", end="", flush=True)
                outcome = _run_case(lab, case, logs / case.name.replace("::", "."))
                if outcome == "passed":
                    passed += 1
                elif outcome == "skipped":
                    skipped += 1
                else:
                    failed.append(case.name)
        except KeyboardInterrupt:
            print("interrupted", flush=True)
    _print_measurements(lab.measurements)
    print("".join(f"\nFailed: {name}" for name in failed))
    not_run = len(cases) - passed - skipped - len(failed)
    print(f"Took {time.monotonic() - start:.0f} s.")
    others = [f"{count} {what}" for count, what in ((skipped, "skipped"), (not_run, "not run")) if count]
    print(", ".join([f"{passed} passed", f"{len(failed)} failed", *others]))
    return 0 if passed + skipped == len(cases) else 1


def _run_case(lab: Lab, case: Case, logs: Path) -> Literal["passed", "skipped", "failed"]:
    start = time.monotonic()
    try:
        lab.begin_case()
        case.run(lab)
        lab.end_case(passed=True)
    except Skipped as reason:
        print(f"SKIPPED: {reason}", flush=True)
        lab.end_case(passed=True)
        return "skipped"
    except Exception as error:  # noqa: BLE001
        explanation = _explain(error, Path(inspect.getfile(case.run)).parent)
        print(f"FAILED ({time.monotonic() - start:.0f} s)\n{textwrap.indent(explanation, '    ')}", flush=True)
        logs.mkdir(parents=True, exist_ok=True)
        excerpt = "\n".join([*lab.save_logs(logs), f"Logs: {logs}"])
        print(textwrap.indent(excerpt, "    "), flush=True)
        lab.end_case(passed=False)
        return "failed"
    print(f"ok ({time.monotonic() - start:.0f} s)", flush=True)
    return "passed"


def _explain(error: Exception, cases: Path) -> str:
    """The lines of the case and the last line of the harness that led to the error, and its message."""
    frames = traceback.extract_tb(error.__traceback__)
    shown = [frame for frame in frames if frame.filename.startswith(str(cases))]
    if not isinstance(error, Failure) or not shown:
        shown += [frame for frame in frames[-1:] if frame not in shown]
    lines = [f"{Path(frame.filename).name}:{frame.lineno}: {frame.line}" for frame in shown]
    return "\n".join([*lines, f"{type(error).__name__}: {error}".rstrip()])


def _print_measurements(measurements: list[Measurement]) -> None:
    if measurements:
        print(f"\n{'Measured':<66}{'value':>8}{'target':>11}")
    for entry in measurements:
        line = f"{entry.what:<66}{entry.value:>8.1f} {entry.unit:<2}"
        if entry.target is not None:
            line += f"{entry.target:>8.1f}  {'met' if entry.value <= entry.target else 'MISSED'}"
        print(line)
