"""Replicated volumes of an earlier release, during and after an upgrade."""

from pathlib import Path
from tempfile import TemporaryDirectory

from harness.cluster import Cluster
from harness.lab import Lab
from harness.machine import Machine
from harness.replicas import Writer, settings

from .replica_failures import fault
from .upgrade import RELEASE_0_4_0, previous_package


def move_by_drain(cluster: Cluster, writer: Writer, primary: Machine, secondary: Machine) -> None:
    cluster.kubectl(f"drain {primary.name}")
    writer.await_writes(secondary)
    cluster.kubectl(f"uncordon {primary.name}")
    assert writer.settle() == [secondary, primary]


def test_volume_of_release_0_4_0_serves_and_fails_over_throughout_an_upgrade(lab: Lab) -> None:
    with TemporaryDirectory() as directory:
        cluster = lab.replicas_from(previous_package(lab.package, RELEASE_0_4_0, Path(directory)))
    writer = Writer(cluster)
    first, second = writer.settle()

    def upgrade(machine: Machine) -> None:
        starts = writer.starts()
        lab.install(machine, lab.package)
        cluster.wait_healthy()
        assert writer.settle() == [first, second]
        assert writer.starts() == starts, f"the upgrade of {machine.name} restarted the pod"

    for machine in *cluster.masters, second:
        upgrade(machine)

    # Each release takes over from the other one, and then synchronizes it.
    move_by_drain(cluster, writer, first, second)
    with fault(cluster, "unplugged", second):
        writer.await_writes(first)
    assert writer.settle() == [first, second]

    upgrade(first)
    cluster.admin.run("barque upgrade finish")
    # The earlier release has configured the primary's device and connection.
    with settings([first], "replicas: {compareEvery: 30s}"):
        writer.await_message("found them equal")
    move_by_drain(cluster, writer, first, second)
    assert not (lost := writer.lost()), lost
