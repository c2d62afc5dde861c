#!/usr/bin/env python3
"""Runs the scenarios on the cluster of KUBECONFIG, and compares what they observe with answers.json or records it."""

import argparse
import concurrent.futures
import contextlib
import importlib
import json
import pathlib
import re
import secrets
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

from differences import DIFFERENCES
from field_coverage import untried_fields
from harness import SCENARIOS, ApiError, Case, Json, summary

HERE = pathlib.Path(__file__).resolve().parent
ANSWERS = HERE / "answers.json"
FAILURE = "scenario failed"


@contextlib.contextmanager
def proxy(kubectl: str) -> Iterator[str]:
    """The URL of a `kubectl proxy`, which spares each request a process and the credentials."""
    with subprocess.Popen([kubectl, "proxy", "--port=0"], stdout=subprocess.PIPE, text=True) as process:
        try:
            address = re.search(r"127\.0\.0\.1:\d+", process.stdout.readline() if process.stdout else "")
            if not address:
                sys.exit("kubectl proxy did not start: check KUBECONFIG")
            yield f"http://{address[0]}"
        finally:
            process.kill()


def observe(name: str, case: Case) -> Json:
    """Runs one scenario in a namespace of its own."""
    seen: Json = {}
    case.folder.mkdir()
    case.folder.chmod(0o777)
    try:
        case.create_global("/api/v1/namespaces")
        case.until("the service account", lambda: case.get("ServiceAccount", "default"))
        case.until("the root certificate", lambda: case.get("ConfigMap", "kube-root-ca.crt"))
        for key, value in SCENARIOS[name](case):
            if key in seen:
                raise KeyError(f"{key} is observed twice")
            seen[key] = json.loads(json.dumps(value).replace(case.namespace, "NAMESPACE"))
    except (ApiError, OSError, LookupError, subprocess.TimeoutExpired) as error:
        pods = {pod["metadata"]["name"]: summary(pod) for pod in case.items("Pod")}
        warnings = [f"{it['reason']}: {it['message']}" for it in case.items("Event") if it.get("type") == "Warning"]
        seen[FAILURE] = f"{error!r}; journal: {case.journal()}; pods: {pods}; warnings: {warnings[-4:]}"
    clean_up(case)
    return seen


def clean_up(case: Case) -> None:
    """Deletes what the case created; its pods get no time to stop."""
    for path in case.global_objects:
        case.request("DELETE", path)
    for pod in case.items("Pod"):
        with contextlib.suppress(ApiError):
            case.delete("Pod", pod["metadata"]["name"], gracePeriodSeconds=1)
            case.patch("Pod", pod["metadata"]["name"], metadata={"finalizers": None})


def mismatches(name: str, seen: Json, recorded: Json, differences: bool) -> list[str]:
    """How the observations of a scenario differ from what is expected."""
    expected = dict(recorded)
    if differences:
        expected |= {key: value for (of, key), (value, _) in DIFFERENCES.items() if of == name}
    keys = seen if FAILURE in seen else expected | seen
    return [
        f"  {key}\n    expected: {json.dumps(expected.get(key))}\n    observed: {json.dumps(seen.get(key))}"
        for key in keys
        if key not in expected or key not in seen or seen[key] != expected[key]
    ]


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("cluster", choices=["barque", "kubernetes"], help="what KUBECONFIG points to")
    parser.add_argument("only", nargs="?", default="", help="a regular expression for the names of scenarios")
    parser.add_argument("--record", action="store_true", help="write the answers of Kubernetes to answers.json")
    parser.add_argument("--kubectl", default="kubectl")
    parser.add_argument("--jobs", type=int, default=6, help="scenarios that run at a time")
    parser.add_argument("--patience", type=float, default=120, help="seconds that a scenario waits for a condition")
    parsed = parser.parse_args()
    if parsed.record and parsed.cluster != "kubernetes":
        parser.error("only the answers of Kubernetes are recorded")
    return parsed


def main() -> int:
    options = arguments()
    for module in sorted((HERE / "scenarios").glob("*.py")):
        importlib.import_module(f"scenarios.{module.stem}")
    names = [name for name in SCENARIOS if re.search(options.only, name)]
    if not names:
        sys.exit(f"no scenario matches {options.only}")
    answers: Json = json.loads(ANSWERS.read_text())
    failed, specs = [], []
    with (
        proxy(options.kubectl) as server,
        tempfile.TemporaryDirectory(prefix="scenarios-", ignore_cleanup_errors=True) as folder,
        concurrent.futures.ThreadPoolExecutor(options.jobs) as pool,
    ):

        def run(name: str) -> tuple[str, Json, float]:
            namespace, start = f"case-{secrets.token_hex(4)}", time.monotonic()
            case = Case(server, options.kubectl, namespace, pathlib.Path(folder, namespace), options.patience)
            seen = observe(name, case)
            specs.extend(case.specs)
            return name, seen, time.monotonic() - start

        for count, done in enumerate(concurrent.futures.as_completed(pool.submit(run, name) for name in names), 1):
            name, seen, seconds = done.result()
            if options.record and FAILURE not in seen:
                answers[name] = seen
            wrong = mismatches(name, seen, answers.get(name, {}), options.cluster == "barque")
            print(f"[{count}/{len(names)}] {'FAIL' if wrong else 'ok  '} {name} ({seconds:.0f} s)", *wrong, sep="\n")
            sys.stdout.flush()
            failed += [name] if wrong else []
    if options.record:
        ANSWERS.write_text(render({name: answers[name] for name in SCENARIOS if name in answers}))
    if not options.only and (untried := untried_fields(specs)):
        failed.append(f"fields without a scenario or a reason in field_coverage.py: {untried}")
    print(f"failed: {', '.join(failed)}" if failed else f"all {len(names)} scenarios agree")
    return 1 if failed else 0


def render(answers: Json) -> str:
    """JSON with one line for each observation, so that changes are readable."""
    blocks = []
    for name, seen in answers.items():
        lines = ",\n".join(f"    {json.dumps(key)}: {json.dumps(it, sort_keys=True)}" for key, it in seen.items())
        blocks.append(f"  {json.dumps(name)}: {{\n{lines}\n  }}")
    return "{\n" + ",\n".join(blocks) + "\n}\n"


if __name__ == "__main__":
    sys.exit(main())
