#!/usr/bin/env python3
"""Stages failures from public reports on a local cluster, grades what `barque why` says, and tries its fixes.

The first finding is graded "named" if it states the facts of the root cause, "missed" if it is absent or repeats the
symptom, and otherwise "wrong". The test fails if fewer than 55 in 60 of a set are named, if one is wrong, or if one
without a `known_miss` is missed. It also runs each offered fix, after which the object must recover and `why` must exit
with 0.
"""

import argparse
import collections
import concurrent.futures
import contextlib
import dataclasses
import json
import pathlib
import random
import shlex
import shutil
import signal
import sys
import threading
import time
from collections.abc import Iterator, Sequence

from cluster import HERE, ScriptError, Shell, cluster, ingress_controller
from story import OUT_OF, REQUIRED, Grade, Result, enough_named, grade, load, missing_facts, statements

# `why` calls a wait a problem after 30 s. It is asked once, when the failure has lasted this long.
FAILURE_AGE_SECONDS = 35
# Local clusters share their loopback addresses, so each run draws its own host ports.
HOST_PORTS = range(10000, 20000)


@dataclasses.dataclass
class Trial:
    """A story in its namespace."""

    shell: Shell
    result: Result

    def stage(self) -> None:
        story = self.result.story
        self.shell.run('kubectl create namespace "$NAMESPACE"; eventually kubectl get serviceaccount/default')
        self.shell.run("kubectl create --save-config -f -", story.manifest)
        for step in story.steps:
            self.shell.run(step)
        self.shell.until(story.failed)
        self.shell.interrupted.wait(FAILURE_AGE_SECONDS)
        self.shell.until(story.failed)

    def ask(self) -> None:
        result = self.result
        answer = self.shell.run(f'barque why {result.story.ask} -n "$NAMESPACE" -o json || [ $? = 3 ]')
        result.answer = json.loads(answer)
        result.grade = grade(result.story, result.answer["findings"])

    def fix(self) -> None:
        story, findings = self.result.story, self.result.answer.get("findings", [])
        commands = dict.fromkeys(finding["command"] for finding in findings if finding.get("commandFixes"))
        if not commands:
            return
        for command in commands:
            # A new shell lacks our functions, so the command has to name the namespace itself.
            self.shell.run(f"sh -c {shlex.quote(command)}")
        self.shell.until(story.recovered)
        self.shell.until(f'barque why {story.ask} -n "$NAMESPACE" || gone {story.ask}')
        self.result.fixed = True

    def remove(self) -> None:
        delete = "kubectl delete --ignore-not-found --wait=false"
        self.shell.run(f'{delete} namespace "$NAMESPACE"\n{self.result.story.cleanup}')
        self.shell.run(f"{delete} -f -", self.result.story.manifest)

    def run(self) -> Result:
        for phases in [(self.stage, self.ask, self.fix), (self.remove,)]:
            for phase in phases:
                if self.shell.interrupted.is_set():
                    raise ScriptError("interrupted")
                try:
                    phase()
                except (ScriptError, json.JSONDecodeError) as error:
                    self.result.errors.append(f"failed to {phase.__name__}: {error}")
                    break
        return self.result


def prepare(shell: Shell, path: pathlib.Path, number: int, port: int) -> Trial:
    # The story's name would give its root cause away to the patterns.
    namespace = f"story{number:03}"
    directory = shell.directory / namespace
    directory.mkdir()
    directory.chmod(0o755)
    variables = shell.variables | {"NAMESPACE": namespace, "DIRECTORY": str(directory), "PORT": str(port)}
    return Trial(Shell(directory, variables, shell.interrupted), Result(path, load(path, variables)))


