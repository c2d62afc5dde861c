"""Starts machines again after they have rebooted themselves. Without it, `systemctl reboot` leaves a test machine off."""

import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass

from .machine import Machine
from .process import until


@dataclass(frozen=True)
class Shutdown:
    machine: Machine
    # By `time.monotonic`.
    time: float


class Firmware:
    def __init__(self) -> None:
        self.shutdowns: list[Shutdown] = []
        self._broken: set[str] = set()
        self._ended = threading.Event()

    def rebooted(self) -> list[str]:
        """The names of the machines that have shut down, in that order."""
        return [shutdown.machine.name for shutdown in self.shutdowns]

    @contextmanager
    def failing(self, machine: Machine) -> Iterator[None]:
        """A machine that shuts down during the block does not boot before its end."""
        self._broken.add(machine.name)
        yield
        self._broken.remove(machine.name)
        until(f"{machine.name} to boot", lambda: machine.out(machine.readiness_probe), timeout=900)

    def _watch(self, machine: Machine) -> None:
        is_waiting = False
        while not self._ended.wait(0.1):
            if not is_waiting and not machine.is_on():
                self.shutdowns.append(Shutdown(machine, time.monotonic()))
                # Otherwise its network interface would go on answering.
                machine.power_cut()
                is_waiting = True
            if is_waiting and machine.name not in self._broken:
                machine.power_on()
                is_waiting = False


@contextmanager
def watching(machines: list[Machine]) -> Iterator[Firmware]:
    """Boots these machines whenever they have shut down. The block must not cut their power."""
    firmware = Firmware()
    pool = ThreadPoolExecutor(max_workers=len(machines))
    watchers = [pool.submit(firmware._watch, machine) for machine in machines]
    try:
        yield firmware
    finally:
        firmware._ended.set()
        # Raises the error of a failed boot, which explains any error of the block.
        for watcher in watchers:
            watcher.result()
        pool.shutdown()
