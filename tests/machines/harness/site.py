"""A named set of machines on one network. Sets are independent of each other."""

import re
import shutil
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path
from typing import TypeVar

from . import root
from .guest import Arm64Guest, BareGuest, Guest
from .machine import Machine
from .namespaces import NamespaceMachine
from .network import Network
from .process import Failure, host, join_workers

T = TypeVar("T")
SITES = root.CACHE / "sites"
# The machines of `fleet.py`, which have 192.168.50.30…36.
FLEET = "workstation", "master1", "master2", "master3", "node1", "node2", "node3"


def on_each(machines: Iterable[Machine], action: Callable[[Machine], T]) -> list[T]:
    """Runs an action on machines in parallel."""
    pool = ThreadPoolExecutor(max_workers=8)
    try:
        futures = [pool.submit(action, machine) for machine in machines]
        wait(futures)
        return [future.result() for future in futures]
    finally:
        # After Ctrl-C the clean-up must not wait for an action's deadline.
        pool.shutdown(wait=False)


class Site:
    def __init__(self, name: str) -> None:
        if not re.fullmatch(r"[a-z0-9-]+", name):
            raise Failure(f"invalid name {name!r}: use lower-case letters, digits and dashes")
        self.name = name
        self.directory = SITES / name
        self.network = Network(name)
        self.has_lean_guests = False

    def machine(self, name: str) -> Machine:
        """Returns a machine, whether it exists or not. `m0`…`m9` have 192.168.50.10…19, and guests follow."""
        if re.fullmatch(r"m[0-9]", name):
            return NamespaceMachine(self.network, name, 10 + int(name[1]), self.directory / name)
        if name in FLEET:
            return NamespaceMachine(self.network, name, 30 + FLEET.index(name), self.directory / name)
        if re.fullmatch(r"guest[12]?", name):
            guest = Guest(self.network, name, 20 + int(name[5:] or 0), self.directory / name)
            guest.is_lean = self.has_lean_guests
            return guest
        if re.fullmatch(r"bare[12]", name):
            return BareGuest(self.network, name, 22 + int(name[4]), self.directory / name)
        if name == "arm64":
            return Arm64Guest(self.network, name, 25, self.directory / name)
        raise Failure(
            f"invalid machine {name!r}: use m0 to m9, guest, guest1, guest2, bare1, bare2, arm64 or one of {FLEET}"
        )

    def machines(self) -> list[Machine]:
        return [self.machine(path.name) for path in sorted(self.directory.glob("*")) if path.is_dir()]

    def boot(self, *names: str) -> list[Machine]:
        """Starts machines. Those that do not exist are created, with Docker and the test image but without Barque."""
        root.debian()
        if not self.directory.exists():
            self.directory.mkdir(parents=True)
            self.network.create()

        def boot(machine: Machine) -> Machine:
            new = not machine.directory.exists()
            if new:
                machine.create()
            machine.power_on()
            if new:
                machine.load_image()
            return machine

        return on_each(map(self.machine, names), boot)

    def save_logs(self, directory: Path) -> list[str]:
        """Saves the machines' consoles and journals, and returns Barque's last warnings."""
        excerpt = []
        for machine in self.machines():
            if machine.console.exists():
                shutil.copy(machine.console, directory / f"{machine.name}.console")
            journal = machine.journal()
            (directory / f"{machine.name}.journal").write_text(journal)
            own = [line for line in journal.splitlines() if "barque[" in line]
            warnings = [line for line in own if "WARN" in line or "ERROR" in line]
            excerpt += [line[:240] for line in warnings[-2:]]
        return excerpt

    def discard(self, machine: Machine) -> None:
        machine.power_cut()
        host("rm", "-rf", "--one-file-system", machine.directory)

    def remove(self) -> None:
        # Actions that were interrupted end with their machines, and may have created more until then.
        for machine in self.machines():
            machine.power_cut()
        join_workers()
        for machine in self.machines():
            self.discard(machine)
        self.network.remove()
        host("rm", "-rf", "--one-file-system", self.directory)


def remove_abandoned_sites() -> None:
    """Cleans up after runs that were killed outright."""
    for path in SITES.glob("run-[0-9]*"):
        if not Path("/proc", path.name.removeprefix("run-")).exists():
            Site(path.name).remove()
