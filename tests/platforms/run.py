#!/usr/bin/env python3
"""Runs the cases in cases/ on the files of a release: with other systems' libraries, under emulation, and under Wine.

See docs/internals/testing.md.
"""

import argparse
import os
import sys
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
sys.dont_write_bytecode = True
# For the package `harness`. It comes last, because that folder has a package `cases` too.
sys.path.append(str(HERE.parent / "machines"))

from cases import GROUPS
from fixtures.lab import Lab
from harness import root, runner
from harness.site import Site, remove_abandoned_sites


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, nargs="?", help="a folder with the files that `make release` writes")
    runner.add_arguments(parser)
    arguments = parser.parse_args()
    cases = runner.select(runner.find(HERE / "cases", GROUPS), arguments.cases)
    if arguments.list:
        print("\n".join(case.name for case in cases))
        return 0
    if not arguments.folder or not arguments.folder.is_dir():
        parser.error("name a folder with packages and clients: `make release` writes one")
    runner.check_process(parser)
    os.umask(0o022)
    remove_abandoned_sites()
    lab = Lab(arguments.folder.resolve(), Site(f"run-{os.getpid()}"))
    return runner.run(cases, lab, root.CACHE / "logs" / time.strftime(f"%Y%m%d-%H%M%S-{lab.site.name}"))


if __name__ == "__main__":
    sys.exit(main())
