"""Releases that pass every check before their trial, and then fail. Each one must take itself back."""

import time

from harness import webhook
from harness.fleet import Fleet
from harness.installation import (
    assert_on_release,
    running_releases,
    runs,
    service_starts,
)
from harness.lab import Lab
from harness.load import undisturbed
from harness.machine import Machine
from harness.manifests import Object
from harness.operations import Exit, Operations
from harness.process import until
from harness.releases import Fault, after
from harness.site import on_each

RETURN_SECONDS_TARGET = 600


def apply_bad_release(lab: Lab, fleet: Fleet, fault: Fault) -> tuple[Object, list[Machine]]:
    """Returns the operation after it has returned, and the machines whose services have restarted."""
    operations = lab.operations(fleet)
    old = fleet.release()
    package = operations.copy(lab.releases.deb(after(old), fault))
    before = on_each(fleet.nodes, service_starts)
    with webhook.enabled(fleet) as receiver:
        with undisturbed(lab, fleet, fault):
            start = time.monotonic()
            operation: Object = operations.run(f"upgrade apply {package}", Exit.RETURNED)["status"]
            seconds = time.monotonic() - start
            lab.measure(f"{fault}: from the command until all machines are back", seconds, RETURN_SECONDS_TARGET)
            assert operation["state"] == "returned" and operation["next"], operation
            assert_on_release(fleet.nodes, old)
            fleet.wait_healthy()
        receiver.await_finding(operation["reason"][:40])
    restarted = [machine for machine, starts in zip(fleet.nodes, before) if service_starts(machine) != starts]
    return operation, restarted


def assert_only_one_master_has_tried(fleet: Fleet, operation: Object, restarted: list[Machine]) -> None:
    assert len(restarted) == 1 and restarted[0] in fleet.masters, [machine.name for machine in restarted]
    assert restarted[0].name in operation["reason"], operation


def assert_log_has_the_fault(operation: Object) -> None:
    assert any("planted fault" in line for line in operation["log"]), operation


def test_exits_at_its_start(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet()
    operation, restarted = apply_bad_release(lab, fleet, "exit")
    assert_only_one_master_has_tried(fleet, operation, restarted)
    assert_log_has_the_fault(operation)


def test_exits_only_as_leader(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet()
    operation, restarted = apply_bad_release(lab, fleet, "exit-as-leader")
    assert_only_one_master_has_tried(fleet, operation, restarted)
    assert_log_has_the_fault(operation)


def test_computes_another_state(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet()
    operation, restarted = apply_bad_release(lab, fleet, "diverge")
    assert_only_one_master_has_tried(fleet, operation, restarted)
    assert "state" in operation["reason"], operation


def test_hangs(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet()
    operation, restarted = apply_bad_release(lab, fleet, "hang")
    assert_only_one_master_has_tried(fleet, operation, restarted)
    assert_log_has_the_fault(operation)


def test_exits_only_on_a_node_after_all_masters_have_passed(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet(nodes=2)
    operation, restarted = apply_bad_release(lab, fleet, "exit-as-node")
    (tried,) = [machine for machine in restarted if machine not in fleet.masters]
    assert restarted == [*fleet.masters, tried], [machine.name for machine in restarted]
    assert tried.name in operation["reason"], operation
    assert_log_has_the_fault(operation)


def await_unguarded_trial(lab: Lab, fleet: Fleet, operations: Operations) -> Machine:
    """Starts an upgrade, and returns the first master when its guard has ended."""
    new = after(fleet.release())
    operations.start(f"upgrade apply {operations.copy(lab.releases.deb(new))}")
    operations.await_condition("the first trial", lambda _: any(runs(master, new) for master in fleet.masters))
    (master,) = [master for master in fleet.masters if runs(master, new)]
    operations.await_condition(
        "the end of its guard", lambda _: not master.succeeds("systemctl is-active barque-maintenance")
    )
    return master


def test_freezes_after_its_guard_has_ended(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet()
    operations = lab.operations(fleet)
    old = fleet.release()
    master = await_unguarded_trial(lab, fleet, operations)

    start = time.monotonic()
    master.run("systemctl kill --kill-who=main --signal=STOP barque-master")
    operation = operations.await_state("returned")
    lab.measure("from the freeze until all machines are back", time.monotonic() - start, RETURN_SECONDS_TARGET)
    assert master.name in operation["reason"], operation
    assert_on_release(fleet.nodes, old)
    fleet.wait_healthy()


def test_exits_at_every_start_after_its_guard_has_ended(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet()
    operations = lab.operations(fleet)
    old = fleet.release()
    master = await_unguarded_trial(lab, fleet, operations)

    # Only a played release watches this file: see src/cli/machine/daemons/faults.rs.
    master.run("touch /run/barque-test-crash")
    operation = operations.await_state("returned")
    master.run("rm /run/barque-test-crash")
    assert master.name in operation["reason"], operation
    assert_log_has_the_fault(operation)
    assert_on_release(fleet.nodes, old)
    fleet.wait_healthy()


def test_stops_replicating_after_its_guard_has_ended(lab: Lab) -> None:
    """The process runs and satisfies its watchdog, but no order reaches it, as in a deadlock of one task."""
    lab.releases.require_development_build()
    fleet = lab.fleet()
    operations = lab.operations(fleet)
    old = fleet.release()
    master = await_unguarded_trial(lab, fleet, operations)

    start = time.monotonic()
    master.network.ip("link", "set", master.port, "nomaster")
    until("the installed release", lambda: running_releases(master) == {old}, timeout=RETURN_SECONDS_TARGET, every=2)
    master.network.plug(master.port)
    operation = operations.await_state("returned")
    lab.measure("from the stall until all machines are back", time.monotonic() - start, RETURN_SECONDS_TARGET)
    assert master.name in operation["reason"] and "no contact" in operation["reason"], operation
    assert_on_release(fleet.nodes, old)
    fleet.wait_healthy()
