"""Looks for what a year has left behind: containers, images, mounts, rules, objects and memory."""

import re
from collections import Counter
from dataclasses import dataclass

from harness.fleet import Fleet
from harness.machine import Machine

from .shop import IMAGES_KEPT

UID = r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}"
# The name of a volume, or the uid of a pod. A restored volume's name has a suffix.
OWNER = rf"pvc-{UID}(?:-[0-9a-z]{{8}})?|{UID}"
ADDRESS = r"\b\d+\.\d+\.\d+\.\d+\b"
CONTAINERS = "docker ps --all --format '{{.Names}} {{.Labels}}'"
# A node keeps its volumes in memory below this directory.
CLUSTER_DIRECTORY = f"/run/barque/{UID}"
IMAGES = "docker images --quiet --no-trunc | sort -u | xargs docker inspect --format '{{.Id}} {{.Config.Env}}'"
RULES = """nft --stateless list ruleset
for router in $(ip netns list | cut -d' ' -f1); do ip netns exec $router nft --stateless list ruleset; done"""
# The record of packets that policies have dropped. Its entries expire after five minutes.
DROPS = r"set \w+-drops-\w+ \{[^{}]*(\{[^}]*\})?"
MEMORY = """for unit in barque-master barque-node; do
    pid=$(systemctl show -P MainPID $unit)
    [ $pid = 0 ] || echo $unit $(grep RssAnon /proc/$pid/status)
done"""
# Events expire after an hour, and pods are checked singly.
UNCOUNTED = {"Event", "Pod", "PodMetrics", "NodeMetrics"}
# Objects that histories of releases and Jobs may add.
HISTORIES = {"ReplicaSet": 8, "Secret": 5, "Job": 3}
# Besides the images that the pipeline keeps: those of bad releases, and those that a rollback may need.
RELEASES_MAX = IMAGES_KEPT + 5
# A master fills 64 MiB of RocksDB's write buffers, and keeps recent log entries, the history and the journal.
MEMORY_GROWTH_MIB_MAX = {"barque-master": 128, "barque-node": 32}


@dataclass(frozen=True)
class Inventory:
    """What the cluster had when the shop opened."""

    objects: Counter[str]
    # The most that any process of each unit has.
    memory_kib: dict[str, int]

    @staticmethod
    def take(fleet: Fleet) -> "Inventory":
        resources = ",".join(fleet.admin.out("kubectl api-resources --verbs=list -o name").split())
        kinds = fleet.admin.out(f"kubectl get {resources} -A --no-headers -o custom-columns=:kind").split()
        objects = Counter(kind for kind in kinds if kind not in UNCOUNTED)
        # A join token stays until it expires after a day.
        objects["Secret"] -= fleet.admin.out("kubectl get secrets -n kube-system -o name").count("/join-token-")
        return Inventory(objects, _memory_kib(fleet))


def _memory_kib(fleet: Fleet) -> dict[str, int]:
    memory_kib: dict[str, int] = {}
    for machine in fleet.nodes:
        for line in machine.out(MEMORY).splitlines():
            unit, _, kib, _ = line.split()
            memory_kib[unit] = max(memory_kib.get(unit, 0), int(kib))
    return memory_kib


def grown_processes(fleet: Fleet, start: Inventory) -> list[str]:
    grown = []
    for unit, kib in _memory_kib(fleet).items():
        if kib > start.memory_kib[unit] + 1024 * MEMORY_GROWTH_MIB_MAX[unit]:
            grown.append(f"{unit} has {kib // 1024} MiB, and had {start.memory_kib[unit] // 1024} MiB at the start")
    return grown


def find(fleet: Fleet, start: Inventory) -> list[str]:
    now = Inventory.take(fleet)
    leaks = []
    for kind, count in now.objects.items():
        if count > start.objects[kind] + HISTORIES.get(kind, 0):
            leaks.append(f"{count} objects of kind {kind}, after {start.objects[kind]} at the start")

    pods = fleet.items("pods -A")
    for pod in pods:
        is_of_a_job = "job-name" in pod["metadata"].get("labels", {})
        # As in Kubernetes, an evicted pod stays, so that its owner can read why.
        is_evicted = pod["status"].get("reason") == "Evicted"
        if pod["status"]["phase"] != "Running" and not is_of_a_job and not is_evicted:
            leaks.append(f"pod {pod['metadata']['name']} is {pod['status']['phase']}")

    owners = {pod["metadata"]["uid"] for pod in pods}
    owners |= {volume["metadata"]["name"] for volume in fleet.items("pv")}
    addresses = {pod["status"].get("podIP") for pod in pods}
    addresses |= {service["spec"]["clusterIP"] for service in fleet.items("services -A")}
    releases = set(re.findall(r"shop:(\d+)", fleet.admin.out("barque image list")))
    if len(releases) > RELEASES_MAX:
        leaks.append(f"the cluster has the images of {len(releases)} releases")
    for machine in fleet.nodes:
        leaks += [f"{machine.name} has {leak}" for leak in _on_machine(machine, owners, addresses, releases)]
    return leaks


def _on_machine(machine: Machine, owners: set[str], addresses: set[str], releases: set[str]) -> list[str]:
    leaks = []
    for what, command in ("container", CONTAINERS), ("mount", "findmnt --raw --noheadings --output TARGET"):
        for line in machine.out(command).splitlines():
            named = set(re.findall(OWNER, re.sub(CLUSTER_DIRECTORY, "", line)))
            if named and not named & owners:
                leaks.append(f"the {what} {line.split()[0]}")
    for release in set(re.findall(r"RELEASE=(\d+)", machine.out(IMAGES))) - releases:
        leaks.append(f"the image of release {release}")
    if "-former" in machine.out("nft list tables"):
        leaks.append("rules for the former holder of a floating address")
    for address in set(re.findall(ADDRESS, re.sub(DROPS, "", machine.out(RULES)))) - addresses:
        # A node has the first and the last addresses of its pod range.
        if address.startswith("10.") and not address.endswith((".0", ".1", ".254", ".255")):
            leaks.append(f"a rule for {address}")
    return leaks
