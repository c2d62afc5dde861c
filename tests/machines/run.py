#!/usr/bin/env python3
"""Installs a package of Barque on Debian 13 machines and runs the cases in cases/ on them.

See docs/internals/testing.md.
"""

import argparse
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.dont_write_bytecode = True

from cases import GROUPS
from harness import root, runner
from harness.lab import Lab
from harness.site import Site, remove_abandoned_sites

CASES = Path(__file__).resolve().parent / "cases"


def run(cases: list[runner.Case], package: Path, keep: str | None) -> int:
    root.debian()
    remove_abandoned_sites()
    lab = Lab(Site(keep or f"run-{os.getpid()}"), package, keep is not None)
    return runner.run(cases, lab, root.CACHE / "logs" / time.strftime(f"%Y%m%d-%H%M%S-{lab.site.name}"))


def build_package(program: Path, directory: Path) -> Path:
    """Packages a binary quickly, and without its debug information."""
    command: list[str | Path] = [root.CHECKOUT / "config/package/build.sh", "--native", program, directory]
    subprocess.run(command, check=True, env=os.environ | {"BARQUE_PACKAGE_FAST": "deb"})
    return next(directory.glob("barque_*.deb"))


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("package", type=Path, nargs="?", help="the .deb file, or a barque binary to package")
    runner.add_arguments(parser)
    parser.add_argument("--keep", metavar="SET", help="use this set of machines.py, and leave it running")
    arguments = parser.parse_args()
    cases = runner.select(runner.find(CASES, GROUPS), arguments.cases)
    if not arguments.cases.strip():
        cases = [case for case in cases if not case.name.startswith(("replica_", "fleet_deadlines"))]
    if arguments.list:
        print("\n".join(case.name for case in cases))
        return 0
    if not arguments.package or not arguments.package.is_file():
        parser.error("name a package: `make package` builds one")
    runner.check_process(parser)
    os.umask(0o022)
    if arguments.package.suffix == ".deb":
        return run(cases, arguments.package.resolve(), arguments.keep)
    with tempfile.TemporaryDirectory() as directory:
        return run(cases, build_package(arguments.package, Path(directory)), arguments.keep)


if __name__ == "__main__":
    sys.exit(main())
