"""Replicated volumes while machines, links and disks fail."""

import contextlib
import itertools
import random
import time
from collections.abc import Iterator

from harness import manifests
from harness.cluster import Cluster
from harness.host_images import POSTGRES, with_images
from harness.lab import REPLICAS, Lab
from harness.machine import Machine
from harness.process import until
from harness.replicas import PATIENCE, VOLUMES, Claim, Writer, received_kib

from .disaster import DATABASE, PSQL

# Each happens to the primary and to the secondary. A cut link is that between the replicas.
FAULTS = ["power cut"] * 2 + ["pause"] * 5 + ["unplugged"] * 3 + ["cut link"] * 5


@contextlib.contextmanager
def fault(cluster: Cluster, kind: str, machine: Machine) -> Iterator[None]:
    with contextlib.ExitStack() as repairs:
        if kind == "power cut":
            machine.power_cut()
            repairs.callback(machine.power_on)
        elif kind == "pause":
            machine.set_paused(True)
            repairs.callback(machine.set_paused, False)
        elif kind == "unplugged":
            machine.network.ip("link", "set", machine.port, "nomaster")
            repairs.callback(machine.network.plug, machine.port)
        else:
            for node in cluster.nodes:
                node.set_isolated(True)
                repairs.callback(node.set_isolated, False)
        yield


def test_no_acknowledged_write_is_lost_in_thirty_faults(lab: Lab) -> None:
    faults = list(itertools.product(FAULTS, ("primary", "secondary")))
    random.Random(1).shuffle(faults)
    write_through_faults(lab, faults)


def test_writes_continue_after_one_fault_of_each_part(lab: Lab) -> None:
    """A short run for the failover times: no guest has to boot again."""
    write_through_faults(lab, [("unplugged", "secondary"), ("cut link", "secondary"), ("pause", "primary")])


def write_through_faults(lab: Lab, faults: list[tuple[str, str]]) -> None:
    """Injects each kind of fault into the node with that role, and checks that no acknowledged write is lost."""
    cluster = lab.replicas()
    writer = Writer(cluster)
    nodes = writer.settle()
    writer.exec("head -c 16000000 /dev/urandom >/data/unchanged; sync /data/unchanged")
    for number, (kind, role) in enumerate(faults, 1):
        victim, survivor = nodes if role == "primary" and kind != "cut link" else nodes[::-1]
        leader = until("a leader", cluster.leader) if number % 4 == 0 else None
        name = f"{number}: {kind}" + f", {role}" * (kind != "cut link") + " and leader" * bool(leader)
        with fault(cluster, kind, victim), fault(cluster, "power cut", leader) if leader else contextlib.nullcontext():
            started = time.monotonic()
            writer.await_writes(survivor)
            seconds = time.monotonic() - started
        lab.measure(f"{name}, until writes continue", seconds)
        print(f"\n    {name}: {seconds:.1f} s", end=" ", flush=True)
        nodes = writer.settle()
        assert received_kib(victim) < 8000, "unchanged blocks were copied"
    assert not (lost := writer.lost()), lost
    print(f"\n    {sum(len(writer.acknowledged(node)) for node in nodes)} writes", end=" ")
    writer.scale(0)
    until(
        "equal copies",
        lambda: len({node.out(f"dd if={writer.image()} iflag=direct bs=1M | cksum") for node in nodes}) == 1,
    )


def query(cluster: Cluster, text: str) -> str:
    """Repeats a statement until the database of `start_database` has answered."""
    return until(text, lambda: cluster.exec("db-0", f"{PSQL} -c '{text}'"), timeout=600, every=5).stdout.strip()


