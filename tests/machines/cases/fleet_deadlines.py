"""Reboots that halt when a wait has reached its real deadline. The machines are idle meanwhile."""

import json
import time

from harness import firmware, manifests, shop
from harness.fleet import Fleet
from harness.lab import Lab
from harness.machine import Machine
from harness.manifests import Object
from harness.operations import happens_within
from harness.process import until
from harness.site import on_each

from .fleet_reboots import REQUIRE_REBOOT, assert_nodes_are_released, cordoned

DEADLINE_SECONDS_MAX = 22 * 60
# Longer than the schedule waits between two attempts.
WATCH_SECONDS = 90


def assert_halt_is_a_finding(fleet: Fleet, operation: Object) -> None:
    assert "barque maintenance" in operation["next"], operation
    findings = json.loads(fleet.admin.run("barque status -o json", check=False).stdout)["findings"]
    assert any(operation["reason"][:40] in finding["message"] for finding in findings), findings


def preferring(node: Machine, workload: Object) -> Object:
    here = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node.name]}]}
    preferred = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": here}]}
    workload["spec"]["template"]["spec"]["affinity"] = {"nodeAffinity": preferred}
    return workload


def test_a_budget_that_blocks_halts_the_reboot_and_is_named(lab: Lab) -> None:
    fleet = lab.fleet(nodes=1)
    operations = lab.operations(fleet)
    operations.stuck_seconds = DEADLINE_SECONDS_MAX
    node = fleet.workers[0]
    # A budget that blocks beforehand is refused. `orders` is evicted last, so it gets one while `slow` moves.
    slow = shop.workload("Deployment", "slow", 1, f"sleep 30; echo >/www/index.html; httpd -h /www; {manifests.IDLE}")
    fleet.apply(preferring(node, slow), preferring(node, shop.orders()))
    pods = {app: fleet.ready_pods(app, 1)[0] for app in ("slow", "orders")}
    assert {pod["spec"]["nodeName"] for pod in pods.values()} == {node.name}

    with firmware.watching(fleet.nodes) as power:
        operations.start(f"reboot {node.name} --allow-downtime")
        operations.await_condition("the cordon", lambda _: cordoned(fleet))
        fleet.kubectl("create poddisruptionbudget keep-orders --selector app=orders --min-available 1")
        start = time.monotonic()
        operation = operations.await_state("halted")
        lab.measure("a budget blocks, until the reboot halts", time.monotonic() - start, target=16 * 60)
        assert "keep-orders" in operation["reason"], operation
        assert_halt_is_a_finding(fleet, operation)
        until("the node to be uncordoned", lambda: not cordoned(fleet))
        assert fleet.ready_pods("orders", 1)[0]["metadata"]["uid"] == pods["orders"]["metadata"]["uid"]
        assert not power.rebooted()

        fleet.kubectl("delete poddisruptionbudget keep-orders")
        operations.run("maintenance resume")
        assert power.rebooted() == [node.name]
    assert_nodes_are_released(fleet)


def test_a_machine_that_does_not_boot_halts_the_schedule_until_it_is_resumed(lab: Lab) -> None:
    fleet = lab.fleet(nodes=2)
    operations = lab.operations(fleet)
    operations.stuck_seconds = DEADLINE_SECONDS_MAX
    broken, second = fleet.workers
    on_each(fleet.workers, lambda worker: worker.run(REQUIRE_REBOOT))
    with firmware.watching(fleet.nodes) as power:
        with power.failing(broken):
            last = operations.current().get("id")
            # A new window opens every minute.
            operations.run("reboot schedule '* * * * *' --for 2h")
            until("the window to open", lambda: operations.current().get("id") != last, every=2)
            operations.await_condition("the first reboot", lambda _: power.rebooted())
            start = time.monotonic()
            operation = operations.await_state("halted")
            lab.measure("a machine does not boot, until the reboot halts", time.monotonic() - start, target=21 * 60)
            assert broken.name in operation["reason"], operation
            assert_halt_is_a_finding(fleet, operation)

        fleet.wait_healthy()
        assert not happens_within(WATCH_SECONDS, lambda: second.name in power.rebooted())
        assert operations.run("maintenance resume")["operation"]["id"] == operation["id"]
        assert power.rebooted() == [broken.name, second.name]
    operations.run("reboot schedule --remove")
    assert_nodes_are_released(fleet)
