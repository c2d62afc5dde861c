"""The arm64 programs under qemu-user."""

import json
from pathlib import Path

from fixtures.client import assert_client_works
from fixtures.emulation import enable_arm64
from fixtures.lab import Lab
from fixtures.master import Master
from fixtures.sandbox import TIMERS
from harness.process import until

SNAPSHOT_EVERY = 20
SNAPSHOTS_INSTALLED = "barque_raft_snapshots_installed_total"


def test_master_installs_a_snapshot_and_leads_two_x86_masters(lab: Lab) -> None:
    sandbox = lab.sandbox()
    enable_arm64(sandbox)
    first = Master(sandbox, "first", lab.release.program("amd64"), 7010)
    second = Master(sandbox, "second", lab.release.program("amd64"), 7020)
    arm = Master(sandbox, "arm", lab.release.program("arm64"), 7030)
    masters = [first, second, arm]
    for master in masters:
        master.configure(timers=TIMERS | {"snapshotEvery": SNAPSHOT_EVERY})

    def join(master: Master) -> None:
        master.configure(join={"masters": [first.api], "tokenFile": first.token_file("master")})
        master.start()

    first.start()
    join(second)
    write_past_snapshots(first, "from-x86")
    join(arm)
    assert arm.get("--raw /version")["platform"] == "linux/arm64"
    assert arm.metric(SNAPSHOTS_INSTALLED) >= 1
    until("three voters", lambda: all(master.metric("barque_raft_voters") == 3 for master in masters))
    assert_agreement(masters)

    # Only the arm64 master has the whole log afterwards, so only it can be elected.
    second.stop()
    write_past_snapshots(arm, "through-arm")
    first.stop()
    second.start()
    assert arm.metric("barque_raft_leader") == 1
    assert second.metric(SNAPSHOTS_INSTALLED) >= 1, "the x86-64 master has not read an arm64 snapshot"
    first.start()

    # The controllers run on the leader.
    second.kubectl("create deployment web --image=web:1 --replicas=3")
    until("the Deployment's pods", lambda: len(first.get("pods -o json")["items"]) == 3)
    assert_agreement(masters)
    assert arm.metric("barque_raft_leader") == 1
    for master in masters:
        for name in "from-x86", "through-arm":
            password = master.kubectl(f"get secret {name} -o go-template='{{{{.data.password|base64decode}}}}'")
            assert password == f"pä$$ {name}"


def test_client_answers(lab: Lab) -> None:
    sandbox = lab.sandbox()
    enable_arm64(sandbox)
    sandbox.start_cluster(lab.release.program("amd64"))
    client = lab.release.client("linux-arm64")
    assert_is_arm64(client)
    assert_client_works(sandbox, str(client))


def assert_is_arm64(program: Path) -> None:
    with open(program, "rb") as file:
        machine = file.read(20)[18:]
    assert machine == b"\xb7\x00", f"{program} is not an ELF file for arm64"


def write_past_snapshots(master: Master, name: str) -> None:
    """Creates a Secret, and then enough objects that the log no longer has it."""
    secret = {"kind": "Secret", "metadata": {"name": name}, "stringData": {"password": f"pä$$ {name}"}}
    fillers = [{"kind": "ConfigMap", "metadata": {"name": f"{name}-{number}"}} for number in range(5 * SNAPSHOT_EVERY)]
    items = [item | {"apiVersion": "v1"} for item in [secret, *fillers]]
    objects = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    master.kubectl("create --validate=false -f -", stdin=objects.encode())


def assert_agreement(masters: list[Master]) -> None:
    """Asserts that all masters have the same chain of changes, and that each finds its state's digest in the others."""

    def chains_at_one_revision() -> set[str]:
        statuses = [master.get("--raw /barque/v1/status") for master in masters]
        assert len({status["revision"] for status in statuses}) == 1, statuses
        return {status["chain"] for status in statuses}

    assert len(until("one revision on all masters", chains_at_one_revision)) == 1
    for master in masters:
        await_comparisons(master)
        master.assert_no_damage()


def await_comparisons(master: Master) -> None:
    """Waits for a round that began after this call, and in which a quorum had the master's digest."""
    counter = "barque_state_comparisons_total"
    before = master.metric(counter)
    until(f"{master.name} to compare its digest", lambda: master.metric(counter) >= before + 2, every=1)
