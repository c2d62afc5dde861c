"""Records the settled states of Kubernetes, or compares those of Barque with them. Needs a new cluster."""

import sys
from collections.abc import Iterator
from random import Random

from api import Json
from suite import parse_arguments

from . import tolerated
from .autoscaler_cases import changing_load, first_decision
from .cluster import Cluster
from .cron_cases import cron_job
from .model import Case
from .policy_cases import budget, garbage, quota, workload_under_quota
from .runner import run_cases
from .summary import Snapshot
from .workload_cases import daemon_set, deployment, job, replica_set, stateful_set

RECORDED_SEEDS = range(190)
GENERATORS = [
    *[deployment, job, budget, first_decision, quota, changing_load, cron_job] * 2,
    replica_set,
    stateful_set,
    daemon_set,
    workload_under_quota,
    garbage,
]


def generate(seed: int) -> Case:
    return GENERATORS[seed % len(GENERATORS)](Random(seed), f"case-{seed}")


def compress(snapshots: list[Snapshot]) -> Iterator[Json]:
    """The objects that each step changed, with None for a deleted one."""
    for before, after in zip([{}, *snapshots], snapshots):
        yield {key: after.get(key) for key in before | after if before.get(key) != after.get(key)}


def expand(changes: list[Json]) -> Iterator[Snapshot]:
    snapshot: Snapshot = {}
    for change in changes:
        snapshot = {key: summary for key, summary in (snapshot | change).items() if summary is not None}
        yield snapshot


def differences(kubernetes: Snapshot, barque: Snapshot) -> Iterator[str]:
    for key in sorted(kubernetes | barque):
        if key not in kubernetes or key not in barque:
            yield f"{key} exists only on {'Barque' if key in barque else 'Kubernetes'}: {(kubernetes | barque)[key]}"
            continue
        expected, found = kubernetes[key], barque[key]
        for field in sorted(expected | found):
            is_equal = expected.get(field) == found.get(field)
            if not is_equal and not tolerated.reason(key.partition("/")[0], field, expected, found):
                yield f"{key} {field}: Kubernetes {expected.get(field)!r}, Barque {found.get(field)!r}"


def agrees(seed: int, answer: Json, snapshots: list[Snapshot]) -> bool:
    """Prints the first step of a case after which the states differ."""
    case = generate(seed)
    recorded = tolerated.with_completed_updates(case, map(tolerated.without_orphaned_jobs, expand(answer["steps"])))
    for step, (expected, found) in enumerate(zip(recorded, snapshots, strict=True), 1):
        if lines := list(differences(expected, found)):
            print(f"seed {seed} differs after step {step}:", *lines, sep="\n  ")
            for number, actions in enumerate([*case.steps, case.autoscaler][:step], 1):
                print(f"    step {number}: {actions}")
            return False
    return True


def main() -> int:
    run = parse_arguments("controllers", RECORDED_SEEDS)
    answers = {} if run.on_kubernetes else run.read_answers()
    cases = {f"case-{seed}": generate(seed) for seed in run.seeds}
    results = zip(run.seeds, run_cases(Cluster(run.api, run.on_kubernetes), cases))
    if run.on_kubernetes:
        run.write_answers({"seed": seed, "steps": list(compress(snapshots))} for seed, snapshots in results)
        return 0
    failures = sum(not agrees(seed, answers[seed], snapshots) for seed, snapshots in results)
    print(f"controllers: {failures} of {len(cases)} cases differ")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
