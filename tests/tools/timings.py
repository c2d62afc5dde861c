#!/usr/bin/env python3
"""Runs make targets one after the other until one fails, then prints their times and the slowest and failed tests.

CPU time is that of the whole machine, so that it includes the Docker engine, containers and detached clusters.
"""

import argparse
import dataclasses
import os
import pathlib
import subprocess
import sys
import time
from xml.etree import ElementTree

SLOWEST = 10
FAILURES_MAX = 5
PANIC_LINES_MAX = 8


@dataclasses.dataclass(frozen=True)
class Phase:
    name: str
    wall: float
    cpu: float


def busy_seconds() -> float:
    user, nice, system, _idle, _iowait, irq, softirq = pathlib.Path("/proc/stat").read_text().split()[1:8]
    return sum(map(int, (user, nice, system, irq, softirq))) / os.sysconf("SC_CLK_TCK")


def clock(seconds: float) -> str:
    return "{}:{:02}".format(*divmod(round(seconds), 60))


def print_phases(phases: list[Phase]) -> None:
    cores = os.cpu_count() or 1
    total = Phase("total", sum(phase.wall for phase in phases), sum(phase.cpu for phase in phases))
    print(f"\n{'phase':<10}{'wall':>7}{'CPU':>8}  use of {cores} cores")
    for phase in [*phases, total]:
        use = min(phase.cpu / phase.wall / cores, 1)
        print(f"{phase.name:<10}{clock(phase.wall):>7}{clock(phase.cpu):>8}{use:>7.0%}")


def print_slowest(report: pathlib.Path) -> None:
    cases = ElementTree.parse(report).iter("testcase")
    tests = [(float(case.get("time", 0)), f"{case.get('classname')} {case.get('name')}") for case in cases]
    print(f"\nThe slowest of {len(tests)} tests (all are in {report}):")
    for seconds, name in sorted(tests, reverse=True)[:SLOWEST]:
        print(f"{clock(seconds):>6}  {name}")


def print_failures(report: pathlib.Path) -> None:
    """Repeats each test's first panic, which its diagnostics may have pushed out of a truncated log."""
    failed = [case for case in ElementTree.parse(report).iter("testcase") if case.find("failure") is not None]
    for case in failed[:FAILURES_MAX]:
        lines = case.findtext("system-err", "").splitlines()
        first = next((number for number, line in enumerate(lines) if " panicked at " in line), None)
        shown = lines[-PANIC_LINES_MAX:] if first is None else lines[first : first + PANIC_LINES_MAX]
        print(f"\nFailed: {case.get('classname')} {case.get('name')}", *shown, sep="\n  ")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--report", type=pathlib.Path, help="the JUnit report that one of the phases writes")
    parser.add_argument("phases", nargs="+", metavar="NAME", help="runs `make phase-NAME`")
    arguments = parser.parse_args()
    if arguments.report:
        arguments.report.unlink(missing_ok=True)
    phases, status = [], 0
    for name in arguments.phases:
        wall, cpu = time.monotonic(), busy_seconds()
        status = subprocess.run(["make", "--no-print-directory", f"phase-{name}"], check=False).returncode
        phases.append(Phase(name, time.monotonic() - wall, busy_seconds() - cpu))
        if status != 0:
            break
    if arguments.report and arguments.report.exists():
        print_slowest(arguments.report)
        print_failures(arguments.report)
    print_phases(phases)
    if status != 0:
        print(f"\nThe phase {phases[-1].name} failed.")
    return status


if __name__ == "__main__":
    sys.exit(main())
