"""Random sequences of writes by several managers and the controllers. Compares status codes, objects and owners."""

import concurrent.futures
import json
import re
import sys

from api import APPLY_PATCH, Api, Json, until
from suite import parse_arguments

from .case import Case, Step
from .generate import merged
from .kinds import GROUP, widget_definition
from .observe import differences
from .tolerated import (
    expected_outcome,
    is_tolerated_outcome,
    prunes_binding,
    prunes_status,
    with_binding,
    with_pruned_status,
    without_tolerated,
)

RECORDED_SEEDS = range(100)
THREADS = 4
DEFINITION = f"/apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.{GROUP}"


def merge_patch(old: Json, new: Json) -> Json:
    patch: Json = dict.fromkeys(old.keys() - new.keys())
    for key, value in new.items():
        if value != old.get(key):
            is_nested = isinstance(value, dict) and isinstance(old.get(key), dict)
            patch[key] = merge_patch(old[key], value) if is_nested else value
    return patch


def record(case: Case) -> Json:
    """For each step: the outcome, the change of the stored object, and how the returned object differs from that."""
    stored: Json = {}
    steps = []
    for step in case.steps():
        returned = merge_patch(step.stored, step.returned) if step.returned else None
        steps.append([step.outcome, merge_patch(stored, step.stored), returned])
        stored = step.stored
    return {"seed": case.seed, "steps": steps}


def step_differences(case: Case, step: Step, outcome: Json, returned: Json, stored: Json) -> list[str]:
    def of_objects(name: str, expected: Json, actual: Json, diverging: list[str]) -> list[str]:
        if expected == actual:
            return []
        expected, actual = (without_tolerated(case.kind, value, diverging) for value in (expected, actual))
        return [] if expected == actual else list(differences(expected, actual, name))

    if outcome == {"code": 422, "reason": "Invalid"} and prunes_status(case.kind, step.request, case.current):
        outcome, returned = {"code": 200}, with_pruned_status(step.request, stored)
    if returned and "dryRun" in step.request.query and prunes_binding(case.kind, step.request, case.current):
        returned = with_binding(step.request, case.current, stored, returned)
    changed = [] if "dryRun" in step.request.query else step.diverging
    found = []
    if not is_tolerated_outcome(case.kind, step.request, case.current, outcome, step.outcome):
        found = list(differences(expected_outcome(case.kind, outcome), step.outcome, "response"))
        found = found or of_objects("returned", returned, step.returned, step.diverging)
    return found or of_objects("stored", stored, step.stored, changed)


def compare(case: Case, answer: Json) -> str | None:
    """Describes the first step that differs."""
    stored: Json = {}
    for number, (step, (outcome, change, returned)) in enumerate(zip(case.steps(), answer["steps"], strict=True)):
        stored = merged(stored, change)
        found = step_differences(case, step, outcome, {} if returned is None else merged(stored, returned), stored)
        if found:
            request = step.request
            lines = [
                f"seed {case.seed}, step {number}: {request.method} {case.kind.plural}/{request.subresource or ''}",
                f"request: {request.content_type} {request.query} {json.dumps(request.body)}",
                *found,
                *([f"Barque's message: {step.message}"] if step.message else []),
            ]
            return re.sub("x{100,}", lambda run: f"({len(run[0])} bytes)", "\n  ".join(lines))
    return None


def set_up(api: Api) -> Json:
    """Returns a new namespace."""
    api.call("PATCH", f"{DEFINITION}?fieldManager=suite", widget_definition(), APPLY_PATCH)
    namespace = api.call("POST", "/api/v1/namespaces", {"metadata": {"generateName": "writes-"}})
    account = f"/api/v1/namespaces/{namespace['metadata']['name']}/serviceaccounts/default"
    until("the service account", lambda: api.send("GET", account).code == 200)
    until("the custom kind", lambda: api.send("GET", f"/apis/{GROUP}/v1/widgets").code == 200)
    return namespace


def main() -> int:
    run = parse_arguments("writes", RECORDED_SEEDS)
    answers = {} if run.on_kubernetes else run.read_answers()
    namespace = set_up(run.api)

    def run_seed(seed: int) -> str | None:
        case = Case(run.api, namespace, seed)
        try:
            if not run.on_kubernetes:
                return compare(case, answers[seed])
            answers[seed] = record(case)
            return None
        finally:
            case.clean_up()

    with concurrent.futures.ThreadPoolExecutor(THREADS) as pool:
        reports = [report for report in pool.map(run_seed, run.seeds) if report]
    run.api.call("DELETE", f"/api/v1/namespaces/{namespace['metadata']['name']}")
    if run.on_kubernetes:
        run.write_answers(answers[seed] for seed in run.seeds)
    else:
        print(*reports, f"writes: {len(reports)} of {len(run.seeds)} seeds differ from Kubernetes", sep="\n")
    return 1 if reports else 0


if __name__ == "__main__":
    sys.exit(main())
