"""Changes one field of a valid object at a time, for every kind. Compares what is refused, and what would be stored.

KINDS in the environment is a regular expression that selects samples by the start of `Kind/name`. REFUSALS names a file
that gets the messages of Kubernetes, which the answers leave out.
"""

import concurrent.futures
import json
import os
import re
import sys

from api import Api, Json, until
from suite import Run, parse_arguments

from .answers import digest, pack, unpack
from .compare import Difference, differences
from .paths import dotted
from .requests import Result, Sender
from .sample import DIRECTORY, Sample, load_samples, resource_of, uncovered
from .schema import Field, fields_of
from .tolerated import BY_CONTROLLERS, TOLERATED
from .values import encode

THREADS = 3
OUTDATED = "run `make differential SUITES=fields RECORD=1`"


def set_up(api: Api) -> None:
    """Creates the objects that admission and the samples refer to."""
    for value in json.loads((DIRECTORY / "fixtures.json").read_text()):
        response = api.send("POST", resource_of(api, value).collection, value)
        assert response.code in (201, 409), response.body
    until("the custom kind", lambda: api.send("GET", "/openapi/v3/apis/fields.example/v1").code == 200)


def log_refusals(sample: Sample, results: list[Result]) -> None:
    with open(os.environ.get("REFUSALS") or os.devnull, "a", buffering=1) as file:
        for result in results:
            if result.response.code >= 300:
                case = [sample.name, result.operation, dotted(result.path), encode(result.value)]
                print(*case, " ".join(result.response.body["message"].split()), sep="\t", file=file)


def record(api: Api, sample: Sample) -> Json:
    value = sample.object | {"apiVersion": sample.older_version or sample.object["apiVersion"]}
    fields = fields_of(api, sample, value)
    results = []
    for result in Sender(api, sample, value).results(fields):
        if not result.path and result.returned is None:
            raise ValueError(f"{result.operation} of the sample {sample.name}: {result.response.body['message']}")
        results.append(result)
    log_refusals(sample, results)
    return {"sample": sample.name, "digest": digest(sample.object, results), "fields": fields, **pack(results)}


def replay(api: Api, sample: Sample, answers: dict[str, Json]) -> list[Difference]:
    if sample.name not in answers:
        raise ValueError(f"{sample.name} has no answers: {OUTDATED}")
    answer = answers[sample.name]
    results = list(Sender(api, sample, sample.object).results([Field(*field) for field in answer["fields"]]))
    if digest(sample.object, results) != answer["digest"]:
        raise ValueError(f"the answers of {sample.name} are for other requests: {OUTDATED}")
    return list(differences(sample.name, unpack(answer, results)))


def not_tolerated(found: list[Difference], is_complete: bool) -> list[str]:
    patterns = [pattern for group in TOLERATED.values() for pattern in group]
    unused = set(patterns)
    failures = []
    for difference in found:
        matching = {pattern for pattern in patterns + BY_CONTROLLERS if re.match(pattern, " ".join(difference))}
        unused -= matching
        if not matching:
            failures.append("\t".join(difference))
    if is_complete:
        failures += [f"tolerated.py: no difference matches {pattern}" for pattern in sorted(unused)]
    return failures


def read_answers(run: Run) -> dict[str, Json]:
    lines = run.answers.read_text().splitlines() if run.answers.exists() else []
    return {answer["sample"]: answer for answer in map(json.loads, lines)}


def main() -> int:
    run = parse_arguments("fields", range(1))
    samples = load_samples()
    selected = [sample for sample in samples if re.match(os.environ.get("KINDS", ""), sample.name)]
    if not selected:
        raise SystemExit("KINDS matches no sample")
    answers = read_answers(run)
    set_up(run.api)
    failures = [] if run.on_kubernetes else [f"no sample covers {name}" for name in uncovered(run.api, samples)]
    found: list[Difference] = []

    def run_sample(sample: Sample) -> None:
        if run.on_kubernetes:
            answers[sample.name] = record(run.api, sample)
        else:
            found.extend(replay(run.api, sample, answers))

    with concurrent.futures.ThreadPoolExecutor(THREADS) as pool:
        futures = {sample.name: pool.submit(run_sample, sample) for sample in selected}
    failures += [f"{name}: {future.exception()!r}" for name, future in futures.items() if future.exception()]
    if run.on_kubernetes:
        run.write_answers(answers[sample.name] for sample in samples if sample.name in answers)
    else:
        failures += not_tolerated(sorted(found), selected == samples)
    cases = sum(len(answers[sample.name]["letters"]) for sample in selected if sample.name in answers)
    print(*failures, f"fields: {len(failures)} failures in {cases} cases of {len(selected)} samples", sep="\n")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
