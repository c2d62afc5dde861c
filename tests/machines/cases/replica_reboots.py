"""A database on a replicated volume, while `barque reboot` reboots both of its nodes."""

import itertools
import re
import time

from harness import firmware
from harness.lab import Lab
from harness.machine import Machine
from harness.manifests import Object

from .disaster import PSQL
from .replica_failures import query, start_database

# An emulated guest boots in minutes.
STUCK_SECONDS = 900


def has_outdated_copy(node: Machine) -> bool:
    """Whether DRBD itself, on a node that is up, says that its copy lacks writes."""
    return bool(re.search(r" ds:(Inconsistent|Outdated)/", node.out("cat /proc/drbd")))


def test_postgresql_keeps_every_row_and_a_current_copy_in_a_round_of_reboots(lab: Lab) -> None:
    cluster = lab.replicas()
    claim = start_database(cluster)
    claim.await_health()
    operations = lab.operations(cluster)
    operations.stuck_seconds = STUCK_SECONDS
    numbers = itertools.count(1)
    acknowledged: list[int] = []
    samples: list[Object] = []
    outdated: set[str] = set()

    def write_and_sample(operation: Object) -> bool:
        samples.append(claim.copies())
        for node, other in itertools.permutations(cluster.nodes):
            if not other.is_on() and has_outdated_copy(node):
                outdated.add(node.name)
        number = next(numbers)
        insert = (
            f"timeout 30 kubectl -n {cluster.namespace} exec db-0 -- {PSQL} -c 'INSERT INTO rows VALUES ({number})'"
        )
        if cluster.admin.succeeds(insert):
            acknowledged.append(number)
        return bool(operation["state"] == "succeeded")

    start = time.monotonic()
    with firmware.watching(cluster.nodes) as power:
        order = operations.start(f"reboot {' '.join(node.name for node in cluster.nodes)} --allow-downtime")
        operations.await_condition("the end of the round", write_and_sample)
        assert power.rebooted() == order
    lab.measure("replicas: reboots of both nodes", time.monotonic() - start)
    assert claim.copies()["health"] == "InSync", "the round has ended before the volume was in sync"

    stored = set(map(int, query(cluster, "SELECT number FROM rows").split()))
    lost = [number for number in acknowledged if number not in stored]
    unprotected = [sample for sample in samples if not sample["current"]]
    lab.measure(f"replicas: of {len(acknowledged)} acknowledged rows, lost", len(lost), 0, unit="")
    lab.measure(f"replicas: of {len(samples)} samples, without a current copy", len(unprotected), 0, unit="")
    assert len(acknowledged) >= 5, "the database has hardly served during the round"
    assert not lost, lost
    assert not unprotected, unprotected[:3]
    assert not outdated, f"the only copy that was up, on {outdated}, was not current"
