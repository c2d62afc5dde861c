"""The third-party code in a program: crates, the C and C++ libraries inside them, and the compilers' runtime libraries."""

import functools
import html
import json
import re
import subprocess
import tempfile
import tomllib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from programs import Program, ReleaseError, cache_directory, rust_sysroot

LICENSE_FILE = re.compile(r"(licen[cs]e|unlicense|copying|copyright|notice)(?!.*\.(rs|yml)$)", re.IGNORECASE)
# Directories of a crate whose code is not compiled.
UNUSED_DIRECTORIES = {"benches", "examples", "resources", "tests"}


@dataclass(frozen=True, order=True)
class Component:
    name: str
    version: str
    # An SPDX expression.
    license: str
    texts: tuple[str, ...] = field(compare=False)
    # Of the archive in Cargo's registry. Only crates have one.
    sha256: str = ""


def read(file: Path) -> str:
    return file.read_text(encoding="utf-8", errors="replace")


def rust_document(name: str) -> str:
    file = rust_sysroot() / "share/doc/rust" / name
    if not file.is_file():
        raise ReleaseError(f"failed to find the license text {file}: use a Rust that rustup has installed")
    return read(file)


def standard_text(license_id: str) -> str:
    return rust_document(f"licenses/{license_id}.txt")


def linked_crates(tree: str, root: str) -> set[str]:
    """The crates that `root` reaches in the output of `cargo tree --prefix depth`, each as "NAME vVERSION"."""
    dependencies: dict[str, set[str]] = {}
    ancestors: list[str] = []
    for line in tree.splitlines():
        if not line:
            continue
        depth, name, version = line.split()[:3]
        crate = f"{name} {version}"
        del ancestors[int(depth) :]
        dependencies.setdefault(crate, set())
        if ancestors:
            dependencies[ancestors[-1]].add(crate)
        ancestors.append(crate)

    pending = [crate for crate in dependencies if crate.split()[0] == root]
    if not pending:
        raise ReleaseError(f"cargo tree does not list the crate {root}")
    reached = set()
    while pending:
        crate = pending.pop()
        reached.add(crate)
        pending += dependencies[crate] - reached
    return reached


@functools.cache
def registry_packages(sources: Path) -> dict[str, dict[str, Any]]:
    """Cargo's metadata of all crates but our own, with the checksum from the lock file."""
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--locked", "--format-version=1"], cwd=sources))
    packages = {f"{entry['name']} v{entry['version']}": entry for entry in metadata["packages"] if entry["source"]}
    for locked in tomllib.loads(read(sources / "Cargo.lock"))["package"]:
        if "checksum" in locked:
            packages[f"{locked['name']} v{locked['version']}"]["checksum"] = locked["checksum"]
    return packages


def spdx_expression(declared: str) -> str:
    """Old crates separate alternatives with a slash."""
    return re.sub(r"\s*/\s*", " OR ", declared)


def license_files(directory: Path, skipped: set[str]) -> list[Path]:
    files = []
    for file in sorted(directory.rglob("*")):
        folders = set(file.relative_to(directory).parts[:-1])
        if LICENSE_FILE.match(file.name) and file.is_file() and not folders & skipped:
            files.append(file)
    return files


def text_for_crate_without_one(name: str, expression: str, authors: list[str]) -> str:
    choices = expression.split(" OR ")
    if "Apache-2.0" in choices:
        return standard_text("Apache-2.0")
    if "MIT" in choices:
        return standard_text("MIT").replace(
            "<year> <copyright holders>", ", ".join(authors) or f"the authors of {name}"
        )
    raise ReleaseError(f"the crate {name} has no file with its license, {expression}: add a text for it in {__file__}")


