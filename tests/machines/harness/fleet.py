"""The cluster for reboots and upgrades. Any of its machines may be down, so commands run on a workstation."""

from pathlib import Path

from .cluster import KUBECONFIG, Cluster, join_command
from .machine import Machine
from .process import until
from .site import FLEET, Site, on_each

WORKSTATION = FLEET[0]
MASTERS = FLEET[1:4]
WORKERS = FLEET[4:]
# kubectl cannot change to another master by itself.
KUBECTL = """#!/bin/sh
exec /usr/bin/kubectl --server https://127.0.0.1:7443 "$@"
"""


class Fleet(Cluster):
    def __init__(self, site: Site, workstation: Machine, masters: list[Machine]) -> None:
        super().__init__(masters, list(masters))
        self._site = site
        self._workstation = workstation

    @staticmethod
    def form(site: Site, package: Path, nodes: int) -> "Fleet":
        machines = site.boot(WORKSTATION, *MASTERS, *WORKERS[:nodes])
        on_each(machines, lambda machine: machine.install(package))
        workstation, first, second, third, *workers = machines
        join = join_command(first.out("barque init"))
        second.run(join)
        third.run(join)

        servers = ",".join(f"{master.address}:6443" for master in (first, second, third))
        workstation.write(KUBECONFIG, first.out(f"barque kubeconfig --servers {servers}"), "600")
        workstation.write("/usr/local/bin/kubectl", KUBECTL, "755")
        workstation.run(f"systemd-run --unit gateway barque gateway --kubeconfig {KUBECONFIG}")
        fleet = Fleet(site, workstation, [first, second, third])
        until("the gateway", lambda: fleet.items("nodes"))
        on_each(workers, lambda worker: worker.run(fleet.token("node")))
        fleet.nodes += workers
        return fleet

    @property
    def admin(self) -> Machine:
        return self._workstation

    @property
    def workers(self) -> list[Machine]:
        """The machines without a master."""
        return self.nodes[len(self.masters) :]

    def followers(self) -> list[Machine]:
        leader = until("a leader", self.leader)
        return [master for master in self.masters if master is not leader]

    def machine(self, name: str) -> Machine:
        return next(machine for machine in self.nodes if machine.name == name)

    def release(self) -> str:
        """The release that is installed on the masters."""
        return self.masters[0].out("barque --version").split()[1]

    def add_node(self, package: Path) -> Machine:
        (machine,) = self._site.boot(WORKERS[len(self.workers)])
        machine.install(package)
        machine.run(until("a token", lambda: self.token("node")))
        self.nodes.append(machine)
        return machine

    def remove_last_node(self) -> None:
        machine = self.nodes.pop()
        self._site.discard(machine)
        self.kubectl(f"delete node {machine.name}")
