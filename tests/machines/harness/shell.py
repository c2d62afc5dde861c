"""A place where Bash scripts run as root: a machine, or a set of namespaces."""

import shlex
from abc import ABC, abstractmethod

from .process import DEADLINE, Result, execute


class Shell(ABC):
    name: str

    @abstractmethod
    def command(self, script: str) -> list[str]:
        """Returns the host command that runs a Bash script there."""

    def run(self, script: str, *, stdin: bytes = b"", check: bool = True, timeout: float = DEADLINE) -> Result:
        """Runs a Bash script as root, with `set -e -o pipefail`."""
        command = self.command(f"set -e -o pipefail\n{script}")
        return execute(command, stdin=stdin, check=check, timeout=timeout, label=f"{self.name}$ {script}")

    def out(self, script: str) -> str:
        return self.run(script).stdout.strip()

    def succeeds(self, script: str) -> bool:
        return self.run(script, check=False).status == 0

    def write(self, path: str, content: str | bytes, mode: str = "644") -> None:
        data = content.encode() if isinstance(content, str) else content
        self.run(f"cat | install -D -m {mode} /dev/stdin {shlex.quote(path)}", stdin=data, timeout=600)
