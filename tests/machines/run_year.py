#!/usr/bin/env python3
"""Runs a year of operation on test machines, as root. `make chaos CHAOS=year` calls this, and draws the report."""

import argparse
import json
import os
import sys
import tempfile
import time
from pathlib import Path
from typing import get_args

sys.dont_write_bytecode = True

from harness import root, runner
from harness.lab import Lab
from harness.site import Site, remove_abandoned_sites
from run import build_package
from year import driver, plan, rules, summary


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", type=Path, help="a development build of barque")
    parser.add_argument("--seed", type=int, default=0, help="draws the order of the events, and their victims")
    parser.add_argument("--short", action="store_true", help="only a few events")
    parser.add_argument("--guests", action="store_true", help="a few events, with a replicated volume in two guests")
    events = [event.value for event in plan.Event]
    parser.add_argument("--only", action="append", choices=events, metavar="EVENT", help="these events, in order")
    parser.add_argument("--without", choices=get_args(plan.Feature), help="switch a feature off; the year must fail")
    parser.add_argument("--result", type=Path, help="JSON file for the data of the report")
    runner.check_process(parser)
    return parser.parse_args()


def choose_steps(arguments: argparse.Namespace) -> list[plan.Step]:
    if arguments.only:
        return [plan.Step(plan.Event(name)) for name in arguments.only]
    if arguments.guests:
        return plan.YEAR_IN_GUESTS
    return plan.SHORT_YEAR if arguments.short else plan.whole_year(arguments.seed)


def main() -> int:
    arguments = parse_arguments()
    year = plan.Plan(choose_steps(arguments), arguments.seed, arguments.without, arguments.guests)
    os.umask(0o022)
    root.debian()
    remove_abandoned_sites()
    logs = root.CACHE / "logs" / time.strftime(f"%Y%m%d-%H%M%S-year-{arguments.seed}")
    print(f"Commands and journals go to {logs}", file=sys.stderr)

    with tempfile.TemporaryDirectory() as directory:
        lab = Lab(Site(f"run-{os.getpid()}"), build_package(arguments.program, Path(directory)), keep=False)
        with runner.closing(lab):
            record = driver.run(lab, year, logs)
    violations = rules.judge(record)
    print(summary.text(record, violations))
    if arguments.result:
        arguments.result.write_text(json.dumps(summary.report(record, violations)))
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main())
