#!/usr/bin/env python3
"""Runs the tests of `make test` or `make test-full`, as tests/tiers.toml divides them. Fails if a test is in neither tier."""

import argparse
import dataclasses
import itertools
import json
import os
import pathlib
import shlex
import shutil
import subprocess
import sys
import tomllib

TIERS = pathlib.Path("tests/tiers.toml")
JUNIT = pathlib.Path("target/nextest/default/junit.xml")
NEXTEST = ["tests/tools/isolated.sh", "cargo", "nextest"]
NEXTEST_OPTIONS = ["--locked", "--config-file", "tests/nextest.toml"]
# The tests of this package start clusters of real processes.
END_TO_END_PACKAGE = "barque"
NEEDS_RELEASES = "cluster::releases::mixed::"
NEEDS_PRIVATE_ENGINE = "docker::containers::private_engine::"
IMAGE_STORES = ["classic", "containerd"]


@dataclasses.dataclass(frozen=True, order=True)
class Test:
    # As nextest names the test program: `objects`, `barque::cluster`, `chaos::bin/chaos`.
    binary: str
    name: str

    @property
    def is_end_to_end(self) -> bool:
        return self.binary.startswith(f"{END_TO_END_PACKAGE}::")

    @property
    def path(self) -> str:
        """The name in tests/tiers.toml. It begins with the package, or with `api`, `cluster` or `docker`."""
        package, _, program = self.binary.partition("::")
        return f"{program if self.is_end_to_end else package}::{self.name}"


@dataclasses.dataclass(frozen=True)
class Feature:
    """A table of tests/tiers.toml, which explains the fields."""

    name: str
    tests: list[str]
    default: list[str] = dataclasses.field(default_factory=list)
    full: list[str] = dataclasses.field(default_factory=list)
    product: bool = True

    def runs_by_default(self, test: Test) -> bool:
        if test.is_end_to_end:
            return test.path.startswith(tuple(self.default))
        return not test.path.startswith(tuple(self.full))


def read_features() -> list[Feature]:
    try:
        return [Feature(name, **table) for name, table in tomllib.loads(TIERS.read_text()).items()]
    except (OSError, TypeError, tomllib.TOMLDecodeError) as error:
        sys.exit(f"tiers: failed to read {TIERS}: {error}")


def feature_of(test: Test, features: list[Feature]) -> Feature | None:
    """The feature with the longest prefix of the test's path."""
    found = None
    longest = 0
    for feature in features:
        for prefix in feature.tests:
            if len(prefix) > longest and test.path.startswith(prefix):
                found = feature
                longest = len(prefix)
    return found


def assign(tests: list[Test], features: list[Feature]) -> dict[str | None, list[Test]]:
    """The tests by the name of their feature. Those without a feature have the key `None`."""
    assigned: dict[str | None, list[Test]] = {None: []}
    for feature in features:
        assigned[feature.name] = []
    for test in tests:
        found = feature_of(test, features)
        assigned[found.name if found else None].append(test)
    return assigned


def mistakes(tests: list[Test], features: list[Feature], full: bool) -> list[str]:
    assigned = assign(tests, features)
    found = [f"{test.path} is in neither tier: add it to the `tests` of a feature" for test in assigned[None]]
    built = {test.path.partition("::")[0] for test in tests}
    for feature in features:
        own = assigned[feature.name]
        for prefix in dict.fromkeys(feature.tests + feature.default + feature.full):
            # `make test` does not build all packages.
            if not full and prefix in feature.full and prefix.partition("::")[0] not in built:
                continue
            if not any(test.path.startswith(prefix) for test in own):
                found.append(f"{prefix} names no test of the feature {feature.name}: correct or remove it")
        for test in own:
            if test.path.startswith(tuple(feature.full if test.is_end_to_end else feature.default)):
                found.append(f"{test.path} is in the wrong list: `default` is for end-to-end tests, `full` for others")
        by_default = [test for test in own if feature.runs_by_default(test)]
        if feature.product and not any(test.is_end_to_end for test in by_default):
            found.append(f"`make test` has no end-to-end test of the feature {feature.name}: add one to its `default`")
    return found


