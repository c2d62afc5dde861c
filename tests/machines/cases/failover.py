"""Failover leases under the real systemd, with the default times."""

import time

from harness import manifests
from harness.cluster import Cluster, is_ready
from harness.lab import Lab
from harness.machine import Machine
from harness.manifests import Object
from harness.process import until

PODS = "barque.io/failover-pods"
# After the last renewal the leader waits 51 s.
HANDOVER_SECONDS = 51


def leased_pods(cluster: Cluster, node: Machine) -> str:
    lease = cluster.get(f"lease -n kube-node-lease {node.name}")
    return str(lease["metadata"].get("annotations", {}).get(PODS, ""))


def start_leased(cluster: Cluster, node: Machine) -> Object:
    """Starts the StatefulSet `db`, whose pod ignores SIGTERM and prefers `node`. Returns the leased pod."""
    term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node.name]}]}
    preferred = {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": term}]}
    spec = manifests.pod("db", "sleep 2147483647 & wait", affinity={"nodeAffinity": preferred})["spec"]
    cluster.apply(
        {
            "apiVersion": "apps/v1",
            "kind": "StatefulSet",
            "metadata": {"name": "db", "annotations": {"barque.io/failover": "lease"}},
            "spec": {
                "selector": {"matchLabels": {"app": "db"}},
                "template": {"metadata": {"labels": {"app": "db"}}, "spec": spec},
            },
        }
    )
    (pod,) = cluster.ready_pods("db", 1)
    assert pod["spec"]["nodeName"] == node.name, pod["spec"]["nodeName"]
    until("the lease", lambda: pod["metadata"]["uid"] in leased_pods(cluster, node))
    return pod


def runs(node: Machine, pod: Object) -> bool:
    container = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("docker://")
    return container in node.out("docker ps --quiet --no-trunc")


def test_systemd_restarts_a_frozen_agent_which_stops_its_pod_before_the_handover(lab: Lab) -> None:
    cluster = lab.cluster()
    # Commands run on the first machine, and a new leader would start the wait again.
    leader = cluster.leader()
    node = next(machine for machine in cluster.nodes[1:] if machine is not leader)
    old = start_leased(cluster, node)
    restarts = int(node.unit("barque-node", "NRestarts"))
    start = time.monotonic()
    node.network.ip("link", "set", node.port, "nomaster")
    try:
        node.run("systemctl kill --kill-whom main --signal STOP barque-node")
        until("the pod to stop", lambda: not runs(node, old), timeout=2 * HANDOVER_SECONDS)
        assert cluster.get("pod db-0")["metadata"]["uid"] == old["metadata"]["uid"], "it was replaced while it ran"
        lab.measure("failover: the pod of a frozen agent has stopped", time.monotonic() - start)
        assert int(node.unit("barque-node", "NRestarts")) == restarts + 1
        assert "Watchdog timeout" in node.out("journalctl --no-pager --unit barque-node")

        def replaced() -> bool:
            pod = cluster.get("pod db-0")
            return is_ready(pod) and pod["spec"]["nodeName"] != node.name

        until("the pod to run elsewhere", replaced, timeout=2 * HANDOVER_SECONDS)
        lab.measure("failover: the pod runs elsewhere", time.monotonic() - start, 60)
    finally:
        node.network.plug(node.port)
    cluster.wait_healthy()


def test_an_agent_that_is_stopped_gives_up_its_lease(lab: Lab) -> None:
    cluster = lab.cluster()
    node = cluster.nodes[1]
    pod = start_leased(cluster, node)
    node.run("systemctl stop barque-node")
    assert leased_pods(cluster, node) == ""

    def explained() -> bool:
        return any(event["reason"] == "FailoverUnavailable" for event in cluster.items("events"))

    until("the event that the pod waits", explained)
    node.run("systemctl start barque-node")
    until("the lease", lambda: pod["metadata"]["uid"] in leased_pods(cluster, node))
    assert runs(node, pod)
    cluster.wait_healthy()
