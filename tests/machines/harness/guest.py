"""A machine in QEMU: Debian's own kernel, with cgroup controllers, AppArmor, NFS and WireGuard. Emulation makes it slow."""

# ruff: noqa: SIM905

import lzma
import platform
import shlex
import shutil
from pathlib import Path

from . import arm64, root
from .machine import ENVIRONMENT, Machine
from .network import hardware_address
from .process import Failure, execute, host, spawn

# The hardware is known, so udev need not look for it. The kernel still loads modules on demand.
MASKED = "systemd-udev-trigger.service systemd-logind.service systemd-binfmt.service sshd-keygen.service".split()
MODULES = "crc32c_generic crc16 mbcache jbd2 ext4 virtio_blk failover net_failover virtio_net".split()
KERNEL_ARGUMENTS = "quiet net.ifnames=0 mitigations=off panic=-1 systemd.ssh_auto=no"
INIT = """#!/busybox sh
set -e
/busybox mkdir -p /dev /disk
/busybox mount -t devtmpfs devtmpfs /dev
for module in {modules}; do /busybox insmod /$module.ko; done
/busybox ip link set eth0 up
/busybox ip address add {address}/24 dev eth0
/busybox ip route add default via {gateway}
/busybox mount -t ext4 /dev/vda /disk
[ -e /disk/root/.ssh/authorized_keys ] || /busybox cp -af /files/. /disk/
/busybox mount -o move /dev /disk/dev
exec /busybox switch_root /disk {program}
"""


def _base_disk(tree: Path) -> Path:
    def build(disk: Path) -> None:
        execute(["mkfs.ext4", "-q", "-E", "lazy_itable_init=0", "-d", tree, disk, "12G"], timeout=900)

    return root.cached("disk", tree.name, build)


class Guest(Machine):
    emulator = "qemu-system-x86_64"
    board = "pc"
    processor = "Westmere"
    serial_port = "ttyS0"
    program = "/sbin/init"
    # For two busy guests on a small host: processors that wait for each other spin, and random addresses are translated again.
    is_lean = False

    def create(self) -> None:
        if platform.machine() != "x86_64":
            raise Failure("the guest needs an x86-64 host")
        self.directory.mkdir()
        base = root.seen_in_chroot(_base_disk(self.tree()))
        disk = root.seen_in_chroot(self.directory / "disk")
        host(*root.chroot(root.debian(), "qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", base, disk))
        host("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.directory / "key")
        host_key = (self.tree() / "etc/ssh/ssh_host_ed25519_key.pub").read_text()
        (self.directory / "known_hosts").write_text(f"{self.address} {host_key}")
        self._build_initramfs()

    def _build_initramfs(self) -> None:
        """It mounts the disk, configures the network, and at the first boot copies this machine's files to the disk."""
        tree = self.directory / "initramfs.d"
        self._configure(tree / "files", MASKED)
        (tree / "files/root/.ssh").mkdir(parents=True)
        (tree / "files/root").chmod(0o700)
        shutil.copy(self.directory / "key.pub", tree / "files/root/.ssh/authorized_keys")
        shutil.copy(self.tree() / "usr/bin/busybox", tree)
        modules = {path.name: path for path in (self.tree() / "usr/lib/modules").rglob("*.ko.xz")}
        for name in MODULES:
            (tree / f"{name}.ko").write_bytes(lzma.decompress(modules[f"{name}.ko.xz"].read_bytes()))
        init = tree / "init"
        names, gateway = " ".join(MODULES), self.network.gateway
        init.write_text(INIT.format(modules=names, address=self.address, gateway=gateway, program=self.program))
        init.chmod(0o755)
        busybox = root.debian() / "usr/bin/busybox"
        host("sh", "-ec", 'cd "$1"; find . | "$2" cpio -o -H newc >../initramfs', "sh", tree, busybox)
        shutil.rmtree(tree)

    def _start(self) -> None:
        self.network.ip("tuntap", "add", self.port, "mode", "tap")
        self.network.plug(self.port)
        kernel = next((self.tree() / "boot").glob("vmlinuz-*"))
        arguments = f"console={self.serial_port} {KERNEL_ARGUMENTS}"
        files = root.seen_in_chroot(self.directory)
        options = {
            # KVM is missing or hangs on many CI machines.
            "-accel": "tcg",
            "-machine": self.board,
            "-cpu": self.processor,
            "-smp": "1" if self.is_lean else "2",
            "-m": "3G",
            "-display": "none",
            "-serial": "stdio",
            "-kernel": root.seen_in_chroot(kernel),
            "-initrd": f"{files}/initramfs",
            "-append": arguments + " norandmaps init_on_alloc=0 audit=0 cryptomgr.notests" * self.is_lean,
            "-drive": f"file={files}/disk,if=virtio,cache=unsafe",
            "-netdev": f"tap,id=lan,ifname={self.port},script=no,downscript=no",
            # Without checksum offloading, the guest sends frames as they would be on a cable.
            "-device": f"virtio-net-pci,netdev=lan,romfile=,csum=off,mac={hardware_address(self.number)}",
        }
        qemu = [self.emulator, "-nodefaults", "-no-reboot", *(word for pair in options.items() for word in pair)]
        spawn([*self.network.enter(), *root.chroot(self._emulator_tree(), *qemu, cgroup=self.cgroup)], self.console)

    def _emulator_tree(self) -> Path:
        return root.debian()

    def _release(self) -> None:
        if (self.directory / "ssh").exists():
            execute([*self._ssh(), "-O", "exit", self.address], check=False)

    def _ssh(self) -> list[str]:
        options = {
            "User": "root",
            "IdentityFile": self.directory / "key",
            "UserKnownHostsFile": self.directory / "known_hosts",
            "BatchMode": "yes",
            "ConnectTimeout": 30,
            "ServerAliveInterval": 30,
            "LogLevel": "error",
            # One login serves all commands.
            "ControlMaster": "auto",
            "ControlPath": self.directory / "ssh",
            "ControlPersist": 600,
        }
        return [*self.network.enter(), "ssh", "-F", "none", *(f"-o{key}={value}" for key, value in options.items())]

    def command(self, script: str) -> list[str]:
        if not self.is_on():
            raise Failure(f"{self.name} is not running: see {self.console}")
        # Under emulation, needrestart's scan after apt is slow.
        environment = *ENVIRONMENT, "NEEDRESTART_SUSPEND=1"
        return [*self._ssh(), self.address, shlex.join(["env", "-i", *environment, "bash", "-c", script])]


class Arm64Guest(Guest):
    """Has the processor and the page size of a Raspberry Pi 5."""

    emulator = "qemu-system-aarch64"
    board = "virt"
    processor = "cortex-a76"
    serial_port = "ttyAMA0"
    is_lean = True

    def tree(self) -> Path:
        return arm64.debian()

    def _emulator_tree(self) -> Path:
        return arm64.emulators()


class BareGuest(Guest):
    """Runs only sshd, and so boots in less than a minute."""

    program = """/bin/sh -ec 'mount -t proc proc /proc; mount -t sysfs sysfs /sys; mount -t tmpfs tmpfs /run
        mkdir /run/sshd /run/lock; ln -s /proc/self/fd/0 /dev/stdin; exec /usr/sbin/sshd -D -o UsePAM=no'"""
    readiness_probe = "echo ready"

    def load_image(self) -> None:
        """It has no Docker."""
