"""Machines that lose power during an operation, or do not come back."""

import time

from harness import dpkg, firmware
from harness.fleet import Fleet
from harness.installation import (
    assert_on_release,
    installed_release,
    no_service_restarts,
    running_releases,
    runs,
)
from harness.lab import Lab
from harness.load import api_writes
from harness.machine import Machine
from harness.operations import Operations, happens_within, notes, row
from harness.process import until
from harness.releases import after

from .fleet_reboots import assert_nodes_are_released, cordoned

# Longer than a machine must be healthy before the next one stops.
WATCH_SECONDS = 45


def await_first_trial(operations: Operations, fleet: Fleet, release: str) -> Machine:
    operations.await_condition("the first trial", lambda _: any(runs(master, release) for master in fleet.masters))
    (master,) = [master for master in fleet.masters if runs(master, release)]
    return master


def cut_power_during_trial(operations: Operations, machine: Machine, old: str, new: str) -> None:
    operations.await_condition(f"the trial on {machine.name}", lambda _: runs(machine, new))
    machine.power_cut()
    machine.power_on()
    assert installed_release(machine) == old


def test_power_cuts_during_a_trial_and_during_dpkg_repeat_those_steps(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet()
    operations = lab.operations(fleet)
    old = fleet.release()
    new = after(old)
    with api_writes(lab, fleet, "power cuts"):
        operations.start(f"upgrade apply {operations.copy(lab.releases.deb(new))}")
        master = await_first_trial(operations, fleet, new)
        dpkg.stall_next_upgrade(master)
        cut_power_during_trial(operations, master, old, new)

        operations.await_condition("dpkg", lambda _: dpkg.is_stalled(master))
        master.power_cut()
        master.power_on()
        operations.await_state("succeeded")
        assert_on_release(fleet.nodes, new)


def test_a_second_power_cut_during_a_trial_returns_the_upgrade(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet()
    operations = lab.operations(fleet)
    old = fleet.release()
    new = after(old)
    with api_writes(lab, fleet, "two power cuts"):
        operations.start(f"upgrade apply {operations.copy(lab.releases.deb(new))}")
        master = await_first_trial(operations, fleet, new)
        for _ in range(2):
            cut_power_during_trial(operations, master, old, new)
        operation = operations.await_state("returned")
        assert master.name in operation["reason"], operation
        assert_on_release(fleet.nodes, old)


def test_a_release_that_hangs_is_reverted_without_a_quorum(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet()
    operations = lab.operations(fleet)
    old = fleet.release()
    new = after(old)
    with api_writes(lab, fleet, "hang and a dead master", keeps_quorum=False) as writes:
        operations.start(f"upgrade apply {operations.copy(lab.releases.deb(new, 'hang'))}")
        hanging = await_first_trial(operations, fleet, new)
        dead, survivor = [master for master in fleet.masters if master is not hanging]
        with no_service_restarts([survivor]):
            dead.power_cut()
            start = time.monotonic()
            until("the guard", lambda: running_releases(hanging) == {old}, timeout=operations.stuck_seconds, every=2)
            writes.await_more()
            lab.measure("hang and a dead master: until the quorum is back", time.monotonic() - start)
            dead.power_on()
            operations.await_state("returned")
        assert_on_release(fleet.nodes, old)


def test_no_further_master_reboots_while_another_one_is_dead(lab: Lab) -> None:
    fleet = lab.fleet()
    operations = lab.operations(fleet)
    leader = fleet.leader()
    first, dead = fleet.followers()
    with api_writes(lab, fleet, "reboot and a dead master", keeps_quorum=False) as writes:  # noqa: SIM117
        with firmware.watching([first, leader]) as power:
            with power.failing(first):
                assert operations.start(f"reboot {first.name} {leader.name}") == [first.name, leader.name]
                operations.await_condition("the first reboot", lambda _: power.rebooted())
                dead.power_cut()
            writes.await_more(timeout=180)
            operations.await_condition("the wait for the dead master", lambda now: dead.name in notes(now))
            assert not happens_within(WATCH_SECONDS, lambda: leader.name in power.rebooted())

            dead.power_on()
            operations.await_state("succeeded")
            assert power.rebooted() == [first.name, leader.name]
    assert_nodes_are_released(fleet)


def test_a_node_that_does_not_boot_is_skipped_on_request(lab: Lab) -> None:
    fleet = lab.fleet(nodes=2)
    operations = lab.operations(fleet)
    with firmware.watching(fleet.workers) as power:
        order = operations.start(f"reboot {' '.join(worker.name for worker in fleet.workers)}")
        broken, second = map(fleet.machine, order)
        with power.failing(broken):
            operations.await_condition("the first reboot", lambda _: power.rebooted())
            assert not happens_within(WATCH_SECONDS, lambda: second.name in power.rebooted())
            assert cordoned(fleet) == [broken.name]

            operation = operations.run(f"maintenance skip {broken.name}")["operation"]
            assert operation["state"] == "succeeded" and row(operation, broken)["step"] == "skipped", operation
        fleet.wait_healthy()
        assert power.rebooted() == order
    assert_nodes_are_released(fleet)
