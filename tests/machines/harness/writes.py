"""Steady API writes from a client outside the cluster. They show whether a write was lost, and when a master was down."""

import base64
import itertools
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from .cluster import Cluster
from .process import until

CLIENT = Path(__file__).with_name("writes_client.py")


@dataclass(frozen=True)
class Write:
    # Its address.
    master: str
    name: str
    # When the attempt ended, by `time.monotonic`.
    time: float
    outcome: str


class Writes:
    """The attempts of a running `writes_client.py`."""

    def __init__(self, cluster: Cluster, log: Path) -> None:
        self._cluster = cluster
        self._log = log

    def attempts(self) -> list[Write]:
        complete_lines = self._log.read_text().split("\n")[:-1]
        return sorted((Write(**json.loads(line)) for line in complete_lines), key=lambda write: write.time)

    def acknowledged(self) -> list[Write]:
        return [write for write in self.attempts() if write.outcome == "acknowledged"]

    def await_more(self, timeout: float = 60) -> None:
        wanted = len(self.acknowledged()) + 3
        until("more acknowledged writes", lambda: len(self.acknowledged()) >= wanted, timeout=timeout)

    def lost(self) -> list[str]:
        """The names of acknowledged ConfigMaps that do not exist."""
        acknowledged = [write.name for write in self.acknowledged()]
        stored = {item["metadata"]["name"] for item in self._cluster.items("configmaps -l app=writes")}
        return [name for name in acknowledged if name not in stored]

    def longest_pause(self) -> float:
        """The most seconds between two acknowledged writes."""
        return max(later.time - earlier.time for earlier, later in itertools.pairwise(self.acknowledged()))

    def masters_down_together(self) -> set[str]:
        """The addresses of the first two masters that were down, or had not written since, at the same time."""
        down = set()
        for write in self.attempts():
            if write.outcome == "down":
                down.add(write.master)
            elif write.outcome == "acknowledged":
                down.discard(write.master)
            if len(down) > 1:
                return down
        return set()


@contextmanager
def running(cluster: Cluster) -> Iterator[Writes]:
    kubeconfig = json.loads(cluster.kubectl("config view --raw --minify -o json").stdout)
    authority = kubeconfig["clusters"][0]["cluster"]["certificate-authority-data"]
    user = kubeconfig["users"][0]["user"]
    credential = [base64.b64decode(user[key]) for key in ("client-certificate-data", "client-key-data")]
    with tempfile.TemporaryDirectory(prefix="barque-writes-") as directory:
        Path(directory, "ca").write_bytes(base64.b64decode(authority))
        Path(directory, "user").write_bytes(b"\n".join(credential))
        log = Path(directory, "log")
        command = [*cluster.admin.network.enter(), sys.executable, "-I", str(CLIENT), directory, cluster.namespace]
        command += [master.address for master in cluster.masters]
        with open(log, "w") as output, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output):
            writes = Writes(cluster, log)
            writes.await_more()
            yield writes
