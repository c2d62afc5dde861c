"""Upgrades of machines that were installed from the tarball or the RPM, and of one that something else has installed."""

from pathlib import Path

from harness import manifests
from harness.cluster import Cluster
from harness.installation import assert_on_release, no_service_restarts
from harness.lab import Lab
from harness.load import no_container_restarts
from harness.machine import Machine
from harness.operations import Exit
from harness.releases import after
from harness.site import FLEET

# The database of rpm is empty on Debian. This package stands for the system's own.
SYSTEM_SPEC = """Name: system
Version: 1
Release: 1
Summary: what Barque requires
License: none
BuildArch: noarch
{provides}
%description
%files
"""


def install_tarball(machine: Machine, tarball: Path) -> None:
    machine.run("tar -C /usr/local --strip-components=1 -xz", stdin=tarball.read_bytes())


def install_rpm(machine: Machine, rpm: Path) -> None:
    machine.write("/root/barque.rpm", rpm.read_bytes())
    requirements = machine.out("rpm --query --requires --package /root/barque.rpm").splitlines()
    provides = [f"Provides: {line}" for line in requirements if not line.startswith(("rpmlib(", "config("))]
    machine.write("/root/system.spec", SYSTEM_SPEC.format(provides="\n".join(provides)))
    machine.run("rpmbuild -bb system.spec; rpm --install rpmbuild/RPMS/noarch/system-*.rpm /root/barque.rpm")


def form(master: Machine, node: Machine) -> Cluster:
    """A cluster of two machines, with a pod on each."""
    master.run("barque init")
    cluster = Cluster([master], [master, node])
    node.run(cluster.token("node"))
    cluster.wait_healthy()
    for machine in cluster.nodes:
        cluster.start(manifests.pod(f"on-{machine.name}", node=machine.name))
    return cluster


def machines_without_barque(lab: Lab) -> list[Machine]:
    lab.releases.require_development_build()
    lab.retire(FLEET)
    return lab.site.boot("m5", "m6")


def test_a_tarball_and_a_debian_package_are_applied_together(lab: Lab) -> None:
    master, node = machines_without_barque(lab)
    old = lab.releases.version
    new = after(old)
    install_tarball(master, lab.releases.tarball(old))
    node.install(lab.package)
    cluster = form(master, node)
    operations = lab.operations(cluster)
    deb, tarball = operations.copy(lab.releases.deb(new), lab.releases.tarball(new)).split()

    with no_service_restarts(cluster.nodes):
        preview = operations.run(f"upgrade apply {deb} --allow-downtime", Exit.REFUSED)["preview"]
        assert any(master.name in text and "tarball" in text for text in preview["refusals"]), preview
        preview = operations.run(f"upgrade apply {deb} {tarball}", Exit.REFUSED)["preview"]
        assert any("The API is down" in text for text in preview["outages"]), preview

    with no_container_restarts(lab, cluster, "tarball"):
        operations.run(f"upgrade apply {deb} {tarball} --allow-downtime")
    assert_on_release(cluster.nodes, new)
    assert not master.succeeds("test -e /usr/bin/barque"), "the tarball was installed outside /usr/local"
    master.reboot()
    cluster.wait_healthy()
    assert_on_release(cluster.nodes, new)


def test_an_rpm_is_applied(lab: Lab) -> None:
    machines = machines_without_barque(lab)
    new = after(lab.releases.version)
    for machine in machines:
        install_rpm(machine, lab.releases.rpm(lab.releases.version))
    cluster = form(*machines)
    operations = lab.operations(cluster)
    with no_container_restarts(lab, cluster, "RPM"):
        operations.run(f"upgrade apply {operations.copy(lab.releases.rpm(new))} --allow-downtime")
    assert_on_release(machines, new)
    for machine in machines:
        assert machine.out("rpm --query --queryformat '%{VERSION}' barque; rpm --verify barque") == new


def test_a_release_that_apt_has_installed_is_only_restarted(lab: Lab) -> None:
    machines = machines_without_barque(lab)
    new = after(lab.releases.version)
    for machine in machines:
        machine.install(lab.package)
    cluster = form(*machines)
    operations = lab.operations(cluster)
    for machine in machines:
        machine.install(lab.releases.deb(new))
    with no_container_restarts(lab, cluster, "--installed"):
        operations.run("upgrade apply --installed --allow-downtime")
    assert_on_release(machines, new)
