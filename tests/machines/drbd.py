#!/usr/bin/env python3
"""Runs the scenarios of the simulator's model of DRBD on two guests with Debian 13's kernel."""

import argparse
import os
import re
import signal
import sys
import time

sys.dont_write_bytecode = True

from harness import root
from harness.machine import Machine
from harness.process import Failure, cancel_workers, until
from harness.site import Site, on_each

SCENARIOS = root.CHECKOUT / "chaos/simulator/replicas/drbd.scenarios"
START = ["a promote", "a connect 1", "b connect 1 discard", "a is Primary Connected UpToDate/UpToDate"]
PORT = 7789
METADATA = "drbdmeta --force 0 v08 /dev/loop1 flex-external"
# The default helper, drbdadm, refuses to resynchronize a resource that has no configuration file.
LOOPS = """modprobe loop; modprobe drbd usermode_helper=/bin/true
    losetup --direct-io=on /dev/loop0 data; losetup --direct-io=on /dev/loop1 metadata"""
ATTACH = f"""{METADATA} apply-al; drbdsetup new-resource volume --on-no-data-accessible=suspend-io
    drbdsetup new-minor volume 0 0
    drbdsetup attach 0 /dev/loop0 /dev/loop1 flexible --fencing=resource-and-stonith --on-io-error=detach"""
DETACH = "drbdsetup down volume; losetup -D; [ ! -e intact ] || mv intact data"
CREATE = f"""if [ -e /dev/drbd0 ]; then drbdsetup resume-io 0; {DETACH}; fi
    rm -f ./*; truncate -s 1M data metadata; sync; {LOOPS}; {METADATA} create-md; {ATTACH}"""
BLOCK = "[ \"$(dd if=data bs=4k skip={number} count=1 status=none | tr -d '\\0')\" = %s ]"
COMMANDS = {
    "attach": f"{LOOPS}; {ATTACH}",
    "detach": DETACH,
    "reset": f"drbdsetup down volume; {METADATA} wipe-md; {METADATA} create-md; {ATTACH}",
    "outdate": "drbdsetup outdate 0",
    "connect": "drbdsetup connect volume {addresses} --protocol=C --cram-hmac-alg=sha256 --shared-secret={number} "
    "--csums-alg=sha256 --timeout=50 --ping-int=6 --ping-timeout=30 --connect-int=6 {discard}",
    "disconnect": "drbdsetup disconnect {addresses} --force",
    "promote": "drbdsetup primary 0 --force",
    "resume": "drbdsetup resume-io 0",
    "write": "(echo {number} | dd of=/dev/drbd0 bs=4k seek={number} oflag=direct conv=sync,fsync "
    "&& touch acknowledged{number} || touch failed{number}) &>/dev/null &",
    "pending": "[ ! -e acknowledged{number} -a ! -e failed{number} ]",
    "lacks": BLOCK % "''",
    # Every later request is beyond the end of the loop device.
    "fail-disk": "cp data intact; truncate -s 512 data; losetup --set-capacity /dev/loop0",
    "snapshot": "tar -cf snapshot data metadata",
    "roll-back": "tar -xf snapshot",
}
# These are repeated until they succeed.
AWAITED = {"acknowledged": "[ -e acknowledged{number} ]", "has": BLOCK % "{number}", "demote": "drbdsetup secondary 0"}


def shell(machine: Machine, script: str) -> bool:
    machine.run(f"mkdir -p /volume; cd /volume; {script}")
    return True


def has_status(machine: Machine, wanted: str) -> bool:
    text = machine.out("cat /proc/drbd; drbdsetup get-gi 0 || true")
    found = re.search(r"cs:(\w+) ro:(\w+)/\w+ ds:(\S+) . ([rs])", text)
    assert found, text
    connection = "Connecting" if found[1] in ("WFConnection", "Unconnected") else found[1]
    is_ahead = re.search(r"^\w{16}:(?!0{16})\w{16}:", text, re.MULTILINE) is not None
    status = f"{found[2]} {connection} {found[3]}" + " suspended" * (found[4] == "s") + " ahead" * is_ahead
    assert status == wanted, status
    return True


def set_link(machines: list[Machine], *, is_cut: bool) -> None:
    for machine in machines:
        machine.set_isolated(is_cut)


def step(machines: list[Machine], line: str) -> None:
    name, word, *rest = line.split()
    own, peer = machines if name == "a" else machines[::-1]
    values = {
        "number": "".join(rest[:1]),
        "addresses": f"ipv4:{own.address}:{PORT} ipv4:{peer.address}:{PORT}",
        "discard": "--discard-my-data" * ("discard" in rest),
    }
    if word == "is":
        until(line, lambda: has_status(own, " ".join(rest)), timeout=90, every=1)
    elif word in AWAITED:
        until(line, lambda: shell(own, AWAITED[word].format(**values)), timeout=90)
    elif word in ("cut", "heal"):
        set_link(machines, is_cut=word == "cut")
    elif word in ("pause", "continue"):
        own.set_paused(word == "pause")
    elif word == "reboot":
        own.power_cut()
        own.power_on()
    else:
        shell(own, COMMANDS[word].format(**values))


def run(site: Site, name: str, lines: list[str]) -> bool:
    print(f"{name} ... ", end="", flush=True)
    start, machines, line = time.monotonic(), site.boot("bare1", "bare2"), "the setup"
    try:
        set_link(machines, is_cut=False)
        # The primary first: it would suspend its I/O when the secondary leaves.
        for machine in sorted(machines, key=lambda one: not one.succeeds("grep ro:Primary /proc/drbd")):
            shell(machine, CREATE)
        for line in START + lines:
            step(machines, line)
    except Failure as error:
        print(f"FAILED at {line}\n    {error}", flush=True)
        for letter, machine in zip("ab", machines, strict=True):
            step(machines, f"{letter} continue")
            print(f"The kernel of {letter}:\n{machine.out('dmesg | tail -n 15')}")
        on_each(machines, site.discard)
        return False
    print(f"ok ({time.monotonic() - start:.0f} s)", flush=True)
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("words", nargs="*", help="run the scenarios whose names contain one of these words")
    words = parser.parse_args().words or [""]
    scenarios = [text.strip().splitlines() for text in SCENARIOS.read_text().split("\nscenario ")[1:]]
    scenarios = [lines for lines in scenarios if any(word in lines[0] for word in words)]
    if not scenarios:
        parser.error(f"no scenario of {SCENARIOS} has one of these words in its name")
    if os.geteuid() != 0 or not __debug__:
        parser.error("run it as root, and without PYTHONOPTIMIZE")
    os.umask(0o022)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    site = Site(f"run-{os.getpid()}")
    try:
        passed = sum(run(site, name, lines) for name, *lines in scenarios)
    finally:
        cancel_workers()
        site.remove()
    print(f"{passed} passed, {len(scenarios) - passed} failed")
    return 0 if passed == len(scenarios) else 1


if __name__ == "__main__":
    sys.exit(main())
