"""Machines that join again, change their address or are lost, handled as the manual says."""

import json
import re

from harness import manifests
from harness.cluster import Cluster, join_command
from harness.lab import Lab
from harness.machine import Machine
from harness.manual import manual
from harness.process import until
from harness.traffic import assert_pods_reach_each_other


def with_database(master: Machine, node: Machine) -> Cluster:
    """A cluster whose StatefulSet `db` has written a file to its volume on the node."""
    master.run("barque init --role master")
    cluster = Cluster([master], [node])
    node.run(cluster.token("node"))
    pod = manifests.pod("db", container={"volumeMounts": [{"name": "data", "mountPath": "/data"}]})
    spec = {
        "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": pod["spec"]},
        "volumeClaimTemplates": [manifests.claim("data")],
    }
    cluster.apply({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec})
    cluster.ready_pods("db", 1)
    cluster.exec("db-0", "echo precious >/data/file")
    return cluster


def test_deleting_data_includes_the_keys_that_an_earlier_leave_has_kept(lab: Lab) -> None:
    first, machine = lab.fresh(2)
    machine.run(join_command(first.out("barque init --role master")))
    machine.run("barque leave")
    archive = machine.out("ls /var/lib/barque/master/left-*/pki/authority.json").removesuffix("/pki/authority.json")
    machine.run(Cluster([first], []).token("master"))
    assert archive in machine.out("barque leave --delete-data --dry-run")
    assert f"Deleted {archive}" in machine.out("barque leave --delete-data")
    assert not (files := machine.out("find /var/lib/barque /etc/barque -type f")), files


def test_why_prints_the_command_that_restores_an_archived_volume(lab: Lab) -> None:
    master, node = lab.fresh(2)
    cluster = with_database(master, node)
    node.run("barque leave --accept-data-loss")
    image = node.out("ls /var/lib/barque/node/left-*/agent/volumes/*.img")
    node.run(cluster.token("node"))

    def advised() -> str:
        findings = json.loads(master.run("barque why statefulset/db -o json", check=False).stdout)["findings"]
        assert len(findings) == 1 and image in str(findings[0].get("command")), findings
        return str(findings[0]["command"])

    command = until("the command", advised, timeout=60, every=2)
    until("the event", lambda: any(command in event["message"] for event in cluster.items("events")))
    assert command in master.run("barque why", check=False).stdout
    node.run(command)
    cluster.ready_pods("db", 1)
    assert cluster.exec("db-0", "cat /data/file").stdout == "precious\n"


def test_a_database_starts_elsewhere_after_its_node_is_lost(lab: Lab) -> None:
    master, node = lab.fresh(2)
    cluster = with_database(master, node)
    master.run(cluster.token("node"))
    node.power_cut()
    master.run(manual("workloads/volume-maintenance.md", "A node is lost permanently").replace("m3", node.name))
    (pod,) = cluster.ready_pods("db", 1)
    assert pod["spec"]["nodeName"] == master.name
    assert not cluster.exec("db-0", "ls /data").stdout


def test_a_machine_that_is_master_and_node_changes_its_address(lab: Lab) -> None:
    first, *others = machines = lab.fresh(3)
    join = join_command(first.out("barque init"))
    for other in others:
        other.run(join)
    # Commands run on the first machine, so this also shows that its kubectl works.
    cluster = Cluster(machines, machines)
    cluster.wait_healthy()
    old, first.address = first.address, first.network.address(100)
    first.reboot()
    commands = manual("operate/machines.md", "Change addresses")
    first.run(commands.replace(r"10\.0\.0\.1", re.escape(old)).replace("10.0.1.1", first.address))
    cluster.wait_healthy()
    assert first.address in str(cluster.get(f"node {first.name}")["status"]["addresses"])
    assert_pods_reach_each_other(cluster, cluster.start_web())