def bundled_libraries(package: dict[str, Any]) -> tuple[set[str], list[Component]]:
    """The directories of a crate that hold other projects, and those of them that are compiled."""
    directory = Path(package["manifest_path"]).parent
    # Such a crate has the library's version after its own: 0.19.0+11.8.1, 2.2.1+zstd.1.6.0.
    version = package["version"].split("+")[-1].removeprefix("zstd.")
    # RocksDB and Zstandard can be had under the GPL too. These are the other choices.
    if package["name"] == "librocksdb-sys":
        texts = [read(directory / "rocksdb" / name) for name in ("LICENSE.Apache", "LICENSE.leveldb")]
        header = read(directory / "rocksdb/util/xxhash.h")
        start = header.index(" * xxHash - ")
        texts.append(header[start : header.index("*/", start)])
        rocksdb = Component("RocksDB", version, "Apache-2.0 AND BSD-3-Clause AND BSD-2-Clause", tuple(texts))
        return {"rocksdb", "snappy"}, [rocksdb]
    if package["name"] == "zstd-sys":
        return {"zstd"}, [Component("Zstandard", version, "BSD-3-Clause", (read(directory / "zstd/LICENSE"),))]
    return set(), []


def crate_components(package: dict[str, Any]) -> list[Component]:
    name = package["name"]
    if not package["license"]:
        raise ReleaseError(f"the crate {name} declares no license: read its terms, and handle it in {__file__}")
    expression = spdx_expression(package["license"])
    other_projects, libraries = bundled_libraries(package)
    files = license_files(Path(package["manifest_path"]).parent, UNUSED_DIRECTORIES | other_projects)
    texts = [read(file) for file in files] or [text_for_crate_without_one(name, expression, package["authors"])]
    return [Component(name, package["version"], expression, tuple(texts), package["checksum"]), *libraries]


def toolchain_setting(sources: Path, system: str, variable: str) -> str:
    script = sources / f"config/build/toolchains/{system}.sh"
    return subprocess.check_output(["bash", "-euc", '. "$0"; printf %s "${!1}"', script, variable], text=True)


def debian_version(package: str) -> str:
    return subprocess.check_output(["dpkg-query", "--show", "--showformat=${Version}", package], text=True)


def gcc_library(name: str, version: str) -> Component:
    texts = (standard_text("GPL-3.0-or-later"), standard_text("GCC-exception-3.1"))
    return Component(name, version, "GPL-3.0-or-later WITH GCC-exception-3.1", texts)


def rust_standard_library() -> Component:
    version = subprocess.check_output(["rustc", "--version"], text=True).split()[1]
    without_tags = html.unescape(re.sub(r"<[^>]*>", "", rust_document("COPYRIGHT-library.html")))
    notices = "\n".join(line.strip() for line in without_tags.splitlines() if line.strip())
    texts = (notices, standard_text("Apache-2.0"), standard_text("Unicode-3.0"))
    return Component("rust-std", version, "(MIT OR Apache-2.0) AND Unicode-3.0", texts)


def c_runtime(sources: Path, program: Program) -> list[Component]:
    """The libraries that the toolchain links statically."""
    if program.system == "linux":
        version = toolchain_setting(sources, "linux", "GCC_VERSION")
        names = ["libgcc"] if program.is_client else ["libgcc", "libstdc++"]
        return [gcc_library(name, version) for name in names]
    if program.system == "windows":
        notices = read(Path("/usr/share/doc/mingw-w64-common/copyright"))
        mingw = Component("mingw-w64", debian_version("mingw-w64-common"), "ZPL-2.1", (notices,))
        return [mingw, gcc_library("libgcc", debian_version("gcc-mingw-w64-base"))]
    version = toolchain_setting(sources, "macos", "ZIG_VERSION")
    zig = f"zig-{version}-zigbuild-{toolchain_setting(sources, 'macos', 'ZIGBUILD_VERSION')}"
    text = read(cache_directory("BARQUE_TOOLCHAINS", "toolchains") / zig / "ziglang/LICENSE")
    return [Component("zig-compiler-rt", version, "MIT", (text,))]


def linked_components(sources: Path, program: Program) -> list[Component]:
    with tempfile.NamedTemporaryFile("r") as tree:
        subprocess.run([sources / "config/build/cross.sh", program.platform, "crates", tree.name], check=True)
        crates = linked_crates(tree.read(), program.crate)
    packages = registry_packages(sources)
    components = [rust_standard_library(), *c_runtime(sources, program)]
    for crate in crates & packages.keys():
        components += crate_components(packages[crate])
    return sorted(components)
