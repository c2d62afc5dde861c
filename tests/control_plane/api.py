"""A client of the cluster that KUBECONFIG names."""

import base64
import dataclasses
import http.client
import json
import ssl
import subprocess
import tempfile
import threading
import time
import urllib.parse
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

Json = dict[str, Any]
T = TypeVar("T")

JSON = "application/json"
JSON_PATCH = "application/json-patch+json"
MERGE_PATCH = "application/merge-patch+json"
STRATEGIC_PATCH = "application/strategic-merge-patch+json"
APPLY_PATCH = "application/apply-patch+yaml"
TIMEOUT_SECONDS = 120
# Servers close idle connections, and a write must not be sent twice.
IDLE_SECONDS = 5


class ApiError(Exception):
    """A request that had to succeed has failed."""


@dataclasses.dataclass(frozen=True)
class Response:
    code: int
    body: Json
    warnings: str = ""


class Api:
    """Keeps one connection for each thread."""

    def __init__(self, kubectl: str) -> None:
        command = [kubectl, "config", "view", "--minify", "--flatten", "--output=json"]
        config = json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)
        cluster, user = config["clusters"][0]["cluster"], config["users"][0]["user"]
        self._address: str = urllib.parse.urlsplit(cluster["server"]).netloc
        self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._tls.load_verify_locations(cadata=base64.b64decode(cluster["certificate-authority-data"]).decode())
        with tempfile.NamedTemporaryFile(buffering=0) as file:
            file.write(b"\n".join(base64.b64decode(user[f"client-{part}-data"]) for part in ("certificate", "key")))
            self._tls.load_cert_chain(file.name)
        self._thread = threading.local()

    def send(self, method: str, path: str, body: object = None, content_type: str | None = None) -> Response:
        """The response, whatever its status. A PATCH is a merge patch by default. Bytes are sent as they are."""
        if not hasattr(self._thread, "connection"):
            self._thread.connection = http.client.HTTPSConnection(
                self._address, timeout=TIMEOUT_SECONDS, context=self._tls
            )
        elif time.monotonic() - self._thread.used > IDLE_SECONDS:
            self._thread.connection.close()
        self._thread.used = time.monotonic()
        content_type = content_type or (MERGE_PATCH if method == "PATCH" else JSON)
        headers = {"Content-Type": content_type, "Accept": JSON, "User-Agent": "differential"}
        encoded = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        self._thread.connection.request(method, path, encoded, headers)
        response = self._thread.connection.getresponse()
        data = response.read()
        decoded = json.loads(data) if data.startswith(b"{") else {"message": data.decode()}
        return Response(response.status, decoded, response.getheader("Warning", ""))

    def call(self, method: str, path: str, body: object = None, content_type: str | None = None) -> Json:
        """The body of a successful response."""
        response = self.send(method, path, body, content_type)
        if response.code >= 300:
            raise ApiError(f"{method} {path} failed with {response.code}: {response.body.get('message')}")
        return response.body

    def watch(self, path: str) -> Iterator[Json]:
        """The events of a collection, beginning with its present objects."""
        connection = http.client.HTTPSConnection(self._address, timeout=TIMEOUT_SECONDS, context=self._tls)
        connection.request("GET", f"{path}?watch=1&resourceVersion=0&timeoutSeconds=3600", headers={"Accept": JSON})
        response = connection.getresponse()
        if response.status != 200:
            raise ApiError(f"the watch of {path} failed with {response.status}")
        return map(json.loads, response)


def until(what: str, condition: Callable[[], T | None]) -> T:
    """Polls until the condition returns something true, and returns that."""
    deadline, delay = time.monotonic() + TIMEOUT_SECONDS, 0.005
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {what}")
        time.sleep(delay)
        delay = min(delay * 2, 0.5)
    return result
