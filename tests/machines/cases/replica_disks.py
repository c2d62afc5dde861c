"""Replicated volumes on disks that die, hang, are slow or read-only, or have bad blocks."""

import time

from harness.cluster import Cluster
from harness.disks import disks
from harness.lab import Lab
from harness.machine import Machine
from harness.process import until
from harness.replicas import PATIENCE, Writer, await_no_devices, settings
from harness.site import on_each

from .replica_failures import fault

MARK = "only-this-block-has-this-text"


def seconds_until_writes(writer: Writer, node: Machine) -> float:
    started = time.monotonic()
    writer.await_writes(node)
    return time.monotonic() - started


def await_named(cluster: Cluster, writer: Writer, text: str) -> None:
    """Waits until the claim, `status` and `why` all have a text."""
    writer.await_message(text)
    for command in "status", "why", f"why deployment/data -n {cluster.namespace}":

        def has_text(command: str = command) -> bool:
            output = " ".join(cluster.admin.run(f"barque {command}", check=False).output.split())
            assert text in output, output
            return True

        until(f"`barque {command}` to say {text!r}", has_text, every=2)


def write_mark(writer: Writer, node: Machine) -> int:
    """Writes a file that nothing reads, and returns the offset of its text in the image."""
    writer.exec(f"yes {MARK} | head -c 4096 >/data/mark; sync /data/mark")
    found = node.out(f"dd if={writer.image()} iflag=direct bs=1M status=none | grep -abo {MARK} | cut -d: -f1")
    return int(found.split()[0])


def test_other_copy_takes_over_from_a_dead_hung_or_read_only_disk(lab: Lab) -> None:
    cluster = lab.replicas()
    with disks(cluster) as disk_of:
        writer = Writer(cluster)
        primary, secondary = writer.settle()
        # To the rest of the cluster this is a power cut, and the guest need not boot afterwards.
        with fault(cluster, "unplugged", primary):
            baseline = seconds_until_writes(writer, secondary)
        lab.measure("the primary's machine is lost, until writes continue", baseline)

        primary, secondary = writer.settle()
        disk_of[primary.name].hang()
        lab.measure("the primary's disk hangs", seconds_until_writes(writer, secondary), target=baseline + 60)
        await_named(cluster, writer, "has completed no request")
        until("the killed pod to be removed", lambda: len(cluster.items("pods")) == 1, every=2)
        disk_of[primary.name].work()

        for name in "die", "become_read_only":
            primary, secondary = writer.settle()
            getattr(disk_of[primary.name], name)()
            lab.measure(f"the primary's disk: {name}", seconds_until_writes(writer, secondary), target=baseline)
            await_named(cluster, writer, f"The copy on {primary.name} has failed")
            until("the device to go", lambda: not primary.succeeds("grep cs: /proc/drbd"), every=2)  # noqa: B023
            disk_of[primary.name].repair()
        writer.settle()
        assert not (lost := writer.lost()), lost


def test_slow_disk_and_lost_disk_of_the_secondary_restart_no_pod(lab: Lab) -> None:
    cluster = lab.replicas()
    with disks(cluster) as disk_of:
        writer = Writer(cluster)
        primary, secondary = writer.settle()
        disk_of[primary.name].slow_down(1500)
        # Twice as long as a hung disk is waited for.
        end = time.monotonic() + 80
        while time.monotonic() < end:
            writer.await_writes(primary)
        disk_of[primary.name].work()

        assert writer.settle() == [primary, secondary]
        disk_of[secondary.name].hang()
        await_named(cluster, writer, f"the disk of {secondary.name}")
        writer.await_writes(primary)
        disk_of[secondary.name].work()

        disk = disk_of[secondary.name]
        for fail in disk.die, disk.become_read_only:
            assert writer.settle() == [primary, secondary]
            fail()
            await_named(cluster, writer, f"The copy on {secondary.name} has failed")
            writer.await_writes(primary)
            until("the device to go", lambda: not secondary.succeeds("grep cs: /proc/drbd"), every=2)
            disk.repair()

        assert writer.settle() == [primary, secondary]
        assert writer.starts() == 1
        assert not (lost := writer.lost()), lost


