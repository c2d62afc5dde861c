"""The container image of the cases: BusyBox with all its applets."""

import functools
import io
import tarfile

from . import root
from .process import host

SHELL = "barque-test/shell:1"


@functools.cache
def shell() -> bytes:
    """Returns the image's files as a tar archive."""
    busybox = root.debian() / "usr/bin/busybox"
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, mode in ("bin", 0o755), ("etc", 0o755), ("tmp", 0o1777):
            entry = tarfile.TarInfo(name)
            entry.type, entry.mode = tarfile.DIRTYPE, mode
            archive.addfile(entry)
        archive.add(busybox, "bin/busybox")
        for applet in sorted(set(host(busybox, "--list").split()) - {"busybox"}):
            entry = tarfile.TarInfo(f"bin/{applet}")
            entry.type, entry.linkname = tarfile.SYMTYPE, "busybox"
            archive.addfile(entry)
    return buffer.getvalue()
