"""A small shop behind the built-in Ingress at a floating address, and a client outside the cluster.

`web` has one replica and `api` three. `orders` is a StatefulSet with a local claim. Every pod starts in five seconds.
"""

import json
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from . import manifests
from .cluster import Cluster
from .manifests import Object
from .network import Network
from .process import until

CLIENT = Path(__file__).with_name("shop_client.py")
INTERVAL_SECONDS = 0.2
TIMEOUT_SECONDS = 2
APPS = "web", "api"
GOOD_RELEASE = f"sleep 5; echo good >/www/index.html; httpd -h /www; {manifests.IDLE}"
# Its page counts the starts of the container, because /www outlives a crash.
BAD_RELEASE = """trap exit TERM; sleep 5; echo >>/tmp/www/starts; echo bad $(wc -l </tmp/www/starts) >/www/index.html
httpd -h /www; sleep 30 & wait; echo lost the connection to the database; exit 7"""


@dataclass(frozen=True)
class Request:
    host: str
    number: int
    # By `time.monotonic`.
    began: float
    ended: float
    body: str
    # Empty if the request has succeeded.
    error: str


def template(app: str, script: str) -> Object:
    container = {
        "readinessProbe": {"httpGet": {"port": 80}, "periodSeconds": 2},
        "volumeMounts": [{"name": "starts", "mountPath": "/tmp/www"}],
    }
    volumes = [{"name": "starts", "emptyDir": {"medium": "Memory"}}]
    pod = manifests.pod(app, f"mkdir -p /www; {script}", container=container, volumes=volumes)
    return {"metadata": {"labels": {"app": app}}, "spec": pod["spec"]}


def workload(kind: str, app: str, replicas: int, script: str = GOOD_RELEASE) -> Object:
    spec = {"replicas": replicas, "selector": {"matchLabels": {"app": app}}, "template": template(app, script)}
    return {"apiVersion": "apps/v1", "kind": kind, "metadata": {"name": app}, "spec": spec}


def orders() -> Object:
    stateful_set = workload("StatefulSet", "orders", 1)
    spec = stateful_set["spec"]
    spec["volumeClaimTemplates"] = [manifests.claim("data")]
    spec["template"]["spec"]["containers"][0]["volumeMounts"].append({"name": "data", "mountPath": "/data"})
    return stateful_set


def placement(cluster: Cluster, app: str, replicas: int) -> list[int]:
    """The number of ready pods on each node."""
    counts = Counter(pod["spec"]["nodeName"] for pod in cluster.ready_pods(app, replicas))
    return [counts[node.name] for node in cluster.nodes]


class Client:
    """The requests of a running `shop_client.py`."""

    def __init__(self, log: Path) -> None:
        self._log = log
        self._bytes_read = 0
        self._requests: list[Request] = []
        self._lock = threading.Lock()

    def requests(self) -> list[Request]:
        """All requests that have ended, in the order in which they began."""
        with self._lock, open(self._log, "rb") as log:
            log.seek(self._bytes_read)
            for line in log.read().split(b"\n")[:-1]:
                self._bytes_read += len(line) + 1
                self._requests.append(Request(**json.loads(line)))
            self._requests.sort(key=lambda request: request.began)
            return list(self._requests)

    def await_more(self) -> list[Request]:
        """Returns all requests after thirty more have ended, which takes longer than the timeout of one."""
        wanted = len(self.requests()) + 30
        until("more requests", lambda: len(self.requests()) >= wanted)
        return self.requests()


@contextmanager
def requesting(network: Network, address: str, *targets: str, slowness: float = 1) -> Iterator[Client]:
    """Runs the client for targets of the form HOST or HOST/PATH. `slowness` multiplies its interval and timeout."""
    pace = str(slowness * INTERVAL_SECONDS), str(slowness * TIMEOUT_SECONDS)
    command = [*network.enter(), sys.executable, "-I", str(CLIENT), *pace, address, *targets]
    with tempfile.NamedTemporaryFile() as log, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log):
        client = Client(Path(log.name))
        client.await_more()
        yield client


@contextmanager
def running(cluster: Cluster, network: Network, traefik_image: str) -> Iterator[Client]:
    """Deploys the shop, and starts the client once both applications answer."""
    address = network.address(240)
    pool = {"apiVersion": "network.barque/v1", "kind": "AddressPool", "metadata": {"name": "shop"}}
    cluster.apply(pool | {"spec": {"addresses": [f"{address}/32"]}})
    cluster.admin.run(f"barque ingress enable --image {traefik_image}")
    cluster.apply(workload("Deployment", "web", 1), workload("Deployment", "api", 3), orders())
    for app in APPS:
        cluster.kubectl(f"create service clusterip {app} --tcp=80")
        cluster.kubectl(f"create ingress {app} '--rule={app}/*={app}:80'")
    for app, replicas in ("web", 1), ("api", 3), ("orders", 1):
        cluster.ready_pods(app, replicas)
    fetch_both = "\n".join(f"curl -fsS -m 2 -H Host:{app} http://{address}/" for app in APPS)
    until("the shop to answer", lambda: network.client(fetch_both))

    with requesting(network, address, *APPS) as client:
        yield client
    cluster.admin.run("barque ingress disable")
    cluster.kubectl("delete addresspool shop")
