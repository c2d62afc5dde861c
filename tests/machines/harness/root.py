"""The Debian 13 file tree that all test machines share. It is built once and never written to afterwards.

`mmdebstrap` builds it from the package list in this file. It is cached in ~/.cache/barque/machines (`BARQUE_MACHINES`),
which you can delete when no machine exists.
"""

# ruff: noqa: SIM905

import fcntl
import hashlib
import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

from .process import unshare_mounts

CHECKOUT = Path(__file__).resolve().parents[3]
CACHE = Path(os.environ.get("BARQUE_MACHINES", Path.home() / ".cache/barque/machines"))
SUITE = "trixie"
# Machines cannot download anything, so whatever a case needs is listed here.
PACKAGES = (
    # A server as people have it.
    "apparmor ca-certificates curl dbus dmsetup e2fsprogs iproute2 iputils-ping kmod needrestart nftables "
    "openssh-server procps sudo systemd systemd-sysv udev xfsprogs docker-cli docker.io kubectl "
    # What cases set up.
    "busybox-static docker-registry drbd-utils firewalld network-manager nfs-kernel-server rpm socat ufw "
    "wireguard-go wireguard-tools "
    # The guest's kernel, and the emulator, which runs from this tree so that the host needs none.
    "initramfs-tools linux-image-amd64 qemu-system-x86 qemu-utils"
).split()
# Units that their packages enable. A case that needs one starts it.
DISABLED = (
    "docker-registry.service firewalld.service NetworkManager.service NetworkManager-wait-online.service "
    "nfs-client.target nfs-server.service rpcbind.service rpcbind.socket"
).split()
CHROOT = """tree=$1 cache=$2 cgroup=$3; shift 3
[ -z "$cgroup" ] || echo $$ >"$cgroup/cgroup.procs"
mount --bind /dev "$tree/dev"; mount -t proc proc "$tree/proc"; mount --bind "$cache" "$tree/mnt"
exec chroot "$tree" "$@"
"""


def cached(name: str, inputs: str, build: Callable[[Path], None]) -> Path:
    """Returns the cache entry for these inputs. `build` creates it at the path that it is given, if it is missing."""
    entry = CACHE / f"{name}-{hashlib.sha256(inputs.encode()).hexdigest()[:12]}"
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / f"{name}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not entry.exists():
            draft = CACHE / f"{name}.draft"
            subprocess.run(["rm", "-rf", "--one-file-system", draft], check=True)
            build(draft)
            draft.rename(entry)
    return entry


def debian() -> Path:
    """Returns the tree, which takes a few minutes when the package list has changed."""
    return cached("root", " ".join([SUITE, *sorted(PACKAGES), *DISABLED]), _bootstrap)


def chroot(tree: Path, *command: str, cgroup: Path | str = "") -> list[str | Path]:
    """Returns the host command that runs a program of a tree, with the cache at /mnt and in a cgroup."""
    return [*unshare_mounts(), "sh", "-ec", CHROOT, "sh", tree, CACHE, cgroup, *command]


def seen_in_chroot(path: Path) -> str:
    return f"/mnt/{path.relative_to(CACHE)}"


def mmdebstrap(target: Path, packages: list[str], *options: str) -> None:
    """Creates a tree of SUITE with these packages."""
    if not shutil.which("mmdebstrap"):
        raise SystemExit("mmdebstrap is missing: run tests/tools/install.sh test-machines")
    mirror = subprocess.run([CHECKOUT / "tests/tools/debian_mirror.sh"], check=True, stdout=subprocess.PIPE, text=True)
    log = target.with_suffix(".log")
    print(f"Building Debian {SUITE}; this happens once and takes a few minutes (log: {log})", flush=True)
    # The mount namespace takes mmdebstrap's mounts with it if the build is interrupted. The guest has its own initramfs.
    command = ["unshare", "--mount", "env", "INITRD=No", "mmdebstrap", "--mode=root", *options]
    command += [f"--include={package}" for package in packages]
    command += [SUITE, str(target), mirror.stdout.strip()]
    with open(log, "w") as output:
        if subprocess.run(command, stdout=output, stderr=output, check=False).returncode:
            raise SystemExit(f"failed to build Debian {SUITE}: see {log}")


def _bootstrap(target: Path) -> None:
    mmdebstrap(target, PACKAGES, "--variant=minbase", "--dpkgopt=force-unsafe-io")
    for link in list(target.glob("etc/systemd/system/*.wants/*")):
        if link.name in DISABLED:
            link.unlink()
