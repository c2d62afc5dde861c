"""Records the decisions of kube-scheduler, or prints the cases with those decisions.

Barque's side needs no cluster: `src/control/scheduler/run/differential_tests.rs` reads the printed cases and compares.
"""

import json
import zlib

from api import Json
from scheduler.cases import generate
from scheduler.kubernetes import record
from suite import parse_arguments


def checksum(case: Json) -> int:
    return zlib.crc32(json.dumps(case).encode())


def main() -> None:
    run = parse_arguments("scheduler", range(500))
    cases = [generate(seed) for seed in run.seeds]
    if run.on_kubernetes:
        run.write_answers(
            {"seed": case["seed"], "checksum": checksum(case), "decisions": decisions}
            for case, decisions in zip(cases, record(run.api, cases), strict=True)
        )
        return
    for case, answer in zip(cases, run.read_answers().values(), strict=True):
        if answer["checksum"] != checksum(case):
            raise SystemExit(f"seed {case['seed']} has changed since its recording: run `make differential RECORD=1`")
        print(json.dumps(case | answer))


main()