def run_all(shell: Shell, paths: Sequence[pathlib.Path], jobs: int) -> Iterator[Result]:
    ports = random.sample(HOST_PORTS, len(paths))
    trials = [prepare(shell, path, number, ports[number]) for number, path in enumerate(paths)]
    together = [trial for trial in trials if not trial.result.story.alone]
    for batch in [together, *([trial] for trial in trials if trial.result.story.alone)]:
        shell.until("gone pods --all-namespaces")
        needs_ingress = any(trial.result.story.ingress for trial in batch)
        with (
            ingress_controller(shell) if needs_ingress else contextlib.nullcontext(),
            concurrent.futures.ThreadPoolExecutor(jobs) as pool,
        ):
            for future in concurrent.futures.as_completed([pool.submit(trial.run) for trial in batch]):
                yield future.result()


def row(result: Result) -> str:
    notes = [error.partition(":")[0] for error in result.errors]
    if result.fixed:
        notes.append("fixed")
    if result.story.known_miss:
        notes.append("marked as a known miss")
    return f"{'ok' if result.passed else 'FAIL':5}{result.name:46}{result.grade:10}{', '.join(notes)}".rstrip()


def transcript(result: Result) -> str:
    story, findings = result.story, result.answer.get("findings", [])
    lines = [row(result), f"root cause: {story.root_cause}", f"why {story.ask}: {result.answer.get('summary', '')}"]
    for finding in findings:
        lines.append(f"  {finding['severity']} {finding['cause']}")
        lines += [f"    {line}" for line in statements(finding) if line]
        if finding.get("command"):
            lines.append(f"    {'fix' if finding.get('commandFixes') else 'run'}: {finding['command']}")
    if findings:
        lines += [f"missing fact: {fact}" for fact in missing_facts(story, findings[0])]
    return "\n".join([*lines, *result.errors, ""])


def summarize(results: Sequence[Result]) -> bool:
    """Prints the score of each set, and returns whether the test has passed."""
    passed = all(result.passed for result in results)
    for directory in sorted({result.path.parent for result in results}):
        members = [result for result in results if result.path.parent == directory]
        counts = collections.Counter(result.grade for result in members)
        grades = ", ".join(f"{counts[each]} {each}" for each in Grade)
        print(f"{directory.name}: {len(members)} stories, {grades}, {sum(result.fixed for result in members)} fixed")
        if not enough_named(members, len(list(directory.glob("*.toml")))):
            print(f"{directory.name}: fewer than {REQUIRED} in {OUT_OF} are named")
            passed = False
    return passed


def select(words: Sequence[str]) -> list[pathlib.Path]:
    stories = {f"{path.parent.name}/{path.stem}": path for path in sorted(HERE.glob("sets/*/*.toml"))}
    for word in words:
        if not any(word in name for name in stories):
            sys.exit(f"no story has {word} in its name: see {HERE / 'sets'}")
    return [path for name, path in stories.items() if not words or any(word in name for word in words)]


def program(name: str) -> pathlib.Path:
    found = shutil.which(name)
    if not found:
        raise argparse.ArgumentTypeError(f"failed to find the program {name}")
    return pathlib.Path(found).resolve()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("barque", type=program, help="the program to test")
    parser.add_argument("words", nargs="*", help="run only stories whose SET/NAME contains one of these")
    parser.add_argument("--answers", type=pathlib.Path, required=True, help="the file to which all answers are written")
    parser.add_argument("--kubectl", type=program, default="kubectl", help="statically linked, as pods run it too")
    parser.add_argument("--jobs", type=int, default=20, help="stories at a time (default: %(default)s)")
    options = parser.parse_intermixed_args()
    paths = select(options.words)
    for path in paths:
        load(path, {})

    interrupted = threading.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda *_: interrupted.set())
    started = time.monotonic()
    results = []
    try:
        with options.answers.open("w") as answers, cluster(options.barque, options.kubectl, interrupted) as shell:
            for result in run_all(shell, paths, options.jobs):
                results.append(result)
                print(row(result), flush=True)
                print(transcript(result), file=answers, flush=True)
    except ScriptError as error:
        sys.exit(f"stopped after {len(results)} of {len(paths)} stories: {error}")
    passed = summarize(results)
    print(f"{'passed' if passed else 'FAILED'} in {time.monotonic() - started:.0f} s; answers: {options.answers}")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
