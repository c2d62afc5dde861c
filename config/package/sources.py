"""A copy of the checkout. A release is built from it alone, so edits and commits during the build cannot reach it."""

import hashlib
import subprocess
import time
import tomllib
from dataclasses import dataclass
from pathlib import Path

from programs import ReleaseError
from steps import checksums

# Other files beside them, such as a log of this very build, are no input.
TOP_FILES = ("Cargo.lock", "Cargo.toml", "LICENSE")


@dataclass(frozen=True)
class Sources:
    directory: Path
    version: str
    # Empty outside a Git repository.
    commit: str
    # The time of the commit, in seconds since 1970.
    time: int
    has_uncommitted_changes: bool
    # Of the commit, the files and the compiler.
    digest: str


def git(checkout: Path, *arguments: str) -> str:
    # A tarball has no commit, but may be unpacked inside another repository.
    if not (checkout / ".git").exists():
        return ""
    return subprocess.check_output(["git", "-C", checkout, *arguments], text=True).strip()


def copy_sources(checkout: Path, directory: Path) -> Sources:
    commit = git(checkout, "rev-parse", "--short=12", "HEAD")
    in_build_tree = checkout / "config/build/in_build_tree.sh"
    subprocess.run([in_build_tree, "rsync", "--archive", "--checksum", "--delete", "./", directory], check=True)
    # The copy may have waited long for the build tree.
    if git(checkout, "rev-parse", "--short=12", "HEAD") != commit:
        raise ReleaseError("the checkout moved to another commit while it was copied: repeat the command")
    commit_time = git(checkout, "log", "-1", "--format=%ct")
    changes = git(checkout, "status", "--porcelain", "--untracked-files=all", "--", *TOP_FILES, "config", "docs", "src")

    files = [directory / name for name in TOP_FILES]
    files += [file for file in directory.glob("*/**/*") if file.is_file()]
    compiler = subprocess.check_output(["rustc", "-vV"], text=True)
    inputs = commit + compiler + checksums(files, directory)
    manifest = tomllib.loads((directory / "Cargo.toml").read_text())
    return Sources(
        directory=directory,
        version=manifest["workspace"]["package"]["version"],
        commit=commit,
        time=int(commit_time or time.time()),
        has_uncommitted_changes=bool(changes),
        digest=hashlib.sha256(inputs.encode()).hexdigest(),
    )
