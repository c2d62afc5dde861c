"""The commands of docs/operate/upgrades.md, in the life of a cluster that was founded with release 0.4.0."""

import re

from harness import firmware
from harness.fleet import Fleet
from harness.installation import assert_on_release
from harness.lab import Lab
from harness.load import api_writes, no_container_restarts
from harness.manual import manual, manual_blocks
from harness.operations import Exit, Operations
from harness.process import Result, until
from harness.releases import after

from .upgrade import RELEASE_0_4_0

GUIDE = "operate/upgrades.md"
BROKEN_HOOK = "/etc/dpkg/dpkg.cfg.d/broken-hook"


def follow(operations: Operations, heading: str, expected: Exit = Exit.SUCCESS) -> Result:
    result = operations.attempt(f"cd /root/packages\n{manual(GUIDE, heading)}")
    assert result.status == expected, f"{heading}: exit status {result.status}\n{result.output}"
    return result


def upgrade_by_hand(lab: Lab, fleet: Fleet) -> None:
    check, install = manual_blocks(GUIDE, "Upgrade by hand")
    for _ in fleet.nodes:
        advice = until("the next step", lambda: fleet.admin.out(check))
        (name,) = re.findall(r"Next: install release \S+ on (\w+)", advice)
        machine = fleet.machine(name)
        machine.write(f"/root/{lab.package.name}", lab.package.read_bytes())
        machine.run(install)
        fleet.wait_healthy()
    until("the last step", lambda: "Next: barque upgrade finish" in fleet.admin.out(check))


def test_from_the_last_manual_upgrade_to_the_schedule(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet_from(lab.releases.released_deb(RELEASE_0_4_0.commit), nodes=1)
    operations = lab.operations(fleet)
    node = fleet.workers[0]
    new = after(lab.releases.version)
    operations.copy(lab.releases.deb(new))
    fleet.start_web()

    with no_container_restarts(lab, fleet, "guide"):
        fleet.admin.install(lab.package)
        for heading in "Upgrade a cluster", "Reboot machines":
            assert "one machine at a time" in follow(operations, heading, Exit.ERROR).stderr
        upgrade_by_hand(lab, fleet)
        assert_on_release(fleet.nodes, lab.releases.version)
        follow(operations, "Finish the upgrade")
        assert "upgrade-unfinished" not in fleet.admin.out("barque status -o json")

        node.write(BROKEN_HOOK, "pre-invoke=false\n")
        halted = follow(operations, "Upgrade a cluster", Exit.HALTED).stdout
        assert node.name in halted and "barque maintenance resume" in halted, halted
        node.run(f"rm {BROKEN_HOOK}")
        assert f"The upgrade to {new} has succeeded" in follow(operations, "When an operation halts").stdout
        assert_on_release(fleet.nodes, new)

    with api_writes(lab, fleet, "guide"), firmware.watching(fleet.nodes) as power:
        follow(operations, "Reboot machines")
        assert sorted(power.rebooted()) == [machine.name for machine in fleet.nodes]
    assert_on_release(fleet.nodes, new)

    follow(operations, "Schedule reboots")
    assert "03:00 UTC" in fleet.admin.out("barque reboot schedule")
    fleet.admin.run("barque reboot schedule --remove")
