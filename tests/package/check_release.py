#!/usr/bin/env python3
"""Checks the files of `make release` without running a program of theirs: check_release.py FOLDER"""

import hashlib
import io
import json
import os
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

CLIENTS = Path(os.environ.get("BARQUE_CLIENTS") or Path.home() / ".cache/barque/clients")
LICENSES = "THIRD-PARTY-LICENSES.txt"
# Runs in the environment that has CycloneDX's own library.
VALIDATE = """
import sys
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
error = JsonStrictValidator(SchemaVersion.V1_6).validate_str(sys.stdin.read())
sys.exit(str(error) if error else 0)
"""
# The files that each distribution keeps in a place of its own.
ONLY_DEB = {"/usr/share/doc/barque/copyright", "/usr/share/zsh/vendor-completions/_barque"}
ONLY_RPM = {
    "/usr/share/licenses/barque/LICENSE",
    f"/usr/share/licenses/barque/{LICENSES}",
    "/usr/share/zsh/site-functions/_barque",
}


def one(folder: Path, pattern: str) -> Path:
    (file,) = folder.glob(pattern)
    return file


def tar_files(content: bytes) -> dict[str, bytes]:
    """The files of an archive by their paths, without the first component."""
    files = {}
    with tarfile.open(fileobj=io.BytesIO(content)) as archive:
        for entry in archive:
            if entry.isfile() and (file := archive.extractfile(entry)):
                files["/" + entry.name.split("/", 1)[1]] = file.read()
    return files


def check_checksums(folder: Path) -> None:
    output = subprocess.check_output(["sha256sum", "--check", "--strict", "SHA256SUMS"], cwd=folder, text=True)
    listed = {line.split(":")[0] for line in output.splitlines()}
    assert listed | {"SHA256SUMS"} == {file.name for file in folder.iterdir()}, listed


def check_sbom(folder: Path) -> None:
    content = one(folder, "barque-*.cdx.json").read_bytes()
    subprocess.run([CLIENTS / "cyclonedx/bin/python", "-c", VALIDATE], input=content, check=True)
    sbom = json.loads(content)
    components = {entry["bom-ref"]: entry for entry in sbom["components"]}
    notices = (folder / LICENSES).read_text()
    for entry in sbom["dependencies"][1:]:
        linked = [components[reference] for reference in entry["dependsOn"]]
        names = {component["name"] for component in linked}
        assert {"rust-std", "rustls"} <= names, entry["ref"]
        assert ("RocksDB" in names) == ("client" not in entry["ref"]), entry["ref"]
        for component in linked:
            assert f"\n{component['name']} {component['version']}: " in notices, component


def check_packages(folder: Path, architecture: str, machine: str) -> None:
    deb = tar_files(
        subprocess.check_output(["dpkg-deb", "--fsys-tarfile", one(folder, f"barque_*_{architecture}.deb")])
    )
    tarball = tar_files(one(folder, f"barque-*-linux-{architecture}-glibc2.28.tar.gz").read_bytes())
    assert deb["/usr/bin/barque"] == tarball["/bin/barque"], architecture
    assert deb[f"/usr/share/doc/barque/{LICENSES}"] == tarball[f"/share/doc/barque/{LICENSES}"], architecture
    for words in (b"\nRocksDB ", b"The LevelDB Authors", b"\nlibstdc++ ", b"GCC RUNTIME LIBRARY EXCEPTION"):
        assert words in deb[f"/usr/share/doc/barque/{LICENSES}"], words

    query = ["rpm", "--query", "--queryformat", "[%{FILEMODES:perms} %{FILEDIGESTS} %{FILENAMES}\n]"]
    listing = subprocess.check_output([*query, "--package", one(folder, f"barque-*.{machine}.rpm")], text=True)
    rpm = {line.split()[2]: line.split()[1] for line in listing.splitlines() if line.startswith("-")}
    assert deb.keys() - rpm.keys() == ONLY_DEB, deb.keys() - rpm.keys()
    assert rpm.keys() - deb.keys() == ONLY_RPM, rpm.keys() - deb.keys()
    for path in deb.keys() & rpm.keys():
        assert hashlib.sha256(deb[path]).hexdigest() == rpm[path], path


def check_clients(folder: Path) -> None:
    for platform in ("linux-amd64", "linux-arm64", "macos-amd64", "macos-arm64"):
        files = tar_files(one(folder, f"barque-client-*-{platform}.tar.gz").read_bytes())
        names = {path.split("/")[1] for path in files}
        assert names == {"barque", "docs", "LICENSE", LICENSES}, names
    with zipfile.ZipFile(one(folder, "barque-client-*-windows-amd64.zip")) as archive:
        names = {name.split("/")[1] for name in archive.namelist()}
        assert names == {"barque.exe", "docs", "LICENSE", LICENSES}, names


def main() -> None:
    folder = Path(sys.argv[1])
    check_checksums(folder)
    check_sbom(folder)
    check_packages(folder, "amd64", "x86_64")
    check_packages(folder, "arm64", "aarch64")
    check_clients(folder)
    print("release: checksums, SBOM, licenses and the contents of all packages are in order")


if __name__ == "__main__":
    main()
