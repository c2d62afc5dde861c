"""A replicated claim, and a writer whose acknowledgements reach the host whatever happens to its machine's network."""

import contextlib
import json
import re
from collections.abc import Iterator

from . import manifests
from .cluster import Cluster, condition
from .machine import Machine
from .manifests import Object
from .process import until

VOLUMES = "/var/lib/barque/node/agent/volumes"
PATIENCE = 300
# Numbers the lines of a file, and prints each to the serial console once it is synced. The writer is not the container's
# first process, which is the only one that Docker would kill.
WRITER = """trap exit TERM; cd /data; touch log; sync .; number=$(wc -l <log); run=$(cut -c-8 /proc/sys/kernel/random/uuid)
while number=$((number + 1)); read now _ </proc/uptime; line="$number $run $now"; echo "$line" >>log && sync log; do
  echo "<{tag} $line>" >/dev/ttyS0; usleep 300000
done & wait"""


class Claim:
    def __init__(self, cluster: Cluster, name: str = "data") -> None:
        self.cluster = cluster
        self.name = name

    def barque(self, command: str) -> str:
        return self.cluster.admin.out(f"barque {command} -n {self.cluster.namespace}")

    def copies(self) -> Object:
        found: list[Object] = [
            it for it in json.loads(self.barque("volume list -o json"))["volumes"] if it["claim"] == self.name
        ]
        assert len(found) == 1, found
        return found[0]

    def image(self) -> str:
        return f"{VOLUMES}/{self.copies()['volume']}.img"

    def await_health(self, health: str = "InSync") -> list[Machine]:
        """Returns the nodes, the primary first."""

        def poll() -> list[Machine]:
            copies = self.copies()
            assert copies["health"] == health, copies
            return sorted(self.cluster.nodes, key=lambda node: node.name != copies["nodes"][0])

        return until(f"claim {self.name} to be {health}", poll, timeout=PATIENCE, every=1)

    def await_message(self, text: str) -> None:
        def poll() -> bool:
            message = condition(self.cluster.get(f"pvc {self.name}"), "Replicated").get("message", "")
            assert text in message, message
            return True

        until(f"the claim to say {text!r}", poll, timeout=PATIENCE, every=2)

    def request(self, copies: int) -> None:
        self.cluster.kubectl(f"annotate --overwrite pvc {self.name} volumes.barque/replicas={copies}")


class Writer(Claim):
    """The Deployment `data`, with its claim."""

    def __init__(self, cluster: Cluster, storage_class: str = "replicated") -> None:
        super().__init__(cluster)
        claim, pod = manifests.claim("data", storageClassName=storage_class), manifests.pod_with_claim("data")
        claim["metadata"]["annotations"] = {"backup.barque/schedule": "never"}
        command = ["sh", "-c", WRITER.replace("{tag}", cluster.namespace)]
        pod["spec"]["containers"][0] |= {"command": command, "securityContext": {"privileged": True}}
        labels = pod["metadata"]["labels"]
        template = {"metadata": {"labels": labels}, "spec": pod["spec"] | {"hostNetwork": True}}
        spec = {"selector": {"matchLabels": labels}, "template": template, "strategy": {"type": "Recreate"}}
        cluster.apply(
            claim, {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "data"}, "spec": spec}
        )

    def acknowledged(self, node: Machine) -> list[str]:
        return re.findall(rf"<{self.cluster.namespace} (\d+ \w+ [\d.]+)>", node.console.read_text(errors="replace"))

    def await_writes(self, node: Machine) -> None:
        known = len(self.acknowledged(node))
        until(f"writes on {node.name}", lambda: len(self.acknowledged(node)) > known + 2, timeout=PATIENCE, every=0.2)

    def settle(self, health: str = "InSync") -> list[Machine]:
        """Waits for that state and for writes, and returns the nodes, the primary first."""
        nodes = self.await_health(health)
        self.await_writes(nodes[0])
        return nodes

    def exec(self, script: str) -> str:
        return self.cluster.exec(self.cluster.ready_pods("data", 1)[0]["metadata"]["name"], script).stdout

    def scale(self, pods: int) -> None:
        self.cluster.kubectl(f"scale deployment data --replicas={pods}")
        until(f"{pods} pods", lambda: len(self.cluster.items("pods -l app=data")) == pods, every=1)

    def starts(self) -> int:
        """How many containers have written."""
        return len({line.split()[1] for node in self.cluster.nodes for line in self.acknowledged(node)})

    def lost(self) -> list[str]:
        """The acknowledged lines that are not at their places. Two writers would have given one place to two lines."""
        acknowledged = [line for node in self.cluster.nodes for line in self.acknowledged(node)]
        assert acknowledged
        lines = dict(enumerate(until("the file", lambda: self.exec("cat /data/log")).splitlines(), 1))
        return [line for line in acknowledged if lines.get(int(line.split()[0])) != line]


def await_no_devices(cluster: Cluster) -> None:
    for node in cluster.nodes:
        devices = "grep -s cs: /proc/drbd || true; losetup --list --noheadings | grep -v /root/disk || true"
        until("the devices to go", lambda: not node.out(devices), every=2)  # noqa: B023


@contextlib.contextmanager
def settings(nodes: list[Machine], line: str) -> Iterator[None]:
    """Runs agents with one more line in their configuration."""
    for node in nodes:
        node.run(f"echo '{line}' >>/etc/barque/node.yaml; systemctl restart barque-node")
    try:
        yield
    finally:
        for node in nodes:
            node.run("sed -i '$d' /etc/barque/node.yaml; systemctl restart barque-node")


def received_kib(node: Machine) -> int:
    """What the node's only DRBD device has received since it connected."""
    (received,) = re.findall(r" nr:(\d+)", node.out("cat /proc/drbd"))
    return int(received)
