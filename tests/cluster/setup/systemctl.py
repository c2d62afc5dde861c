#!/usr/bin/env python3
"""A stand-in for systemctl and journalctl in test hosts. It runs Barque's two units as Type=notify, Restart=always.

State is in /run/units. Two files there inject faults:
  UNIT.args   extra arguments for the unit's command
  interrupt   the first time that a changing call is made, its caller is killed instead
"""

import os
import select
import signal
import socket
import subprocess
import sys
import time
from pathlib import Path

STATE = Path("/run/units")
UNITS = ("barque-master", "barque-node")
NO_RESTART = 3


def read(unit: str, key: str, default: str = "") -> str:
    try:
        return (STATE / f"{unit}.{key}").read_text() or default
    except FileNotFoundError:
        return default


def write(unit: str, key: str, value: object) -> None:
    draft = STATE / f"draft.{os.getpid()}"
    draft.write_text(str(value))
    draft.replace(STATE / f"{unit}.{key}")


def supervise(unit: str) -> None:
    role = unit.removeprefix("barque-")
    notify = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    name = f"{unit}-{os.getpid()}"
    notify.bind(f"\0{name}")
    while not read(unit, "stopping"):
        command = ["barque", role, "--config", f"/etc/barque/{role}.yaml", *read(unit, "args").split()]
        process = subprocess.Popen(command, env={**os.environ, "NOTIFY_SOCKET": f"@{name}"})
        write(unit, "pid", process.pid)
        terminated = False
        while process.poll() is None:
            if select.select([notify], [], [], 0.1)[0] and b"READY=1" in notify.recv(256):
                write(unit, "state", "active")
            if read(unit, "stopping") and not terminated:
                process.terminate()
                terminated = True
        write(unit, "pid", 0)
        if process.returncode == NO_RESTART:
            write(unit, "state", "failed")
            return
        if not terminated:
            write(unit, "state", "activating")
            time.sleep(1)
            write(unit, "restarts", int(read(unit, "restarts", "0")) + 1)
    write(unit, "state", "inactive")


def wait_while(unit: str, *states: str) -> None:
    while read(unit, "state") in states:
        time.sleep(0.05)


def start(unit: str, block: bool) -> None:
    if read(unit, "state") not in ("active", "activating"):
        write(unit, "stopping", "")
        write(unit, "restarts", 0)
        write(unit, "state", "activating")
        with (STATE / f"{unit}.log").open("a") as log:
            command = [sys.executable, "-S", __file__, "supervise", unit]
            subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)
    if block:
        wait_while(unit, "activating")


def stop(unit: str) -> None:
    write(unit, "stopping", "yes")
    wait_while(unit, "active", "activating")


def show(unit: str) -> None:
    print(f"LoadState={'loaded' if unit in UNITS else 'not-found'}")
    print(f"UnitFileState={read(unit, 'enabled', 'disabled')}")
    print(f"ActiveState={read(unit, 'state', 'inactive')}")
    print(f"MainPID={read(unit, 'pid', '0')}")
    print(f"NRestarts={read(unit, 'restarts', '0')}")


def change(verb: str, unit: str, flags: list[str]) -> None:
    if unit not in UNITS or verb not in ("enable", "disable", "start", "stop", "restart", "reset-failed"):
        sys.exit(f"unsupported: systemctl {verb} {unit}")
    if (STATE / "interrupt").exists() and not read(unit, f"interrupted-{verb}"):
        write(unit, f"interrupted-{verb}", "yes")
        os.kill(os.getppid(), signal.SIGKILL)
        return
    if verb in ("enable", "disable"):
        write(unit, "enabled", f"{verb}d")
    if verb in ("stop", "restart") or (verb == "disable" and "--now" in flags):
        stop(unit)
    if verb in ("start", "restart") or (verb == "enable" and "--now" in flags):
        start(unit, block="--no-block" not in flags)
    if verb == "reset-failed":
        write(unit, "restarts", 0)
        if read(unit, "state") == "failed":
            write(unit, "state", "inactive")


def main() -> None:
    flags = [word for word in sys.argv[1:] if word.startswith("-")]
    words = [word.removesuffix(".service") for word in sys.argv[1:] if word not in flags]
    if sys.argv[0].endswith("journalctl"):
        lines = int(next((word for word in words if word.isdigit()), "1000"))
        for unit in words:
            sys.stdout.writelines(read(unit, "log").splitlines(keepends=True)[-lines:] if unit in UNITS else [])
        return
    for unit in words[1:]:
        if words[0] == "supervise":
            supervise(unit)
        elif words[0] == "show":
            show(unit)
        else:
            change(words[0], unit, flags)


if __name__ == "__main__":
    main()
