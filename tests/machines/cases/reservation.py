"""Pods run in a slice whose limits keep memory, CPU and process ids for the system."""

import json
from collections.abc import Iterator
from contextlib import contextmanager

from harness import manifests
from harness.cluster import KUBECONFIG, Cluster, condition
from harness.inspection import PODS_SLICE
from harness.lab import Lab
from harness.machine import Machine
from harness.process import until

MIB = 1 << 20
# What the cases leave to pods, so that the hogs are harmless to the host.
MEMORY, PIDS = 512 * MIB, 300
# Each takes more than there is, and a bounded amount if nothing stops it.
HOGS = {
    "memory": "dd if=/dev/zero of=/dev/null bs=800M count=1",
    "pids": "for n in $(seq 600); do sleep 600 & done",
    "cpu": "for n in $(seq 16); do timeout 15 sh -c 'while :; do :; done' & done; wait",
}


@contextmanager
def small_budget(cluster: Cluster, machine: Machine) -> Iterator[None]:
    """Reserves all of the machine but MEMORY and PIDS for the block."""
    memory = int(machine.out("docker info --format '{{.MemTotal}}'"))
    pids = min(map(int, machine.out("cat /proc/sys/kernel/{pid_max,threads-max}").split()))
    reserved = json.dumps({"memory": str(memory - MEMORY), "pids": pids - PIDS})
    restart = "systemctl restart barque-node"
    machine.run(f"cp /etc/barque/node.yaml /root; echo 'reserved: {reserved}' >>/etc/barque/node.yaml; {restart}")

    def is_reported() -> bool:
        allocatable = cluster.get(f"node {machine.name}")["status"]["allocatable"]
        assert allocatable["memory"] == "412Mi", allocatable
        return True

    try:
        until("the new reservation", is_reported, every=1)
        yield
    finally:
        machine.run(f"mv /root/node.yaml /etc/barque; {restart}")


def run_hog(cluster: Cluster, machine: Machine, resource: str) -> str:
    """Returns the pod's final phase. It is critical, so that the kernel has to stop it and not an eviction."""
    name, tolerations = f"{resource}-hog", [{"operator": "Exists"}]
    spec = {"restartPolicy": "Never", "priorityClassName": "system-cluster-critical", "tolerations": tolerations}
    pod = manifests.pod(name, HOGS[resource], node=machine.name)
    pod["spec"] |= spec
    cluster.apply(pod)

    def ended() -> str:
        phase: str = cluster.get(f"pod {name}")["status"]["phase"]
        return phase if phase in ("Succeeded", "Failed") else ""

    return until(f"{name} to end", ended, every=1)


def stability(cluster: Cluster, machine: Machine) -> object:
    """Changes with an election, a restart of a service, and a node that was not ready."""
    status = json.loads(cluster.admin.out(f"barque status -o json --kubeconfig {KUBECONFIG}"))
    ready = condition(cluster.get(f"node {machine.name}"), "Ready")
    processes = [machine.unit(unit, "MainPID") for unit in ("barque-master", "barque-node", "docker")]
    return status["term"], ready["status"], ready["lastTransitionTime"], processes


def assert_hogs_are_contained(cluster: Cluster, machine: Machine) -> None:
    with small_budget(cluster, machine):
        machine.run("systemctl daemon-reload")
        assert not condition(cluster.get(f"node {machine.name}"), "ReservationNotEnforced")
        limits = machine.out(f"cd {PODS_SLICE}; cat memory.max memory.swap.max pids.max").split()
        assert limits == [str(MEMORY), "0", str(PIDS)], limits
        before = stability(cluster, machine)
        phases = [run_hog(cluster, machine, resource) for resource in HOGS]
        assert phases == ["Failed", "Failed", "Succeeded"], phases
        assert (after := stability(cluster, machine)) == before, (before, after)


def test_pods_of_a_masters_machine_run_in_a_slice_and_cause_no_election(lab: Lab) -> None:
    cluster = lab.cluster()
    machine = cluster.leader()
    cluster.start(manifests.pod("neighbour", node=machine.name, priorityClassName="system-node-critical"))
    assert int(machine.out(f"ls -d {PODS_SLICE}/docker-*.scope | wc -l")) >= 2, "its sandbox and its container"
    node = cluster.get(f"node {machine.name}")
    assert node["status"]["allocatable"]["cpu"] == f"{int(machine.out('nproc')) * 1000 - 200}m", node["status"]
    if "memory" in machine.out("cat /sys/fs/cgroup/cgroup.controllers").split():
        assert_hogs_are_contained(cluster, machine)
    else:
        # A hybrid host hands no controller down. The case in `guest` runs the hogs there too.
        assert "cgroup_enable=memory" in condition(node, "ReservationNotEnforced").get("message", ""), node["status"]
    assert cluster.get("pod neighbour")["status"]["containerStatuses"][0]["restartCount"] == 0
