"""An S3 server outside the machines, at the gateway's address."""

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path

from . import root
from .network import Network
from .process import spawn, until

PORT = 19000
# SeaweedFS names sockets in /tmp after its internal ports, so the servers of two runs need different ones.
FIRST_INTERNAL_PORT = 20000 + os.getpid() % 1000 * 7
INTERNAL_PORTS = range(FIRST_INTERNAL_PORT, FIRST_INTERNAL_PORT + 7)
CREDENTIALS = "AWS_ACCESS_KEY_ID=first\nAWS_SECRET_ACCESS_KEY=first-s3-secret\n"


def set_reachable(network: Network, is_reachable: bool) -> None:
    """While the server is unreachable, its responses are dropped."""
    network.ip("rule", "delete" if is_reachable else "add", "ipproto", "tcp", "sport", str(PORT), "blackhole")


@contextlib.contextmanager
def server(network: Network) -> Iterator[str]:
    """Yields the URL of a server that has the bucket `backups`."""
    url = f"http://{network.gateway}:{PORT}"
    network.ip("link", "set", "lo", "up")
    with tempfile.TemporaryDirectory(prefix="barque-s3-") as directory:
        script = root.CHECKOUT / "tests/tools/s3_server.sh"
        ports = map(str, [PORT, *INTERNAL_PORTS])
        process = spawn([*network.enter(), script, directory, network.gateway, *ports], Path(directory, "log"))
        try:
            signed = (
                "--aws-sigv4 aws:amz:us-east-1:s3 -u first:first-s3-secret -H x-amz-content-sha256:UNSIGNED-PAYLOAD"
            )
            until("the S3 server", lambda: network.client(f"curl -fsS -m 20 {signed} -X PUT -d x {url}/backups/ready"))
            yield url
        finally:
            process.kill()
            process.wait()
            for port in INTERNAL_PORTS:
                for socket in Path("/tmp").glob(f"seaweedfs-*-grpc-{port}.sock"):
                    socket.unlink()
