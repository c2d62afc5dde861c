"""Faults of a machine's package manager."""

from collections.abc import Iterator
from contextlib import contextmanager

from .machine import Machine
from .process import until

# Takes the lock as apt does, with fcntl(2) and a `struct flock` for the whole file.
LOCKER = """use Fcntl;
open(my $file, ">>", "/var/lib/dpkg/lock-frontend") or die $!;
my $lock = pack("s s x4 q q i x4", F_WRLCK, 0, 0, 0, 0);
fcntl($file, F_SETLKW, $lock) or die $!;
sleep;
"""
STALLED = "/root/dpkg-stalled"


@contextmanager
def locked(machine: Machine) -> Iterator[None]:
    """Holds the lock of dpkg, as a long run of unattended-upgrades does."""
    machine.write("/root/locker.pl", LOCKER)
    machine.run("systemd-run --collect --unit locker perl /root/locker.pl")
    until("the lock of dpkg", lambda: "locked" in machine.run("dpkg --configure -a", check=False).stderr)
    yield
    machine.run("systemctl stop locker")


def stall_next_upgrade(machine: Machine) -> None:
    """Makes dpkg stop, once, when it has replaced Barque's files and has not yet recorded them."""
    machine.run(f"rm -f {STALLED}")
    stall = f"[ -e {STALLED} ] || {{ touch {STALLED}; sleep infinity; }}"
    machine.run(f"sed -i '1a {stall}' /var/lib/dpkg/info/barque.postrm")


def is_stalled(machine: Machine) -> bool:
    return machine.succeeds(f"test -e {STALLED}")
