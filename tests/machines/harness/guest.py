"""A machine in QEMU: Debian's own kernel, with cgroup controllers, AppArmor, NFS and WireGuard. Emulation makes it slow."""

# ruff: noqa: SIM905

import lzma
import platform
import shlex
import shutil
from pathlib import Path

from . import root
from .machine import ENVIRONMENT, Machine
from .network import hardware_address
from .process import Failure, execute, host, spawn

# The hardware is known, so udev need not look for it. The kernel still loads modules on demand.
MASKED = "systemd-udev-trigger.service systemd-logind.service systemd-binfmt.service sshd-keygen.service".split()
MODULES = "crc32c_generic crc16 mbcache jbd2 ext4 virtio_blk failover net_failover virtio_net".split()
KERNEL_ARGUMENTS = "console=ttyS0 quiet net.ifnames=0 mitigations=off panic=-1 systemd.ssh_auto=no"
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
# Runs a program of the shared root, with the cache at /mnt and in a cgroup.
CHROOT = """tree=$1 cache=$2 cgroup=$3; shift 3
[ -z "$cgroup" ] || echo $$ >"$cgroup/cgroup.procs"
mount --bind /dev "$tree/dev"; mount -t proc proc "$tree/proc"; mount --bind "$cache" "$tree/mnt"
exec chroot "$tree" "$@"
"""


def _in_root(*command: str, cgroup: Path | str = "") -> list[str | Path]:
    return ["unshare", "--mount", "sh", "-ec", CHROOT, "sh", root.debian(), root.CACHE, cgroup, *command]


def _seen_from_root(path: Path) -> str:
    return f"/mnt/{path.relative_to(root.CACHE)}"


def _base_disk() -> Path:
    tree = root.debian()

    def build(disk: Path) -> None:
        execute(["mkfs.ext4", "-q", "-E", "lazy_itable_init=0", "-d", tree, disk, "12G"], timeout=900)

    return root.cached("disk", tree.name, build)


class Guest(Machine):
    program = "/sbin/init"
    # For two busy guests on a small host: processors that wait for each other spin, and random addresses are translated again.
    is_lean = False

    def create(self) -> None:
        if platform.machine() != "x86_64":
            raise Failure("the guest needs an x86-64 host")
        self.directory.mkdir()
        base, disk = _seen_from_root(_base_disk()), _seen_from_root(self.directory / "disk")
        host(*_in_root("qemu-img", "create", "-q", "-f", "qcow2", "-F", "raw", "-b", base, disk))
        host("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", self.directory / "key")
        host_key = (root.debian() / "etc/ssh/ssh_host_ed25519_key.pub").read_text()
        (self.directory / "known_hosts").write_text(f"{self.address} {host_key}")
        self._build_initramfs()

    def _build_initramfs(self) -> None:
        """It mounts the disk, configures the network, and at the first boot copies this machine's files to the disk."""
        tree, busybox = self.directory / "initramfs.d", root.debian() / "usr/bin/busybox"
        self._configure(tree / "files", MASKED)
        (tree / "files/root/.ssh").mkdir(parents=True)
        (tree / "files/root").chmod(0o700)
        shutil.copy(self.directory / "key.pub", tree / "files/root/.ssh/authorized_keys")
        shutil.copy(busybox, tree)
        modules = {path.name: path for path in (root.debian() / "usr/lib/modules").rglob("*.ko.xz")}
        for name in MODULES:
            (tree / f"{name}.ko").write_bytes(lzma.decompress(modules[f"{name}.ko.xz"].read_bytes()))
        init = tree / "init"
        names, gateway = " ".join(MODULES), self.network.gateway
        init.write_text(INIT.format(modules=names, address=self.address, gateway=gateway, program=self.program))
        init.chmod(0o755)
        host("sh", "-ec", 'cd "$1"; find . | "$2" cpio -o -H newc >../initramfs', "sh", tree, busybox)
        shutil.rmtree(tree)

    def _start(self) -> None:
        self.network.ip("tuntap", "add", self.port, "mode", "tap")
        self.network.plug(self.port)
        kernel = next((root.debian() / "boot").glob("vmlinuz-*")).name
        files = _seen_from_root(self.directory)
        options = {
            # KVM is missing or hangs on many CI machines.
            "-accel": "tcg",
            "-cpu": "Westmere",
            "-smp": "1" if self.is_lean else "2",
            "-m": "3G",
            "-display": "none",
            "-serial": "stdio",
            "-kernel": f"/boot/{kernel}",
            "-initrd": f"{files}/initramfs",
            "-append": KERNEL_ARGUMENTS + " norandmaps init_on_alloc=0 audit=0 cryptomgr.notests" * self.is_lean,
            "-drive": f"file={files}/disk,if=virtio,cache=unsafe",
            "-netdev": f"tap,id=lan,ifname={self.port},script=no,downscript=no",
            # Without checksum offloading, the guest sends frames as they would be on a cable.
            "-device": f"virtio-net-pci,netdev=lan,romfile=,csum=off,mac={hardware_address(self.number)}",
        }
        qemu = ["qemu-system-x86_64", "-nodefaults", "-no-reboot", *(word for pair in options.items() for word in pair)]
        spawn([*self.network.enter(), *_in_root(*qemu, cgroup=self.cgroup)], self.console)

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


class BareGuest(Guest):
    """Runs only sshd, and so boots in less than a minute."""

    program = """/bin/sh -ec 'mount -t proc proc /proc; mount -t sysfs sysfs /sys; mount -t tmpfs tmpfs /run
        mkdir /run/sshd /run/lock; ln -s /proc/self/fd/0 /dev/stdin; exec /usr/sbin/sshd -D -o UsePAM=no'"""
    readiness_probe = "echo ready"

    def load_image(self) -> None:
        """It has no Docker."""
