"""Nodes that are Ready, but have lost the pod network."""

import json
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager

from harness.cluster import Cluster, is_ready
from harness.firewall import alarms, blocked, faults
from harness.images import SHELL
from harness.lab import Lab
from harness.machine import Machine
from harness.manifests import IDLE
from harness.process import until
from harness.site import on_each
from harness.traffic import assert_pods_reach_each_other

PROXY_IMAGE = "barque-test/proxy:1"
TARGET_SECONDS = 15


@contextmanager
def ingress(cluster: Cluster, address: str) -> Iterator[None]:
    """Enables the Ingress controller at a floating address. A relay to the Service `web` stands in for Traefik."""
    # The pod that writes the Ingresses' status has no writable /tmp.
    probes = "cd /dev/shm; mkdir loaded; touch ping loaded/ingresses; httpd -p 9000 -h /dev/shm"
    command = json.dumps(["sh", "-c", f"{probes}; nc -ll -p 80 -e nc web.{cluster.namespace} 80 & {IDLE}"])
    build = f"id=$(docker create {SHELL} true); docker commit -c 'CMD {command}' $id {PROXY_IMAGE}; docker rm $id"
    on_each(cluster.nodes, lambda node: node.run(build))
    pool = {"apiVersion": "network.barque/v1", "kind": "AddressPool", "metadata": {"name": "lan"}}
    cluster.apply(pool | {"spec": {"addresses": [address]}})
    try:
        cluster.admin.run(f"barque ingress enable --image {PROXY_IMAGE}")
        yield
    finally:
        cluster.admin.run("barque ingress disable; kubectl delete addresspool lan")


def holder(cluster: Cluster, address: str) -> Machine:
    name = until("a holder", lambda: cluster.get(f"floatingaddress {address}")["status"].get("holder"))
    return next(node for node in cluster.nodes if node.name == name)


def serving_nodes(cluster: Cluster) -> set[str]:
    """The nodes whose pods of `web` an ingress controller would use."""
    endpoints = [endpoint for one in cluster.items("endpointslices") for endpoint in one["endpoints"]]
    return {endpoint["nodeName"] for endpoint in endpoints if endpoint["conditions"]["serving"]}


def assert_reported(cluster: Cluster, text: str, count: int) -> None:
    status = cluster.admin.run("barque status --check=critical -o json", check=False)
    (finding,) = [one for one in json.loads(status.stdout)["findings"] if one["code"] == "node-pod-network"]
    assert status.status != 0 and text in finding["message"] and "UDP port 4789" in finding["message"], status
    (finding,) = [one for one in cluster.why() if one["cause"] == "no-route"]
    assert sum(one["kind"] == "Node" for one in finding["affected"]) == count, finding
    metric = re.compile(rf"^barque_nodes_pod_network_unreachable {count}(\.0)?$", re.MULTILINE)
    until("the metric", lambda: metric.search(cluster.kubectl("get --raw /metrics").stdout))


def cut_off_the_holder(lab: Lab, cluster: Cluster, address: str, hook: str) -> None:
    victim, before = holder(cluster, address), alarms(cluster)
    everyone = {node.name for node in cluster.nodes}
    pages = f"for request in $(seq 30); do curl -fsS -m 2 http://{address}; done"
    until("pages from all pods", lambda: len(set(lab.site.network.client(pages).stdout.split())) == 3)
    with blocked(victim, hook=hook):
        start = time.monotonic()
        assert until("the condition", lambda: faults(cluster)) == {victim.name: "CutOff"}
        lab.measure(f"VXLAN dropped on {hook}: the node has its condition", time.monotonic() - start, TARGET_SECONDS)
        assert_reported(cluster, f"Node {victim.name} is cut off", 1)
        lab.measure("  status, why and the metric have shown it", time.monotonic() - start, TARGET_SECONDS)
        until("the address to move", lambda: holder(cluster, address) is not victim)
        until("30 pages in a row", lambda: lab.site.network.client(pages))
        lab.measure("  30 pages in a row were served", time.monotonic() - start)
        assert serving_nodes(cluster) == everyone - {victim.name}
        report = cluster.admin.run("barque ingress show", check=False)
        assert report.status == 1 and "2 of 3" in report.stdout and f"broken on {victim.name}," in report.stderr, report
        health = lab.site.network.client(f"curl -si -m 10 http://{victim.address}:10256/healthz").stdout
        assert health.startswith("HTTP/1.1 503"), health
    start = time.monotonic()
    until("the recovery", lambda: not faults(cluster) and serving_nodes(cluster) == everyone)
    lab.measure("  the port is open again: the node has recovered", time.monotonic() - start)
    until("clean reports", lambda: cluster.admin.run("barque status --check=critical; barque ingress show"))
    assert {node for node, _ in alarms(cluster) - before} == {victim.name}


