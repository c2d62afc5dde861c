"""What can be known beforehand ends an operation before any restart, with the cause."""

from collections.abc import Iterator
from contextlib import contextmanager

from harness import shop
from harness.cluster import Cluster
from harness.fleet import Fleet
from harness.installation import assert_on_release, no_service_restarts
from harness.lab import Lab
from harness.machine import Machine
from harness.operations import Exit, Operations, names
from harness.process import until
from harness.releases import after
from harness.site import on_each

from .fleet_reboots import REQUIRE_REBOOT, cordoned
from .upgrade import RELEASE_0_4_0

STAGED = "/usr/local/lib/barque"
UPLOADS = "/var/lib/barque/master/packages"


@contextmanager
def nothing_changes(fleet: Fleet) -> Iterator[None]:
    release = fleet.release()
    with no_service_restarts(fleet.nodes):
        yield
    assert_on_release(fleet.nodes, release)
    assert not cordoned(fleet)


@contextmanager
def changed(machines: list[Machine], change: str, undo: str) -> Iterator[None]:
    on_each(machines, lambda machine: machine.run(change))
    yield
    on_each(machines, lambda machine: machine.run(undo))


def assert_error(operations: Operations, command: str, *words: str) -> None:
    result = operations.attempt(f"barque {command}")
    assert result.status == Exit.ERROR, f"{command}: {result}"
    assert all(word in " ".join(result.stderr.split()) for word in words), f"{command}: no {words} in {result.stderr}"


def assert_refused(operations: Operations, command: str, *words: str) -> None:
    """Asserts that both the command and its dry run are refused, with one sentence that has all the words."""
    for option in "--dry-run", "":
        answer = operations.run(f"{command} {option}", Exit.REFUSED)
        assert answer["operation"] is None, answer
        assert any(all(word in text for word in words) for text in answer["preview"]["refusals"]), (words, answer)


def assert_staging_fails(operations: Operations, packages: str, *words: str) -> None:
    operation = operations.run(f"upgrade apply {packages}", Exit.RETURNED)["status"]
    assert all(word in operation["reason"] for word in words) and operation["next"], (words, operation)


