#!/usr/bin/env python3
"""Debian 13 machines to try things on by hand, as root. A set has a name; its machines are m0…m9 and guests.

`run.py --keep` leaves the machines running, for the next run and for this script:

    make build
    tests/machines/run.py --keep mine --cases reboot ~/.cache/barque/bin/barque
    tests/machines/machines.py exec mine m1 kubectl get nodes
    tests/machines/machines.py down mine
"""

import argparse
import os
import subprocess
import sys
from pathlib import Path

sys.dont_write_bytecode = True

from harness.machine import Machine
from harness.process import Failure
from harness.site import SITES, Site, on_each


def parser() -> argparse.ArgumentParser:
    top = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    commands = top.add_subparsers(dest="command", required=True)
    commands.add_parser("list", help="list all sets and their machines")

    def command(name: str, description: str) -> argparse.ArgumentParser:
        sub = commands.add_parser(name, help=description, description=description)
        sub.add_argument("set")
        return sub

    up = command("up", "create and boot machines, or boot those that are off")
    up.add_argument("--count", type=int, default=3, help="machines in namespaces (default: 3)")
    up.add_argument("--guest", action="store_true", help="also the QEMU guest")
    run = command("exec", "run a Bash script on a machine, or a shell")
    run.add_argument("machine")
    run.add_argument("script", nargs=argparse.REMAINDER)
    install = command("install", "install a .deb with apt, or copy a program to /usr/bin/barque")
    install.add_argument("file", type=Path)
    load = command("load", "copy an image from the host's Docker")
    load.add_argument("image")
    power = [command(name, f"{name} machines") for name in ("reboot", "power-cut", "power-on")]
    for sub in install, load, *power:
        sub.add_argument("machines", nargs="*", help="default: all")
    command("down", "remove the set")
    return top


def install(machine: Machine, file: Path) -> None:
    if file.suffix == ".deb":
        machine.install(file)
        return
    machine.write("/usr/bin/barque", file.read_bytes(), "755")
    for unit in (Path(__file__).resolve().parents[2] / "config").glob("*.service"):
        machine.write(f"/usr/lib/systemd/system/{unit.name}", unit.read_text().replace("/usr/local/bin/", "/usr/bin/"))
    machine.run("mkdir -p /etc/barque; systemctl daemon-reload")


def show(site: Site) -> None:
    for machine in site.machines():
        print(f"{site.name}\t{machine.name}\t{machine.address}\t{'on' if machine.is_on() else 'off'}")


def main(arguments: argparse.Namespace) -> None:
    if arguments.command == "list":
        for path in sorted(SITES.glob("*")):
            show(Site(path.name))
        return
    site = Site(arguments.set)
    if arguments.command != "up" and not site.directory.exists():
        raise Failure(f"there is no set {site.name!r}: create it with `up`")
    machines = [site.machine(name) for name in getattr(arguments, "machines", [])] or site.machines()
    match arguments.command:
        case "up":
            site.boot(*(f"m{number + 1}" for number in range(arguments.count)), *["guest"] * arguments.guest)
            show(site)
        case "exec":
            command = site.machine(arguments.machine).command(" ".join(arguments.script) or "exec bash -i")
            os.execvp(command[0], command)
        case "install":
            on_each(machines, lambda machine: install(machine, arguments.file))
        case "load":
            image = subprocess.run(["docker", "save", arguments.image], check=True, stdout=subprocess.PIPE).stdout
            on_each(machines, lambda machine: machine.run("docker load", stdin=image, timeout=600))
        case "reboot":
            on_each(machines, Machine.reboot)
        case "power-cut":
            on_each(machines, Machine.power_cut)
        case "power-on":
            on_each(machines, Machine.power_on)
        case "down":
            site.remove()


if __name__ == "__main__":
    options = parser().parse_args()
    if os.geteuid() != 0:
        sys.exit("machines: test machines need root: repeat with sudo")
    os.umask(0o022)
    try:
        main(options)
    except Failure as failure:
        sys.exit(f"machines: {failure}")
