"""A receiver of the cluster's notifications and heartbeats, on the machine where commands run."""

import json
from collections.abc import Iterator
from contextlib import contextmanager

from .cluster import Cluster
from .machine import Machine
from .manifests import Object
from .process import until

PORT = 8099
DIRECTORY = "/root/webhook"
URL_FILE = f"{DIRECTORY}/url"
HEARTBEAT_URL_FILE = f"{DIRECTORY}/heartbeat-url"
# Appends a line with the time and the body to the file that the query names. On a machine in namespaces, the uptime is
# the host's `time.monotonic`.
SCRIPT = f"""#!/bin/sh
read now _ </proc/uptime
printf '%s %s\\n' "$now" "$(head -c "${{CONTENT_LENGTH:-0}}" | tr -d '\\n')" >>"{DIRECTORY}/$QUERY_STRING"
printf 'Content-Type: text/plain\\r\\n\\r\\nok'
"""


class Webhook:
    def __init__(self, machine: Machine) -> None:
        """Starts the receiver, and writes its URLs to URL_FILE and HEARTBEAT_URL_FILE."""
        self._machine = machine
        url = f"http://{machine.address}:{PORT}/cgi-bin/hook"
        machine.write(f"{DIRECTORY}/cgi-bin/hook", SCRIPT, "755")
        for name, file in ("messages", URL_FILE), ("heartbeats", HEARTBEAT_URL_FILE):
            machine.write(file, f"{url}?{name}")
            machine.write(f"{DIRECTORY}/{name}", "")
        machine.run(f"systemd-run --collect --unit webhook busybox httpd -f -p {PORT} -h {DIRECTORY}")
        until("the webhook", lambda: machine.succeeds(f"ss -Hlnt | grep :{PORT}"))

    def findings(self) -> list[Object]:
        """The findings of all messages. Each has the time of its arrival in `received`."""
        findings = []
        for time, body in self._requests("messages"):
            findings += [finding | {"received": time} for finding in json.loads(body)["findings"]]
        return findings

    def heartbeats(self) -> list[float]:
        return [time for time, _ in self._requests("heartbeats")]

    def await_finding(self, text: str) -> Object:
        """Waits for a finding whose message has the text. A critical finding is sent after a minute."""

        def poll() -> Object:
            findings = self.findings()
            matches = [finding for finding in findings if finding["event"] == "new" and text in finding["message"]]
            assert matches, findings
            return matches[0]

        return until(f"a notification that says {text!r}", poll, every=2)

    def _requests(self, name: str) -> list[tuple[float, str]]:
        requests = []
        for line in self._machine.run(f"cat {DIRECTORY}/{name}").stdout.split("\n")[:-1]:
            time, _, body = line.partition(" ")
            requests.append((float(time), body))
        return requests


@contextmanager
def enabled(cluster: Cluster) -> Iterator[Webhook]:
    machine = cluster.admin
    webhook = Webhook(machine)
    machine.run(f"barque notify enable --url-file {URL_FILE} --format json")
    yield webhook
    machine.run("barque notify disable; systemctl stop webhook")
