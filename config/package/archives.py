"""The archive of a client, from files by their paths in it. The same files and time make the same archive."""

import gzip
import stat
import tarfile
import time
import zipfile
from pathlib import Path


def mode(file: Path) -> int:
    return 0o755 if file.stat().st_mode & stat.S_IXUSR else 0o644


def write_tarball(folder: Path, name: str, files: dict[str, Path], modified: int) -> None:
    with (
        gzip.GzipFile(folder / f"{name}.tar.gz", "wb", mtime=0) as compressed,
        tarfile.open(fileobj=compressed, mode="w") as archive,
    ):
        for path, file in files.items():
            entry = tarfile.TarInfo(f"{name}/{path}")
            entry.size = file.stat().st_size
            entry.mode = mode(file)
            entry.mtime = modified
            with file.open("rb") as content:
                archive.addfile(entry, content)


def write_zip(folder: Path, name: str, files: dict[str, Path], modified: int) -> None:
    with zipfile.ZipFile(folder / f"{name}.zip", "w") as archive:
        for path, file in files.items():
            entry = zipfile.ZipInfo(f"{name}/{path}", time.gmtime(modified)[:6])
            entry.external_attr = (stat.S_IFREG | mode(file)) << 16
            archive.writestr(entry, file.read_bytes(), zipfile.ZIP_DEFLATED)
