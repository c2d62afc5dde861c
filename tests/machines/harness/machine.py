"""What all kinds of test machines can do. Their state is on disk, so that several processes can use one machine."""

# ruff: noqa: SIM905

import uuid
from abc import abstractmethod
from pathlib import Path

from . import images, root
from .network import Network
from .process import Failure, Result, host, until
from .shell import Shell

ENVIRONMENT = ("HOME=/root", "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin", "LANG=C.UTF-8", "USER=root")
# Units that only cost time here.
MASKED = (
    "apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer e2scrub_all.timer e2scrub_reap.service fstrim.timer "
    "xfs_scrub_all.timer ldconfig.service systemd-journal-catalog-update.service systemd-hwdb-update.service "
    "systemd-networkd.service systemd-networkd.socket getty.target apparmor.service"
).split()


class Machine(Shell):
    readiness_probe = "systemctl is-active docker"

    def __init__(self, network: Network, name: str, number: int, directory: Path) -> None:
        self.network = network
        self.name = name
        self.number = number
        self.address = network.address(number)
        self.directory = directory
        self.console = directory / "console.log"
        # The machine's end of its cable is eth0; this is the end on the bridge.
        self.port = f"port{number}"
        # The same for eth1, if the machine is on the second network.
        self.second_port = f"second{number}"
        self.cgroup = network.cgroup / name

    @abstractmethod
    def create(self) -> None:
        """Creates the disk."""

    @abstractmethod
    def _start(self) -> None:
        """Starts the machine's processes in its cgroup, and plugs it into the network."""

    @abstractmethod
    def _release(self) -> None:
        """Releases what the host still holds for a machine that has stopped."""

    def tree(self) -> Path:
        """Returns the files that the machine starts with."""
        return root.debian()

    def unit(self, name: str, key: str) -> str:
        """Returns a property of a systemd unit."""
        return self.out(f"systemctl show -P {key} {name}")

    def boot_id(self) -> str:
        return self.out("cat /proc/sys/kernel/random/boot_id")

    def install(self, package: Path) -> Result:
        """Installs or upgrades the package as the manual says."""
        self.run("rm -f /tmp/barque_*.deb")
        self.write(f"/tmp/{package.name}", package.read_bytes())
        return self.run(
            "cd /tmp; DEBIAN_FRONTEND=noninteractive apt install -y --reinstall ./barque_*.deb", timeout=600
        )

    def load_image(self) -> None:
        """Gives Docker the image `images.SHELL`."""
        archive = images.shell(self.tree())
        self.run(f"docker import --change 'ENV PATH=/bin' --change 'CMD sh' - {images.SHELL}", stdin=archive)

    def is_on(self) -> bool:
        events = self.cgroup / "cgroup.events"
        return events.exists() and "populated 1" in events.read_text()

    def power_on(self) -> None:
        """Starts the machine, and returns once Docker answers. Barque may still be waiting for other machines."""
        if not self.is_on():
            self.power_cut()
            self.cgroup.mkdir(parents=True)
            self._start()
            until(f"{self.name} to start (see {self.console})", self.is_on, every=0.05)
        until(f"{self.name} to boot", lambda: not self.is_on() or self.out(self.readiness_probe), timeout=900)
        if not self.is_on():
            raise Failure(f"{self.name} failed to boot:\n{self.console.read_text(errors='replace')[-2000:]}")

    def power_cut(self) -> None:
        """Stops the machine at once. The cable goes first, so that peers see silence and no closed connections."""
        self.network.unplug(self.port)
        self.network.unplug(self.second_port)
        if self.cgroup.exists():
            (self.cgroup / "cgroup.kill").write_text("1")
            until(f"the processes of {self.name} to exit", lambda: not self.is_on(), every=0.05)
            host("find", self.cgroup, "-depth", "-type", "d", "-delete")
        self._release()

    def set_paused(self, is_paused: bool) -> None:
        (self.cgroup / "cgroup.freeze").write_text(str(int(is_paused)))

    def set_isolated(self, is_isolated: bool) -> None:
        """Isolated machines do not reach each other, but all others."""
        self.network.ip("link", "set", self.port, "type", "bridge_slave", "isolated", "on" if is_isolated else "off")

    def shut_down(self, verb: str = "poweroff") -> None:
        """With the verb `reboot`, too, the machine stays off until `power_on`, unless a `Firmware` watches it."""
        # The command may be killed by the shutdown that it has started.
        self.run(f"systemctl {verb}", check=False)
        until(f"{self.name} to shut down", lambda: not self.is_on(), timeout=300)
        self.power_cut()

    def reboot(self) -> None:
        self.shut_down("reboot")
        self.power_on()

    def journal(self) -> str:
        try:
            return self.run("journalctl --no-pager --output short-precise --merge", timeout=60).stdout
        except Failure as error:
            return f"{error}\n"

    def _configure(self, tree: Path, masked: list[str]) -> None:
        """Writes the files by which this machine differs from the shared root."""
        files = {
            "etc/hostname": f"{self.name}\n",
            "etc/hosts": f"127.0.0.1 localhost\n127.0.1.1 {self.name}\n",
            "etc/machine-id": f"{uuid.uuid4().hex}\n",
            # Nothing listens there, so lookups fail at once.
            "etc/resolv.conf": f"nameserver {self.network.gateway}\n",
            "etc/apt/sources.list": "",
        }
        for path, content in files.items():
            (tree / path).parent.mkdir(parents=True, exist_ok=True)
            (tree / path).write_text(content)
        (tree / "etc/systemd/system").mkdir(parents=True)
        for unit in MASKED + masked:
            (tree / "etc/systemd/system" / unit).symlink_to("/dev/null")
