"""Resource usage on cgroup v2 with Docker's systemd driver. Only the guest has the controllers on every host."""

import json

from harness import manifests
from harness.lab import Lab
from harness.manifests import Object
from harness.process import until

MIB = 1 << 20
# Takes 16 MiB of memory, 8 of its layer and 4 of an emptyDir, and all the CPU that it gets.
LOAD = (
    "fill() { dd if=/dev/zero of=$1/file bs=1M count=$2 conv=fsync; }; "
    "fill /memory 16; fill /tmp 8; fill /scratch 4; trap exit TERM; while :; do :; done"
)


def value(exposition: str, name: str, label: str) -> float:
    """Returns the sum of a metric's series that have the label."""
    lines = [line for line in exposition.splitlines() if line.startswith(name + "{") and label in line]
    assert lines, f"no {name} with {label} in:\n{exposition}"
    return sum(float(line.split()[-1]) for line in lines)


def test_a_known_load_is_read_from_cgroup_v2(lab: Lab) -> None:
    cluster, guest = lab.pair(), lab.guest()
    assert guest.out("docker info --format '{{.CgroupVersion}} {{.CgroupDriver}}'") == "2 systemd"
    container = {
        "resources": {"limits": {"cpu": "200m", "memory": "64Mi"}},
        "volumeMounts": [{"name": name, "mountPath": f"/{name}"} for name in ("memory", "scratch")],
    }
    volumes = [{"name": "memory", "emptyDir": {"medium": "Memory"}}, {"name": "scratch", "emptyDir": {}}]
    # The guest misses heartbeats on a loaded host.
    tolerations = [{"operator": "Exists"}]
    cluster.start(
        manifests.pod("load", LOAD, node=guest.name, container=container, volumes=volumes, tolerations=tolerations)
    )

    def get(path: str) -> str:
        return cluster.kubectl(f"get --raw /api/v1/nodes/{guest.name}/proxy/{path}", check=False).stdout

    def settled() -> Object | None:
        pods: list[Object] = json.loads(get("stats/summary") or "{}").get("pods", [])
        for pod in pods:
            if pod["podRef"]["namespace"] == cluster.namespace and pod["containers"]:
                has_written = pod.get("ephemeral-storage", {}).get("usedBytes", 0) >= 12 * MIB
                if has_written and 180e6 <= pod["containers"][0]["cpu"].get("usageNanoCores", 0) <= 220e6:
                    return pod
        return None

    pod = until("12 MiB of storage, and 200m of CPU within 10 %", settled, every=3)
    [main] = pod["containers"]
    assert 16 * MIB <= main["memory"]["workingSetBytes"] < 40 * MIB, main
    assert main["memory"]["workingSetBytes"] + main["memory"]["availableBytes"] == 64 * MIB, main
    assert 8 * MIB <= main["rootfs"]["usedBytes"] < 9 * MIB, main
    assert main["logs"]["usedBytes"] > 0, main
    used = {volume["name"]: volume["usedBytes"] // MIB for volume in pod["volume"]}
    assert (used["memory"], used["scratch"]) == (16, 4), used
    assert (pod["network"]["name"], pod["process_stats"]["process_count"]) == ("eth0", 2), pod

    label = f'namespace="{cluster.namespace}",pod="load"'
    cadvisor = until("/metrics/cadvisor", lambda: get("metrics/cadvisor"))
    assert value(cadvisor, "container_cpu_cfs_throttled_periods_total", label) > 0
    assert value(cadvisor, "container_fs_writes_bytes_total", label) >= 12 * MIB
    assert value(cadvisor, "container_memory_cache", label) >= 16 * MIB
    assert value(cadvisor, "container_memory_swap", label) == 0
    assert value(cadvisor, "container_threads", label) == 1
    resource = until("/metrics/resource", lambda: get("metrics/resource"))
    assert value(resource, "container_memory_working_set_bytes", label) >= 16 * MIB

    def top() -> list[str]:
        return cluster.kubectl("top pod load --containers --no-headers", check=False).stdout.split()

    _, name, _, memory = until("kubectl top", top, every=3)
    assert name == "main" and 16 <= int(memory.removesuffix("Mi")) < 40, (name, memory)
