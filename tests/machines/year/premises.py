"""The machines of the site, and what can happen to them physically."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from harness import s3
from harness.guest import Guest
from harness.machine import Machine
from harness.process import until
from harness.site import Site, on_each

DISK = "/var/lib/barque"
DISK_IMAGE = "/var/lib/disk.img"
# XFS gives backups their snapshots.
FORMAT_DISK = f"truncate --size 6G {DISK_IMAGE}; mkfs.xfs -q {DISK_IMAGE}"
# Every read and write is then beyond the end of the device.
KILL_DISK = f"""truncate --size 0 {DISK_IMAGE}
losetup --set-capacity $(losetup --noheadings --output NAME --associated {DISK_IMAGE})"""
FILLER = f"{DISK}/forgotten/core"
# Below the reserve of a master, which goes on running.
FREE_MIB_OF_A_FULL_DISK = 300
FILL_DISK = f"""mkdir -p $(dirname {FILLER})
free=$(df --block-size 1M --output=avail {DISK} | tail -n 1)
fallocate --length $((free - {FREE_MIB_OF_A_FULL_DISK}))M {FILLER}"""


def add_disk(machine: Machine, directory: str) -> None:
    """Gives a machine a disk of its own, which can fill up or die."""
    machine.run(f"{FORMAT_DISK}; echo '{DISK_IMAGE} {directory} xfs loop 0 0' >>/etc/fstab")
    machine.run(f"systemctl daemon-reload; mkdir -p {directory}; mount {directory}")


@dataclass(frozen=True)
class Repair:
    what: str
    # By `time.monotonic`.
    time: float
    action: Callable[[], object]


class Premises:
    def __init__(self, site: Site, package: Path, logs: Path) -> None:
        self.site = site
        self._logs = logs
        # The release that new machines get.
        self.package = package
        self.destroyed: set[str] = set()
        self.full_disks: set[str] = set()
        self.dead_disks: set[str] = set()
        self.is_store_reachable = True
        self._repairs: list[Repair] = []

    def deliver(self, *names: str) -> list[Machine]:
        """Boots new machines with the package installed. One of a destroyed machine's name takes its place."""
        for name in self.destroyed.intersection(names):
            self.site.discard(self.site.machine(name))
        machines = self.site.boot(*names)
        # A guest gets a disk only for its volumes, once it has joined.
        on_each([it for it in machines if not isinstance(it, Guest)], lambda machine: add_disk(machine, DISK))
        on_each(machines, lambda machine: machine.install(self.package))
        self.destroyed -= set(names)
        return machines

    def destroy(self, machines: list[Machine]) -> None:
        on_each(machines, self._save_journal)
        on_each(machines, Machine.power_cut)
        self.destroyed |= {machine.name for machine in machines}

    def discard(self, machine: Machine) -> None:
        """Removes a machine that has left its cluster."""
        self._save_journal(machine)
        self.site.discard(machine)

    def _save_journal(self, machine: Machine) -> None:
        """A later machine may have the same name."""
        end = time.strftime("%H%M%S", time.gmtime())
        (self._logs / f"{machine.name}-until-{end}.journal").write_text(machine.journal())

    def fill_disk(self, machine: Machine) -> None:
        machine.run(FILL_DISK)
        self.full_disks.add(machine.name)

    def clean_disk(self, machine: Machine) -> None:
        machine.run(f"rm {FILLER}")
        self.full_disks.remove(machine.name)

    def kill_disk(self, machine: Machine) -> None:
        machine.run(KILL_DISK)
        self.dead_disks.add(machine.name)

    def replace_disk(self, machine: Machine, shut_down: Callable[[], object]) -> None:
        """The disk is a file of the machine, so the new one is made first. The dead one stays mounted until the end."""
        machine.run(f"rm {DISK_IMAGE}; {FORMAT_DISK}")
        shut_down()
        until(f"{machine.name} to shut down", lambda: not machine.is_on(), timeout=600)
        machine.power_on()
        self.dead_disks.remove(machine.name)

    def set_store_reachable(self, is_reachable: bool) -> None:
        s3.set_reachable(self.site.network, is_reachable)
        self.is_store_reachable = is_reachable

    def repair_after(self, seconds: float, what: str, action: Callable[[], object]) -> None:
        """Schedules the end of a fault that somebody other than the operator repairs."""
        self._repairs.append(Repair(what, time.monotonic() + seconds, action))

    def make_due_repairs(self) -> None:
        for repair in [repair for repair in self._repairs if repair.time <= time.monotonic()]:
            self._repairs.remove(repair)
            repair.action()

    def faults(self) -> list[str]:
        return [
            *(repair.what for repair in self._repairs),
            *(f"{name} is destroyed" for name in self.destroyed),
            *(f"the disk of {name} is full" for name in self.full_disks),
            *(f"the disk of {name} is dead" for name in self.dead_disks),
        ]
