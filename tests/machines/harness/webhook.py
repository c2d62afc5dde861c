"""A receiver of the cluster's notifications, on the machine where commands run."""

import json
from collections.abc import Iterator
from contextlib import contextmanager

from .cluster import Cluster
from .machine import Machine
from .manifests import Object
from .process import until

PORT = 8099
MESSAGES = "/root/webhook/messages"
SCRIPT = f"""#!/bin/sh
{{ head -c "$CONTENT_LENGTH" | tr -d '\\n'; echo; }} >>{MESSAGES}
printf 'Content-Type: text/plain\\r\\n\\r\\nok'
"""


class Webhook:
    def __init__(self, machine: Machine) -> None:
        self._machine = machine

    def findings(self) -> list[Object]:
        messages = [json.loads(line) for line in self._machine.run(f"cat {MESSAGES}").stdout.split("\n")[:-1]]
        return [finding for message in messages for finding in message["findings"]]

    def await_finding(self, text: str) -> Object:
        """Waits for a finding whose message has the text. A critical finding is sent after a minute."""

        def poll() -> Object:
            findings = self.findings()
            matches = [finding for finding in findings if finding["event"] == "new" and text in finding["message"]]
            assert matches, findings
            return matches[0]

        return until(f"a notification that says {text!r}", poll, every=2)


@contextmanager
def enabled(cluster: Cluster) -> Iterator[Webhook]:
    machine = cluster.admin
    url = f"http://{machine.address}:{PORT}/cgi-bin/hook"
    machine.write("/root/webhook/cgi-bin/hook", SCRIPT, "755")
    machine.write("/root/webhook/url", url)
    machine.write(MESSAGES, "")
    machine.run(f"systemd-run --collect --unit webhook busybox httpd -f -p {PORT} -h /root/webhook")
    until("the webhook", lambda: machine.succeeds(f"ss -Hlnt | grep :{PORT}"))
    machine.run("barque notify enable --url-file /root/webhook/url --format json")
    yield Webhook(machine)
    machine.run("barque notify disable; systemctl stop webhook")
