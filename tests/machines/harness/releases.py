"""Later releases and bad ones, made from the package under test without compiling.

A development build plays the release that a line at its end names: see src/model/versions/testing.rs.
"""

import functools
import lzma
import os
import re
import shutil
import tempfile
from pathlib import Path
from typing import Literal

from . import root
from .process import Skipped, host

Fault = Literal["exit", "hang", "exit-as-leader", "exit-as-node", "diverge"]
MARKER = b"barque-test-release "
PROGRAM = "usr/bin/barque"
ELF_MACHINE_OFFSET = 18
ELF_MACHINE_ARM64 = (183).to_bytes(2, "little")


def after(version: str) -> str:
    """Returns the next minor release."""
    major, minor, _ = version.split(".", 2)
    return f"{major}.{int(minor) + 1}.0"


class Releases:
    """Each file is built once. Its name is that of a real package."""

    def __init__(self, package: Path) -> None:
        self._package = package
        self._directory = Path(tempfile.mkdtemp(prefix="barque-releases-"))

    @functools.cached_property
    def version(self) -> str:
        """The release of the package under test."""
        return self._field("Version")

    def require_development_build(self) -> None:
        if not self._plays_releases:
            raise Skipped("only a build with the feature shared-build can play another release")

    def deb(self, version: str, fault: Fault | None = None) -> Path:
        if version == self.version and not fault:
            return self._package
        file = self._directory / (fault or "good") / f"barque_{version}_{self._field('Architecture')}.deb"
        if not file.exists():
            self._build_deb(self._tree(version, fault), file)
        return file

    def released_deb(self, commit: str) -> Path:
        """The package with the program `COMMIT/barque.xz` of BARQUE_RELEASED."""
        released = os.environ.get("BARQUE_RELEASED")
        if not released:
            raise Skipped("BARQUE_RELEASED is not set")
        directory = self._directory / commit
        if not directory.exists():
            tree = self._tree(self.version)
            (tree / PROGRAM).write_bytes(lzma.decompress(Path(released, commit, "barque.xz").read_bytes()))
            version = host(tree / PROGRAM, "--version").split()[1]
            set_field(tree, "Version", version)
            self._build_deb(tree, directory / f"barque_{version}_amd64.deb")
        return next(directory.iterdir())

    def altered_deb(self, version: str, field: str, value: str) -> Path:
        """A package with another value in one field of its control file."""
        file = self._directory / f"{field}-{version}" / "barque_altered.deb"
        tree = self._tree(version)
        set_field(tree, field, value)
        self._build_deb(tree, file)
        return file

    def arm64_deb(self, version: str) -> Path:
        """A package that says, in its control file and its program's header, that it is for arm64. It cannot run."""
        file = self._directory / "arm64" / f"barque_{version}_arm64.deb"
        tree = self._tree(version)
        set_field(tree, "Architecture", "arm64")
        with open(tree / PROGRAM, "r+b") as program:
            program.seek(ELF_MACHINE_OFFSET)
            program.write(ELF_MACHINE_ARM64)
        self._build_deb(tree, file)
        return file

    def tarball(self, version: str) -> Path:
        name = f"barque-{version}-linux-{self._field('Architecture')}-glibc2.28"
        file = self._directory / f"{name}.tar.gz"
        if not file.exists():
            tree = self._tree(version)
            for unit in tree.glob("usr/lib/systemd/system/*.service"):
                unit.write_text(unit.read_text().replace("/usr/bin/barque", "/usr/local/bin/barque"))
            (tree / "usr").rename(tree / name)
            host("tar", "-C", tree, "--sort=name", "--use-compress-program=gzip -1", "-cf", file, name)
        return file

    def rpm(self, version: str) -> Path:
        """Needs rpmbuild, and an x86-64 package."""
        file = self._directory / f"RPMS/x86_64/barque-{version}-1.x86_64.rpm"
        if file.exists():
            return file
        if not shutil.which("rpmbuild"):
            raise Skipped("rpmbuild is missing: install the package rpm")
        tree = self._tree(version)
        shutil.rmtree(tree / "DEBIAN")
        (tree / "usr/share/zsh/vendor-completions").rename(tree / "usr/share/zsh/site-functions")
        (tree / "usr/share/licenses/barque").mkdir(parents=True)
        scripts = root.CHECKOUT / "config/package"
        macros = {
            "_topdir": self._directory,
            "_binary_payload": "w1.gzdio",
            "barque_version": version,
            "barque_root": tree,
            "barque_scripts": scripts,
        }
        definitions = [f"--define={name} {value}" for name, value in macros.items()]
        host("rpmbuild", "-bb", "--quiet", *definitions, scripts / "barque.spec")
        return file

    def remove(self) -> None:
        shutil.rmtree(self._directory)

    @functools.cached_property
    def _plays_releases(self) -> bool:
        return MARKER in (self._original / PROGRAM).read_bytes()

    @functools.cached_property
    def _original(self) -> Path:
        tree = self._directory / "original"
        host("dpkg-deb", "--raw-extract", self._package, tree)
        return tree

    def _field(self, name: str) -> str:
        return host("dpkg-deb", "--field", self._package, name).strip()

    def _tree(self, version: str, fault: Fault | None = None) -> Path:
        """Returns the files of a release's Debian package. The next call replaces them."""
        tree = self._directory / "tree"
        shutil.rmtree(tree, ignore_errors=True)
        shutil.copytree(self._original, tree, symlinks=True)
        if version != self.version or fault:
            self.require_development_build()
            with open(tree / PROGRAM, "ab") as program:
                program.write(MARKER + f"{version} {fault or ''}\n".encode())
            set_field(tree, "Version", version)
        return tree

    def _build_deb(self, tree: Path, file: Path) -> None:
        host("sh", "-ec", 'cd "$1"; find usr -type f -exec md5sum {} + >DEBIAN/md5sums', "sh", tree)
        file.parent.mkdir(exist_ok=True)
        host("dpkg-deb", "--root-owner-group", "-Zgzip", "-z1", "--build", tree, file)


def set_field(tree: Path, field: str, value: str) -> None:
    control = tree / "DEBIAN/control"
    control.write_text(re.sub(rf"(?m)^{field}: .*", f"{field}: {value}", control.read_text()))
