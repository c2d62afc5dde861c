"""Replicated volumes on links that are partly broken, or cut for long."""

import itertools
import re
import time

from harness.lab import Lab
from harness.machine import Machine
from harness.process import until
from harness.replicas import PATIENCE, Writer, settings

from .replica_disks import await_named
from .replica_failures import fault

FAULT_SECONDS = 180
# A longer time between two writes counts as a stall. An emulated guest needs about a second for one.
STALL_SECONDS = 3


def resets(node: Machine) -> int:
    """How often the node has begun to compare all blocks."""
    return node.out("journalctl -b -u barque-node").count("action=Reset")


def different_kib(node: Machine) -> int:
    return sum(int(kib) for kib in re.findall(r" oos:(\d+)", node.out("cat /proc/drbd")))


def test_link_that_drops_large_packets_is_named_and_rarely_stops_writes(lab: Lab) -> None:
    cluster = lab.replicas()
    writer = Writer(cluster)
    primary, secondary = writer.settle()
    chain = "type filter hook prerouting priority -300;"
    rule = f"ip saddr {primary.address} meta length > 1400 drop;"
    known = len(writer.acknowledged(primary))
    secondary.run(f"echo 'table ip mtu {{ chain large {{ {chain} {rule} }}; }}' | nft -f -")
    try:
        end = time.monotonic() + FAULT_SECONDS
        await_named(cluster, writer, "loses packets")
        while time.monotonic() < end:
            writer.await_writes(primary)
        times = [float(line.split()[2]) for line in writer.acknowledged(primary)[known - 1 :]]
    finally:
        secondary.run("nft delete table ip mtu")
    gaps = [later - earlier for earlier, later in itertools.pairwise(times)]
    stalled = sum(gap for gap in gaps if gap > STALL_SECONDS)
    lab.measure(f"writes stand still, of {FAULT_SECONDS} s without large packets", stalled, target=FAULT_SECONDS / 4)
    assert writer.settle() == [primary, secondary] and writer.starts() == 1
    assert not (lost := writer.lost()), lost


def test_comparison_resumes_after_a_long_cut_at_the_configured_rate(lab: Lab) -> None:
    cluster = lab.replicas()
    writer = Writer(cluster)
    primary, secondary = writer.settle()
    before = resets(secondary)
    with settings([secondary], "replicas: {syncRate: 1Mi}"):
        # An attachment that ends uncleanly is followed by a comparison of all blocks.
        secondary.run("drbdsetup down $(drbdsetup show | grep -o 'barque-[0-9]*')")
        until("a part of the comparison", lambda: 8_000 < different_kib(secondary) < 24_000, timeout=PATIENCE)
        with fault(cluster, "cut link", primary):
            assert re.search(r"c-max-rate\s+1024k", secondary.out("drbdsetup show"))
            writer.await_message("cannot connect")
            assert different_kib(primary) > 0, "it has ended too early to show anything"
        assert writer.settle() == [primary, secondary]
    assert resets(secondary) == before + 1
    assert not (lost := writer.lost()), lost
