"""A disk for a node's volumes whose faults a case controls through device-mapper."""

import contextlib
import re
from collections.abc import Iterator

from .cluster import Cluster
from .machine import Machine
from .replicas import VOLUMES, await_no_devices
from .site import on_each

SECTORS = 1 << 20
BLOCK_BYTES = 4096
MAPPED = "/dev/mapper/volumes"
MOUNT = f"mount -o errors=remount-ro {MAPPED} {VOLUMES}"


class Disk:
    """It is mounted on the agent's volumes directory, until the machine reboots."""

    def __init__(self, node: Machine) -> None:
        self.node = node
        self.loop = node.out(f"truncate -s {SECTORS * 512} /root/disk; losetup --find --show /root/disk")
        node.run(f"modprobe dm-delay; dmsetup create volumes --table '{self._linear(0, SECTORS)}'; dmsetup mknodes")
        node.run(f"mkfs.ext4 -q -b {BLOCK_BYTES} {MAPPED}; {MOUNT}")

    def die(self) -> None:
        self._load(f"0 {SECTORS} error")

    def hang(self) -> None:
        self.node.run("dmsetup suspend --nolockfs volumes")

    def become_read_only(self) -> None:
        """As after an error of the file system."""
        self.node.run(
            f"echo test >/sys/fs/ext4/$(basename $(findmnt -nvo SOURCE {VOLUMES} | xargs realpath))/trigger_fs_error"
        )

    def slow_down(self, milliseconds: int) -> None:
        self._load(f"0 {SECTORS} delay {self.loop} 0 {milliseconds}")

    def break_block(self, path: str, offset: int) -> None:
        """Makes the block at this offset of a file unreadable."""
        block = offset // BLOCK_BYTES
        extents = re.findall(
            r"^ *\d+: +(\d+)\.\. *(\d+): +(\d+)\.\.", self.node.out(f"filefrag -sv {path}"), re.MULTILINE
        )
        (sector,) = [
            (int(start) + block - int(first)) * 8 for first, last, start in extents if int(first) <= block <= int(last)
        ]
        self._load("\n".join([self._linear(0, sector), f"{sector} 8 error", self._linear(sector + 8, SECTORS)]))

    def work(self) -> None:
        """Ends any fault of the disk itself."""
        self._load(self._linear(0, SECTORS))

    def repair(self) -> None:
        """Also checks and mounts its file system again, as a reboot would."""
        self.work()
        self._unmount()
        self.node.run(f"e2fsck -fy {MAPPED} || [ $? -lt 4 ]; {MOUNT}; systemctl start barque-node")

    def remove(self) -> None:
        self._unmount()
        self.node.run(
            f"dmsetup remove --retry volumes; losetup -d {self.loop}; rm /root/disk; systemctl start barque-node"
        )

    def _unmount(self) -> None:
        self.node.run(f"systemctl stop barque-node; umount --recursive {VOLUMES}")

    def _linear(self, start: int, end: int) -> str:
        return f"{start} {end - start} linear {self.loop} {start}"

    def _load(self, table: str) -> None:
        self.node.run(f"echo '{table}' | dmsetup load volumes; dmsetup resume --nolockfs volumes")


@contextlib.contextmanager
def disks(cluster: Cluster) -> Iterator[dict[str, Disk]]:
    """Gives each node such a disk, by the node's name. The case's claims are deleted before the disks are removed."""
    await_no_devices(cluster)
    found = {disk.node.name: disk for disk in on_each(cluster.nodes, Disk)}
    try:
        yield found
    finally:
        for disk in found.values():
            disk.work()
        cluster.kubectl("delete deployments,statefulsets,pvc --all --wait=false")
        await_no_devices(cluster)
        on_each(cluster.nodes, lambda node: found[node.name].remove())
