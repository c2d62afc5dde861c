"""Runs people's commands, and only such commands as Barque has printed or the manual has."""

import re
import shlex
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.machine import Machine
from harness.manual import section
from harness.process import Result

from .record import Broken, Episode

# Enough for a round of reboots with emulated machines.
COMMAND_SECONDS_MAX = 3600


def commands_in(text: str) -> list[str]:
    """The commands that a text quotes, and its lines that begin with one."""
    quoted = re.findall(r"(?<!`)`([^`]+)`(?!`)", text)
    lines = re.findall(r"(?m)^ *(?:\$ )?((?:barque|kubectl|helm) .*?)(?: +#.*)?$", text)
    return lines + [" ".join(command.split()) for command in quoted]


def printed(text: str, start: str) -> str:
    """The first command in Barque's output that begins with these words."""
    for command in commands_in(text):
        if command.startswith(start):
            return command
    raise Broken("advice", f"Barque names no command `{start} …` in: {text}")


def documented(page: str, heading: str, start: str, values: dict[str, str] | None = None) -> str:
    """The first command in a section of the manual that begins with these words, with its example values replaced."""
    command = printed(section(page, heading), start)
    for example, value in (values or {}).items():
        assert example in command, f"{page}: `{command}` has no {example}"
        command = command.replace(example, value)
    return command


class Console:
    def __init__(self, workstation: Machine, log: Path) -> None:
        self.workstation = workstation
        self._log = log
        self._start = time.monotonic()
        # Overlapping episodes run in threads of their own.
        self._local = threading.local()

    @contextmanager
    def during(self, episode: Episode) -> Iterator[None]:
        """Counts this thread's commands for an episode."""
        self._local.episode = episode
        try:
            yield
        finally:
            del self._local.episode

    def note(self, text: str) -> None:
        with open(self._log, "a") as log:
            log.write(f"[{time.monotonic() - self._start:6.1f} s, {time.strftime('%T', time.gmtime())}] {text}\n")

    def attempt(self, command: str, on: Machine | None = None) -> Result:
        """Runs a command that may fail."""
        machine = on or self.workstation
        shown = re.sub(r"barque\.(master|node)\.\S+", "TOKEN", command)
        if hasattr(self._local, "episode"):
            self._local.episode.commands.append(shown)
        self.note(f"{machine.name}$ {shown}")
        result = machine.run(command, check=False, timeout=COMMAND_SECONDS_MAX)
        self.note(f"exit status {result.status} of {shlex.quote(shown)}\n{result.output}")
        return result

    def run(self, command: str, on: Machine | None = None) -> str:
        """Runs a command that has to work, and returns its output."""
        result = self.attempt(command, on)
        if "has no effect" in result.stderr:
            raise Broken("advice", f"Barque warns of its own advice `{command}`:\n{result.stderr}")
        if result.status != 0:
            raise Broken("advice", f"`{command}` has failed with exit status {result.status}:\n{result.output}")
        return result.output
