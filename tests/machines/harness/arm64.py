"""Debian's file trees for arm64: the emulators, and the root of a guest.

Their packages are only unpacked. Installing them would run their scripts under emulation, which is slow.
"""

# ruff: noqa: SIM905

import shutil
from pathlib import Path

from . import root
from .process import execute, host

EMULATORS = ["qemu-system-arm", "qemu-user"]
PACKAGES = (
    "?essential apparmor apt busybox-static ca-certificates dbus dmsetup docker-cli docker.io e2fsprogs iproute2 kmod "
    "linux-image-arm64-16k mawk mount nftables openssh-server procps systemd systemd-sysv udev"
).split()
# The links that the scripts of the packages would create.
LINKS = {
    "var/run": "/run",
    "var/lock": "/run/lock",
    "usr/bin/awk": "mawk",
    "usr/sbin/iptables": "iptables-nft",
    "usr/sbin/ip6tables": "ip6tables-nft",
}


def emulators() -> Path:
    """Returns a tree with QEMU for x86-64 hosts. Its `qemu-aarch64` is linked statically."""

    def build(target: Path) -> None:
        root.mmdebstrap(target, ["base-files", *EMULATORS], "--variant=extract")
        (target / "mnt").mkdir(exist_ok=True)

    return root.cached("emulators", " ".join([root.SUITE, *EMULATORS]), build)


def debian() -> Path:
    """Returns the tree of an arm64 server whose kernel has pages of 16 KiB."""
    return root.cached("arm64", " ".join([root.debian().name, *PACKAGES, *LINKS]), _build)


def _build(target: Path) -> None:
    keep_archives = '--extract-hook=cp -al "$1/var/cache/apt/archives" "$1/archives"'
    root.mmdebstrap(target, PACKAGES, "--variant=extract", "--architectures=arm64", keep_archives)
    _record_packages(target, sorted(target.glob("archives/*.deb")))
    shutil.rmtree(target / "archives")
    # Users, keys, enabled units and all else that the packages' scripts write there is the same on both architectures.
    host("cp", "--archive", "--no-clobber", f"{root.debian()}/etc/.", target / "etc")
    (target / "etc/ld.so.cache").unlink()
    # systemd would run the init scripts of packages that only the other tree has.
    shutil.rmtree(target / "etc/init.d")
    for link, destination in LINKS.items():
        host("rm", "-df", target / link)
        (target / link).symlink_to(destination)
    (modules,) = (target / "usr/lib/modules").iterdir()
    execute(root.chroot(root.debian(), "depmod", "--basedir", root.seen_in_chroot(target), modules.name), timeout=900)


def _record_packages(target: Path, archives: list[Path]) -> None:
    """Tells dpkg that the packages are installed, so that apt can check the dependencies of others."""
    database = target / "var/lib/dpkg"
    (database / "info").mkdir(parents=True, exist_ok=True)
    (database / "info/format").write_text("1\n")
    entries = []
    for archive in archives:
        control = host("dpkg-deb", "--field", archive)
        entries.append(f"{control}Status: install ok installed\n")
        name = archive.name.split("_")[0]
        qualifier = ":arm64" if "\nMulti-Arch: same\n" in control else ""
        (database / f"info/{name}{qualifier}.list").touch()
    (database / "status").write_text("\n".join(entries))
