#!/usr/bin/env python3
"""Runs make targets one after the other until one fails, then prints the times of phases, features and the slowest tests.

CPU time is that of the whole machine, so that it includes the Docker engine, containers and detached clusters.

In a run's summary, a feature's "test time" is the sum of its tests' durations. Its "share of the run" divides each
moment of wall time equally among the tests that ran then.
"""

import argparse
import collections
import dataclasses
import datetime
import os
import pathlib
import shutil
import subprocess
import sys
import time
from xml.etree import ElementTree

sys.dont_write_bytecode = True

import tiers

# How long the tests of `make test` may take on two cores. A feature that exceeds it moves tests to the full tier.
BUDGET_SECONDS = 14 * 60
SLOWEST = 10
FAILURES_MAX = 5
PANIC_LINES_MAX = 8


@dataclasses.dataclass(frozen=True)
class Phase:
    name: str
    wall: float
    cpu: float


@dataclasses.dataclass(frozen=True)
class Result:
    test: tiers.Test
    start: float
    seconds: float
    # The standard error of a test that has failed.
    failure: str | None


def read_results(reports: pathlib.Path) -> list[Result]:
    results = []
    for report in sorted(reports.glob("*.xml")):
        for case in ElementTree.parse(report).iter("testcase"):
            test = tiers.Test(case.attrib["classname"], case.attrib["name"])
            start = datetime.datetime.fromisoformat(case.attrib["timestamp"]).timestamp()
            failure = None if case.find("failure") is None else case.findtext("system-err", "")
            results.append(Result(test, start, float(case.attrib["time"]), failure))
    return results


def shares_of_run(results: list[Result]) -> list[float]:
    """The seconds of the run that each test took, if every moment is divided equally among the tests that ran at it."""
    events = []
    for index, result in enumerate(results):
        events += [(result.start, index), (result.start + result.seconds, index)]
    shares = [0.0] * len(results)
    running: set[int] = set()
    previous = 0.0
    for moment, index in sorted(events):
        for other in running:
            shares[other] += (moment - previous) / len(running)
        previous = moment
        # A test's first event is its start, and its second is its end.
        running ^= {index}
    return shares


def busy_seconds() -> float:
    user, nice, system, _idle, _iowait, irq, softirq = pathlib.Path("/proc/stat").read_text().split()[1:8]
    return sum(map(int, (user, nice, system, irq, softirq))) / os.sysconf("SC_CLK_TCK")


def clock(seconds: float) -> str:
    return "{}:{:02}".format(*divmod(round(seconds), 60))


def print_phases(phases: list[Phase]) -> None:
    cores = os.cpu_count() or 1
    total = Phase("total", sum(phase.wall for phase in phases), sum(phase.cpu for phase in phases))
    print(f"\n{'phase':<12}{'wall':>7}{'CPU':>8}  use of {cores} cores")
    for phase in [*phases, total]:
        use = min(phase.cpu / phase.wall / cores, 1)
        print(f"{phase.name:<12}{clock(phase.wall):>7}{clock(phase.cpu):>8}{use:>7.0%}")


def print_features(results: list[Result], has_budget: bool) -> None:
    features = tiers.read_features()
    counts: collections.Counter[str] = collections.Counter()
    sums: dict[str, float] = collections.defaultdict(float)
    shares: dict[str, float] = collections.defaultdict(float)
    for result, share in zip(results, shares_of_run(results), strict=True):
        feature = tiers.feature_of(result.test, features)
        name = feature.name if feature else "none"
        counts[name] += 1
        sums[name] += result.seconds
        shares[name] += share
    total = sum(shares.values())
    print(f"\n{'feature':<20}{'tests':>6}{'test time':>11}{'share of the run':>18}")
    for name in sorted(shares, key=lambda name: -shares[name]):
        print(f"{name:<20}{counts[name]:>6}{clock(sums[name]):>11}{clock(shares[name]):>18}")
    print(f"{'total':<20}{len(results):>6}{clock(sum(sums.values())):>11}{clock(total):>18}")
    if has_budget:
        print(f"The budget for the run is {clock(BUDGET_SECONDS)} on two cores.")
        if total > BUDGET_SECONDS:
            print(f"It is exceeded by {clock(total - BUDGET_SECONDS)}: move tests to the full tier in {tiers.TIERS}.")


def print_slowest(results: list[Result], reports: pathlib.Path) -> None:
    print(f"\nThe slowest of {len(results)} tests (all are in {reports}):")
    for result in sorted(results, key=lambda result: -result.seconds)[:SLOWEST]:
        print(f"{clock(result.seconds):>6}  {result.test.path}")


def print_failures(results: list[Result]) -> None:
    """Repeats each test's first panic, which its diagnostics may have pushed out of a truncated log."""
    failed = [(result.test, result.failure) for result in results if result.failure is not None]
    for test, output in failed[:FAILURES_MAX]:
        lines = output.splitlines()
        first = next((number for number, line in enumerate(lines) if " panicked at " in line), None)
        shown = lines[-PANIC_LINES_MAX:] if first is None else lines[first : first + PANIC_LINES_MAX]
        print(f"\nFailed: {test.path}", *shown, sep="\n  ")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--reports", type=pathlib.Path, help="the directory to which a phase writes JUnit reports")
    parser.add_argument("--budget", action="store_true", help="compare the tests' time with the budget of `make test`")
    parser.add_argument("phases", nargs="+", metavar="NAME", help="runs `make phase-NAME`")
    arguments = parser.parse_args()
    if arguments.reports:
        shutil.rmtree(arguments.reports, ignore_errors=True)
    phases, status = [], 0
    for name in arguments.phases:
        wall, cpu = time.monotonic(), busy_seconds()
        status = subprocess.run(["make", "--no-print-directory", f"phase-{name}"], check=False).returncode
        phases.append(Phase(name, time.monotonic() - wall, busy_seconds() - cpu))
        if status != 0:
            break
    results = read_results(arguments.reports) if arguments.reports else []
    if results:
        print_features(results, arguments.budget)
        print_slowest(results, arguments.reports)
        print_failures(results)
    print_phases(phases)
    if status != 0:
        print(f"\nThe phase {phases[-1].name} failed.")
    return status


if __name__ == "__main__":
    sys.exit(main())
