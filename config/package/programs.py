"""The programs of a release, and the limits that each must meet."""

import os
import subprocess
from dataclasses import dataclass
from pathlib import Path

CLIENT_BYTES_MAX = 25 * 2**20


class ReleaseError(Exception):
    """A failure whose message is complete without a traceback."""


@dataclass(frozen=True)
class Program:
    system: str
    architecture: str
    is_client: bool

    @property
    def platform(self) -> str:
        """The name that config/build/cross.sh takes."""
        prefix = "client-" if self.is_client else ""
        return f"{prefix}{self.system}-{self.architecture}"

    @property
    def crate(self) -> str:
        return "client_program" if self.is_client else "barque"

    @property
    def file_name(self) -> str:
        return "barque.exe" if self.system == "windows" else "barque"


# In the order of building: short builds first, and a Linux client after the whole program, whose compiled crates it uses.
PROGRAMS = (
    Program("windows", "amd64", is_client=True),
    Program("macos", "arm64", is_client=True),
    Program("macos", "amd64", is_client=True),
    Program("linux", "amd64", is_client=False),
    Program("linux", "amd64", is_client=True),
    Program("linux", "arm64", is_client=False),
    Program("linux", "arm64", is_client=True),
)


def cache_directory(variable: str, name: str) -> Path:
    return Path(os.environ.get(variable) or Path.home() / ".cache/barque" / name).absolute()


def rust_sysroot() -> Path:
    return Path(subprocess.check_output(["rustc", "--print", "sysroot"], text=True).strip())


def build_paths() -> list[Path]:
    """The directories of this machine that compilers read from. The checkout is none: its copy in the build tree is."""
    return [
        cache_directory("BARQUE_BUILD", "build"),
        cache_directory("BARQUE_ROCKSDB", "rocksdb"),
        cache_directory("BARQUE_TOOLCHAINS", "toolchains"),
        Path(os.environ.get("CARGO_HOME") or Path.home() / ".cargo"),
        rust_sysroot(),
    ]


def check_paths(program: Program, content: bytes, paths: list[Path]) -> None:
    for path in paths:
        # A name such as /cargo or /usr also occurs in paths that are not this machine's.
        if path.parent == Path("/"):
            continue
        start = content.find(bytes(path) + b"/")
        if start >= 0:
            text = content[start : start + 160].split(b"\0")[0].decode(errors="replace")
            raise ReleaseError(
                f"the program for {program.platform} contains a path of this machine: {text!r}. "
                "See hide_build_paths in config/build/cross.sh; it cannot change a path from env!()."
            )


def check_size(program: Program, size_bytes: int) -> None:
    if program.is_client and size_bytes > CLIENT_BYTES_MAX:
        raise ReleaseError(
            f"the program for {program.platform} has {size_bytes / 2**20:.1f} MiB, and a client may have "
            f"{CLIENT_BYTES_MAX // 2**20} MiB: see what `cargo tree --package {program.crate}` has gained"
        )
