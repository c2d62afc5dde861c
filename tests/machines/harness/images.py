"""The container image of the cases: BusyBox with all its applets."""

import functools
import io
import tarfile
from pathlib import Path

from . import root
from .process import host

SHELL = "barque-test/shell:1"


@functools.cache
def shell(tree: Path) -> bytes:
    """Returns the image's files as a tar archive, for the architecture of a machine's tree."""
    applets = host(root.debian() / "usr/bin/busybox", "--list").split()
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, mode in ("bin", 0o755), ("etc", 0o755), ("tmp", 0o1777):
            entry = tarfile.TarInfo(name)
            entry.type, entry.mode = tarfile.DIRTYPE, mode
            archive.addfile(entry)
        archive.add(tree / "usr/bin/busybox", "bin/busybox")
        for applet in sorted(set(applets) - {"busybox"}):
            entry = tarfile.TarInfo(f"bin/{applet}")
            entry.type, entry.linkname = tarfile.SYMTYPE, "busybox"
            archive.addfile(entry)
    return buffer.getvalue()