def test_bad_block_on_the_only_current_copy_leaves_its_pod_running(lab: Lab) -> None:
    cluster = lab.replicas()
    with disks(cluster) as disk_of:
        writer = Writer(cluster)
        primary, secondary = writer.settle()
        disk_of[primary.name].break_block(writer.image(), write_mark(writer, primary))
        secondary.run(f"rm {writer.image()}")
        await_named(cluster, writer, "its disk cannot read")
        writer.await_writes(primary)
        disk_of[primary.name].work()
        assert writer.settle() == [primary, secondary]
        assert writer.starts() == 1
        assert not (lost := writer.lost()), lost


def test_comparison_finds_a_bad_block_on_either_side_and_the_other_copy_serves(lab: Lab) -> None:
    cluster = lab.replicas()
    with disks(cluster) as disk_of:
        writer = Writer(cluster)
        primary, secondary = writer.settle()
        offset = write_mark(writer, primary)
        for damaged, intact in (secondary, primary), (primary, secondary):
            disk_of[damaged.name].break_block(writer.image(), offset)
            with settings([primary], "replicas: {compareEvery: 30s}"):
                await_named(cluster, writer, f"The copy on {damaged.name} has failed")
                writer.await_writes(intact)
                disk_of[damaged.name].work()
            # Otherwise the agent would try the disk again only after eleven minutes.
            damaged.run("systemctl restart barque-node")
            assert writer.settle() == [intact, damaged]
        assert MARK in writer.exec("cat /data/mark")
        assert not (lost := writer.lost()), lost


def test_comparison_finds_and_repairs_a_changed_block(lab: Lab) -> None:
    cluster = lab.replicas()
    writer = Writer(cluster)
    primary, secondary = writer.settle()
    block = write_mark(writer, secondary) // 4096
    options = f"bs=4k count=1 status=none {{}}={block}"
    secondary.run(f"dd if=/dev/zero of={writer.image()} oflag=direct conv=notrunc {options.format('seek')}")
    with settings([primary], "replicas: {compareEvery: 30s}"):
        writer.await_message("KiB different, which were copied from the primary")
        writer.await_message("found them equal")
    assert MARK in secondary.out(f"dd if={writer.image()} iflag=direct {options.format('skip')}")
    assert writer.settle() == [primary, secondary] and writer.starts() == 1


def test_volume_becomes_a_local_one_after_drbd_is_gone(lab: Lab) -> None:
    cluster = lab.replicas()
    writer = Writer(cluster)
    primary, secondary = writer.settle()
    writer.scale(0)
    until(
        "the unmount", lambda: not primary.succeeds("ls /sys/fs/ext4 | grep -E 'drbd|dm-'"), timeout=PATIENCE, every=2
    )
    tool = "/usr/sbin/drbdsetup"
    try:
        on_each(cluster.nodes, lambda node: node.run("systemctl stop barque-node"))
        for node in primary, secondary:
            node.run(f"drbdsetup down $(drbdsetup show | grep -o 'barque-[0-9]*'); mv {tool} /root/drbdsetup")
        on_each(cluster.nodes, lambda node: node.run("systemctl start barque-node"))
        writer.await_message("without DRBD, annotate the claim")
        writer.request(1)
        # Neither device was removed cleanly, so only an administrator can choose a copy.
        writer.await_health("Unavailable")
        writer.barque(f"volume promote data --node {primary.name} --accept-data-loss")
        writer.scale(1)
        writer.settle("Local")
        assert not (lost := writer.lost()), lost
        writer.scale(0)
        await_no_devices(cluster)
    finally:
        on_each(cluster.nodes, lambda node: node.run(f"[ -e {tool} ] || mv /root/drbdsetup {tool}"))
        on_each(cluster.nodes, lambda node: node.run("systemctl restart barque-node"))
