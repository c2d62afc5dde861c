"""What a case is given: machines and clusters on demand, and a place for its measurements."""

import hashlib
import time
from collections.abc import Callable
from pathlib import Path

from . import second_network, wireguard
from .cluster import Cluster, join_command
from .fleet import Fleet
from .machine import Machine
from .operations import Operations
from .process import until
from .releases import Releases
from .runner import Measurement
from .site import FLEET, Site, on_each

TRIO = "m1", "m2", "m3"
PAIR = "m4", "guest"
GUESTS = "m0", "guest1", "guest2"
REPLICAS = *TRIO, *GUESTS[1:]
DISPOSABLE = "m5", "m6", "m7", "m8", "m9"
DUAL_STACK = "podRangeIPv6: fd5f:2c1a:9be4::/56\nserviceRangeIPv6: fd5f:2c1a:9be4:ff00::/112\n"
# On m1 to m3: what `barque init` or `barque join` printed there.
SETUP_OUTPUT = "/root/setup-output"
# With --keep, these files on a machine tell a later run what it need not repeat.
INSTALLED = "/root/installed-package"
FORMED = "/root/cluster-formed"


class Lab:
    def __init__(self, site: Site, package: Path, keep: bool) -> None:
        self.site = site
        self.package = package
        self.releases = Releases(package)
        self.measurements: list[Measurement] = []
        self._keep = keep
        self._clusters: dict[tuple[str, ...], Cluster] = {}
        self._used: list[Cluster] = []
        self._operations: list[Operations] = []

    def cluster(self) -> Cluster:
        """The shared cluster: m1 to m3, each a master and a node. A case must leave it whole, or call `retire`."""
        return self._shared(TRIO, self._form_trio)

    def pair(self) -> Cluster:
        """The shared cluster with the guest: m4 is master and node, the guest a node. WireGuard connects them."""
        return self._shared(PAIR, self._form_pair)

    def guest(self) -> Machine:
        return self.pair().nodes[1]

    def guests(self) -> Cluster:
        """The shared dual-stack cluster on Debian's kernel: two guests are nodes, and m0 is only a master."""
        return self._shared(GUESTS, self._form_guests)

    def replicas(self) -> Cluster:
        """The shared cluster for DRBD: two guests are nodes, and m1 to m3 are only masters."""
        cluster = self._shared(REPLICAS, self._form_replicas)
        # The cases count DRBD devices, so the volumes of a failed one have to go.
        for name in {claim["metadata"]["namespace"] for claim in cluster.items("pvc -A")}:
            cluster.kubectl(f"delete namespace {name} --wait=false --ignore-not-found")
        until("the volumes of earlier cases to go", lambda: not cluster.items("pv"), every=1)
        return cluster

    def replicas_from(self, package: Path) -> Cluster:
        """A new shared cluster for DRBD, formed with another package. The case must upgrade it, or call `retire`."""
        self.retire(REPLICAS)
        return self._shared(REPLICAS, self._form_replicas, package)

    def fleet(self, nodes: int = 0) -> Fleet:
        """The shared cluster for reboots and upgrades: three masters, which are nodes too, and at least `nodes` more.

        A case may leave it on any release. Otherwise it must leave it whole, or call `retire(FLEET)`.
        """
        fleet = self._clusters.get(FLEET)
        if not isinstance(fleet, Fleet):
            fleet = self.fleet_from(self.package, nodes)
        while len(fleet.workers) < nodes:
            fleet.add_node(self.releases.deb(fleet.release()))
        self._use(fleet)
        return fleet

    def fleet_from(self, package: Path, nodes: int = 0) -> Fleet:
        """A new shared cluster like `fleet`, formed with another package. The case must upgrade it."""
        self.make_room()
        self.retire(FLEET)
        fleet = Fleet.form(self.site, package, nodes)
        self._clusters[FLEET] = fleet
        self._use(fleet)
        return fleet

    def operations(self, cluster: Cluster) -> Operations:
        """The reboots and upgrades of a cluster. If the case fails, their status is printed."""
        operations = Operations(cluster)
        self._operations.append(operations)
        return operations

    def install(self, machine: Machine, package: Path) -> None:
        """Installs a package unless the machine has it, and restarts what was running."""
        digest = hashlib.sha256(package.read_bytes()).hexdigest()
        installed = machine.out(f"cat {INSTALLED} 2>/dev/null || true")
        if installed != digest:
            machine.install(package)
            if installed:
                machine.run("systemctl try-restart barque-master barque-node")
            machine.write(INSTALLED, digest)

    def fresh(self, count: int = 1, package: Path | None = None) -> list[Machine]:
        """New machines with the package installed and nothing configured. They are removed after the case."""
        taken = {machine.name for machine in self.site.machines()}
        names = [name for name in DISPOSABLE if name not in taken][:count]
        assert len(names) == count, f"a case can have {len(DISPOSABLE)} fresh machines"
        machines = self.site.boot(*names)
        on_each(machines, lambda machine: machine.install(package or self.package))
        return machines

    def measure(self, what: str, value: float, target: float | None = None, unit: str = "s") -> None:
        """Records a figure for the table. A missed target fails no case, because a loaded host misses targets."""
        self.measurements.append(Measurement(what, value, target, unit))

    def retire(self, names: tuple[str, ...] = TRIO) -> None:
        """Removes a shared cluster. The next case that needs it gets a new one."""
        if cluster := self._clusters.pop(names, None):
            self._used = [used for used in self._used if used is not cluster]
        self._discard(names)

    def save_logs(self, directory: Path) -> list[str]:
        (directory / "cluster.txt").write_text("".join(cluster.describe() for cluster in self._used))
        return [*self.site.save_logs(directory), *(operations.describe() for operations in self._operations)]

    def close(self) -> None:
        self.releases.remove()
        if not self._keep:
            self.site.remove()

    def begin_case(self) -> None:
        self._operations = []
        self._discard(DISPOSABLE)
        second_network.disconnect(*self.site.machines())

    def end_case(self, passed: bool) -> None:
        used, self._used = self._used, []
        if not passed:
            # Nobody knows what state the cluster is in. The guest is kept nevertheless: it takes minutes to replace.
            if not self._keep and self._clusters.get(TRIO) in used:
                self.retire()
            # An operation may still be running in the fleet, so no later case gets it.
            if self._clusters.pop(FLEET, None) and not self._keep:
                self._discard(FLEET)
            return
        for cluster in used:
            cluster.kubectl(f"delete namespace {cluster.namespace} --wait=false")
        for cluster in used:
            until("the case's pods to be deleted", lambda: not cluster.items("pods"), every=1)  # noqa: B023

    def _discard(self, names: tuple[str, ...]) -> None:
        on_each([machine for machine in self.site.machines() if machine.name in names], self.site.discard)

    def _shared(self, names: tuple[str, ...], form: Callable[[Cluster], None], package: Path | None = None) -> Cluster:
        if names not in self._clusters:
            self.make_room()
            self.site.has_lean_guests = names == REPLICAS
            machines = self.site.boot(*names)
            masters = machines[:3] if names in (TRIO, REPLICAS) else machines[:1]
            cluster = Cluster(masters, nodes=machines[-2:] if names in (GUESTS, REPLICAS) else machines)
            on_each(machines, lambda machine: self.install(machine, package or self.package))
            if not machines[0].succeeds(f"test -e {FORMED}"):
                form(cluster)
                machines[0].write(FORMED, "")
            self._clusters[names] = cluster
        cluster = self._clusters[names]
        self._use(cluster)
        return cluster

    def make_room(self) -> None:
        """Only one shared cluster runs at a time, or they would compete for the processors."""
        if not self._keep:
            for names in TRIO, PAIR, GUESTS, REPLICAS, FLEET:
                self.retire(names)

    def _use(self, cluster: Cluster) -> None:
        """Gives the case a namespace in a shared cluster."""
        if cluster not in self._used:
            self._used.append(cluster)
            cluster.wait_healthy()
            cluster.namespace = f"case-{time.time_ns() // 10**6}"
            cluster.kubectl(f"create namespace {cluster.namespace}")

    def _form_trio(self, cluster: Cluster) -> None:
        first, *others = cluster.masters
        start = time.monotonic()
        results = [first.run("barque init")]
        results += [machine.run(join_command(results[0].stdout)) for machine in others]
        cluster.wait_healthy()
        self.measure("init and two joins, until three nodes are Ready", time.monotonic() - start, target=60)
        for machine, result in zip(cluster.masters, results, strict=True):
            machine.write(SETUP_OUTPUT, result.stderr + result.stdout)

    def _form_pair(self, cluster: Cluster) -> None:
        wireguard.connect(*cluster.nodes)
        master, guest = cluster.nodes
        master.run(f"barque init --address {wireguard.address(master)}")
        join_guests(cluster, [guest])

    def _form_guests(self, cluster: Cluster) -> None:
        cluster.admin.run("barque init --role master")
        cluster.admin.run("cat >>/etc/barque/master.yaml", stdin=DUAL_STACK.encode())
        join_guests(cluster, cluster.nodes)

    def _form_replicas(self, cluster: Cluster) -> None:
        output = cluster.admin.out("barque init --role master")
        assert 'The storage class "replicated" is' in output, output
        for master in cluster.masters[1:]:
            master.run(f"{join_command(output)} --role master")
        join_guests(cluster, cluster.nodes, grace_ms=10_000)
        # A full disk is to reach the replicas, and not to evict their pods.
        settings = "eviction: {hard: {nodefs.available: 0%, imagefs.available: 0%}}"
        script = f"echo '{settings}' >>/etc/barque/node.yaml; systemctl restart barque-node"
        on_each(cluster.nodes, lambda node: node.run(script))


def join_guests(cluster: Cluster, guests: list[Machine], grace_ms: int = 40_000) -> None:
    # On a loaded host a guest misses heartbeats for seconds.
    for master in cluster.masters:
        master.run(f"echo 'timers: {{nodeGraceMs: {grace_ms}}}' >>/etc/barque/master.yaml")
        master.run("systemctl restart barque-master")
    until("the master", lambda: cluster.items("namespaces"))
    on_each(guests, lambda guest: guest.run(cluster.token("node"), timeout=600))
