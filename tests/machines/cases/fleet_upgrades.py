"""`barque upgrade apply` with a good release."""

import hashlib
import json
import time

from harness import dpkg
from harness.installation import (
    assert_on_release,
    installed_release,
    runs,
    service_starts,
)
from harness.lab import Lab
from harness.load import api_writes, undisturbed
from harness.operations import Exit, row
from harness.process import until
from harness.releases import after
from harness.site import on_each

AUDIT_LOG = "/var/lib/barque/master/audit.log"


def test_one_command_upgrades_all_machines_and_restarts_no_container(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet(nodes=2)
    operations = lab.operations(fleet)
    new = after(fleet.release())
    package = lab.releases.deb(new)
    path = operations.copy(package)
    fleet.admin.run("barque user add alice --role cluster-admin --to alice")
    with undisturbed(lab, fleet, "upgrade"):
        start = time.monotonic()
        operation = operations.run(f"upgrade apply {path} --kubeconfig alice")["status"]
        lab.measure(f"upgrade: one command for {len(fleet.nodes)} machines", time.monotonic() - start)
        assert [operation[key] for key in ("state", "release", "startedBy")] == ["succeeded", new, "alice"], operation
        assert_on_release(fleet.nodes, new)
    assert all(new in node["status"]["nodeInfo"]["kubeletVersion"] for node in fleet.items("nodes"))

    digest = hashlib.sha256(package.read_bytes()).hexdigest()
    lines = on_each(fleet.masters, lambda master: master.out(f"grep {digest} {AUDIT_LOG} || true"))
    users = {json.loads(line)["user"]["username"] for text in lines for line in text.splitlines()}
    assert "alice" in users, f"the audit log has the digest only for {users}"

    assert not operations.run(f"upgrade apply {path}")["operation"], "the same release was applied again"
    # The services still run the staged files. They must also start from the installed ones.
    machine = fleet.followers()[0]
    machine.run("systemctl restart barque-master barque-node")
    assert_on_release([machine], new)
    fleet.wait_healthy()


def test_cancel_returns_the_machines_that_have_passed(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet()
    operations = lab.operations(fleet)
    old = fleet.release()
    new = after(old)
    with api_writes(lab, fleet, "cancel"):
        operations.start(f"upgrade apply {operations.copy(lab.releases.deb(new))}")
        operations.await_condition("two masters on trial", lambda _: sum(runs(one, new) for one in fleet.masters) == 2)
        assert {installed_release(machine) for machine in fleet.nodes} == {old}

        operation = operations.run("maintenance cancel")["operation"]
        assert operation["state"] == "cancelled", operation
        assert_on_release(fleet.nodes, old)


def test_a_closed_command_a_dead_node_a_new_node_and_the_lock_of_dpkg(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet(nodes=2)
    operations = lab.operations(fleet)
    old = fleet.release()
    new = after(old)
    path = operations.copy(lab.releases.deb(new))
    busy, dead = fleet.workers
    dead.power_cut()
    until("the node to be missed", lambda: "NotReady" in fleet.kubectl(f"get node {dead.name}").stdout)

    operation = operations.start_and_close(f"upgrade apply {path}", "KILL")
    assert row(operation, dead)["step"] == "skipped" and row(operation, dead)["note"], operation
    for command in f"upgrade apply {path}", f"reboot {busy.name}":
        assert not operations.run(command, Exit.REFUSED)["operation"]

    operations.await_condition("the first trial", lambda _: any(runs(master, new) for master in fleet.masters))
    with dpkg.locked(busy):
        newcomer = fleet.add_node(lab.releases.deb(old))
        operations.await_condition("the wait for dpkg", lambda now: "lock" in (row(now, busy)["note"] or ""))
        assert runs(busy, new) and installed_release(busy) == old
        starts = service_starts(busy)
    operations.await_state("succeeded")
    assert service_starts(busy) == starts, "the installation has restarted the agent"
    assert_on_release([*fleet.masters, busy, newcomer], new)

    dead.power_on()
    fleet.wait_healthy()
    assert_on_release([dead], old)
    assert operations.start(f"upgrade apply {path}") == [dead.name]
    operations.await_state("succeeded")
    assert_on_release([dead], new)
    fleet.remove_last_node()
