"""Rolling reboots and upgrades, as an administrator starts and watches them."""

import json
import shlex
import time
from collections.abc import Callable
from enum import IntEnum
from pathlib import Path

from .cluster import Cluster
from .machine import Machine
from .manifests import Object
from .process import Failure, Result, spawn, until

# An operation is stuck if it shows no change for longer than a guard waits for a release that hangs.
STUCK_SECONDS = 330
OPERATION_SECONDS_MAX = 3600
JOURNAL = "journalctl --no-pager --merge --output short --lines 12 --unit 'barque*' | cut -c-300"


class Exit(IntEnum):
    """The exit status of `barque reboot`, `upgrade apply` and `maintenance`."""

    SUCCESS = 0
    ERROR = 1
    REFUSED = 3
    HALTED = 4
    RETURNED = 5


def row(operation: Object, machine: Machine) -> Object:
    """Returns a machine's row in the table of an operation."""
    rows: list[Object] = [entry for entry in operation["machines"] if entry["name"] == machine.name]
    assert len(rows) == 1, f"{machine.name} has {len(rows)} rows in {operation}"
    return rows[0]


def names(rows: list[Object]) -> list[str]:
    return [entry["name"] for entry in rows]


def notes(operation: Object) -> str:
    """All that the machines of an operation wait for."""
    return "\n".join(entry["note"] or "" for entry in operation["machines"])


def happens_within(seconds: float, has_happened: Callable[[], object]) -> bool:
    """Returns whether something that must not happen happens within that time."""
    end = time.monotonic() + seconds
    until("the end of the watch", lambda: has_happened() or time.monotonic() > end, timeout=2 * seconds, every=2)
    return bool(has_happened())


def is_advancing(operation: Object) -> bool:
    return operation["state"] in ("running", "returning")


class Operations:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.stuck_seconds = STUCK_SECONDS

    def copy(self, *packages: Path) -> str:
        """Copies packages to where commands run, in place of earlier ones. Returns their paths there."""
        admin = self._cluster.admin
        admin.run("rm -rf /root/packages")
        paths = [f"/root/packages/{package.name}" for package in packages]
        for package, path in zip(packages, paths, strict=True):
            admin.write(path, package.read_bytes())
        return shlex.join(paths)

    def attempt(self, script: str) -> Result:
        """Runs a script that follows operations, whatever its exit status. Fails if its progress lines stop."""
        admin = self._cluster.admin
        progress = admin.directory / "progress.log"
        progress.write_text("")
        process = spawn(admin.command(f"set -e; exec >/root/answer\n{script}"), progress)

        def has_ended_or_is_stuck() -> bool:
            return process.poll() is not None or time.time() - progress.stat().st_mtime > self.stuck_seconds

        until(f"the end of {script}", has_ended_or_is_stuck, timeout=OPERATION_SECONDS_MAX, every=0.2)
        lines = progress.read_text(errors="replace")
        status = process.poll()
        if status is None:
            raise Failure(f"{script}: no progress for {self.stuck_seconds} s\n{lines}")
        return Result(status, admin.out("cat /root/answer"), lines)

    def run(self, command: str, expected: Exit = Exit.SUCCESS) -> Object:
        """Runs a command of `barque` to its end, and returns its JSON output."""
        result = self.attempt(f"barque {command} -o json")
        if result.status != expected:
            raise Failure(
                f"barque {command}: exit status {result.status} instead of {expected:d}\n{result.stderr}{result.stdout}"
            )
        answer: Object = json.loads(result.stdout)
        return answer

    def start_and_close(self, command: str, signal: str) -> Object:
        """Runs a command until its operation has started, ends it with a signal, and returns the operation."""
        admin = self._cluster.admin
        last = self.current().get("id")
        admin.run(f"systemd-run --collect --unit barque-command --setenv HOME=/root barque {command}")

        def is_running() -> bool:
            return admin.succeeds("systemctl is-active barque-command")

        until("the operation to start", lambda: self.current().get("id") != last or not is_running())
        assert is_running(), admin.out("journalctl --unit barque-command --output cat --lines 30")
        admin.run(f"systemctl kill --signal {signal} barque-command")
        until("the command to end", lambda: not is_running())
        return self.current()

    def start(self, command: str) -> list[str]:
        """Starts an operation, and returns its machines in their order."""
        answer = self.run(f"{command} --detach")
        assert answer["operation"], f"barque {command} has started nothing: {answer}"
        return names(answer["preview"]["machines"])

    def status(self) -> Object:
        output = until(
            "the status of maintenance", lambda: self._cluster.admin.out("barque maintenance status -o json")
        )
        status: Object = json.loads(output)
        return status

    def current(self) -> Object:
        """The present or last operation, or {}."""
        return self.status()["operation"] or {}

    def await_condition(self, what: str, holds: Callable[[Object], object]) -> Object:
        """Waits until a condition holds. Fails as soon as the operation has halted or ended, or is stuck."""
        operation: Object = {}
        changed_at = time.monotonic()
        is_met = False

        def is_decided() -> bool:
            nonlocal operation, changed_at, is_met
            latest = self.current()
            if latest != operation:
                operation = latest
                changed_at = time.monotonic()
            is_met = bool(holds(operation))
            return is_met or not is_advancing(operation) or time.monotonic() - changed_at > self.stuck_seconds

        until(what, is_decided, timeout=OPERATION_SECONDS_MAX, every=2)
        state = "stuck" if is_advancing(operation) else operation["state"]
        assert is_met, f"the operation is {state} before {what}: {operation['reason']}\n{notes(operation)}"
        return operation

    def await_state(self, state: str) -> Object:
        return self.await_condition(f"the state {state}", lambda operation: operation["state"] == state)

    def describe(self) -> str:
        """The status of the operation, and the last log lines of each machine."""
        machines = dict.fromkeys(self._cluster.masters + self._cluster.nodes)
        parts = [f"{machine.name}:\n{output_of(machine, JOURNAL)}" for machine in machines]
        if any(master.is_on() for master in self._cluster.masters):
            parts.append(output_of(self._cluster.admin, "barque maintenance status"))
        return "\n".join(parts)


def output_of(machine: Machine, script: str) -> str:
    try:
        return machine.run(script, check=False, timeout=30).output.rstrip()
    except Failure as error:
        return str(error)
