"""Watches the findings of `barque status`, and decides whether the cluster is healthy and balanced."""

import json
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime

from harness.cluster import is_ready
from harness.fleet import Fleet
from harness.machine import Machine
from harness.manifests import Object
from harness.process import Cancelled, Failure
from harness.shop import Client

from . import pager
from .record import Observation, Record, Violation
from .shop import DATABASE_TAINT

OBSERVATION_SECONDS = 5
# The shop has recovered once no request has failed for this long.
QUIET_SECONDS = 3
# The CronJob runs every minute.
REPORT_AGE_SECONDS_MAX = 120
# The autoscaler's minimum. The Deployment names no number itself.
API_REPLICAS_MIN = 3


def parse_findings(status: str) -> list[Object]:
    """The findings about the cluster and about workloads in the output of `barque status -o json`."""
    answer = json.loads(status)
    return [*answer["findings"], *answer.get("workload_findings", [])]


def findings(workstation: Machine) -> list[Object]:
    result = workstation.run("barque status -o json", check=False)
    if not result.stdout:
        raise Failure(f"barque status: {result.stderr}")
    return parse_findings(result.stdout)


@contextmanager
def observing(workstation: Machine, record: Record) -> Iterator[None]:
    """Records the findings every few seconds. The operator does not see these."""
    ended = threading.Event()

    def observe() -> None:
        while not ended.wait(OBSERVATION_SECONDS):
            try:
                found = findings(workstation)
            except Cancelled:
                return
            # The command has findings even if no master answers.
            except (Failure, ValueError, KeyError) as error:
                moment = record.describe(time.monotonic())
                record.violations.append(Violation("notified", f"No findings could be read at {moment}: {error}"))
                continue
            record.observations.append(Observation(time.monotonic(), found))

    thread = threading.Thread(target=observe)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def assert_healthy(fleet: Fleet, client: Client, tolerated_codes: set[str]) -> None:
    since = time.monotonic() - QUIET_SECONDS
    requests = client.requests()
    failed = [request for request in requests[-100:] if request.error and request.ended > since]
    # Orders to a guest can be further apart than the quiet time.
    failed += pager.failing_orders(requests)
    assert not failed, f"requests fail: {failed[-1]}"

    problems = []
    for finding in findings(fleet.admin):
        if finding["severity"] != "info" and finding["code"] not in tolerated_codes:
            problems.append(f"{finding['code']}: {finding['message']}")
    assert not problems, " ".join(problems)

    usable = {node["metadata"]["name"]: _takes_pods(node) for node in fleet.items("nodes")}
    assert usable == {machine.name: True for machine in fleet.nodes}, f"nodes that take pods: {usable}"
    for workload in fleet.items("deployments,statefulsets,daemonsets -A"):
        assert _is_complete(workload), f"{workload['metadata']['name']} is incomplete: {workload['status']}"
    for volume in json.loads(fleet.admin.out("barque volume list -o json"))["volumes"]:
        assert volume["health"] in ("Local", "InSync"), volume
    moves = fleet.admin.out("barque rebalance --dry-run")
    assert "No pod needs to move" in moves, moves


def assert_chart_works(fleet: Fleet) -> None:
    """Checks the parts of the chart whose failure no request of the client shows."""
    last_report = fleet.get("cronjob report")["status"].get("lastSuccessfulTime")
    assert last_report, "the CronJob has never succeeded"
    age = time.time() - datetime.strptime(last_report, "%Y-%m-%dT%H:%M:%S%z").timestamp()
    assert age < REPORT_AGE_SECONDS_MAX, f"the CronJob last succeeded at {last_report}"

    replicas = fleet.get("deployment api")["spec"]["replicas"]
    assert replicas >= API_REPLICAS_MIN, f"the autoscaler leaves api with {replicas} replica(s)"

    # The database's server has no index page, so any answer is a 404.
    for app, expected in ("api", "404 Not Found"), ("web", "timed out"):
        answer = fleet.exec(f"deployment/{app}", "wget -T 5 -qO- http://db:8080/", check=False).output
        assert expected in answer, f"the policies give {app} this answer from the database: {answer}"


def _takes_pods(node: Object) -> bool:
    taints = [taint for taint in node["spec"].get("taints", []) if taint["key"] != DATABASE_TAINT]
    return is_ready(node) and not node["spec"].get("unschedulable") and not taints


def _is_complete(workload: Object) -> bool:
    status = workload["status"]
    if workload["kind"] == "DaemonSet":
        return bool(status.get("numberReady") == status.get("desiredNumberScheduled"))
    counts = {status.get(key, 0) for key in ("replicas", "readyReplicas", "updatedReplicas")}
    is_observed: bool = status.get("observedGeneration") == workload["metadata"]["generation"]
    return is_observed and counts == {workload["spec"]["replicas"]}
