"""A cluster of three fresh machines with both of Docker's image stores, and a workstation that builds images for it."""

import json
import time

from . import manifests
from .cluster import Cluster, is_ready, join_command
from .images import SHELL
from .lab import Lab
from .machine import Machine
from .manifests import Object
from .network import PREFIX
from .process import until
from .site import on_each

# The image's own program, so that a page proves which image runs.
PROGRAM = f"httpd -h /www; {manifests.IDLE}"
MIXED_STORES = ("classic", "containerd", "classic")


def set_image_store(machine: Machine, store: str) -> None:
    """Restarts Docker with the store `classic` or `containerd`. It then trusts the test network's registries without TLS."""
    settings = {
        "features": {"containerd-snapshotter": store == "containerd"},
        "insecure-registries": [f"{PREFIX}.0/24"],
    }
    machine.write("/etc/docker/daemon.json", json.dumps(settings))
    machine.run("systemctl restart docker")
    assert ("snapshotter" in machine.out("docker info --format '{{.DriverStatus}}'")) == (store == "containerd")


def fresh_nodes(lab: Lab, stores: tuple[str, ...] = MIXED_STORES) -> list[Machine]:
    machines = lab.fresh(len(stores))
    on_each(machines, lambda machine: set_image_store(machine, stores[machines.index(machine)]))
    return machines


def deployment(name: str, image: str, *, replicas: int = 1, prefers: str = "", **container: object) -> Object:
    """A Deployment that runs an image of `Workshop.build`. Its pods spread over the nodes, or prefer one."""
    selector = {"matchLabels": {"app": name}}
    spec: Object = {"containers": [{"name": "main", "image": image} | container], "terminationGracePeriodSeconds": 2}
    if prefers:
        term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [prefers]}]}
        preferred = [{"weight": 100, "preference": term}]
        spec["affinity"] = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
    if replicas > 1:
        spread = {"maxSkew": 1, "topologyKey": "kubernetes.io/hostname", "whenUnsatisfiable": "DoNotSchedule"}
        spread |= {"labelSelector": selector, "nodeTaintsPolicy": "Honor", "matchLabelKeys": ["pod-template-hash"]}
        spec["topologySpreadConstraints"] = [spread]
    template = {"metadata": {"labels": {"app": name}}, "spec": spec}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {"replicas": replicas, "selector": selector, "template": template},
    }


def build(machine: Machine, image: str, page: str, megabytes: int = 0) -> None:
    """Builds an image that serves `page`, with a layer of that many random bytes."""
    dockerfile = f"FROM {SHELL}\nCOPY www /www\nCMD {json.dumps(['sh', '-c', PROGRAM])}\n"
    machine.write("/root/image/Dockerfile", dockerfile)
    machine.write("/root/image/www/index.html", page)
    machine.run(f"head -c {megabytes}000000 /dev/urandom >/root/image/www/ballast")
    machine.run(f"DOCKER_BUILDKIT=0 docker build --quiet --tag {image} /root/image; rm -r /root/image", timeout=900)


def listed(cluster: Cluster, image: str) -> Object:
    """The entry of `barque image list` for an image, or {}."""
    items: list[Object] = json.loads(cluster.admin.out("barque image list -o json"))["items"]
    return next((item for item in items if item["name"].endswith(image)), {})


def await_holders(cluster: Cluster, image: str, count: int = 2) -> list[Machine]:
    """Waits until at least `count` nodes that are on have the image, and returns them."""

    def poll() -> list[Machine]:
        entry = listed(cluster, image)
        holders = [node for node in cluster.nodes if node.name in entry.get("nodes", []) and node.is_on()]
        assert len(holders) >= count, entry
        return holders

    return until(f"{image} to be on {count} nodes", poll)


def await_page(cluster: Cluster, app: str, page: str, replicas: int = 1) -> list[Machine]:
    """Waits until that many pods on nodes that are on serve `page`, and returns their nodes."""

    def poll() -> list[Machine]:
        pods = [pod for pod in cluster.items(f"pods -l app={app}") if is_ready(pod)]
        placed = [(pod, node) for pod in pods for node in cluster.nodes if node.name == pod["spec"]["nodeName"]]
        serving = []
        for pod, node in placed:
            if node.is_on() and node.out(f"curl -fsS -m 2 http://{pod['status']['podIP']}/") == page:
                serving.append(node)
        assert len(serving) >= replicas, cluster.kubectl(f"get pods -l app={app} -o wide").stdout
        return serving

    return until(f"{replicas} pods of {app} to serve {page!r}", poll, every=0.2)


class Workshop:
    def __init__(self, lab: Lab, stores: tuple[str, ...] = MIXED_STORES) -> None:
        nodes = fresh_nodes(lab, stores)
        [self.workstation] = fresh_nodes(lab, ("classic",))
        join = join_command(nodes[0].out("barque init"))
        for machine in nodes[1:]:
            machine.run(join)
        self.cluster = Cluster(nodes, nodes)
        self.cluster.wait_healthy()
        servers = ",".join(f"{master.address}:6443" for master in nodes)
        kubeconfig = nodes[0].out(f"barque kubeconfig --dir /var/lib/barque/master --servers {servers}")
        self.workstation.write("/root/.kube/config", kubeconfig, "600")

    def build(self, image: str, page: str, megabytes: int = 0) -> None:
        build(self.workstation, image, page, megabytes)

    def import_image(self, image: str) -> float:
        """Imports an image of the workstation, and returns the seconds that it took."""
        start = time.monotonic()
        self.workstation.run(f"barque image import {image}", timeout=900)
        return time.monotonic() - start

    def bring_back(self, machine: Machine) -> None:
        machine.power_on()
        self.cluster.wait_healthy()
