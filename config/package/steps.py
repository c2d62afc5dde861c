"""Keeps the results of finished steps, so that an interrupted release continues where it stopped."""

import hashlib
import shutil
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path

CHECKSUMS = "SHA256SUMS"
# So that one build of another checkout does not delete an interrupted release.
KEPT_INPUTS_MAX = 2


def checksums(files: Iterable[Path], base: Path) -> str:
    """The text that `sha256sum` prints for these files when it runs in `base`."""
    lines = []
    for file in sorted(files):
        with file.open("rb") as content:
            digest = hashlib.file_digest(content, "sha256").hexdigest()
        lines.append(f"{digest}  {file.relative_to(base)}\n")
    return "".join(lines)


def results(directory: Path) -> list[Path]:
    return [file for file in directory.iterdir() if file.name != CHECKSUMS]


def is_complete(directory: Path) -> bool:
    recorded = directory / CHECKSUMS
    return recorded.is_file() and recorded.read_bytes() == checksums(results(directory), directory).encode()


class Steps:
    """The steps of one set of inputs. Results of older inputs, and those of unfinished steps, are deleted."""

    def __init__(self, directory: Path, inputs_digest: str, total: int) -> None:
        self.directory = directory / inputs_digest
        self.total = total
        self.started = 0
        self.directory.mkdir(parents=True, exist_ok=True)
        self.directory.touch()
        others = [other for other in directory.iterdir() if other != self.directory]
        others.sort(key=lambda other: other.stat().st_mtime, reverse=True)
        for stale in [*others[KEPT_INPUTS_MAX - 1 :], *self.directory.glob("*.part")]:
            shutil.rmtree(stale)

    def run(self, name: str, write: Callable[[Path], None]) -> Path:
        """Returns a directory with the files that `write` puts into an empty one, now or in an earlier run."""
        self.started += 1
        label = f"release: [{self.started}/{self.total}] {name}"
        finished = self.directory / name
        if is_complete(finished):
            print(f"{label}: kept from an earlier run", flush=True)
            return finished

        print(f"{label} ...", flush=True)
        start = time.monotonic()
        # A new name each time: the compiler of a killed run may still be writing to its own.
        draft = Path(tempfile.mkdtemp(suffix=".part", dir=self.directory))
        write(draft)
        (draft / CHECKSUMS).write_text(checksums(results(draft), draft))
        if finished.exists():
            shutil.rmtree(finished)
        draft.rename(finished)
        minutes, seconds = divmod(round(time.monotonic() - start), 60)
        print(f"{label}: done in {minutes}:{seconds:02}", flush=True)
        return finished
