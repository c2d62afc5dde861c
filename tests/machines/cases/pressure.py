"""Node pressure on the guest, which has cgroup v2 and systemd, with the default thresholds and reservation."""

import time

from harness import manifests
from harness.cluster import condition
from harness.lab import Lab
from harness.manifests import Object
from harness.process import until


def test_a_pod_that_takes_all_memory_is_evicted_and_its_neighbor_is_not(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    # The guest misses heartbeats on a loaded host.
    tolerations = [{"operator": "Exists"}]
    neighbor = cluster.start(manifests.pod("neighbor", node=guest.name, tolerations=tolerations))
    # A single process gives up with an error before the memory is full.
    script = "until [ -e /tmp/go ]; do sleep 1; done; for n in 1 2 3 4; do tail /dev/zero & done; wait"
    cluster.start(manifests.pod("hog", script, node=guest.name, tolerations=tolerations))
    services = [guest.unit(name, "MainPID") for name in ("barque-node", "docker")]

    def pressure() -> Object:
        return condition(cluster.get(f"node {guest.name}"), "MemoryPressure")

    def tainted() -> bool:
        taints = cluster.get(f"node {guest.name}")["spec"].get("taints", [])
        return any(taint["key"] == "node.kubernetes.io/memory-pressure" for taint in taints)

    assert pressure()["status"] == "False", pressure()
    try:
        cluster.exec("hog", "touch /tmp/go")
        began = time.monotonic()
        # Under emulation it may take minutes to fill the memory.
        until("the end of the hog", lambda: cluster.get("pod hog")["status"]["phase"] == "Failed", timeout=900, every=1)
        lab.measure("a pod takes the emulated guest's memory, until it is evicted", time.monotonic() - began)
        hog = cluster.get("pod hog")
        assert hog["status"]["reason"] == "Evicted" and "resource: memory" in hog["status"]["message"], hog["status"]
        assert condition(hog, "DisruptionTarget")["reason"] == "TerminationByKubelet", hog["status"]
        until("the taint", tainted, every=1)
        after = cluster.get("pod neighbor")["status"]["containerStatuses"][0]
        assert after["state"] == neighbor["status"]["containerStatuses"][0]["state"], after
        assert [guest.unit(name, "MainPID") for name in ("barque-node", "docker")] == services
    finally:
        # A new agent does not wait five minutes before it takes pods again.
        guest.run("systemctl restart barque-node", timeout=600)
    until("the end of the pressure", lambda: pressure()["status"] == "False" and not tainted(), every=1)