def select(tests: list[Test], features: list[Feature], full: bool) -> list[Test]:
    assigned = assign(tests, features)
    return [test for feature in features for test in assigned[feature.name] if full or feature.runs_by_default(test)]


def filters(tests: list[Test]) -> list[str]:
    """Arguments with which nextest runs exactly these tests."""
    arguments = []
    for binary, group in itertools.groupby(sorted(tests), key=lambda test: test.binary):
        names = [test.name for test in group]
        # Linux limits one argument to 128 KiB.
        for start in range(0, len(names), 200):
            alternatives = "|".join(names[start : start + 200])
            arguments += ["-E", f"binary_id(={binary}) & test(/^({alternatives})$/)"]
    return arguments


def list_tests(packages: list[str]) -> list[Test]:
    command = [*NEXTEST, "list", *NEXTEST_OPTIONS, "--message-format", "json", *packages]
    listed = subprocess.run(command, check=False, stdout=subprocess.PIPE)
    if listed.returncode != 0:
        sys.exit(f"tiers: `{shlex.join(command)}` failed with exit code {listed.returncode}")
    suites = json.loads(listed.stdout)["rust-suites"]
    return [Test(binary, name) for binary, suite in suites.items() for name in suite["testcases"]]


def run(tests: list[Test], options: list[str], report: pathlib.Path, wrapper: list[str]) -> bool:
    """Runs the tests, saves their JUnit report, and returns whether all passed."""
    if not tests:
        return True
    JUNIT.unlink(missing_ok=True)
    command = [*wrapper, *NEXTEST, "run", *NEXTEST_OPTIONS, *options, *filters(tests)]
    status = subprocess.run(command, check=False).returncode
    if JUNIT.exists():
        report.parent.mkdir(parents=True, exist_ok=True)
        shutil.move(JUNIT, report)
    return status == 0


def run_on_their_engines(tests: list[Test], packages: list[str], reports: pathlib.Path) -> bool:
    private = [test for test in tests if test.path.startswith(NEEDS_PRIVATE_ENGINE)]
    others = [test for test in tests if not test.path.startswith(NEEDS_PRIVATE_ENGINE)]
    passed = run(others, packages, reports / "junit.xml", wrapper=[])
    for store in IMAGE_STORES:
        options = [*packages, "--offline", "--test-threads", "1"]
        passed &= run(private, options, reports / f"junit-{store}.xml", ["tests/tools/private_docker.sh", store])
    return passed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--full", action="store_true", help="run both tiers")
    parser.add_argument("--feature", default="", help="run only the tests of this feature")
    parser.add_argument("--dry-run", action="store_true", help="only check the name of the feature")
    parser.add_argument("--reports", type=pathlib.Path, default="reports", help="the directory for JUnit reports")
    parser.add_argument("packages", nargs="*", help="Cargo's arguments that select the packages")
    arguments = parser.parse_args()
    features = read_features()
    names = [feature.name for feature in features]
    if arguments.feature and arguments.feature not in names:
        sys.exit(f"tiers: {TIERS} has no feature {arguments.feature!r}; choose one of: {', '.join(sorted(names))}")
    if arguments.dry_run:
        return 0

    tests = list_tests(arguments.packages)
    if found := mistakes(tests, features, arguments.full):
        sys.exit("\n  ".join([f"tiers: {TIERS} does not match the tests:", *found]))
    if arguments.feature:
        tests = assign(tests, features)[arguments.feature]
    selected = select(tests, features, arguments.full)
    if not arguments.full:
        print(f"Running {len(selected)} of {len(tests)} tests: `make test-full` runs all.", flush=True)
    runnable = selected
    if not os.environ.get("BARQUE_RELEASED"):
        runnable = [test for test in selected if not test.path.startswith(NEEDS_RELEASES)]
    passed = run_on_their_engines(runnable, arguments.packages, arguments.reports)
    if skipped := len(selected) - len(runnable):
        print(f"\nSkipped {skipped} of the tests: they need earlier releases, and BARQUE_RELEASED is not set.")
    return 0 if passed else 1


if __name__ == "__main__":
    sys.exit(main())
