"""An upgrade of the package in a cluster that was configured by hand."""

import json
import lzma
import os
import re
import shutil
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from harness import manifests
from harness.cluster import configure_by_hand
from harness.inspection import doctor
from harness.lab import Lab
from harness.machine import Machine
from harness.process import host
from harness.site import on_each
from harness.traffic import assert_pods_reach_each_other, containers


@dataclass(frozen=True)
class Release:
    """An earlier release. Its program is `COMMIT/barque.xz` in BARQUE_RELEASED."""

    commit: str
    level: int
    feeds_watchdog: bool
    configures_needrestart: bool


RELEASE_0_2_0 = Release("ea3a773", level=1, feeds_watchdog=False, configures_needrestart=False)
RELEASE_0_3_0 = Release("4e52f15", level=2, feeds_watchdog=True, configures_needrestart=True)
RELEASE_0_4_0 = Release("413af1b", level=3, feeds_watchdog=True, configures_needrestart=True)
NEEDRESTART = "/etc/needrestart/conf.d/barque.conf"
ALLOW_ALL = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "NetworkPolicy",
    "metadata": {"name": "allow-all"},
    "spec": {"podSelector": {}, "ingress": [{}]},
}


def previous_package(package: Path, release: Release, directory: Path) -> Path:
    """The package with the program of a release if BARQUE_RELEASED has it, else only with a lower version."""
    tree = directory / "tree"
    host("dpkg-deb", "--raw-extract", package, tree)
    program = tree / "usr/bin/barque"
    if released := os.environ.get("BARQUE_RELEASED"):
        program.write_bytes(lzma.decompress(Path(released, release.commit, "barque.xz").read_bytes()))
    if not release.feeds_watchdog:
        (unit,) = tree.rglob("barque-node.service")
        unit.write_text(re.sub(r"(?m)^Watchdog.*\n", "", unit.read_text()))
    version = host(program, "--version").split()[1] + "~previous"
    print(f"(from {version}) ", end="", flush=True)
    control = tree / "DEBIAN/control"
    control.write_text(re.sub(r"(?m)^Version: .*", f"Version: {version}", control.read_text()))
    (tree / "DEBIAN/md5sums").unlink()
    if not release.configures_needrestart:
        shutil.rmtree(tree / "etc/needrestart")
        (tree / "DEBIAN/conffiles").unlink()
    previous = directory / "barque_previous.deb"
    host("dpkg-deb", "-Znone", "--build", tree, previous)
    return previous


def programs(machine: Machine) -> list[str]:
    """The process id and the program file of the master and the agent."""
    pids = [machine.unit(unit, "MainPID") for unit in ("barque-master", "barque-node")]
    return [f"{pid} {machine.out(f'readlink /proc/{pid}/exe')}" for pid in pids]


def assert_needrestart_leaves_barque_alone(machine: Machine) -> None:
    before = programs(machine)
    machine.run("needrestart -r a")
    assert programs(machine) == before
    listed = machine.run(f"mv {NEEDRESTART} /root; needrestart -r l; mv /root/barque.conf {NEEDRESTART}").output
    assert re.search(r"Services to be restarted:\s+systemctl restart barque-", listed), f"it would not anyway: {listed}"


def test_release_0_2_0_is_upgraded_one_machine_at_a_time_and_no_pod_restarts(lab: Lab) -> None:
    upgrade_from(RELEASE_0_2_0, lab)


def test_release_0_3_0_is_upgraded_one_machine_at_a_time_and_no_pod_restarts(lab: Lab) -> None:
    upgrade_from(RELEASE_0_3_0, lab)


def test_release_0_4_0_is_upgraded_one_machine_at_a_time_and_no_pod_restarts(lab: Lab) -> None:
    upgrade_from(RELEASE_0_4_0, lab)


def upgrade_from(release: Release, lab: Lab) -> None:
    lab.retire()
    with TemporaryDirectory() as directory:
        machines = lab.fresh(3, previous_package(lab.package, release, Path(directory)))
    cluster = configure_by_hand(machines, machines)
    cluster.apply(manifests.claim("keeper"))
    cluster.start(manifests.pod_with_claim("keeper"))
    cluster.exec("keeper", "echo precious >/data/file")
    cluster.apply(ALLOW_ALL)
    web = cluster.start_web()
    running, pods = on_each(machines, programs), containers(cluster)

    # Ubuntu has needrestart restart services without asking.
    on_each(machines, lambda machine: machine.write("/etc/needrestart/conf.d/0.conf", "$nrconf{restart} = 'a';\n"))
    on_each(machines, lambda machine: machine.install(lab.package))
    assert on_each(machines, programs) == [[f"{line} (deleted)" for line in lines] for lines in running]
    machines[0].run("rm /etc/needrestart/conf.d/0.conf")
    assert_needrestart_leaves_barque_alone(machines[0])

    leader = cluster.leader()
    masters = [(machine, "barque-master") for machine in sorted(machines, key=lambda machine: machine is leader)]
    for machine, unit in masters + [(machine, "barque-node") for machine in machines]:
        machine.run(f"systemctl restart {unit}")
        cluster.wait_healthy()
    plan = json.loads(cluster.admin.out("barque upgrade check -o json"))
    assert not plan["networkPolicies"]["oldAgents"], plan
    # The stand-in for an earlier release is this program, which founds a cluster at its own level.
    level = plan["release"]["level"]
    before = release.level if os.environ.get("BARQUE_RELEASED") else level
    assert plan["networkPolicies"]["pending"] == (["default/allow-all"] if before == 1 else []), plan
    finished = json.loads(cluster.admin.out("barque upgrade finish -o json"))
    assert (finished["before"], finished["level"]) == (before, level), finished
    version = cluster.admin.out("barque --version").split()[1]
    assert all(version in node["status"]["nodeInfo"]["kubeletVersion"] for node in cluster.items("nodes"))
    assert_pods_reach_each_other(cluster, web)
    assert cluster.exec("keeper", "cat /data/file").stdout == "precious\n"
    assert containers(cluster) == pods, "pods restarted"

    # The new commands work with the old configuration.
    assert not (failed := [check for check in doctor(leader) if check["status"] == "failure"]), failed
    (newcomer,) = lab.fresh()
    newcomer.run(cluster.token("node"))
    assert f"node/{newcomer.name}" in cluster.kubectl("get nodes -o name").stdout
