"""Steady requests to the Service `web` by its name, from a pod on each node."""

from dataclasses import dataclass

from . import manifests
from .cluster import Cluster
from .machine import Machine
from .process import until

# One line for each request: when it began, when it ended, and its outcome. Nothing is retried.
CLIENT = """trap exit TERM
until wget -T 5 -qO /dev/null http://web; do sleep 0.2; done
while true; do
  read began _ </proc/uptime
  if error=$(wget -T 10 -qO /dev/null http://web 2>&1); then outcome=ok; else outcome="failed at $(date +%T): $error"; fi
  read ended _ </proc/uptime
  echo $began $ended $outcome >>/tmp/requests
  sleep 0.1
done
"""


@dataclass(frozen=True)
class Request:
    client: str
    seconds: float
    outcome: str


def containers(cluster: Cluster) -> dict[str, list[tuple[str, int]]]:
    """The id and restart count of each pod's containers. It changes when anything is restarted or replaced."""
    return {
        pod["metadata"]["name"]: [
            (status.get("containerID", ""), status["restartCount"])
            for status in pod["status"].get("containerStatuses", [])
        ]
        for pod in cluster.items("pods")
    }


class Traffic:
    def __init__(self, cluster: Cluster, nodes: list[Machine] | None = None) -> None:
        """Starts a client on each of the `nodes`, by default on all."""
        nodes = nodes or cluster.nodes
        self._cluster = cluster
        self._clients = [f"client-{node.name}" for node in nodes]
        cluster.start_web()
        cluster.apply(*(manifests.pod(f"client-{node.name}", CLIENT, node=node.name) for node in nodes))
        for client in self._clients:
            cluster.ready_pods(client, 1)
        self._continue()
        self._containers = containers(cluster)

    def assert_undisturbed(self) -> list[Request]:
        """Asserts that no request has failed and that no pod has restarted, and returns all requests."""
        self._cluster.wait_healthy()
        assert (now := containers(self._cluster)) == self._containers, f"pods restarted: {self._containers} -> {now}"
        requests = self.assert_none_failed()
        assert (now := containers(self._cluster)) == self._containers, f"pods restarted: {self._containers} -> {now}"
        return requests

    def assert_none_failed(self) -> list[Request]:
        """Asserts that the clients go on and that no request has failed, and returns all requests."""
        self._continue()
        requests = [request for client in self._clients for request in self._requests(client)]
        failed = [request for request in requests if request.outcome != "ok"]
        assert not failed, f"{len(failed)} of {len(requests)} requests failed: {failed[:5]}"
        return requests

    def _requests(self, client: str) -> list[Request]:
        def read() -> list[str]:
            return self._cluster.exec(client, "cat /tmp/requests").stdout.splitlines()

        rows = [line.split(maxsplit=2) for line in until(f"the requests of {client}", read)]
        return [Request(client, float(ended) - float(began), outcome) for began, ended, outcome in rows]

    def _continue(self) -> None:
        """Waits until every client has made ten more requests."""
        wanted = {client: len(self._requests(client)) + 10 for client in self._clients}
        until("more requests", lambda: all(len(self._requests(client)) >= count for client, count in wanted.items()))


def assert_pods_reach_each_other(cluster: Cluster, pods: list[manifests.Object]) -> None:
    """Each pod of `web` fetches a large file from every pod's address, and reaches every pod through the Service."""
    names = sorted(pod["metadata"]["name"] for pod in pods)
    addresses = " ".join(pod["status"]["podIP"] for pod in pods)
    script = f"""for address in {addresses}; do test $(wget -T 10 -qO- http://$address/big | wc -c) = 300000; done
        for request in $(seq {10 * len(pods)}); do wget -T 10 -qO- http://web; done"""
    for name in names:

        def reaches_all(name: str = name) -> bool:
            return sorted(set(cluster.exec(name, script).stdout.split())) == names

        # Routes and endpoints reach the nodes shortly after a pod is ready.
        until(f"{name} to reach {names}", reaches_all)