def test_files_that_are_no_package_of_this_cluster(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet(nodes=1)
    operations = lab.operations(fleet)
    new = after(fleet.release())
    with nothing_changes(fleet):
        package = operations.copy(lab.releases.deb(new))
        fleet.admin.run(f"head -c -100000 {package} >truncated.deb; echo text >text.deb; : >empty.deb")
        assert_error(operations, "upgrade apply truncated.deb", "truncated.deb", "truncated:")
        assert_error(operations, "upgrade apply text.deb", "text.deb", "not a package")
        assert_error(operations, "upgrade apply empty.deb", "empty.deb")
        assert_error(operations, "upgrade apply missing.deb", "missing.deb", "No such file")
        assert_refused(operations, f"upgrade apply {package} {package}", "twice")

        other = operations.copy(lab.releases.altered_deb(new, "Package", "other"))
        assert_error(operations, f"upgrade apply {other}", '"other"', "not of Barque")
        arm64 = operations.copy(lab.releases.arm64_deb(new))
        assert_refused(operations, f"upgrade apply {arm64}", fleet.workers[0].name, "amd64")
        assert_refused(operations, "reboot nowhere", "nowhere")


def test_machines_that_cannot_take_the_release(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet(nodes=1)
    operations = lab.operations(fleet)
    new = after(fleet.release())
    node = fleet.workers[0]
    with nothing_changes(fleet):
        package = operations.copy(lab.releases.deb(new))
        with changed(fleet.masters, f"mount --mkdir -t tmpfs -o size=1M tmpfs {UPLOADS}", f"umount {UPLOADS}"):
            assert_error(operations, f"upgrade apply {package}", "no space", "nothing was changed")
        with changed([node], f"mount --mkdir -t tmpfs -o size=16M tmpfs {STAGED}", f"umount {STAGED}"):
            assert_staging_fails(operations, package, node.name, "disk space")
        with changed([node], "apt-mark hold barque", "apt-mark unhold barque"):
            assert_staging_fails(operations, package, node.name, "apt-mark unhold")
        unit = "/etc/systemd/system/barque-node.service"
        with changed([node], f"cp /usr/lib/systemd/system/barque-node.service {unit}", f"rm {unit}"):
            assert_staging_fails(operations, package, node.name, unit)

        package = operations.copy(lab.releases.altered_deb(new, "Depends", "libfuture9"))
        assert_staging_fails(operations, package, "libfuture9")


def test_release_0_4_0_as_a_package_and_as_an_agent(lab: Lab) -> None:
    lab.releases.require_development_build()
    old = lab.releases.released_deb(RELEASE_0_4_0.commit)
    fleet = lab.fleet()
    operations = lab.operations(fleet)
    with nothing_changes(fleet):
        assert_refused(operations, f"upgrade apply {operations.copy(old)}", "0.4.0", "level")

        node = fleet.add_node(old)
        fleet.wait_healthy()
        apply = f"upgrade apply {operations.copy(lab.releases.deb(after(fleet.release())))}"
        for command in apply, "reboot --all":
            assert_refused(operations, command, node.name, "by hand")
            preview = operations.run(f"{command} --skip {node.name} --dry-run")["preview"]
            assert names(preview["skipped"]) == [node.name], preview
        fleet.remove_last_node()


def test_a_machine_that_has_opted_out(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet(nodes=1)
    operations = lab.operations(fleet)
    apply = f"upgrade apply {operations.copy(lab.releases.deb(after(fleet.release())))}"
    with nothing_changes(fleet):
        for machine, role in (fleet.workers[0], "node"), (fleet.masters[0], "master"), (fleet.masters[0], "node"):
            file = f"/etc/barque/{role}.yaml"
            undo = f"sed -i '$d' {file}"
            with changed([machine], f"echo 'maintenance: restart' >>{file}", undo):
                assert_refused(operations, apply, machine.name, "`maintenance`")
                operations.run(f"reboot {machine.name} --dry-run")
            with changed([machine], f"echo 'maintenance: none' >>{file}", undo):
                assert_refused(operations, f"reboot {machine.name}", machine.name, "`maintenance`")
        operations.run(f"{apply} --dry-run")


def test_users_and_nodes_without_the_permission(lab: Lab) -> None:
    lab.releases.require_development_build()
    fleet = lab.fleet(nodes=1)
    operations = lab.operations(fleet)
    node = fleet.workers[0]
    apply = f"upgrade apply {operations.copy(lab.releases.deb(after(fleet.release())))}"
    rules = [
        {"nonResourceURLs": ["/barque/v1/status"], "verbs": ["get"]},
        {"nonResourceURLs": ["/barque/v1/maintenance/reboot"], "verbs": ["post"]},
    ]
    role = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": "reboots"}}
    fleet.apply(role | {"rules": rules})
    fleet.admin.run("barque user add bob --role admin --to bob; barque user add carol --role reboots --to carol")
    last = operations.current().get("id")
    with nothing_changes(fleet):
        operations.run(f"reboot {node.name} --dry-run --kubeconfig carol")
        assert_error(operations, f"{apply} --kubeconfig carol", "administrator")
        for command in apply, f"reboot {node.name}":
            assert_error(operations, f"{command} --kubeconfig bob")
        for path in "reboot", "reboot/schedule", "reboot/control", "upgrade", "upgrade/control", "machine":
            result = node.run(f"echo '{{}}' | kubectl create --raw /barque/v1/maintenance/{path} -f -", check=False)
            assert "Forbidden" in result.stderr, (path, result)
    assert operations.current().get("id") == last


def test_a_master_that_is_down_and_a_budget_that_blocks(lab: Lab) -> None:
    fleet = lab.fleet(nodes=1)
    operations = lab.operations(fleet)
    with nothing_changes(fleet):
        fleet.apply(shop.workload("StatefulSet", "database", 1))
        fleet.kubectl("create poddisruptionbudget keep-database --selector app=database --min-available 1")
        fleet.ready_pods("database", 1)
        assert_refused(operations, "reboot --all --allow-downtime", "database", "budget")

    down, other = fleet.followers()
    with changed([down], "systemctl stop barque-master", "systemctl start barque-master"):
        until(
            "the master to be missed",
            lambda: "master-unreachable" in operations.attempt("barque status -o json").stdout,
        )
        with no_service_restarts([other]):
            assert_refused(operations, f"reboot {other.name} --allow-downtime", down.name, "unreachable")
    fleet.wait_healthy()


def test_a_local_cluster_never_reboots_its_host(lab: Lab) -> None:
    (machine,) = lab.fresh()
    operations = lab.operations(Cluster([machine], []))
    boot = machine.boot_id()
    machine.run(f"barque up --dir local --masters 3 --nodes 1 --runtime sim --detach; {REQUIRE_REBOOT}")
    machine.run("install -D -m 600 local/kubeconfig .kube/config")
    options = "--kubeconfig local/kubeconfig --allow-downtime"
    assert_refused(operations, f"reboot --all {options}", "local cluster")
    operations.attempt(f"barque upgrade apply --installed {options}")
    assert not operations.current()

    operations.run(f"reboot schedule '* * * * *' --for 1h {options}")
    problem = until("the first window", lambda: operations.status()["scheduleProblem"], every=2)
    assert "local cluster" in problem and not operations.current(), problem
    assert machine.boot_id() == boot
