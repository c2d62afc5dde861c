"""Creates a ConfigMap every second through each of some masters, and prints one JSON line for each attempt.

    writes_client.py DIRECTORY NAMESPACE ADDRESS...

DIRECTORY has the PEM files `ca` and `user`. Nothing is retried. The program ends when its input is closed.
"""

import http.client
import itertools
import json
import ssl
import sys
import threading
import time
from pathlib import Path

INTERVAL_SECONDS = 1
TIMEOUT_SECONDS = 5


def create(connection: http.client.HTTPSConnection, namespace: str, name: str) -> str:
    """Returns `acknowledged`, `failed`, or `down` if the master accepts no connection."""
    body = json.dumps({"metadata": {"name": name, "labels": {"app": "writes"}}})
    try:
        if connection.sock is None:
            connection.connect()
    except OSError:
        connection.close()
        return "down"
    try:
        path = f"/api/v1/namespaces/{namespace}/configmaps"
        connection.request("POST", path, body, {"Content-Type": "application/json"})
        response = connection.getresponse()
        response.read()
    except (OSError, http.client.HTTPException):
        connection.close()
        return "failed"
    return "acknowledged" if response.status == 201 else "failed"


def write(address: str, namespace: str, tls: ssl.SSLContext, ended: threading.Event) -> None:
    connection = http.client.HTTPSConnection(address, 6443, timeout=TIMEOUT_SECONDS, context=tls)
    for number in itertools.count():
        name = f"write-{address}-{number}"
        outcome = create(connection, namespace, name)
        sys.stdout.write(
            json.dumps({"master": address, "name": name, "time": time.monotonic(), "outcome": outcome}) + "\n"
        )
        sys.stdout.flush()
        if ended.wait(INTERVAL_SECONDS):
            return


def main() -> None:
    directory, namespace, *addresses = sys.argv[1:]
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.load_verify_locations(Path(directory, "ca"))
    tls.load_cert_chain(Path(directory, "user"))
    ended = threading.Event()
    for address in addresses:
        threading.Thread(target=write, args=(address, namespace, tls, ended)).start()
    sys.stdin.read()
    ended.set()


if __name__ == "__main__":
    main()