def start_database(cluster: Cluster) -> Claim:
    """Starts PostgreSQL on a replicated volume, with the empty table `rows`."""
    with_images(cluster.nodes, (POSTGRES,))
    pod = manifests.pod(
        "db", DATABASE, container={"image": POSTGRES, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
    )
    spec = {
        "selector": {"matchLabels": {"app": "db"}},
        "template": {"metadata": {"labels": {"app": "db"}}, "spec": pod["spec"]},
        "volumeClaimTemplates": [manifests.claim("data", "128Mi", storageClassName="replicated")],
    }
    cluster.apply({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec})
    query(cluster, "CREATE TABLE IF NOT EXISTS rows (number int)")
    return Claim(cluster, "data-db-0")


def test_postgresql_keeps_every_row_when_its_machine_loses_power(lab: Lab) -> None:
    cluster = lab.replicas()
    claim = start_database(cluster)
    primary, secondary = claim.await_health()
    assert "One current copy is left" in cluster.admin.out(f"barque plan --lose {primary.name} || true")
    inserts = "".join(f"INSERT INTO rows VALUES ({number});\n" for number in range(1, 501))
    cluster.exec("db-0", f"{PSQL} -v ON_ERROR_STOP=1 <<END\n{inserts}END")
    with fault(cluster, "power cut", primary):
        started = time.monotonic()
        until(
            "the pod",
            lambda: cluster.get("pod db-0")["spec"].get("nodeName") == secondary.name,
            timeout=PATIENCE,
            every=2,
        )
        assert query(cluster, "SELECT count(*), sum(number) FROM rows") == "500|125250"
        lab.measure("from a power cut to PostgreSQL's answer on the other machine", time.monotonic() - started)
    assert claim.await_health() == [secondary, primary]


def test_deleted_and_restored_files_and_full_disks_lose_no_write(lab: Lab) -> None:
    cluster = lab.replicas()
    writer = Writer(cluster)
    first, second = writer.settle()
    image = writer.image()
    stem = image.removesuffix(".img")

    first.run(f"rm {image}")
    writer.await_writes(second)
    assert writer.settle() == [second, first]

    # The secondary's files go back in time, as with a snapshot of its VM.
    first.run(f"mkdir -p /root/old; cp {stem}.* /root/old")
    writer.await_writes(second)
    first.run(
        f"systemctl stop barque-node; drbdsetup down $(drbdsetup show | grep -o 'barque-[0-9]*'); mv /root/old/* {VOLUMES}; systemctl start barque-node"
    )
    until("the connection", lambda: first.succeeds("grep cs:Connected /proc/drbd"), every=2)
    writer.settle()
    second.run(f"rm {image}")
    writer.await_writes(first)
    assert writer.settle() == [first, second]
    assert not (lost := writer.lost()), lost

    try:
        second.run(f"ln {image} /root/taken")
        for node in cluster.nodes:
            node.run(f"rm -rf {VOLUMES}/deleted/*")
            node.run("fallocate -l 20G /root/filler || true; cat /dev/zero >/root/rest || true")
        second.run(f"rm {image}")
        writer.await_message("free up disk space")
        assert "s-----" not in first.out("cat /proc/drbd"), "the primary has not resumed"
    finally:
        for node in cluster.nodes:
            node.run("rm -f /root/filler /root/rest /root/taken")
    writer.settle()
    assert not (lost := writer.lost()), lost


def test_stale_copy_is_used_only_after_its_loss_is_accepted(lab: Lab) -> None:
    cluster = lab.replicas()
    writer = Writer(cluster)
    primary, secondary = writer.settle()
    promote = f"barque volume promote data -n {cluster.namespace}"
    assert "it has a current copy" in cluster.admin.run(f"{promote} --accept-data-loss", check=False).stderr
    replicated = len(writer.acknowledged(primary))
    with fault(cluster, "cut link", primary):
        writer.await_message("Allow TCP ports 7800 to 7999")
        assert "volume-degraded" in cluster.admin.out("barque status")
        assert "the last good copy" in primary.run("barque leave --dry-run", check=False).output
        with fault(cluster, "power cut", primary):
            writer.await_message("may lack the writes since")
            until("a pending pod", lambda: "barque volume promote" in str(cluster.items("pods")), every=2)
            assert "barque volume promote" in str(cluster.why())
            assert "add --accept-data-loss" in cluster.admin.run(promote, check=False).stderr
            assert not writer.acknowledged(secondary)
            way_back = cluster.admin.out(f"{promote} --accept-data-loss").splitlines()[-1]
            writer.await_writes(secondary)
    assert writer.settle() == [secondary, primary]
    # This also shows that the check of the other cases finds lost writes.
    assert min(int(line.split()[0]) for line in writer.lost()) > replicated

    # The command that the promotion has printed brings the lost writes back.
    cluster.admin.run(way_back)
    cluster.start(manifests.pod_with_claim("data-replaced"))
    assert set(writer.lost()) <= set(cluster.exec("data-replaced", "cat /data/log").stdout.splitlines())


def test_volume_follows_a_reboot_and_a_leave(lab: Lab) -> None:
    cluster = lab.replicas()
    writer = Writer(cluster)
    first, second = writer.settle()
    first.reboot()
    assert writer.settle() == [second, first]
    assert not first.succeeds("journalctl -b -u barque-node | grep Reset"), "all blocks were compared"
    second.run("barque leave", timeout=600)
    assert "cs:" not in second.out("cat /proc/drbd") and not second.out("losetup --list")
    writer.await_writes(first)
    writer.await_message("as soon as another node has DRBD")
    assert not (lost := writer.lost()), lost
    lab.retire(REPLICAS)