def test_a_node_that_is_cut_off_is_reported_and_loses_its_traffic(lab: Lab) -> None:
    cluster, address = lab.cluster(), lab.site.network.address(210)
    cluster.start_web()
    with ingress(cluster, address):
        for hook in "input", "output":
            cut_off_the_holder(lab, cluster, address, hook)


def test_no_node_is_blamed_when_all_are_cut_off(lab: Lab) -> None:
    cluster = lab.cluster()
    pods, everyone = cluster.start_web(), {node.name for node in cluster.nodes}
    with blocked(*cluster.nodes):
        until("the conditions", lambda: faults(cluster) == dict.fromkeys(everyone, "Partitioned"))
        assert_reported(cluster, "Either end may be at fault", 3)
        assert serving_nodes(cluster) == everyone
        requests = "for request in $(seq 20); do wget -T 2 -qO- http://web; done"
        until("a node to use its own endpoint", lambda: cluster.exec(pods[0]["metadata"]["name"], requests))
    until("the recovery", lambda: not faults(cluster))
    assert_pods_reach_each_other(cluster, pods)


def test_restarts_and_dead_machines_raise_no_alarm(lab: Lab) -> None:
    cluster = lab.cluster()
    (first, second, third), before = cluster.nodes, alarms(cluster)
    second.run("systemctl restart barque-node")
    third.run("ip -n $(ls /run/netns | grep ^barque-) link delete bqvx")
    until("the repair", lambda: third.run("ip -n $(ls /run/netns | grep ^barque-) link show bqvx"))
    third.reboot()
    cluster.wait_healthy()
    # Without a quorum both stay Ready, so the first node finds that it reaches nobody.
    log = f"journalctl -u barque-node --since @{int(time.time())} --grep 'do not answer probes'"
    on_each([second, third], lambda node: node.power_cut())
    until("the first node to miss the others", lambda: first.run(log))
    second.power_on()
    until("the third node to be NotReady", lambda: not is_ready(cluster.get(f"node {third.name}")))
    third.power_on()
    cluster.wait_healthy()
    assert_pods_reach_each_other(cluster, cluster.start_web())
    assert not alarms(cluster) - before


def test_net_check_names_the_machines_whose_mtu_is_too_high(lab: Lab) -> None:
    cluster = lab.cluster()
    first, second, third = cluster.nodes

    def is_advised() -> bool:
        found = json.loads(cluster.admin.run("barque net check -o json", check=False).stdout)["faults"]
        advice = f"mtu 1400` on {first.name} ({first.address}) and {second.name} ({second.address}),"
        assert any(advice in fault["remedy"] for fault in found), found
        return True

    try:
        third.run("ip link set dev eth0 mtu 1400")
        until("the advice", is_advised)
        on_each([first, second], lambda node: node.run("ip link set dev eth0 mtu 1400"))
        until("the advice to help", lambda: cluster.admin.run("barque net check"))
    finally:
        on_each(cluster.nodes, lambda node: node.run("ip link set dev eth0 mtu 1500"))
    until("the former MTU", lambda: cluster.admin.run("barque net check"))
