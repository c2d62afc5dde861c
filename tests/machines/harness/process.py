"""Running commands on the host, and waiting for conditions."""

import shlex
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")
# Seconds that anything may take on a loaded host. Targets are measured separately.
DEADLINE = 180.0


class Failure(Exception):
    """A command failed, or a condition did not become true in time."""


class Skipped(Exception):
    """The case cannot run with the files under test."""


class Cancelled(Exception):
    """The run is cleaning up."""


_cancelled = threading.Event()


def cancel_workers() -> None:
    """From now on only the main thread starts commands, so that no worker revives a machine during the clean-up."""
    _cancelled.set()


def join_workers() -> None:
    for thread in threading.enumerate():
        if thread is not threading.main_thread():
            thread.join()


def _check_cancelled() -> None:
    if _cancelled.is_set() and threading.current_thread() is not threading.main_thread():
        raise Cancelled


@dataclass(frozen=True)
class Result:
    status: int
    stdout: str
    stderr: str

    @property
    def output(self) -> str:
        return self.stdout + self.stderr


def execute(
    command: Sequence[str | Path],
    *,
    stdin: bytes = b"",
    check: bool = True,
    timeout: float = DEADLINE,
    label: str = "",
) -> Result:
    """Runs a command to its end. `label` replaces the command in messages."""
    _check_cancelled()
    label = label or shlex.join(map(str, command))
    try:
        # Its own session keeps a second Ctrl-C away from the commands that clean up.
        done = subprocess.run(
            command, input=stdin, capture_output=True, timeout=timeout, check=False, start_new_session=True
        )
    except subprocess.TimeoutExpired as expired:
        output = ((expired.stdout or b"") + (expired.stderr or b"")).decode(errors="replace")
        raise Failure(f"{label}: still running after {timeout:.0f} s\n{output}") from None
    result = Result(done.returncode, done.stdout.decode(errors="replace"), done.stderr.decode(errors="replace"))
    if check and result.status != 0:
        raise Failure(f"{label}: exit status {result.status}\n{result.output}")
    return result


def host(*command: str | Path) -> str:
    """Runs a command that must succeed, and returns its standard output."""
    return execute(command).stdout


def spawn(command: Sequence[str | Path], log: Path) -> "subprocess.Popen[bytes]":
    """Starts a process that may outlive this one."""
    _check_cancelled()
    with open(log, "ab") as output:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, start_new_session=True)


def until(what: str, poll: Callable[[], T | None], *, timeout: float = DEADLINE, every: float = 0.5) -> T:
    """Polls until the result is true, and returns it. A failed command or assertion counts as "not yet"."""
    end = time.monotonic() + timeout
    while True:
        _check_cancelled()
        try:
            if result := poll():
                return result
            last = repr(result)
        except (Failure, AssertionError) as error:
            last = str(error)
        if time.monotonic() > end:
            raise Failure(f"timed out after {timeout:.0f} s waiting for {what}; last result: {last}")
        time.sleep(every)


def unshare_mounts() -> list[str]:
    """Returns the prefix that runs a command in a new mount namespace.

    The namespace's copies of other tests' volumes would keep their loop devices busy, so they are detached first.
    """
    script = """findmnt --raw --noheadings --output SOURCE,TARGET | while read -r source target; do
        case "$source $target" in
            "/dev/loop"*" ${TMPDIR:-/tmp}"/?* | "/dev/mapper/barque-"*) umount --no-mtab --lazy "$target" 2>/dev/null ;;
        esac
    done
    exec "$@"
    """
    return ["unshare", "--mount", "sh", "-c", script, "sh"]
