"""`barque reboot` and its schedule."""

import time

from harness import firmware, shop
from harness.fleet import Fleet
from harness.lab import Lab
from harness.load import api_writes, shop_requests
from harness.machine import Machine
from harness.operations import Exit, happens_within, names, row
from harness.process import until
from harness.site import on_each

REQUIRE_REBOOT = "touch /run/reboot-required"
MARKS = "barque.io/rebooting", "barque.io/cordoned-by-maintenance"


def cordoned(fleet: Fleet) -> list[str]:
    return [node["metadata"]["name"] for node in fleet.items("nodes") if node["spec"].get("unschedulable")]


def assert_nodes_are_released(fleet: Fleet) -> None:
    assert not (left := cordoned(fleet)), f"{left} are still cordoned"
    for node in fleet.items("nodes"):
        assert not set(MARKS) & set(node["metadata"].get("annotations", {})), node["metadata"]


def test_one_command_reboots_all_machines_and_fails_no_request(lab: Lab) -> None:
    fleet = lab.fleet(nodes=2)
    operations = lab.operations(fleet)
    boots = on_each(fleet.nodes, Machine.boot_id)
    with (
        shop_requests(lab, fleet, "reboots"),
        api_writes(lab, fleet, "reboots"),
        firmware.watching(fleet.nodes) as power,
    ):
        # Only `orders` has a local volume.
        refused = operations.run("reboot --all", Exit.REFUSED)
        (outage,) = refused["preview"]["outages"]
        assert "orders" in outage and not refused["operation"], refused

        start = time.monotonic()
        operation = operations.run("reboot --all --allow-downtime")["status"]
        lab.measure(f"reboots: one command for {len(fleet.nodes)} machines", time.monotonic() - start)
        assert operation["state"] == "succeeded", operation

        rebooted = power.rebooted()
        assert sorted(rebooted) == sorted(machine.name for machine in fleet.nodes), rebooted
        assert set(rebooted[:3]) == {master.name for master in fleet.masters}, rebooted
        assert not set(boots) & set(on_each(fleet.nodes, Machine.boot_id))
        assert_nodes_are_released(fleet)
        fleet.ready_pods("orders", 1)
        until("the rebalancing", lambda: max(shop.placement(fleet, "api", 3)) == 1)


def test_the_leader_reboots_itself_after_the_command_was_closed(lab: Lab) -> None:
    fleet = lab.fleet()
    operations = lab.operations(fleet)
    leader = fleet.leader()
    other = fleet.followers()[0]
    fleet.kubectl(f"cordon {leader.name}")
    with api_writes(lab, fleet, "reboot of the leader"), firmware.watching(fleet.nodes) as power:
        started = operations.start_and_close(f"reboot {leader.name}", "INT")
        second = operations.run(f"reboot {other.name}", Exit.REFUSED)
        assert any("barque maintenance" in text for text in second["preview"]["refusals"]), second
        operation = operations.run("maintenance status --follow")["operation"]
        assert (operation["id"], operation["state"]) == (started["id"], "succeeded"), operation
        assert power.rebooted() == [leader.name]
    # The firmware would also start a machine that has powered off.
    assert "reboot.target" in leader.out("journalctl --boot -1 --output cat --lines 50")
    assert cordoned(fleet) == [leader.name], "an administrator's cordon must stay"
    fleet.kubectl(f"uncordon {leader.name}")
    assert_nodes_are_released(fleet)


def test_the_schedule_reboots_only_machines_that_ask_and_only_in_its_window(lab: Lab) -> None:
    fleet = lab.fleet(nodes=1)
    operations = lab.operations(fleet)
    node = fleet.workers[0]
    with firmware.watching(fleet.nodes) as power:
        assert not operations.run("reboot --all --if-required")["operation"]
        node.run(REQUIRE_REBOOT)
        preview = operations.run("reboot --all --if-required --dry-run")["preview"]
        assert names(preview["machines"]) == [node.name], preview

        last = operations.current().get("id")
        opens = time.gmtime(time.time() + 90)
        status = operations.run(f"reboot schedule '{opens.tm_min} {opens.tm_hour} * * *' --for 20m")
        assert status["window"] == time.strftime("%Y-%m-%dT%H:%M:00Z", opens), status
        until("the window to open", lambda: operations.current().get("id") != last, every=2)
        operation = operations.await_state("succeeded")
        assert operation["startedAt"][:19] >= status["window"][:19], operation
        assert operation["startedBy"] is None and row(operation, node)["isFinished"], operation
        assert not happens_within(10, lambda: operations.current()["id"] != operation["id"]), "a second round began"
        assert power.rebooted() == [node.name]
    assert operations.run("reboot schedule --remove")["schedule"] is None
    assert_nodes_are_released(fleet)
