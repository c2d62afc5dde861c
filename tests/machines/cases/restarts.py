"""Restarts of Barque's services and of Docker disturb no pod and no request."""

import time

from harness.cluster import Cluster, condition
from harness.inspection import live_restore
from harness.lab import Lab
from harness.machine import Machine
from harness.process import until
from harness.traffic import Traffic, assert_pods_reach_each_other, containers

# How long an outage continues after the node has become NotReady. A dead machine loses its pods after two seconds.
OUTAGE_SECONDS = 8


def record(lab: Lab, what: str, traffic: Traffic) -> None:
    requests = traffic.assert_undisturbed()
    lab.measure(f"{what}: slowest of {len(requests)} requests", max(request.seconds for request in requests))


def outlast_eviction(cluster: Cluster, node: Machine, reason: str) -> None:
    def noticed() -> bool:
        ready = condition(cluster.get(f"node {node.name}"), "Ready")
        assert (ready["status"], ready["reason"]) == ("Unknown", reason), ready
        return True

    until(f"{node.name} to be NotReady", noticed)
    time.sleep(OUTAGE_SECONDS)


def test_restarts_of_agents_and_masters(lab: Lab) -> None:
    cluster = lab.cluster()
    traffic = Traffic(cluster)
    for unit in "barque-node", "barque-master":
        for machine in cluster.nodes:
            machine.run(f"systemctl restart {unit}")
            cluster.wait_healthy()
    record(lab, "restarts of agents and masters", traffic)


def test_slow_restarts_of_an_agent(lab: Lab) -> None:
    cluster = lab.cluster()
    _, stopped, crashed = cluster.nodes
    traffic = Traffic(cluster)
    stopped.run("systemctl stop barque-node")
    outlast_eviction(cluster, stopped, "AgentRestarting")
    stopped.run("systemctl start barque-node")
    cluster.wait_healthy()

    # After a crash nothing was announced. Without its configuration the agent cannot start again.
    crashed.run("mv /etc/barque/node.yaml /root; systemctl kill --kill-whom main --signal KILL barque-node")
    outlast_eviction(cluster, crashed, "AgentUnreachable")
    crashed.run("mv /root/node.yaml /etc/barque")
    record(lab, "slow restarts of an agent", traffic)


def test_restarts_of_docker_with_live_restore(lab: Lab) -> None:
    cluster = lab.cluster()
    with live_restore(cluster.nodes):
        traffic = Traffic(cluster)
        for machine in cluster.nodes:
            machine.run("systemctl restart docker")
        record(lab, "restarts of Docker", traffic)


def test_a_restart_of_docker_without_live_restore_keeps_the_pods(lab: Lab) -> None:
    cluster = lab.cluster()
    machine = cluster.nodes[1]
    pods = cluster.start_web()
    (name,) = (pod["metadata"]["name"] for pod in pods if pod["spec"]["nodeName"] == machine.name)
    machine.run("systemctl restart docker")
    until(f"{name} to restart", lambda: containers(cluster)[name][0][1] == 1)
    after = cluster.ready_pods("web", 3)
    assert {pod["metadata"]["uid"] for pod in after} == {pod["metadata"]["uid"] for pod in pods}
    assert_pods_reach_each_other(cluster, after)
